/**
 * Spreads the leaders of a cluster's shards over its nodes, with a rule that each node follows by itself: every shard has an order
 * of the voters, another one for each shard, and whoever leads it hands it to the first of them that is well. The orders
 * are such that each node is the first choice of as many shards as any other, and so is each of those that remain when one is
 * away. Where two nodes cannot hear each other, neither of them is well: whoever hears all leads, so that nothing needs a relay.
 *
 * Against flapping: a member has to have been well for some time before it is given anything, for twice as long each
 * time that it fell ill again soon after; a shard that came back is given away later each time; and a node gives away a few
 * at once.
 */
import { type Configuration, type CoreView, isJoint, type MemberId, membersOf, nodeOf } from "@quipu/consensus";
import type { Clock, Random } from "@quipu/core";
import type { PeerHub } from "@quipu/log";
import { Recurring } from "@quipu/shard";
import type { LogView } from "../logs/log-view.ts";
import type { Placement } from "../placement/placement.ts";

export interface LeaderSpreadOptions {
  /** By shard. */
  readonly logs: ReadonlyMap<number, LogView>;
  readonly clock: Pick<Clock, "setTimer" | "monotonicMs">;
  readonly random: Random;
  readonly hub: Pick<PeerHub, "member" | "peers" | "isLinkedWithAll">;
  /** Who belongs to the cluster; undefined: not known. Who is about to leave gets nothing. */
  readonly cluster: () => Configuration | undefined;
  /** Undefined: every node of the cluster has a replica. */
  readonly placementOf: (shard: number) => Placement | undefined;
  /** The node is to be switched off, so it gives away what it leads. */
  readonly isDraining: (node: number) => boolean;
}

const lookMs = 1_000;
/** Longer than a node takes that comes and goes with its process, and than an election. */
const wellMs = 5_000;
const wellMsMax = 60_000;
/** Who has been well for so long is as good as any other. */
const forgivenMs = 300_000;
/** A part of the shards that a node leads, so that not all of its clients wait for an election at once. */
const shareAtOnce = 8;
/** A member that is behind by more takes nothing over: the transfer would wait for it. */
const lagMax = 1_000;

/** All voters, the best first: another order for each shard, and over all shards each as often in each place. */
export function preferenceOf(shard: number, voters: readonly MemberId[]): readonly MemberId[] {
  // By node: a new disk does not change whose turn it is.
  const rest = voters.toSorted((left, right) => nodeOf(left) - nodeOf(right));
  const order: MemberId[] = [];
  for (let number = shard; rest.length > 0;) {
    const at = number % rest.length;
    number = Math.floor(number / rest.length);
    order.push(...rest.splice(at, 1));
  }
  return order;
}

/** Who is to lead, the best first. The order of a placement says it. */
function orderOf(shard: number, voters: readonly MemberId[], placement: Placement | undefined): readonly MemberId[] {
  if (placement === undefined) return preferenceOf(shard, voters);
  return placement.nodes.flatMap((node) => voters.filter((member) => nodeOf(member) === node));
}

interface Health {
  isWell: boolean;
  sinceMs: number;
  /** For how long it has to be well. */
  neededMs: number;
}

interface Given {
  readonly atMs: number;
  /** Until it may be given away again. */
  readonly restMs: number;
}

export class LeaderSpread {
  readonly #options: LeaderSpreadOptions;
  readonly #health: Map<MemberId, Health> = new Map();
  /** Shards that this node has given away. */
  readonly #given: Map<number, Given> = new Map();
  /** Members that some other one does not hear, or only through a third, at this look and at the one before. */
  #apart: ReadonlySet<MemberId> = new Set();
  #apartBefore: ReadonlySet<MemberId> = new Set();
  readonly #looks: Recurring;

  constructor(options: LeaderSpreadOptions) {
    this.#options = options;
    const { clock, random } = options;
    this.#looks = new Recurring({ clock, random, everyMs: lookMs, run: () => this.#look() });
  }

  close(): void {
    void this.#looks.close();
  }

  #look(): Promise<void> {
    const { logs, hub, isDraining } = this.#options;
    // Any node may lead a single log for as long as it can, unless it is to be switched off.
    if (logs.size === 1 && !isDraining(nodeOf(hub.member))) return Promise.resolve();
    const led = [...logs].flatMap(([shard, { group }]) => {
      return group?.leadership.role === "leader" ? [{ shard, group, view: group.inspect() }] : [];
    });
    this.#examine();
    let rest = Math.ceil(led.length / shareAtOnce);
    for (const { shard, group, view } of led) {
      if (rest === 0) break;
      const best = this.#best(shard, view);
      if (best === undefined || best === view.member || !this.#mayGive(shard)) continue;
      group.transferLeadership(best);
      rest -= 1;
    }
    return Promise.resolve();
  }

  /** Who should lead; undefined: this is not the time to say. */
  #best(shard: number, { member: self, configuration, progress, committed }: CoreView): MemberId | undefined {
    const cluster = this.#options.cluster();
    if (cluster === undefined || isJoint(cluster) || isJoint(configuration)) return undefined;
    const keepsUp = (member: MemberId): boolean =>
      progress.some((each) => each.member === member && each.state === "replicate" && committed - each.match <= lagMax);
    const isAble = (member: MemberId): boolean =>
      member === self ? !this.#isApart(self) : this.#isWell(member) && keepsUp(member);
    const mayLead = (member: MemberId): boolean => isAble(member) && !this.#options.isDraining(nodeOf(member));
    const placement = this.#options.placementOf(shard);
    const members = placement === undefined ? cluster.voters : membersOf(cluster);
    const order = orderOf(shard, configuration.voters, placement).filter((member) => members.includes(member));
    const best = order.find(mayLead);
    if (best !== undefined || !this.#options.isDraining(nodeOf(self))) return best;
    // A leader that lacks a link is better than one that is switched off.
    const peers = this.#options.hub.peers();
    const mayTakeOver = (member: MemberId): boolean =>
      member !== self && !this.#options.isDraining(nodeOf(member)) && peers.includes(member) && keepsUp(member);
    return order.find(mayTakeOver);
  }

  #mayGive(shard: number): boolean {
    const nowMs = this.#options.clock.monotonicMs();
    const last = this.#given.get(shard);
    const sinceMs = last === undefined ? Number.POSITIVE_INFINITY : nowMs - last.atMs;
    if (last !== undefined && sinceMs < last.restMs) return false;
    const restMs = last === undefined || sinceMs >= forgivenMs ? wellMs : Math.min(2 * last.restMs, wellMsMax);
    this.#given.set(shard, { atMs: nowMs, restMs });
    return true;
  }

  /** What the groups say of it is as old as their last beat, and those that sleep have none. */
  #examine(): void {
    const { hub } = this.#options;
    this.#apartBefore = this.#apart;
    this.#apart = new Set([hub.member, ...hub.peers()].filter((member) => !hub.isLinkedWithAll(member)));
    const peers = new Set(hub.peers().filter((member) => !this.#isApart(member)));
    const nowMs = this.#options.clock.monotonicMs();
    for (const [member, health] of this.#health) {
      const isWell = peers.delete(member);
      if (health.isWell === isWell) continue;
      if (!isWell) {
        const wasLong = nowMs - health.sinceMs >= forgivenMs;
        health.neededMs = wasLong ? wellMs : Math.min(2 * health.neededMs, wellMsMax);
      }
      health.isWell = isWell;
      health.sinceMs = nowMs;
    }
    for (const member of peers) this.#health.set(member, { isWell: true, sinceMs: nowMs, neededMs: wellMs });
    // Of a disk that is gone; nobody else is away for so long and matters.
    for (const [member, { isWell, sinceMs }] of this.#health) {
      if (!isWell && nowMs - sinceMs >= forgivenMs) this.#health.delete(member);
    }
  }

  /** Twice in a row: when a node dies, the others do not notice in the same moment, and each seems to lack a link. */
  #isApart(member: MemberId): boolean {
    return this.#apart.has(member) && this.#apartBefore.has(member);
  }

  #isWell(member: MemberId): boolean {
    const health = this.#health.get(member);
    if (health?.isWell !== true) return false;
    return this.#options.clock.monotonicMs() - health.sinceMs >= health.neededMs;
  }
}
