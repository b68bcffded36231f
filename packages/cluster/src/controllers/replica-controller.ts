/**
 * Adds and removes this node's replicas to match the placements of the shards. Each step is durable before the next one
 * begins, and each can be repeated, so a crash leaves nothing half done:
 *
 *   add:     delete the remains of an earlier replica → open the log → copy the state → serve
 *   remove:  stop serving → answer requests in flight → archive the log → report that it is drained →
 *            (the group removes the member) → leave the groups for good ("renounce") →
 *            delete the state → delete the groups
 */
import { membersOf, nodeOf } from "@quipu/consensus";
import { Controller, longRestMs } from "@quipu/shard";
import type { ShardLog } from "../logs/shard-log.ts";
import { storedUpTo } from "../logs/stored-positions.ts";
import { staticLearnersOf, staticMembersOf } from "../metadata/group-numbers.ts";
import { awaitsReplicas, hasReplicaOn, type Placement, staysOn } from "../topology/placement.ts";
import { needsRepair, publishedOf } from "../topology/publishing.ts";
import type { ClusterControllerContext } from "./controller-context.ts";

/** The interval at which failed steps are retried. A change of a placement is handled immediately. */
const checkIntervalMs = 500;
/** A replica that has not begun to serve waits this long for a leader, before the node goes on without it. */
const leaderlessMsMax = 3_000;

/** The background task that adds and removes this node's replicas to match the placements. */
export class ReplicaController {
  readonly #options: ClusterControllerContext;
  readonly #node: number;
  readonly #loop: Controller;
  readonly #watch: { close(): void };
  /** The shards with a step in progress. The value is true if the shard must be checked again after the step. */
  readonly #busy: Map<number, boolean> = new Map();
  readonly #steps: Set<Promise<void>> = new Set();
  /** The shards that have no replica on this node and are known to have left nothing on its disk. */
  readonly #cleared: Set<number> = new Set();
  /** The time since which each replica that does not serve has been without a leader. */
  readonly #leaderlessMs: Map<number, number> = new Map();

  constructor(options: ClusterControllerContext) {
    this.#options = options;
    this.#node = nodeOf(options.member);
    const { topology } = options;
    this.#loop = new Controller(options, {
      name: "replicas",
      restMs: longRestMs,
      intervalMs: checkIntervalMs,
      reconcile: () => this.#reconcile(),
    });
    this.#watch = topology.watch(() => this.#reconcile());
    this.#reconcile();
  }

  /** Stops the controller. Resolves when no step is in progress any more. */
  async close(): Promise<void> {
    this.#watch.close();
    await this.#loop.close();
    await Promise.all(this.#steps);
  }

  #reconcile(): void {
    if (this.#loop?.isClosed === true) return;
    const { shards, logs, topology } = this.#options;
    shards.map.prune(this.#cleared, this.#leaderlessMs);
    for (const shard of shards.map.shards) {
      const placement = topology.placementOf(shard);
      const isInPlace = shards.hasReplica(shard) && placement.phase === "everywhere" && !awaitsReplicas(placement);
      // The log of a shard that was just created may not be open yet.
      if (!logs.has(shard) || this.#isElsewhere(shard, placement)) continue;
      if (!isInPlace || this.#waitsBeforeDamage(shard)) this.#follow(shard);
    }
  }

  /** True if this node has nothing of the shard, and is to get nothing. In a large cluster, that holds for most shards. */
  #isElsewhere(shard: number, placement: Placement): boolean {
    if (!this.#cleared.has(shard) || hasReplicaOn(placement, this.#node)) return false;
    const chain = this.#options.chainOf(shard);
    return !chain.hasReplica && chain.groups?.takesPart !== true;
  }

  #follow(shard: number): void {
    if (this.#busy.has(shard)) {
      this.#busy.set(shard, true);
      return;
    }
    this.#busy.set(shard, false);
    const step = this.#loop
      .attempt(() => this.#step(shard), shard)
      .then((isMore) => {
        const again = isMore === true || this.#busy.get(shard) === true;
        this.#busy.delete(shard);
        this.#steps.delete(step);
        if (again && !this.#loop.isClosed) this.#follow(shard);
      });
    this.#steps.add(step);
  }

  /** Takes the next step for one shard. Resolves to true if there may be more to do. */
  async #step(shard: number): Promise<boolean> {
    const { topology, chainOf, shards } = this.#options;
    if (topology.map?.hasEnded(shard) === true) return false;
    const placement = topology.placementOf(shard);
    if (placement.recovery !== undefined) return false;
    const chain = chainOf(shard);
    const isWanted = hasReplicaOn(placement, this.#node);
    const replica = shards.find(shard);
    if (replica !== undefined) replica.isDrained = !isWanted || placement.drained.includes(this.#node);
    // A recovery has stopped the replica, and left its log open.
    const isStopped = isWanted && replica === undefined && placement.recoveredAt !== undefined;
    if (isStopped || (!chain.hasReplica && (isWanted || chain.groups?.takesPart !== true))) {
      if (isWanted) await this.#addReplica(shard, chain);
      else await this.#clearAfterCrash(shard, chain);
      return isWanted;
    }
    if (!isWanted) {
      // The move may have ended while this node was down. Its start must not wait for a replica that gets no more records.
      if (replica !== undefined) shards.serveElsewhere(shard);
      if (!this.#isRemoved(chain, placement) || this.#mustRepair(shard) || !shards.requestLeave(shard)) return false;
      await this.#removeReplica(shard, chain);
      return true;
    }
    const blockedBy = chain.groups?.blockedBy ?? 0;
    if (blockedBy > placement.highestUnusableGroup)
      await topology.change({ type: "retireGroups", shard, upTo: blockedBy });
    if (awaitsReplicas(placement)) {
      if (chain.groups !== undefined) await this.#checkpointSegments(shard);
      chain.report();
    }
    const stays = staysOn(placement, this.#node);
    if (stays || placement.phase === "copying") {
      const lacksMajority = this.#lacksMajority(shard, chain);
      if (this.#waitsBeforeDamage(shard)) shards.serveElsewhere(shard);
      else if (shards.find(shard)?.isServing === true) shards.serveHere(shard);
      else if (lacksMajority || (!stays && this.#isLeftOut(shard))) shards.serveElsewhere(shard);
      return false;
    }
    if (placement.leaving.includes(this.#node)) await this.#drain(shard);
    else shards.serveElsewhere(shard);
    return false;
  }

  /** True if the replica is past damage in its log, and no checkpoint is yet. It may have the only good copy. */
  #mustRepair(shard: number): boolean {
    const { shards, topology } = this.#options;
    const published = publishedOf(topology.state, shard);
    return needsRepair(published) && (shards.find(shard)?.applied?.position ?? 0) >= (published.damagedUpTo ?? 0);
  }

  /** True if the node should go on without its replica, whose log is damaged. It cannot do without shard 0. */
  #waitsBeforeDamage(shard: number): boolean {
    return shard !== 0 && this.#options.shards.find(shard)?.parts.replica?.logDamage !== undefined;
  }

  /**
   * True if the replica cannot begin to serve, because its log has had no leader for a while, although the cluster works. The
   * other shards need this node, so neither its start nor its readiness may wait for this one.
   */
  #lacksMajority(shard: number, chain: ShardLog): boolean {
    const { shards, logs, clock } = this.#options;
    const hasLeader =
      chain.groups === undefined || chain.isLeader || logs.get(shard)?.group?.leadership.leader !== undefined;
    if (hasLeader || shards.find(shard)?.isServing === true || shards.find(0)?.isServing !== true) {
      this.#leaderlessMs.delete(shard);
      return false;
    }
    const sinceMs = this.#leaderlessMs.get(shard) ?? clock.monotonicMs();
    this.#leaderlessMs.set(shard, sinceMs);
    return clock.monotonicMs() - sinceMs >= leaderlessMsMax;
  }

  /**
   * True if the log's group has fixed members and this node is not one of them. A leaving replica then cannot receive
   * the log, and the next group is created without it too.
   */
  #isLeftOut(shard: number): boolean {
    const { logs, member } = this.#options;
    const segment = logs.get(shard)?.segment;
    if (segment === undefined) return false;
    const voters = staticMembersOf(segment);
    return voters !== undefined && ![...voters, ...staticLearnersOf(segment)].includes(member);
  }

  /**
   * Writes a checkpoint if the stored state still needs earlier segments of the log. These block a move until all
   * replicas have stored a later state, so do not wait for the regular checkpoint.
   */
  async #checkpointSegments(shard: number): Promise<void> {
    const { shards, topology } = this.#options;
    const replica = shards.find(shard);
    // A switch starts this step before the open log has adopted the new chain.
    const base = topology.state.chainOf(shard)?.segments.at(-1)?.base ?? 1;
    if (replica?.isServing === true && storedUpTo(replica) < base - 1) await replica.checkpoint();
  }

  async #addReplica(shard: number, chain: ShardLog): Promise<void> {
    const { shards, logs } = this.#options;
    // Finish an interrupted removal of an earlier replica. Any other state of the same log can be reused.
    if (chain.groups?.hasRenounced === true) await shards.removeState(shard);
    await chain.groups?.discardRenounced();
    this.#cleared.delete(shard);
    const log = await chain.reopen(true);
    logs.get(shard)?.reopened(log);
    if (this.#loop.isClosed || this.#options.topology.map?.hasEnded(shard) === true) return;
    shards.open(shard, log, () => {
      chain.follow(shards.find(shard));
      this.#follow(shard);
    });
  }

  async #drain(shard: number): Promise<void> {
    const { shards, topology } = this.#options;
    shards.serveElsewhere(shard);
    await shards.find(shard)?.drain();
    // The new replicas started from a snapshot, so this may be the last one with earlier records that the archive
    // needs.
    if (!shards.requestLeave(shard)) return;
    await topology.change({ type: "markDrained", shard, nodes: [this.#node] });
  }

  /**
   * True if this node may discard its part of the log. The placement names the configuration from which the node is no
   * longer a member. But a leader that did not know the placement yet may have added it again since.
   */
  #isRemoved(chain: ShardLog, { settled }: Placement): boolean {
    const { groups, member } = this.#options;
    return (chain.groups?.groupsNamed ?? []).every((number) => {
      if (number < settled.group) return true;
      const view = groups.group(number)?.inspect();
      // A later group that is not open here does not rely on this node (invariant T9).
      if (view === undefined || !membersOf(view.configuration).includes(member)) return true;
      return number === settled.group && view.configurationIndex <= settled.index;
    });
  }

  async #removeReplica(shard: number, chain: ShardLog): Promise<void> {
    const { shards, logs, topology } = this.#options;
    // The shard may be placed here again at any moment. A reserved or later group may then rely on this node's vote, and
    // no earlier group may add this node while it is erasing its vote.
    const { from } = topology.state.groupsOf(shard);
    if (chain.groups !== undefined) chain.groups.isRemovingReplica = true;
    try {
      await shards.close(shard);
      await chain.groups?.renounce(from - 1);
      const log = await chain.reopen(false);
      logs.get(shard)?.reopened(log);
      await shards.removeState(shard);
      await chain.groups?.discardRenounced();
      this.#cleared.add(shard);
    } finally {
      if (chain.groups !== undefined) chain.groups.isRemovingReplica = false;
    }
  }

  /** Deletes the remains of a replica whose removal was interrupted by a crash. */
  async #clearAfterCrash(shard: number, chain: ShardLog): Promise<void> {
    if (this.#cleared.has(shard)) return;
    const { shards } = this.#options;
    if (chain.groups?.hasRenounced === true || (await shards.hasState(shard))) await shards.removeState(shard);
    await chain.groups?.discardRenounced();
    this.#cleared.add(shard);
  }
}
