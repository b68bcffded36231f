/**
 * Manages the virtual log of one shard on a cluster node: the shard's chain of segments, which is a register of the
 * cluster's metadata, and this node's records of the groups that store or stored them.
 *
 * A node without a replica also opens the log. It knows the chain, but stores no records. A node that gives up its
 * replica "renounces" the shard's groups: it records durably that it will never take part in them again.
 */
import { type Configuration, emptyConfiguration, type MemberId, membersOf, nodeOf } from "@quipu/consensus";
import { type Clock, QuipuError } from "@quipu/core";
import {
  type Chain,
  type GroupEngines,
  type GroupPlacement,
  type LogletEngine,
  type MetadataStore,
  openVirtualLog,
  type VirtualLog,
  type VirtualLogFailpoint,
} from "@quipu/log";
import type { ShardLink } from "@quipu/shard";
import {
  firstSegmentOf,
  type GroupFloors,
  groupOf,
  groupsOf,
  initialMembersOf,
  lastGroupOf,
  metadataGroup,
  shardOfGroup,
} from "../metadata/group-numbers.ts";
import { type IdentityRegister, startOf } from "../metadata/identity.ts";
import { chainKey } from "../metadata/register-names.ts";
import type { TransactionalStore } from "../metadata/transaction.ts";
import { awaitsReplicas, hasReplicaOn, isMoving, type Placement } from "../topology/placement.ts";
import type { Topology } from "../topology/topology.ts";
import { LogView } from "./log-view.ts";
import type { OnlyVoterRegister } from "./only-voter.ts";
import { placedMembers } from "./placed-members.ts";
import { chainStoreOf, createShardLog, type ShardGroups, type ShardLog } from "./shard-log.ts";
import { StoredPositions, type StoredReplica } from "./stored-positions.ts";

export interface ShardChainOptions {
  readonly shard: number;
  readonly metadata: TransactionalStore;
  readonly link: ShardLink;
  readonly clock: Pick<Clock, "setTimer" | "monotonicMs">;
  /** The groups of all shards on this node. */
  readonly groups: GroupEngines;
  /** The engines, by name. */
  readonly engines: Readonly<Record<string, LogletEngine>>;
  readonly floors: GroupFloors;
  /** By shard, the highest group that this node has renounced. It never takes part in groups up to that one again. */
  readonly renounced: GroupFloors;
  readonly identity: IdentityRegister;
  readonly onlyVoter: OnlyVoterRegister;
  readonly topology: Topology;
  /** True if the archive no longer needs a sealed segment that ends at this position. */
  readonly mayDrop: (upTo: number) => boolean;
  readonly initialEngine: string;
  readonly onFatal: (error: unknown) => void;
  /** Tests only. */
  readonly failpoint: VirtualLogFailpoint | undefined;
}

/** A prepared group that is in no chain after this time is abandoned. Its preparation takes at most half as long. */
const abandonedAfterMs = 20_000;

/** One shard's virtual log on this node, with its chain of segments and the node's part in their groups. */
export class ShardChain implements ShardLog, ShardGroups {
  readonly groups: ShardGroups = this;
  readonly #options: ShardChainOptions;
  readonly #stored: StoredPositions;
  #view: LogView | undefined;
  /** The chain that the log adopted last. */
  #chain: Chain | undefined;
  /** True if this node has a replica of the shard, or is about to get one. */
  #hasReplica = false;
  #initialMembers: readonly MemberId[] = [];
  #isClosed = false;
  /** The highest group that was on the disk and ahead of the chain at the time `sinceMs`. */
  #ahead: { readonly group: number; readonly sinceMs: number } | undefined;
  /** True while this node is giving up its replica. It must not ask to join the log's groups meanwhile. */
  isRemovingReplica = false;

  constructor(options: ShardChainOptions) {
    this.#options = options;
    const { shard, link, clock } = options;
    this.#stored = new StoredPositions({
      shard,
      link,
      clock,
      configuration: () => this.configuration,
      isNeeded: () => this.#needsStoredPositions,
    });
    // A node that still has groups of the shard on disk may still be needed. It keeps its replica until the usual
    // checks release it.
    const isPlacedHere = hasReplicaOn(this.#placement, this.#node);
    this.#setHasReplica(isPlacedHere || this.groupsMade.some((group) => group > options.renounced.of(shard)));
  }

  get #node(): number {
    return nodeOf(this.#options.link.member);
  }

  get #placement(): Placement {
    return this.#options.topology.placementOf(this.#options.shard);
  }

  get hasReplica(): boolean {
    return this.#hasReplica;
  }

  get isClosed(): boolean {
    return this.#isClosed;
  }

  /** A view of the log. Undefined until the log is open. */
  get view(): LogView | undefined {
    return this.#view;
  }

  /**
   * True if this node runs the shard's maintenance tasks, such as moves and splits: it leads the log's group, or is its only
   * member.
   */
  get isLeader(): boolean {
    if (this.#view === undefined || !this.#hasReplica) return false;
    const { group, segment } = this.#view;
    if (group !== undefined) return group.leadership.role === "leader";
    const voters = segment === undefined || segment.engine === "raft" ? [] : initialMembersOf(segment);
    return voters.length === 1 && voters[0] === this.#options.link.member;
  }

  /** The members of the cluster that have a replica, or are about to get one. */
  get configuration(): Configuration {
    return placedMembers(this.#options.topology.members, this.#placement);
  }

  /** True if the member serves clients and has the data from before the current segment in its store. */
  serves(member: MemberId): boolean {
    return this.#stored.serves(member, this.base - 1);
  }

  /** True if the member is alive and has the data from before the current segment in its store, even if it has stopped. */
  hasStored(member: MemberId): boolean {
    return this.#stored.hasStored(member, this.base - 1);
  }

  /** The first position of the current segment. */
  get base(): number {
    return this.#chain?.segments.at(-1)?.base ?? 1;
  }

  /** Only a replica reports its position. A timer for each other shard would grow with the cluster. */
  #setHasReplica(hasReplica: boolean): void {
    this.#hasReplica = hasReplica;
    if (hasReplica && !this.#isClosed) this.#stored.resume();
    else this.#stored.close();
  }

  /** See {@link ChainMembers.haveAll}. */
  #haveAll(upTo: number): boolean {
    const { phase, nodes } = this.#placement;
    // A large cluster has no node that hears from all others.
    if (phase === "everywhere") return this.#stored.agreed() >= upTo;
    const members = membersOf(this.#options.topology.members);
    const hasAll = (node: number): boolean =>
      members.some((member) => nodeOf(member) === node && this.#stored.serves(member, upTo));
    return phase !== "copying" && nodes.every(hasAll);
  }

  isAlive(member: MemberId): boolean {
    return this.#stored.isAlive(member);
  }

  /** Sets the local replica whose progress is reported to the other replicas. Undefined if there is none any more. */
  follow(replica: StoredReplica | undefined): void {
    this.#stored.follow(replica);
  }

  /** Reports this replica's stored position to the other replicas immediately. */
  report(): void {
    this.#stored.report();
  }

  /**
   * Returns the membership rules that the placement sets for the log's groups. Undefined if the groups follow the
   * members of the cluster.
   */
  groupPlacement(): GroupPlacement | undefined {
    const { phase, nodes, leaving } = this.#placement;
    if (phase === "everywhere") return undefined;
    return {
      voters: nodes.length,
      isMoving: isMoving(this.#placement),
      stays: (member) =>
        nodes.includes(nodeOf(member)) && !(this.isRemovingReplica && member === this.#options.link.member),
      mayGo: (member) => !nodes.includes(nodeOf(member)) && !leaving.includes(nodeOf(member)),
      hasState: (member) => this.serves(member),
    };
  }

  /** Closes the log and opens it again, with or without a replica on this node. */
  async reopen(hasReplica: boolean): Promise<VirtualLog> {
    await this.#view?.log.close();
    this.#setHasReplica(hasReplica);
    if (!hasReplica) this.follow(undefined);
    return await this.open(this.#initialMembers);
  }

  /** The numbers of the shard's groups on this node's disk. */
  get groupsMade(): readonly number[] {
    const { groups, shard } = this.#options;
    return groups.made().filter((group) => group !== metadataGroup && shardOfGroup(group) === shard);
  }

  /** The numbers of the groups in the chain, including an announced next one. */
  get groupsNamed(): readonly number[] {
    return this.#chain === undefined ? [] : groupsOf(this.#chain);
  }

  /**
   * True if the disk still has groups that this node has renounced. Deleting them is the last step of removing a
   * replica.
   */
  get hasRenounced(): boolean {
    const { renounced, shard } = this.#options;
    return this.groupsMade.some((group) => group <= renounced.of(shard));
  }

  /**
   * True if the disk has a group of the chain that this node has not renounced. A node without a replica has one if the
   * log switched to that group while the replica was closing.
   */
  get takesPart(): boolean {
    const { renounced, shard } = this.#options;
    return this.groupsMade.some((group) => group > renounced.of(shard) && this.groupsNamed.includes(group));
  }

  /**
   * Records durably that this node will take no part in any group up to `newest`. Its disk may still have some of them.
   */
  async renounce(newest: number): Promise<void> {
    const { floors, renounced } = this.#options;
    await renounced.raise(newest);
    await floors.raise(newest);
  }

  /** Closes the log of a merged shard for good, and deletes its groups from the disk. */
  async drop(): Promise<void> {
    const { shard, floors, identity, onlyVoter } = this.#options;
    this.#setHasReplica(false);
    if (floors.of(shard) < lastGroupOf(shard)) await this.renounce(lastGroupOf(shard));
    await this.close();
    this.#stored.follow(undefined);
    for (const group of this.groupsMade) onlyVoter.onConfiguration(identity.present, emptyConfiguration, group);
    await this.discardRenounced();
  }

  /** Deletes the renounced groups from the disk. */
  async discardRenounced(): Promise<void> {
    const { groups, renounced, shard } = this.#options;
    for (const group of this.groupsMade) {
      if (group > renounced.of(shard)) continue;
      await groups.discardGroup(group);
    }
  }

  /**
   * The highest renounced group, if the log is stored by that group or an earlier one. This node can then rejoin the
   * log only after it has switched to a new group. Otherwise 0.
   */
  get blockedBy(): number {
    const group = Math.max(0, ...this.groupsNamed);
    const renounced = this.#options.renounced.of(this.#options.shard);
    const isBlocked = group > 0 && group <= renounced;
    return isBlocked ? renounced : 0;
  }

  /** See {@link createShardLog}. */
  create(engine: string, base: number): Promise<Chain> {
    const { shard, engines } = this.#options;
    const found = engines[engine];
    if (found === undefined) throw new QuipuError("INVALID_CONFIGURATION", `this node has no engine ${engine}`);
    return createShardLog(this.#store, shard, base, [engine, found]);
  }

  get #store(): MetadataStore {
    const { shard, metadata, topology } = this.#options;
    return chainStoreOf(shard, metadata, topology);
  }

  /** Opens the virtual log. Rejects with the metadata store's error if that has no quorum; the caller retries. */
  async open(initialMembers: readonly MemberId[]): Promise<VirtualLog> {
    this.#initialMembers = initialMembers;
    const { shard, identity, engines, failpoint } = this.#options;
    const startsAfter = startOf(identity.present, shard);
    const initialEngine = engineAbove(startsAfter, this.#options.initialEngine);
    const first = firstSegmentOf(shard, initialMembers, startsAfter, initialEngine);
    const bootstrap = initialMembers.length === 0 ? ("waits" as const) : first;
    const ofCluster = Object.entries(engines).map(([name, engine]) => [name, this.#ofShard(engine)] as const);
    const log = await openVirtualLog({
      metadata: this.#store,
      key: chainKey(shard),
      engines: Object.fromEntries(ofCluster),
      initialEngine,
      bootstrap,
      members: {
        configuration: () => this.configuration,
        agreed: (upTo) => this.#stored.agreed(upTo),
        storedElsewhere: () => this.#stored.elsewhere(),
        haveAll: (upTo) => this.#haveAll(upTo),
        mayDrop: this.#options.mayDrop,
      },
      onChain: (chain) => this.#adopted(chain),
      failpoint,
    });
    this.#view = new LogView(log, this.#options.groups);
    if (this.#isClosed) await log.close();
    return log;
  }

  /**
   * True if this node may create a group of this shard that a peer's message names: it must be in the chain, or still
   * to come.
   */
  mayMake(group: number): boolean {
    if (group <= this.#options.floors.of(this.#options.shard)) return false;
    const numbers = this.#chain === undefined ? [] : groupsOf(this.#chain);
    return numbers.includes(group) || group > Math.max(0, ...numbers);
  }

  /**
   * True if the replicas must report their stored positions to each other. They need not if a single consensus group
   * stores the log and the shard is not moving, since the group knows its members' progress.
   */
  get #needsStoredPositions(): boolean {
    if (this.#chain === undefined || awaitsReplicas(this.#placement)) return true;
    const { segments, next } = this.#chain;
    return next !== undefined || segments.length > 1 || segments[0]?.engine === "local";
  }

  /** Stops reporting this node's stored position. */
  stop(): void {
    this.#isClosed = true;
    this.#stored.close();
  }

  async close(): Promise<void> {
    this.stop();
    await this.#view?.log.close();
  }

  #adopted(chain: Chain): void {
    this.#chain = chain;
    this.#dropOrphans(chain).catch((error: unknown) => {
      if (!(error instanceof QuipuError)) this.#options.onFatal(error);
    });
  }

  /**
   * Wraps an engine for this shard: new groups get a number of the shard, and a group is discarded only after this node
   * has recorded that durably.
   */
  #ofShard(engine: LogletEngine): LogletEngine {
    const { shard, floors, identity, onlyVoter } = this.#options;
    return {
      prepare: () => engine.prepare(String(shard)),
      open: (parameters) => {
        const group = groupOf({ engine: "raft", parameters }) ?? 0;
        const takesPart = this.#hasReplica && group > this.#options.renounced.of(shard);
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

  /**
   * Discards prepared groups that have not entered the chain for a long time, because their switch failed or its node died.
   * Otherwise they would fill the write-ahead log until no switch can succeed. Call it periodically.
   */
  async dropAbandoned(): Promise<void> {
    const { topology, shard, groups, clock } = this.#options;
    const highest = Math.max(0, ...this.#aheadOf(this.groupsNamed));
    if (highest === 0 || this.#chain === undefined) return void (this.#ahead = undefined);
    const { group, sinceMs } = (this.#ahead ??= { group: highest, sinceMs: clock.monotonicMs() });
    if (clock.monotonicMs() - sinceMs < abandonedAfterMs) return;
    // A slow switch may still want one of them. It has either named its group in this chain, or will be refused.
    const chain = (await topology.change({ type: "abandonGroups", shard, upTo: group })).chainOf(shard);
    const named = [...(chain === undefined ? [] : groupsOf(chain)), ...this.groupsNamed];
    for (const each of this.#aheadOf(named)) if (each <= group) await groups.discardGroup(each);
    this.#ahead = undefined;
  }

  /** True if the last call of {@link dropAbandoned} found a group that is not in the chain, and left it for later. */
  get hasFoundUnused(): boolean {
    return this.#ahead !== undefined;
  }

  /** Returns the groups on this node's disk that are later than all of `named`. */
  #aheadOf(named: readonly number[]): readonly number[] {
    return this.groupsMade.filter((group) => named.every((each) => each < group));
  }

  /** Discards the groups of abandoned switches: those that are not in the chain although a later group is. */
  async #dropOrphans(chain: Chain): Promise<void> {
    const { shard, groups } = this.#options;
    const numbers = groupsOf(chain);
    // Do not use the floor here: a later group may have been abandoned before an earlier one is announced.
    const newest = Math.max(0, ...numbers);
    for (const group of groups.made()) {
      if (group === metadataGroup || shardOfGroup(group) !== shard) continue;
      if (numbers.includes(group) || group > newest) continue;
      await groups.discardGroup(group);
    }
  }
}

/**
 * Returns the first engine of a log. The log of a recovered node begins above its state, which only a consensus group
 * supports: other engines begin at position 1.
 */
function engineAbove(startsAfter: number, engine: string): string {
  return startsAfter === 0 || engine === "multi-paxos" ? engine : "raft";
}
