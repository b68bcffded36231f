/**
 * The virtual log of one shard of a cluster: a chain of its own, kept in a register of the cluster's metadata, and what this node
 * remembers of the groups that keep or kept it. A node without a replica of the shard has the log open all the same, but no part of
 * it: it knows the chain.
 */
import { type Configuration, emptyConfiguration, type MemberId, membersOf, nodeOf } from "@quipu/consensus";
import { type Clock, QuipuError } from "@quipu/core";
import {
  type Chain,
  decodeChain,
  type GroupEngines,
  type GroupPlacement,
  type LogletEngine,
  type LogletName,
  type MetadataStore,
  openVirtualLog,
  type VirtualLog,
  type VirtualLogFailpoint,
} from "@quipu/log";
import type { ClusterFailpoint, SnapshotLink } from "@quipu/shard";
import {
  firstSegmentOf,
  initialMembersIn,
  initialMembersOf,
  type GroupFloors,
  groupOf,
  groupsOf,
  isClusterEngine,
  metadataGroup,
  shardOfGroup,
} from "../metadata/group-numbers.ts";
import { type IdentityRegister, startOf } from "../metadata/identity.ts";
import { chainKey, placementKey } from "../metadata/register-names.ts";
import { isMoving, type Placement, replicaNodes } from "../placement/placement.ts";
import { LogView } from "./log-view.ts";
import type { OnlyVoterRegister } from "./only-voter.ts";
import { placedMembers } from "./placed-members.ts";
import { StoredPositions, type StoredReplica } from "./stored-positions.ts";

export interface ShardChainOptions {
  readonly shard: number;
  readonly metadata: MetadataStore;
  readonly link: SnapshotLink;
  readonly clock: Pick<Clock, "setTimer" | "monotonicMs">;
  /** Groups of this node, of all shards. */
  readonly groups: GroupEngines;
  /** Those engines by name, `local` as well. */
  readonly engines: Readonly<Record<string, LogletEngine>>;
  /** Engines that are no groups of this cluster. */
  readonly services: Readonly<Record<string, LogletEngine>>;
  readonly floors: GroupFloors;
  /** Up to which group this node has given up its part in the log: it never takes part in those again. */
  readonly givenUp: GroupFloors;
  readonly identity: IdentityRegister;
  readonly onlyVoter: OnlyVoterRegister;
  /** Who belongs to the cluster. */
  readonly configuration: () => Configuration;
  /** Of this shard, as this node knows it. */
  readonly placement: () => Placement | undefined;
  /** Whether the archive can do without a sealed segment that ends at this position. */
  readonly mayDrop: (upTo: number) => boolean;
  readonly initialEngine: string;
  readonly onFatal: (error: unknown) => void;
  /** Tests only. */
  readonly failpoint: VirtualLogFailpoint | undefined;
  readonly clusterFailpoint: ClusterFailpoint | undefined;
}

export class ShardChain {
  readonly #options: ShardChainOptions;
  readonly #stored: StoredPositions;
  #log: VirtualLog | undefined;
  /** As adopted last. */
  #chain: Chain | undefined;
  /** This node has a replica of the shard, or is about to. */
  #hasReplica: boolean;
  #initialMembers: readonly MemberId[] = [];
  #isClosed = false;
  /** This node is giving up its replica, and does not ask to be let into the groups that keep the log. */
  isForgetting = false;

  constructor(options: ShardChainOptions) {
    this.#options = options;
    const { shard, link, clock, placement } = options;
    this.#stored = new StoredPositions({
      shard,
      link,
      clock,
      configuration: () => this.configuration,
      isNeeded: () => this.#hasReplica && this.#goesByStored,
    });
    const present = placement();
    // With groups left it may still be needed: whether it is let go is found out as ever.
    const isPlacedHere = present === undefined || replicaNodes(present).includes(this.#node);
    this.#hasReplica = isPlacedHere || this.groupsMade.some((group) => group > options.givenUp.of(shard));
  }

  get #node(): number {
    return nodeOf(this.#options.link.member);
  }

  get hasReplica(): boolean {
    return this.#hasReplica;
  }

  get #isForgetful(): boolean {
    return this.#options.clusterFailpoint === "comes-back-without-memory";
  }

  /** Undefined before the log is open. */
  get view(): LogView | undefined {
    return this.#log === undefined ? undefined : new LogView(this.#log, this.#options.groups);
  }

  /** The members of the cluster that have a replica, or are to get one. */
  get configuration(): Configuration {
    return placedMembers(this.#options.configuration(), this.#options.placement());
  }

  /** Whether that member serves clients, and has the data from before the present segment in its store. */
  serves(member: MemberId): boolean {
    return this.#stored.serves(member, this.base - 1);
  }

  /** Of the present segment. */
  get base(): number {
    return this.#chain?.segments.at(-1)?.base ?? 1;
  }

  /** Of the nodes on which the shard is placed. */
  #haveAll(upTo: number): boolean {
    const { placement, configuration } = this.#options;
    const { nodes, isCopied } = placement() ?? { nodes: [], isCopied: false };
    const members = membersOf(configuration());
    const hasAll = (node: number): boolean =>
      members.some((member) => nodeOf(member) === node && this.#stored.serves(member, upTo));
    return isCopied && (nodes.every(hasAll) || this.#options.clusterFailpoint === "drops-what-is-not-copied");
  }

  isAlive(member: MemberId): boolean {
    return this.#stored.isAlive(member);
  }

  /** The replica of this node, as soon as it serves. */
  follow(replica: StoredReplica | undefined): void {
    this.#stored.follow(replica);
  }

  /** Tells the other replicas how far this one is. */
  say(): void {
    this.#stored.say();
  }

  /** Undefined: the groups that keep the log follow the members of the cluster. */
  groupPlacement(): GroupPlacement | undefined {
    const placement = this.#options.placement();
    if (placement === undefined) return undefined;
    const { nodes, leaving } = placement;
    return {
      voters: nodes.length,
      stays: (member) => nodes.includes(nodeOf(member)) && !(this.isForgetting && member === this.#options.link.member),
      mayGo: (member) => !nodes.includes(nodeOf(member)) && !leaving.includes(nodeOf(member)),
      hasState: (member) => this.serves(member),
    };
  }

  /** Closes the log, and opens it with or without a part of it on this node. */
  async reopen(hasReplica: boolean): Promise<VirtualLog> {
    await this.#log?.close();
    this.#hasReplica = hasReplica;
    if (!hasReplica) this.follow(undefined);
    return await this.open(this.#initialMembers);
  }

  /** Numbers of the shard's groups on this node's disk. */
  get groupsMade(): readonly number[] {
    const { groups, shard } = this.#options;
    return groups.made().filter((group) => group !== metadataGroup && shardOfGroup(group) === shard);
  }

  /** Those that keep the log, and the one that is announced. */
  get groupsNamed(): readonly number[] {
    return this.#chain === undefined ? [] : groupsOf(this.#chain);
  }

  /** Of a group that is named. */
  initialMembersOf(group: number): readonly MemberId[] {
    return this.#chain === undefined ? [] : initialMembersIn(this.#chain, group);
  }

  /** No initial member has been let go since the group was prepared. */
  #mayKeep(next: LogletName): boolean {
    const placement = this.#options.placement();
    const placed = placement === undefined ? undefined : replicaNodes(placement);
    return placed === undefined || initialMembersOf(next).every((member) => placed.includes(nodeOf(member)));
  }

  /**
   * The last question before this node forgets its part in the log. Resolves to false if a group later than `settled` counts on it. Otherwise
   * it stores the chain once more as it is: a switch that is about to name this node has to look again then, and finds that it is let go.
   */
  async confirmLetGo(settled: number): Promise<boolean> {
    const { metadata, shard, link } = this.#options;
    const key = chainKey(shard);
    const stored = await metadata.get(key);
    if (stored === undefined) return false;
    const chain = decodeChain(key, stored.version, stored.value);
    const isNeeded = groupsOf(chain).some(
      (group) => group > settled && initialMembersIn(chain, group).includes(link.member),
    );
    return !isNeeded && (await metadata.compareAndSet(key, stored.version, stored.value));
  }

  /** The disk has groups that this node has renounced: removing them is the last step in giving up a replica. */
  get hasRenounced(): boolean {
    const { givenUp, shard } = this.#options;
    return this.groupsMade.some((group) => group <= givenUp.of(shard));
  }

  /** The highest group of the log that this node knows; 0 if there is none. */
  get newestGroup(): number {
    return Math.max(0, ...this.groupsMade, ...this.groupsNamed);
  }

  /** From when this resolves on, this node takes no part in any group up to `newest`, though its disk may still have some. */
  async renounce(newest: number): Promise<void> {
    const { floors, givenUp } = this.#options;
    if (newest === 0) return;
    await givenUp.raise(newest);
    await floors.raise(newest);
  }

  /** Removes what the disk has of groups that this node has renounced. */
  async discardRenounced(): Promise<void> {
    const { groups, givenUp, shard } = this.#options;
    for (const group of this.groupsMade) {
      if (group > givenUp.of(shard)) continue;
      await groups.discardGroup(group);
    }
  }

  /**
   * The highest group of the log in which this node must not take part, although the log is kept by it or an earlier one: the
   * log has to go on in another. 0: there is none.
   */
  get blockedBy(): number {
    const group = Math.max(0, ...this.groupsNamed);
    const renounced = this.#options.givenUp.of(this.#options.shard);
    const isBlocked = group > 0 && group <= renounced && !this.#isForgetful;
    return isBlocked ? renounced : 0;
  }

  /** Prepares the first loglet of a shard that has no log yet. */
  async prepare(engine: string): Promise<LogletName> {
    return { engine, parameters: await this.#engine(engine).prepare(String(this.#options.shard)) };
  }

  /** What was prepared is in no chain. */
  async discard({ engine, parameters }: LogletName): Promise<void> {
    await this.#engine(engine).discard(parameters);
  }

  #engine(name: string): LogletEngine {
    const { engines, services } = this.#options;
    const found = engines[name] ?? services[name];
    if (found === undefined) throw new QuipuError("INVALID_CONFIGURATION", `this node has no engine ${name}`);
    return found;
  }

  /** Rejects as the metadata store does where that has no quorum: to be tried again. */
  async open(initialMembers: readonly MemberId[]): Promise<VirtualLog> {
    this.#initialMembers = initialMembers;
    const { shard, metadata, identity, engines, services, failpoint } = this.#options;
    const startsAfter = startOf(identity.present, shard);
    const initialEngine = engineAbove(startsAfter, this.#options.initialEngine);
    const first = isClusterEngine(initialEngine)
      ? firstSegmentOf(shard, initialMembers, startsAfter, initialEngine)
      : undefined;
    const bootstrap = initialMembers.length === 0 ? ("waits" as const) : first;
    const ofCluster = Object.entries(engines).map(([name, engine]) => [name, this.#ofShard(engine)] as const);
    const outside = Object.entries(services).map(([name, engine]) => [name, this.#outside(engine)] as const);
    const log = await openVirtualLog({
      metadata,
      key: chainKey(shard),
      engines: Object.fromEntries([...ofCluster, ...outside]),
      initialEngine,
      ...(bootstrap === undefined ? {} : { bootstrap }),
      members: {
        configuration: () => this.configuration,
        agreed: (upTo) => this.#stored.agreed(upTo),
        storedElsewhere: () => this.#stored.elsewhere(),
        haveAll: (upTo) => this.#haveAll(upTo),
        placementKey: placementKey(shard),
        mayDrop: this.#options.mayDrop,
        mayKeep: (next) => this.#mayKeep(next),
      },
      onChain: (chain) => this.#adopted(chain),
      ...(failpoint === undefined ? {} : { failpoint }),
    });
    this.#log = log;
    if (this.#isClosed) await log.close();
    return log;
  }

  /** Whether a group of this shard of which others speak is one that is still to come, or in the chain. */
  mayMake(group: number): boolean {
    if (group <= this.#options.floors.of(this.#options.shard)) return false;
    const numbers = this.#chain === undefined ? [] : groupsOf(this.#chain);
    return numbers.includes(group) || group > Math.max(0, ...numbers);
  }

  /** Not where one group of several nodes keeps the log: that knows what its members have. */
  get #goesByStored(): boolean {
    const placement = this.#options.placement();
    if (this.#chain === undefined || (placement !== undefined && isMoving(placement))) return true;
    const { segments, next } = this.#chain;
    const isGroup = ({ engine }: { readonly engine: string }): boolean => isClusterEngine(engine) && engine !== "local";
    return next !== undefined || segments.length > 1 || !segments.every(isGroup);
  }

  /** Nobody is told any more of what this node has. */
  stop(): void {
    this.#isClosed = true;
    this.#stored.close();
  }

  async close(): Promise<void> {
    this.stop();
    await this.#log?.close();
  }

  #adopted(chain: Chain): void {
    this.#chain = chain;
    this.#dropOrphans(chain).catch((error: unknown) => {
      if (!(error instanceof QuipuError)) this.#options.onFatal(error);
    });
  }

  /** New groups get a number of this shard; and nothing is given back before this node is sure to remember that. */
  #ofShard(engine: LogletEngine): LogletEngine {
    const { shard, floors, identity, onlyVoter } = this.#options;
    return {
      prepare: () => engine.prepare(String(shard)),
      open: (parameters) => {
        const group = groupOf({ engine: "raft", parameters }) ?? 0;
        const takesPart = this.#hasReplica && (group > this.#options.givenUp.of(shard) || this.#isForgetful);
        return takesPart ? engine.open(parameters) : Promise.resolve(undefined);
      },
      discard: async (parameters) => {
        const group = groupOf({ engine: "raft", parameters }) ?? 0;
        await floors.raise(group);
        onlyVoter.onConfiguration(identity.present, emptyConfiguration, group);
        await engine.discard(parameters);
      },
    };
  }

  /** A service has the log for all nodes; those without a replica do not read it. */
  #outside(engine: LogletEngine): LogletEngine {
    return {
      prepare: (request) => engine.prepare(request),
      open: (parameters) => (this.#hasReplica ? engine.open(parameters) : Promise.resolve(undefined)),
      discard: (parameters) => engine.discard(parameters),
    };
  }

  /** Groups made for switches that came to nothing: later ones are in the chain. */
  async #dropOrphans(chain: Chain): Promise<void> {
    const { shard, groups } = this.#options;
    const numbers = groupsOf(chain);
    // Not the floor: a later one may have come to nothing before an earlier one is announced.
    const newest = Math.max(0, ...numbers);
    for (const group of groups.made()) {
      if (group === metadataGroup || shardOfGroup(group) !== shard) continue;
      if (numbers.includes(group) || group > newest) continue;
      await groups.discardGroup(group);
    }
  }
}

/** The log of a recovered node begins above its state, and only a group can begin there: on any other engine positions begin at 1. */
function engineAbove(startsAfter: number, engine: string): string {
  return startsAfter === 0 || engine === "multi-paxos" ? engine : "raft";
}
