/**
 * Makes each shard's log follow its placement. Runs on the node that leads the shard's log. A Raft group changes
 * its own members ({@link GroupPlacement}).
 *
 * It records in the placement when the data is copied and when the old replicas have left the group. It also starts a
 * new segment if the current group cannot add or remove a member: the groups of some engines have fixed members, and a
 * node never returns to a group that it has left for good ("renounced").
 */
import { type Configuration, isJoint, type MemberId, membersOf, nodeOf } from "@quipu/consensus";
import { Controller } from "@quipu/shard";
import type { LogView, SegmentMembers } from "../logs/log-view.ts";
import { nextInitialMembers } from "../logs/placed-members.ts";
import type { ShardChain } from "../logs/shard-chain.ts";
import { groupOf, isClusterEngine, metadataGroup, staticLearnersOf } from "../metadata/group-numbers.ts";
import { ascending, markDrained, type Placement, replicaNodes, type SettledAt } from "../topology/placement.ts";
import type { ClusterControllerContext } from "./controller-context.ts";

export interface PlacementControllerOptions extends ClusterControllerContext {
  /** The engine to which a single node's log switches when it gets other replicas. */
  readonly replicatedEngine: string;
}

const checkIntervalMs = 200;
/** A node that has been silent this long is assumed to have no client commands in flight. */
const goneMs = 10_000;
/**
 * The time for which the cluster must have had its members before a log on all nodes gets a new group of them. This skips
 * the intermediate step of replacing a node.
 */
const steadyMs = 1_000;

/** The state of a shard's log, as its leader sees it. */
export interface PlacedLog {
  /** The members of the cluster. */
  readonly cluster: readonly MemberId[];
  /** The members of the current segment's group. Undefined if an external service stores the log. */
  readonly segmentMembers: SegmentMembers | undefined;
  /** Identifies the current group and its configuration. */
  readonly at: SettledAt;
  /** True if no earlier segment is needed any more, and no switch is in progress. */
  readonly hasOneSegment: boolean;
  readonly serves: (member: MemberId) => boolean;
  readonly isGone: (member: MemberId) => boolean;
}

/** Returns the placement after the next step of a move, or the same object if no step is possible yet. */
export function nextPlacement(placement: Placement, log: PlacedLog): Placement {
  if (placement.isEverywhere) return placement;
  const { cluster, segmentMembers, at, hasOneSegment, serves, isGone } = log;
  const { nodes, leaving, drained, settled } = placement;
  const memberOn = (node: number): MemberId | undefined => cluster.find((member) => nodeOf(member) === node);
  const isReady = (node: number): boolean => {
    const member = memberOn(node);
    return member !== undefined && serves(member) && segmentMembers?.members.includes(member) !== false;
  };
  if (!placement.isCopied) {
    // A node that left the cluster just before the shard was placed may still be a member of the log's group.
    const leftOver = (segmentMembers?.members ?? [])
      .map(nodeOf)
      .filter((node) => !replicaNodes(placement).includes(node));
    const allLeaving = ascending([...leaving, ...new Set(leftOver)]);
    return nodes.every(isReady) ? { ...placement, leaving: allLeaving, isCopied: true } : placement;
  }
  const gone = leaving.filter((node) => {
    const member = memberOn(node);
    return member === undefined || isGone(member);
  });
  if (gone.length > 0) return markDrained(placement, gone);
  const hasOtherMembers = segmentMembers?.members.some((member) => !nodes.includes(nodeOf(member))) === true;
  if (leaving.length > 0 || !hasOneSegment || segmentMembers?.isCommitted === false || hasOtherMembers)
    return placement;
  // The log may have switched to a new segment since the copy. The old replicas stay until the new ones have the
  // records of the previous segment.
  if (!nodes.every(isReady)) return placement;
  const isRecorded = settled.group === at.group && settled.index === at.index;
  return drained.length === 0 && isRecorded ? placement : { ...placement, drained: [], settled: at };
}

/** The background task that advances the moves of the shards that this node leads. */
export class PlacementController {
  readonly #options: PlacementControllerOptions;
  readonly #loop: Controller;
  /**
   * The time at which this node became the leader of each shard. A new leader may not have heard from a live member
   * yet.
   */
  readonly #leadsSinceMs: Map<number, number> = new Map();
  /** The segment that was found to have the right members for a placement. Each change of members gives a new placement. */
  readonly #checked: WeakMap<Placement, LogView["segment"]> = new WeakMap();
  /** The cluster's members and the time since which they have been known as committed. Undefined during a change. */
  #members: { readonly configuration: Configuration; readonly sinceMs: number } | undefined;

  constructor(options: PlacementControllerOptions) {
    this.#options = options;
    this.#loop = new Controller(options, {
      name: "placement",
      intervalMs: checkIntervalMs,
      reconcile: () => this.#reconcile(),
    });
  }

  /** Stops the controller. It does not wait for a pass in progress, which ends when the logs are closed. */
  close(): void {
    void this.#loop.close();
  }

  async #reconcile(): Promise<void> {
    const { logs, chainOf, topology } = this.#options;
    this.#watchMembers();
    for (const [shard, view] of logs) {
      const placement = topology.placementOf(shard);
      const isInPlace = placement.isEverywhere && this.#checked.get(placement) === view.segment;
      const hasEnded = topology.map?.hasEnded(shard) === true;
      if (isInPlace || hasEnded || !chainOf(shard).isLeader) this.#leadsSinceMs.delete(shard);
      else await this.#loop.attempt(() => this.#advance(shard, placement, view), shard);
      if (this.#loop.isClosed) return;
    }
  }

  #watchMembers(): void {
    const { groups, clock } = this.#options;
    const view = groups.group(metadataGroup)?.inspect();
    if (view === undefined || isJoint(view.configuration) || view.configurationIndex > view.committed)
      this.#members = undefined;
    else if (view.configuration !== this.#members?.configuration) {
      this.#members = { configuration: view.configuration, sinceMs: clock.monotonicMs() };
    }
  }

  get #areMembersSteady(): boolean {
    const { topology, clock } = this.#options;
    return this.#members?.configuration === topology.members && clock.monotonicMs() - this.#members.sinceMs >= steadyMs;
  }

  async #advance(shard: number, placement: Placement, view: LogView): Promise<void> {
    const { topology, clock } = this.#options;
    if (!this.#leadsSinceMs.has(shard)) this.#leadsSinceMs.set(shard, clock.monotonicMs());
    const log = this.#logOf(shard, view);
    if (log === undefined) return;
    if (nextPlacement(placement, log) !== placement) {
      await topology.changePlacement(shard, (present) => nextPlacement(present, log));
    }
    await this.#renewSegment(shard, placement, view, log);
  }

  #logOf(shard: number, { log, segment, group, segmentMembers }: LogView): PlacedLog | undefined {
    const { chainOf, clock, failpoint, topology } = this.#options;
    if (segment === undefined || segmentMembers === undefined) return undefined;
    const hasNoMembers =
      segmentMembers === "service" || (failpoint === "settles-too-early" && !topology.placementOf(shard).isEverywhere);
    const chain = chainOf(shard);
    const { segments, next } = log.chain();
    const leadsForMs = clock.monotonicMs() - (this.#leadsSinceMs.get(shard) ?? 0);
    return {
      cluster: membersOf(topology.members),
      segmentMembers: hasNoMembers ? undefined : segmentMembers,
      at: { group: groupOf(segment) ?? 0, index: group?.inspect().configurationIndex ?? 0 },
      hasOneSegment: failpoint === "moves-before-copied" || (segments.length === 1 && next === undefined),
      // A draining node may leave at any moment, so no shard may depend on a new replica there.
      serves: (member) => this.#serves(chain, member) && !topology.draining.includes(nodeOf(member)),
      isGone: (member) => leadsForMs >= goneMs && !chain.isAlive(member),
    };
  }

  #serves(chain: ShardChain, member: MemberId): boolean {
    return chain.serves(member) || this.#options.failpoint === "moves-before-copied";
  }

  async #renewSegment(
    shard: number,
    placement: Placement,
    view: LogView,
    { segmentMembers, at }: PlacedLog,
  ): Promise<void> {
    const { segment, log } = view;
    const cluster = this.#options.topology.members;
    if (segment === undefined || (placement.isEverywhere && !this.#areMembersSteady)) return;
    const { engine } = segment;
    const mustRenew = isClusterEngine(engine) && at.group <= placement.highestUnusableGroup;
    const chain = this.#options.chainOf(shard);
    const serves = (member: MemberId): boolean => this.#serves(chain, member);
    const areFixed = engine === "multi-paxos" || engine === "local";
    const { voters, learners } = nextInitialMembers({ cluster, placement, segmentMembers, serves, areFixed });
    // A new learner needs a new group too. So a log leaves the engine `local` as soon as its cluster has a second node.
    const hasThem =
      voters.join() === segmentMembers?.voters.join() && learners.join() === staticLearnersOf(segment).join();
    const needsOtherMembers = areFixed && !hasThem;
    const next = needsOtherMembers && engine === "local" ? this.#options.replicatedEngine : engine;
    if (mustRenew || needsOtherMembers) await log.reconfigure(next, undefined, segment);
    else this.#checked.set(placement, segment);
  }
}
