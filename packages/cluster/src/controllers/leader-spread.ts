/**
 * Spreads the leaders of a cluster's shards over its nodes, by a rule that each node applies on its own.
 *
 * Each shard has its own preference order of the voters, and its leader transfers leadership to the first healthy one.
 * Each node is the first choice of equally many shards, also among the remaining nodes when one is down. Two nodes that
 * cannot reach each other both count as unhealthy, so leaders end up on nodes that reach all others and need no relay.
 *
 * Three rules prevent flapping:
 * - A member must be healthy for some time before it gets a leadership. The time doubles whenever it soon fails again.
 * - If a shard's leadership comes back, the node waits longer each time before transferring it again.
 * - A node transfers only a few leaderships at a time.
 */
import { type Configuration, type CoreView, isJoint, type MemberId, membersOf, nodeOf } from "@quipu/consensus";
import type { Clock } from "@quipu/core";
import type { PeerHub } from "@quipu/log";
import { Controller, type ControllerContext } from "@quipu/shard";
import type { LogView } from "../logs/log-view.ts";
import type { Placement } from "../topology/placement.ts";

export interface LeaderSpreadOptions extends ControllerContext {
  /** The logs, by shard. */
  readonly logs: ReadonlyMap<number, LogView>;
  readonly clock: Pick<Clock, "setTimer" | "monotonicMs">;
  readonly hub: Pick<PeerHub, "member" | "peers" | "isLinkedWithAll">;
  /**
   * Returns the members of the cluster, or undefined if they are not known. A member that is leaving gets no
   * leadership.
   */
  readonly cluster: () => Configuration | undefined;
  /** Returns the shard's placement, or undefined if every node has a replica. */
  readonly placementOf: (shard: number) => Placement | undefined;
  /** True if the node is being drained, and so gives up its leaderships. */
  readonly isDraining: (node: number) => boolean;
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

/**
 * Returns the voters in the shard's order of preference for leadership. Over all shards, each voter is equally often in
 * each position.
 */
export function preferenceOf(shard: number, voters: readonly MemberId[]): readonly MemberId[] {
  // Sort by node number, so that a new member id after a disk replacement does not change the order.
  const rest = voters.toSorted((left, right) => nodeOf(left) - nodeOf(right));
  const order: MemberId[] = [];
  for (let number = shard; rest.length > 0;) {
    const at = number % rest.length;
    number = Math.floor(number / rest.length);
    order.push(...rest.splice(at, 1));
  }
  return order;
}

/** Returns the voters in order of preference for leadership. A placed shard uses the order of its placement. */
function orderOf(shard: number, voters: readonly MemberId[], placement: Placement | undefined): readonly MemberId[] {
  if (placement === undefined) return preferenceOf(shard, voters);
  return placement.nodes.flatMap((node) => voters.filter((member) => nodeOf(member) === node));
}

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
      intervalMs: checkIntervalMs,
      reconcile: () => this.#reconcile(),
    });
  }

  close(): void {
    void this.#loop.close();
  }

  #reconcile(): void {
    const { logs, hub, isDraining } = this.#options;
    // With a single log there is nothing to spread, so its leader stays unless it is being drained.
    if (logs.size === 1 && !isDraining(nodeOf(hub.member))) return;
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
    const cluster = this.#options.cluster();
    if (cluster === undefined || isJoint(cluster) || isJoint(configuration)) return undefined;
    const keepsUp = (member: MemberId): boolean =>
      progress.some((each) => each.member === member && each.state === "replicate" && committed - each.match <= lagMax);
    const isAble = (member: MemberId): boolean =>
      member === self ? !this.#isPartitioned(self) : this.#isHealthy(member) && keepsUp(member);
    const mayLead = (member: MemberId): boolean => isAble(member) && !this.#options.isDraining(nodeOf(member));
    const placement = this.#options.placementOf(shard);
    const members = placement === undefined ? cluster.voters : membersOf(cluster);
    const order = orderOf(shard, configuration.voters, placement).filter((member) => members.includes(member));
    const best = order.find(mayLead);
    if (best !== undefined || !this.#options.isDraining(nodeOf(self))) return best;
    // A leader that lacks a link is better than one that is about to be shut down.
    const peers = this.#options.hub.peers();
    const mayReplace = (member: MemberId): boolean =>
      member !== self && !this.#options.isDraining(nodeOf(member)) && peers.includes(member) && keepsUp(member);
    return order.find(mayReplace);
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
    this.#partitioned = new Set([hub.member, ...hub.peers()].filter((member) => !hub.isLinkedWithAll(member)));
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
