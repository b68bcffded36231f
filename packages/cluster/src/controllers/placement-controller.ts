/**
 * Makes each shard's log follow its placement. Runs on the node that leads the shard's log. A Raft group changes
 * its own members ({@link GroupPlacement}).
 *
 * It observes the log, and submits the steps that {@link nextShardStep} chooses from that. It also starts a
 * new segment if the current group cannot add or remove a member: the groups of some engines have fixed members, and a
 * node never returns to a group that it has left for good ("renounced").
 */
import { type Configuration, type CoreView, isJoint, type MemberId, membersOf, nodeOf } from "@quipu/consensus";
import type { ConsensusGroup, PeerHub } from "@quipu/log";
import { Controller, longRestMs } from "@quipu/shard";
import type { LogView } from "../logs/log-view.ts";
import { nextInitialMembers } from "../logs/placed-members.ts";
import { groupOf, isClusterEngine, metadataGroup, staticLearnersOf } from "../metadata/group-numbers.ts";
import type { Placement } from "../topology/placement.ts";
import { nextShardStep, type ObservedLog } from "../topology/shard-steps.ts";
import type { ClusterControllerContext } from "./controller-context.ts";

export interface PlacementControllerOptions extends ClusterControllerContext {
  /** The engine to which a single node's log switches when it gets other replicas. */
  readonly replicatedEngine: string;
  readonly hub: Pick<PeerHub, "peers">;
}

const checkIntervalMs = 200;
/** A node that has been silent this long is assumed to have no client commands in flight. */
const goneMs = 10_000;
/**
 * The time for which the cluster must have had its members before a log on all nodes gets a new group of them. This skips
 * the intermediate step of replacing a node.
 */
const steadyMs = 1_000;

/** The background task that advances the moves of the shards that this node leads. */
export class PlacementController {
  readonly #options: PlacementControllerOptions;
  readonly #loop: Controller;
  readonly #watch: { close(): void };
  /**
   * The time at which this node became the leader of each shard. A new leader may not have heard from a live member
   * yet.
   */
  readonly #leadsSinceMs: Map<number, number> = new Map();
  /** The segment that was found to have the right members for a placement. Each change of members gives a new placement. */
  readonly #checked: WeakMap<Placement, LogView["segment"]> = new WeakMap();
  /** The newest configuration of each group, as it was first seen. */
  readonly #configured: WeakMap<ConsensusGroup, Pick<CoreView, "configuration" | "configurationIndex">> = new WeakMap();
  /** The cluster's members and the time since which they have been known as committed. Undefined during a change. */
  #members: { readonly configuration: Configuration; readonly sinceMs: number } | undefined;

  constructor(options: PlacementControllerOptions) {
    this.#options = options;
    this.#loop = new Controller(options, {
      name: "placement",
      restMs: longRestMs,
      intervalMs: checkIntervalMs,
      reconcile: () => this.#reconcile(),
    });
    this.#watch = options.topology.watch(() => this.#hastenRenewals());
  }

  /** Stops the controller. It does not wait for a pass in progress, which ends when the logs are closed. */
  close(): void {
    this.#watch.close();
    void this.#loop.close();
  }

  /** A node that has renounced the current group of a log cannot even ask to join until the log has a new one. */
  #hastenRenewals(): void {
    const { logs, topology } = this.#options;
    for (const [shard, { group }] of logs) {
      if (group?.leadership.role === "leader" && group.group <= topology.placementOf(shard).highestUnusableGroup)
        return this.#loop.hasten();
    }
  }

  async #reconcile(): Promise<void> {
    const { logs, chainOf, topology } = this.#options;
    this.#watchMembers();
    topology.map?.prune(this.#leadsSinceMs);
    for (const [shard, view] of logs) {
      const placement = topology.placementOf(shard);
      const isInPlace =
        placement.phase === "everywhere" &&
        placement.leaving.length === 0 &&
        this.#checked.get(placement) === view.segment;
      const hasEnded = topology.map?.hasEnded(shard) === true;
      if (isInPlace || hasEnded || !chainOf(shard).isLeader) this.#leadsSinceMs.delete(shard);
      else await this.#loop.attempt(() => this.#advance(shard, placement, view), shard);
      if (this.#loop.isClosed) return;
    }
  }

  #watchMembers(): void {
    const { groups, topology, clock } = this.#options;
    const view = groups.group(metadataGroup)?.inspect();
    if (view === undefined || isJoint(view.configuration) || view.configurationIndex > view.committed)
      this.#members = undefined;
    else if (topology.members !== this.#members?.configuration) {
      this.#members = { configuration: topology.members, sinceMs: clock.monotonicMs() };
    }
  }

  get #areMembersSteady(): boolean {
    const { topology, clock } = this.#options;
    return this.#members?.configuration === topology.members && clock.monotonicMs() - this.#members.sinceMs >= steadyMs;
  }

  async #advance(shard: number, placement: Placement, view: LogView): Promise<void> {
    const { topology, clock } = this.#options;
    if (!this.#leadsSinceMs.has(shard)) this.#leadsSinceMs.set(shard, clock.monotonicMs());
    const log = this.#observe(shard, view);
    if (log === undefined) return;
    const step = nextShardStep(topology.state, log);
    if (step === undefined) await this.#renewSegment(shard, placement, view);
    else await topology.change(step);
  }

  #observe(shard: number, { log, segment, group, segmentMembers }: LogView): ObservedLog | undefined {
    const { chainOf, clock, failpoint, topology, shards, hub, member: self } = this.#options;
    if (segment === undefined || segmentMembers === undefined) return undefined;
    const chain = chainOf(shard);
    const replica = shards.find(shard);
    const cluster = membersOf(topology.members);
    const { phase, leaving } = topology.placementOf(shard);
    const ofGroup =
      segmentMembers === "datastore" || (failpoint === "settles-too-early" && phase !== "everywhere")
        ? undefined
        : segmentMembers;
    const { voters = topology.members.voters, members = [], isCommitted = true } = ofGroup ?? {};
    const nodesWhere = (test: (member: MemberId) => boolean): readonly number[] => cluster.filter(test).map(nodeOf);
    const mayBeGone = clock.monotonicMs() - (this.#leadsSinceMs.get(shard) ?? 0) >= goneMs;
    const present = nodesWhere((member) => !mayBeGone || chain.isAlive(member));
    const peers = hub.peers();
    // A replica that has stopped on a record counts too: an operator must be able to remove a lost node before voiding
    // the command.
    const applied = replica?.applied?.position ?? (replica?.failure?.position ?? 0) - 1;
    return {
      shard,
      leader: nodeOf(self),
      chainVersion: log.chain().version,
      at: { group: groupOf(segment) ?? 0, index: group === undefined ? 0 : this.#configurationIndexOf(group) },
      group: isCommitted ? { voters: voters.map(nodeOf), members: members.map(nodeOf) } : undefined,
      // A leaving node is no member any more, but it may still have data for the others.
      running: [self, ...peers].filter((each) => cluster.includes(each) || leaving.includes(nodeOf(each))).map(nodeOf),
      stored: nodesWhere((member) => chain.hasStored(member) && ofGroup?.members.includes(member) !== false),
      serving: nodesWhere((member) => chain.serves(member) && ofGroup?.members.includes(member) !== false),
      gone: leaving.filter((node) => !present.includes(node)),
      hasApplied: applied >= segment.base - 1,
    };
  }

  /**
   * Each trim moves a configuration up to the new start of the log. Following that would write the placement again at
   * every checkpoint, and so wake all nodes. A change of members makes a new object, even if it restores earlier members.
   */
  #configurationIndexOf(group: ConsensusGroup): number {
    const { configuration, configurationIndex } = group.inspect();
    const first = this.#configured.get(group);
    if (first?.configuration === configuration) return first.configurationIndex;
    this.#configured.set(group, { configuration, configurationIndex });
    return configurationIndex;
  }

  async #renewSegment(shard: number, placement: Placement, view: LogView): Promise<void> {
    const { segment, log } = view;
    const cluster = this.#options.topology.members;
    if (segment === undefined || (placement.phase === "everywhere" && !this.#areMembersSteady)) return;
    const { engine } = segment;
    const mustRenew = isClusterEngine(engine) && (groupOf(segment) ?? 0) <= placement.highestUnusableGroup;
    const segmentMembers = view.segmentMembers === "datastore" ? undefined : view.segmentMembers;
    const serves = (member: MemberId): boolean => this.#options.chainOf(shard).serves(member);
    const areFixed = engine === "multi-paxos" || engine === "local";
    const { voters, learners } = nextInitialMembers({ cluster, placement, segmentMembers, serves, areFixed });
    // A new learner needs a new group too. So a log leaves the engine `local` as soon as its cluster has a second node.
    const hasThem =
      voters.join() === segmentMembers?.voters.join() && learners.join() === staticLearnersOf(segment).join();
    const needsOtherMembers = areFixed && !hasThem;
    const next = needsOtherMembers && engine === "local" ? this.#options.replicatedEngine : engine;
    if (mustRenew || needsOtherMembers) await log.reconfigure(next, segment);
    else this.#checked.set(placement, segment);
  }
}
