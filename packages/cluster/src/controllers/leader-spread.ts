/**
 * Gives each shard the leader that its placement asks for: the leader of a shard transfers its leadership to the first
 * healthy node of the placement. Two nodes that cannot reach each other both count as unhealthy, so leaders end up on
 * nodes that reach all others and need no relay.
 *
 * Three rules prevent flapping:
 * - A member must be healthy for some time before it gets a leadership. The time doubles whenever it soon fails again.
 * - If a shard's leadership comes back, the node waits longer each time before transferring it again.
 * - A node transfers only a few leaderships at a time.
 */
import { type CoreView, isJoint, isVoter, type MemberId, membersOf, nodeOf } from "@quipu/consensus";
import type { PeerHub } from "@quipu/log";
import { Controller, longRestMs } from "@quipu/shard";
import type { LogView } from "../logs/log-view.ts";
import { type ClusterMetadata, metadataShard } from "../metadata/cluster-metadata.ts";
import { metadataGroup, onlyMemberOf } from "../metadata/group-numbers.ts";
import type { ClusterControllerContext } from "./controller-context.ts";

export interface LeaderSpreadOptions extends ClusterControllerContext {
  readonly hub: Pick<PeerHub, "member" | "peers" | "routes">;
  readonly metadata: Pick<ClusterMetadata, "isStalled">;
}

const checkIntervalMs = 1_000;
/**
 * The time for which a member must be healthy before it gets a leadership. It outlasts an election, and a process that
 * keeps restarting.
 */
const healthyMs = 5_000;
const healthyMsMax = 60_000;
/** A backoff is reset after this long without a failure of the member or a transfer of the shard. */
const backoffResetMs = 300_000;
/**
 * A node transfers at most one in this many of its leaderships per pass, so that not all of its clients wait for an
 * election at once.
 */
const shareAtOnce = 8;
/** A member that lags by more entries than this gets no leadership, because the transfer would have to wait for it. */
const lagMax = 1_000;

interface Health {
  isHealthy: boolean;
  sinceMs: number;
  /** The time for which the member must be healthy before it gets a leadership. */
  neededMs: number;
}

interface LastTransfer {
  readonly atMs: number;
  /** The time to wait before the shard's leadership may be transferred again. */
  readonly backoffMs: number;
}

/** The background task that transfers each shard that this node leads to its preferred leader. */
export class LeaderSpread {
  readonly #options: LeaderSpreadOptions;
  readonly #health: Map<MemberId, Health> = new Map();
  /** The last transfer of each shard whose leadership this node has given away. */
  readonly #transfers: Map<number, LastTransfer> = new Map();
  /**
   * The members that lack a direct link to some other member in this pass. `#partitionedBefore` has those of the
   * previous pass.
   */
  #partitioned: ReadonlySet<MemberId> = new Set();
  #partitionedBefore: ReadonlySet<MemberId> = new Set();
  readonly #loop: Controller;

  constructor(options: LeaderSpreadOptions) {
    this.#options = options;
    this.#loop = new Controller(options, {
      name: "leader spread",
      restMs: longRestMs,
      intervalMs: checkIntervalMs,
      reconcile: () => this.#reconcile(),
    });
  }

  close(): void {
    void this.#loop.close();
  }

  #reconcile(): void {
    const { logs, member, topology } = this.#options;
    topology.map?.prune(this.#transfers);
    if (this.#options.metadata.isStalled) this.#leaveMetadata();
    else if (logs.size === 1) this.#alignLeaders(logs.get(0) as LogView);
    // With a single log there is nothing to spread, so its leader stays unless it must not lead.
    if (logs.size === 1 && !this.#mustNotLead(member)) return;
    const led = [...logs].flatMap(([shard, { group }]) => {
      return group?.leadership.role === "leader" ? [{ shard, group, view: group.inspect() }] : [];
    });
    this.#updateHealth();
    let rest = Math.ceil(led.length / shareAtOnce);
    for (const { shard, group, view } of led) {
      if (rest === 0) break;
      const best = this.#best(shard, view);
      if (best === undefined || best === view.member || !this.#mayTransfer(shard)) continue;
      group.transferLeadership(best);
      rest -= 1;
    }
  }

  /**
   * Returns the member that should lead the shard. Undefined if none is suitable, or while members are being changed.
   */
  #best(shard: number, { member: self, configuration, progress, committed }: CoreView): MemberId | undefined {
    const cluster = this.#options.topology.members;
    if (isJoint(cluster) || isJoint(configuration)) return undefined;
    const keepsUp = (member: MemberId): boolean =>
      progress.some((each) => each.member === member && each.state === "replicate" && committed - each.match <= lagMax);
    const isAble = (member: MemberId): boolean =>
      member === self ? !this.#isPartitioned(self) : this.#isHealthy(member) && keepsUp(member);
    const mayLead = (member: MemberId): boolean => isAble(member) && !this.#mustNotLead(member);
    // A member that has left the cluster gets no leadership.
    const voters = membersOf(cluster).filter((member) => configuration.voters.includes(member));
    const { nodes } = this.#options.topology.placementOf(shard);
    const order = nodes.flatMap((node) => voters.filter((member) => nodeOf(member) === node));
    const best = order.find(mayLead);
    if (best !== undefined || !this.#mustNotLead(self)) return best;
    // A leader that lacks a link is better than one that is about to be shut down.
    const peers = this.#options.hub.peers();
    const mayReplace = (member: MemberId): boolean =>
      member !== self && !this.#mustNotLead(member) && peers.includes(member) && keepsUp(member);
    return order.find(mayReplace);
  }

  /** Makes the leader of the only log lead the metadata group too, so that operators' requests find both on one node. */
  #alignLeaders({ segment, group }: LogView): void {
    const metadata = this.#options.groups.group(metadataGroup);
    // If the log is on a single node, that node counts as its leader.
    const leader = (segment && onlyMemberOf(segment)) ?? group?.leadership.leader;
    if (leader === undefined || metadata?.leadership.role !== "leader" || leader === this.#options.member) return;
    if (isVoter(metadata.configuration, leader) && !this.#mustNotLead(leader)) metadata.transferLeadership(leader);
  }

  /** Hands the metadata group to the running voter with the longest log. */
  #leaveMetadata(): void {
    const group = this.#options.groups.group(metadataGroup);
    const best = group?.leadership.role === "leader" ? bestSuccessor(group.inspect()) : undefined;
    if (best !== undefined && this.#mayTransfer(metadataShard)) group?.transferLeadership(best);
  }

  /** True if the member is sick or being drained, or is this one and cannot follow the topology because its disk is full. */
  #mustNotLead(member: MemberId): boolean {
    if (member === this.#options.member && this.#options.metadata.isStalled) return true;
    return this.#options.isSick(member) || this.#options.topology.draining.includes(nodeOf(member));
  }

  #mayTransfer(shard: number): boolean {
    const nowMs = this.#options.clock.monotonicMs();
    const last = this.#transfers.get(shard);
    const sinceMs = last === undefined ? Number.POSITIVE_INFINITY : nowMs - last.atMs;
    if (last !== undefined && sinceMs < last.backoffMs) return false;
    const backoffMs =
      last === undefined || sinceMs >= backoffResetMs ? healthyMs : Math.min(2 * last.backoffMs, healthyMsMax);
    this.#transfers.set(shard, { atMs: nowMs, backoffMs });
    return true;
  }

  /**
   * Updates the members' health from the network links. The groups' view of it is as old as their last heartbeat, and
   * quiesced groups send none.
   */
  #updateHealth(): void {
    const { hub } = this.#options;
    this.#partitionedBefore = this.#partitioned;
    this.#partitioned = new Set([hub.member, ...hub.peers()].filter((member) => !hub.routes.isLinkedWithAll(member)));
    const peers = new Set(hub.peers().filter((member) => !this.#isPartitioned(member)));
    const nowMs = this.#options.clock.monotonicMs();
    for (const [member, health] of this.#health) {
      const isHealthy = peers.delete(member);
      if (health.isHealthy === isHealthy) continue;
      if (!isHealthy) {
        const wasLong = nowMs - health.sinceMs >= backoffResetMs;
        health.neededMs = wasLong ? healthyMs : Math.min(2 * health.neededMs, healthyMsMax);
      }
      health.isHealthy = isHealthy;
      health.sinceMs = nowMs;
    }
    for (const member of peers) this.#health.set(member, { isHealthy: true, sinceMs: nowMs, neededMs: healthyMs });
    // Forget members that have been down this long. They usually belong to a disk that was replaced.
    for (const [member, { isHealthy, sinceMs }] of this.#health) {
      if (!isHealthy && nowMs - sinceMs >= backoffResetMs) this.#health.delete(member);
    }
  }

  /**
   * True if the member lacked a link in two consecutive passes. One is not enough: when a node dies, the others notice
   * at different moments, and each briefly seems to lack a link.
   */
  #isPartitioned(member: MemberId): boolean {
    return this.#partitioned.has(member) && this.#partitionedBefore.has(member);
  }

  #isHealthy(member: MemberId): boolean {
    const health = this.#health.get(member);
    if (health?.isHealthy !== true) return false;
    return this.#options.clock.monotonicMs() - health.sinceMs >= health.neededMs;
  }
}

/** Returns the running voter with the longest log, other than the leader, whose view this is, and `excluded`. */
export function bestSuccessor(
  { progress, configuration }: CoreView,
  excluded: readonly MemberId[] = [],
): MemberId | undefined {
  const able = progress.filter(
    ({ member, active }) => active && configuration.voters.includes(member) && !excluded.includes(member),
  );
  return able.toSorted((left, right) => right.match - left.match)[0]?.member;
}
