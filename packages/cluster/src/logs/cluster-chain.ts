/**
 * Opens the logs of a cluster node on top of its write-ahead log: its consensus groups, the metadata store on one of
 * them, and a virtual log for each shard, whose chain is in the metadata store.
 *
 *   write-ahead log → groups ─┬→ metadata group → ClusterMetadata: topology, chains, numbers of groups
 *                             └→ log groups → a virtual log for each shard
 */
import {
  type Configuration,
  emptyConfiguration,
  isJoint,
  logIndex,
  type MemberId,
  memberOf,
  membersOf,
  nodeOf,
} from "@quipu/consensus";
import { type Clock, ignoring, invariant, Listeners, QuipuError, type Random, sleep } from "@quipu/core";
import {
  type Chain,
  type ConsensusGroup,
  decodeGroupParameters,
  encodeGroupParameters,
  groupEngines,
  type GroupEngines,
  type GroupFailpoints,
  type GroupSettings,
  groupSettings,
  localEngine,
  type LogletEngine,
  type MetadataStore,
  type NewGroup,
  type PeerHub,
  type VirtualLog,
  type VirtualLogFailpoint,
  type WriteAheadLog,
} from "@quipu/log";
import { ShardMap } from "@quipu/routing";
import { type ClusterFailpoint, type ControllerMonitor, isTemporary, ShardLinks, type ShardLink } from "@quipu/shard";
import { featureLevelMax } from "@quipu/state";
import { ClusterMetadata, metadataShard } from "../metadata/cluster-metadata.ts";
import { GroupFloors, metadataGroup, shardOfGroup } from "../metadata/group-numbers.ts";
import type { ClusterIdentity, IdentityRegister } from "../metadata/identity.ts";
import {
  chainKey,
  isOfEarlierMember,
  metadataKey,
  newestWithMetadata,
  registryKey,
} from "../metadata/register-names.ts";
import { decodeCommand } from "../metadata/registers.ts";
import { fromStoredMap } from "../metadata/stored-map.ts";
import { isDeparting } from "../topology/node-registry.ts";
import { staysOn } from "../topology/placement.ts";
import { type InitialTopology, Topology } from "../topology/topology.ts";
import type { ClusterLogs, ShardLogs } from "./cluster-logs.ts";
import type { OnlyVoterRegister } from "./only-voter.ts";
import { nextInitialMembers, replicasLink } from "./placed-members.ts";
import { ShardChain } from "./shard-chain.ts";

export interface ClusterChainOptions {
  /** True if the archive no longer needs a sealed segment that ends at `upTo`. Absent if there is no archive. */
  readonly mayDrop?: (shard: number, upTo: number) => boolean;
  readonly clock: Clock;
  readonly random: Random;
  readonly settings?: Partial<GroupSettings> | undefined;
  /**
   * The first engine of the logs, if the cluster is bootstrapped now. If its nodes disagree, the first to store its
   * choice wins.
   */
  readonly initialEngine?: string;
  /** The number of shards. A new cluster is created with this many; an existing cluster must have this many. */
  readonly shards?: number;
  /** The default number of replicas of a shard, if the cluster is bootstrapped now. */
  /** See `ClusterNodeOptions.featureLevelMax`. */
  readonly featureLevelMax?: number | undefined;
  readonly replicas?: number;
  readonly onFatal: (error: unknown) => void;
  readonly monitor?: ControllerMonitor | undefined;
  /** True if a member has dropped out because it is full. A learner then takes its vote. */
  readonly hasDroppedOut?: ((member: MemberId) => boolean) | undefined;
  /** Returns true when the node is stopping, which ends all waiting. */
  readonly isStopped?: () => boolean;
  readonly observeGroup?: (group: number, raft: ConsensusGroup) => void;
  /** Tests only. */
  readonly failpoints?: GroupFailpoints & { readonly chain?: VirtualLogFailpoint; readonly cluster?: ClusterFailpoint };
}

/** The open files of a node on which its groups and chains are stored. */
export interface ChainFiles {
  readonly wal: WriteAheadLog;
  /** This node's own metadata file. */
  readonly file: MetadataStore;
  readonly identity: IdentityRegister;
  readonly onlyVoter: OnlyVoterRegister;
}

/** The parts of a node's logs that exist before the virtual logs are open. Opening those may need a quorum. */
export interface OpeningChain extends ClusterLogs {
  readonly engines: GroupEngines;
  readonly metadata: ClusterMetadata;
  readonly linkOf: (shard: number) => ShardLink;
  readonly singleNode: SingleNodeTracker;
  /** Returns this node's chain of a shard whose log is open. */
  readonly chainOf: (shard: number) => ShardChain;
  /** Resolves to the virtual logs. Rejects with SHUTTING_DOWN if the node closes first. */
  readonly opened: Promise<ShardLogs>;
  /** True if this node has a local copy of every chain, and can open the logs without other nodes. */
  readonly isKnown: boolean;
  close(): Promise<void>;
}

/** The pause before retrying while the metadata group has no quorum. */
const retryMs = 100;

/**
 * Opens the groups and the metadata store, and starts opening the virtual logs. Rejects with LOG_CORRUPT if the
 * write-ahead log or the metadata file is damaged.
 */
export async function openClusterChain(
  options: ClusterChainOptions,
  hub: PeerHub,
  files: ChainFiles,
): Promise<OpeningChain> {
  const { clock, random, onFatal, monitor } = options;
  const { identity, file } = files;
  const { generation } = identity.present;
  const floors = new GroupFloors(file, `group-floor/${generation}`);
  const renounced = new GroupFloors(file, `group-renounced/${generation}`);
  for (const register of [floors, renounced]) await register.load();
  // Each earlier member has left a whole copy of the metadata. On a full disk, the next start removes it.
  const kept = metadataKey({ generation: await newestWithMetadata(file, identity.present) });
  await file.remove?.((key) => key !== kept && isOfEarlierMember(key, identity.present)).catch(ignoring("DISK_FULL"));
  const links = new ShardLinks(hub);
  const chain = new ClusterChain(options, hub, files, { floors, renounced }, links);
  const { engines } = chain;
  try {
    const first = encodeGroupParameters({ group: metadataGroup, members: initialMembersOf(identity.present) });
    const log = await engines.raft.open(first);
    invariant(log !== undefined, "every member has a replica of the metadata group");
    const key = metadataKey(identity.present);
    const link = links.of(metadataShard);
    const metadata = await ClusterMetadata.open({ log, file, key, link, clock, random, onFatal, monitor });
    const topology = new Topology(metadata, () => chain.configuration, monitor);
    chain.attach(metadata, topology);
    const { map } = topology;
    return {
      engines,
      metadata,
      linkOf: (shard) => chain.linkOf(shard),
      singleNode: chain.singleNode,
      topology,
      chainOf: (shard) => chain.chainOf(shard),
      isKnown: map?.shards.every((shard) => metadata.known(chainKey(shard)) !== undefined) === true,
      opened: chain.open(),
      createLog: (shard, engine, base) => chain.createLog(shard, engine, base),
      openShard: (shard) => chain.openShard(shard),
      dropLog: (shard) => chain.dropLog(shard),
      forget: (present) => chain.forget(present),
      close: () => chain.close(),
    };
  } catch (error) {
    await chain.close();
    throw error;
  }
}

/**
 * Returns the member ids with which the cluster was bootstrapped. A node that later gets a new disk joins instead.
 * Their generation is 0, except for the initial member of a recovered cluster.
 */
function initialMembersOf({ initialMembers, node, generation }: ClusterIdentity): readonly MemberId[] {
  return initialMembers
    .map((initialMember) => memberOf(initialMember, initialMember === node ? generation : 0))
    .sort((left, right) => left - right);
}

/** Returns the shard map of a new cluster: that of a restored or recovered state, or else `count` equal shards. */
function firstMap({ shards, startsAfter }: ClusterIdentity, count: number | undefined): ShardMap {
  const map = shards === undefined ? ShardMap.even(startsAfter > 0 ? 1 : (count ?? 1)) : fromStoredMap(shards.map);
  if (fits(map, count)) return map;
  const text = `the existing data belongs to a cluster of ${shardsText(map)}, not ${count}`;
  throw new QuipuError("INVALID_CONFIGURATION", `${text}: bootstrap an empty cluster, or omit --shards`);
}

/** True if the map has the configured number of shards. After a split, it no longer has to. */
function fits(map: ShardMap, count: number | undefined): boolean {
  return count === undefined || count === map.shards.length || map.epoch > 1;
}

function shardsText({ shards }: ShardMap): string {
  return shards.length === 1 ? "1 shard" : `${shards.length} shards`;
}

/** This node's durable records of the groups that it has discarded or left for good. */
interface GroupNumbers {
  readonly floors: GroupFloors;
  readonly renounced: GroupFloors;
}

class ClusterChain {
  readonly engines: GroupEngines;
  readonly singleNode: SingleNodeTracker;
  readonly #options: ClusterChainOptions;
  readonly #files: ChainFiles;
  readonly #numbers: GroupNumbers;
  readonly #links: ShardLinks;
  readonly #local: LogletEngine;
  /** Undefined until {@link attach}. Only the metadata group runs before that. */
  #stores: Pick<OpeningChain, "metadata" | "topology"> | undefined;
  readonly #shards: Map<number, ShardChain> = new Map();
  #lastMembers: Configuration = emptyConfiguration;
  /** The last configuration of the cluster that was found committed. */
  #settled: { readonly configuration: Configuration; readonly members: ReadonlySet<MemberId> } | undefined;
  #isClosed = false;

  constructor(options: ClusterChainOptions, hub: PeerHub, files: ChainFiles, numbers: GroupNumbers, links: ShardLinks) {
    this.#options = options;
    this.#files = files;
    this.#numbers = numbers;
    this.#links = links;
    const { clock, random, settings, onFatal, failpoints, observeGroup } = options;
    const { identity, onlyVoter, wal } = files;
    this.singleNode = new SingleNodeTracker(hub.member);
    this.engines = groupEngines({
      wal,
      hub,
      clock,
      random,
      plan: (engine, shard) => this.#plan(engine, shard),
      mayMake: (group) => this.#mayMake(group),
      beforeForgotten: async (group) => {
        await numbers.floors.raise(group);
        onlyVoter.onConfiguration(identity.present, emptyConfiguration, group);
      },
      // Before a group sends its first message, record durably that this node is a member and may have made promises.
      beforeDriven: async () => {
        if (identity.present.state === "new") await identity.store({ ...identity.present, state: "member" });
      },
      onFatal,
      onConfiguration: (configuration, group) => {
        this.singleNode.onConfiguration(configuration);
        onlyVoter.onConfiguration(identity.present, configuration, group);
      },
      settings: { ...settings, ...this.#membership() },
      failpoints,
      observe: observeGroup,
    });
    this.#local = localInCluster(wal, hub.member, (shard) => this.#plan("local", shard));
  }

  /** Sets the stores that were opened on the metadata group. */
  attach(metadata: ClusterMetadata, topology: Topology): void {
    this.#stores = { metadata, topology };
  }

  get #attached(): Pick<OpeningChain, "metadata" | "topology"> {
    invariant(this.#stores !== undefined, "the metadata store is not open");
    return this.#stores;
  }

  /** The members of the cluster. After a disk error has closed the group, the last ones that were seen. */
  get configuration(): Configuration {
    return (this.#lastMembers = this.engines.group(metadataGroup)?.configuration ?? this.#lastMembers);
  }

  /**
   * Returns the groups' membership rules. The members of the metadata group are the members of the cluster. The groups
   * of the logs follow them and the placements of the shards.
   */
  #membership(): Pick<
    GroupSettings,
    "admits" | "expels" | "yields" | "zoneOf" | "votersMax" | "belongs" | "placementOf"
  > {
    return {
      admits: (node, group) => {
        if (group === metadataGroup) return this.#isRegistered(node);
        const topology = this.#stores?.topology;
        if (topology === undefined || !membersOf(topology.members).map(nodeOf).includes(node)) return false;
        const placement = topology.placementOf(shardOfGroup(group));
        // A node that has just joined may be waiting for the data of a shard that has since been placed elsewhere. It
        // gets the data, and leaves later.
        return staysOn(placement, node) || (placement.phase === "copying" && placement.leaving.includes(node));
      },
      yields: (member) =>
        this.#stores?.topology.draining.includes(nodeOf(member)) === true ||
        this.#options.hasDroppedOut?.(member) === true,
      zoneOf: (member) => this.#stores?.topology.zoneOf(nodeOf(member)),
      votersMax: () => this.#stores?.topology.votersMax ?? groupSettings.votersMax(),
      placementOf: (group) =>
        group === metadataGroup ? undefined : this.#shards.get(shardOfGroup(group))?.groupPlacement(),
      // A new node may have copied the state from a leader that was replaced before it admitted the node, so it keeps
      // asking. A node that once was a member has been removed.
      belongs: (group, wasMember) =>
        group === metadataGroup ? !wasMember : this.#settledMembers().has(this.#files.identity.member),
      expels: (expelled, group) => {
        if (group === metadataGroup) return false;
        const members = this.#settledMembers();
        return members.size > 0 && !members.has(expelled);
      },
    };
  }

  /**
   * True if the leader of the metadata group may make this node a member. A change of the registry that it has not applied
   * yet may be the node's removal, and the node then has to ask again. Without a registry, no node was ever removed.
   */
  #isRegistered(node: number): boolean {
    const group = this.engines.group(metadataGroup);
    if (group === undefined || this.#stores === undefined) return false;
    for (let index: number = group.inspect().last; index > this.#stores.metadata.position; index--) {
      const entry = group.entry(logIndex(index));
      if (entry?.kind === "record" && decodeCommand(index, entry.data).values.has(registryKey)) return false;
    }
    return this.#stores.topology.registry?.nodes.some((each) => each.node === node && !isDeparting(each)) ?? true;
  }

  /**
   * Returns the members of the cluster, or an empty set while they are being changed. The result is cached, because
   * hundreds of groups ask repeatedly.
   */
  #settledMembers(): ReadonlySet<MemberId> {
    const group = this.engines.group(metadataGroup);
    const members = this.#stores?.topology.members;
    if (group === undefined || members === undefined) return new Set();
    if (members === this.#settled?.configuration) return this.#settled.members;
    const { configuration, configurationIndex, committed } = group.inspect();
    if (isJoint(configuration) || configurationIndex > committed) return new Set();
    this.#settled = { configuration: members, members: new Set(membersOf(members)) };
    return this.#settled.members;
  }

  async open(): Promise<ShardLogs> {
    const { topology } = this.#attached;
    const { present } = this.#files.identity;
    const initialMembers = initialMembersOf(present);
    const { shards, replicas } = this.#options;
    const create = initialMembers.length > 0 ? (): ShardMap => firstMap(present, shards) : undefined;
    const inherited: InitialTopology = present.inherited ?? {};
    if (create !== undefined) {
      await this.#untilAnswered(() => topology.initialize({ ...inherited, replicas: replicas ?? inherited.replicas }));
    }
    // A restored cluster has the level of its states, because a restore must not finish an upgrade.
    const level = present.featureLevel ?? this.#options.featureLevelMax ?? featureLevelMax;
    const map = await this.#untilAnswered(() => topology.openMap(create, level));
    if (!fits(map, shards)) {
      const text = `the cluster has ${shardsText(map)}, but this node is configured for ${shards}`;
      throw new QuipuError("INVALID_CONFIGURATION", `${text}: the number is fixed when a cluster is bootstrapped`);
    }
    const opening = map.shards.map(async (shard) => {
      const chain = this.#chainOf(shard);
      return [shard, await this.#untilAnswered(() => chain.open(initialMembers))] as const;
    });
    return { map, logs: new Map(await Promise.all(opening)) };
  }

  async createLog(shard: number, engine: string, base: number): Promise<Chain> {
    return await this.#chainOf(shard).create(engine, base);
  }

  openShard(shard: number): Promise<VirtualLog> | undefined {
    const { metadata } = this.#attached;
    if (metadata.known(chainKey(shard)) === undefined) return undefined;
    const chain = this.#chainOf(shard);
    return this.#untilAnswered(() => chain.open([]));
  }

  dropLog(shard: number): Promise<void> {
    this.#links.forget(shard);
    return this.#chainOf(shard).drop();
  }

  async forget(map: ShardMap): Promise<void> {
    for (const [shard, chain] of this.#shards) {
      if (!map.isForgotten(shard) || !chain.isClosed) continue;
      this.#shards.delete(shard);
      this.#links.forget(shard);
      this.#attached.topology.forget(shard);
    }
    await this.#numbers.renounced.forget(map);
    await this.#numbers.floors.forget(map);
  }

  /** Returns the chain of a shard whose log is open. */
  chainOf(shard: number): ShardChain {
    const chain = this.#shards.get(shard);
    invariant(chain !== undefined, `the log of shard ${shard} is not open`);
    return chain;
  }

  /** Returns the shard's link, restricted to the nodes that have a replica of it. */
  linkOf(shard: number): ShardLink {
    return replicasLink(this.#links.of(shard), this.#attached.topology, shard);
  }

  #chainOf(shard: number): ShardChain {
    const known = this.#shards.get(shard);
    if (known !== undefined) return known;
    const { clock, initialEngine = "raft", failpoints, onFatal } = this.#options;
    const { identity, onlyVoter } = this.#files;
    const link = this.linkOf(shard);
    const chain = new ShardChain({
      shard,
      ...this.#attached,
      link,
      clock,
      groups: this.engines,
      engines: { raft: this.engines.raft, "multi-paxos": this.engines.multiPaxos, local: this.#local },
      ...this.#numbers,
      identity,
      onlyVoter,
      mayDrop: (upTo) => this.#options.mayDrop?.(shard, upTo) ?? true,
      initialEngine,
      onFatal,
      failpoint: failpoints?.chain,
    });
    this.#shards.set(shard, chain);
    return chain;
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    for (const chain of this.#shards.values()) chain.stop();
    await this.#stores?.metadata.close();
    await this.engines.close();
    for (const chain of this.#shards.values()) await chain.close();
  }

  async #untilAnswered<Result>(action: () => Promise<Result>): Promise<Result> {
    for (;;) {
      const isStopped = this.#isClosed || this.#options.isStopped?.() === true;
      if (isStopped) throw new QuipuError("SHUTTING_DOWN", "the log is closed");
      try {
        return await action();
      } catch (error) {
        if (!isTemporary(error)) throw error;
      }
      await sleep(this.#options.clock, retryMs);
    }
  }

  /** Chooses the number and the initial members of the next group of a shard's log. */
  async #plan(engine: string, request: string | undefined): Promise<NewGroup> {
    invariant(request !== undefined, "a group for no shard");
    const { topology } = this.#attached;
    const shard = Number(request);
    const group = (await topology.change({ type: "reserveGroup", shard })).groupsOf(shard).to;
    const chain = this.chainOf(shard);
    const segmentMembers = chain.view?.segmentMembers;
    const { voters, learners } = nextInitialMembers({
      cluster: topology.members,
      placement: topology.placementOf(shard),
      segmentMembers: typeof segmentMembers === "object" ? segmentMembers : undefined,
      serves: (member) => chain.serves(member),
      areFixed: engine === "multi-paxos",
    });
    // A node that has renounced the current group is waiting for this one.
    const campaigns = (chain.view?.group?.group ?? Infinity) <= topology.placementOf(shard).highestUnusableGroup;
    return { group, members: voters, campaigns, ...(learners.length > 0 && { learners }) };
  }

  /** True if this node may create a group that a peer's message names: it must be in a chain, or still to come. */
  #mayMake(group: number): boolean {
    if (group === metadataGroup) return false;
    const shard = shardOfGroup(group);
    return this.#shards.get(shard)?.mayMake(group) ?? group > this.#numbers.floors.of(shard);
  }
}

/**
 * Adapts the engine `local` to a cluster: it keeps the log on one node's disk while the cluster has only that node.
 * Nodes that join later cannot read these segments. They get a snapshot and continue after them.
 *
 * `plan` chooses the number and members of a new group. `request` is the argument of {@link LogletEngine.prepare}.
 */
function localInCluster(
  wal: WriteAheadLog,
  member: MemberId,
  plan: (request: string | undefined) => Promise<NewGroup>,
): LogletEngine {
  const inner = localEngine(wal);
  const numberOf = (parameters: string): string => String(decodeGroupParameters(parameters).group);
  return {
    async prepare(request): Promise<string> {
      const { group, members } = await plan(request);
      if (members.length !== 1 || members[0] !== member) {
        const what = `the local engine keeps the log on one node, but this cluster has ${members.length} voters`;
        throw new QuipuError("INVALID_ARGUMENT", `${what}: choose raft or multi-paxos, or remove nodes first`);
      }
      // The group is created when it is in the chain, and cannot be refused then. Leave room for concurrent switches.
      wal.requireFewerGroups(3 / 4);
      return encodeGroupParameters({ group, members });
    },
    async open(parameters: string) {
      if (!decodeGroupParameters(parameters).members.includes(member)) return undefined;
      await inner.make(numberOf(parameters));
      return await inner.open(numberOf(parameters));
    },
    discard: (parameters) => inner.discard(numberOf(parameters)),
  };
}

/**
 * Tracks whether a node is currently the only one in its cluster. While it is, it writes its logs as fast as a server
 * that no node can join. The tracker sees each configuration of the node's groups when it is written, before a new
 * member can act.
 */
class SingleNodeTracker {
  readonly #own: MemberId;
  #isAlone = true;
  readonly #listeners = new Listeners();

  constructor(own: MemberId) {
    this.#own = own;
  }

  /**
   * True while the node is alone. Once false, it stays false until the next start, even if all other nodes are removed.
   */
  get isAlone(): boolean {
    return this.#isAlone;
  }

  /** Calls `listener` when the first other node appears, before that can write to a log. Returns its removal. */
  onFirstOther(listener: () => void): () => void {
    return this.#listeners.add(listener);
  }

  /**
   * Must be called with every configuration in the log of every group. A node that has not joined its group yet has an
   * empty one.
   */
  onConfiguration(configuration: Configuration): void {
    const members = membersOf(configuration);
    if (!this.#isAlone || (members.length === 1 && members[0] === this.#own)) return;
    this.#isAlone = false;
    this.#listeners.notify();
  }
}
