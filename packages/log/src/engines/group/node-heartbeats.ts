/**
 * Detects live processes. On each beat, a node sends one small message to each near node, in place of the heartbeats of
 * all quiesced groups. It says nothing about any group; a quiesced group only learns that it may stay quiesced.
 */
import type { MemberId } from "@quipu/consensus";
import type { Clock } from "@quipu/core";
import { randomIdEnd } from "@quipu/protocol";
import type { PeerHub } from "../../peer/peer-hub.ts";

export interface NodeHeartbeatOptions {
  readonly hub: PeerHub;
  readonly clock: Pick<Clock, "wallMs">;
  /** Returns the number of ticks that have passed since the last call of `tick`. */
  readonly pendingTicks: () => number;
  /** A node that is silent for this long counts as dead. */
  readonly silenceTicks: number;
  /** Called when the member was silent for too long, or a new process replaced it. */
  readonly onGone: (member: MemberId) => void;
  /** Called when the member was heard again, or for the first time. */
  readonly onBack: (member: MemberId) => void;
}

interface Heard {
  incarnation: number;
  atTicks: number;
}

/**
 * Incarnations begin here, which the milliseconds of a wall clock reach after 4,000 years. A lower one belongs to version
 * 1.0, whose groups wake for each record.
 */
const incarnationMin = randomIdEnd / 2;

export class NodeHeartbeats {
  readonly #options: NodeHeartbeatOptions;
  /**
   * The start time of this process, which identifies it: two processes of one node never start in the same millisecond.
   */
  readonly #incarnation: number;
  /** Members that are alive; bounded by the peers of the network. */
  readonly #heard: Map<MemberId, Heard> = new Map();
  /** The tick since which each silent member has been silent. */
  readonly #silentSince: Map<MemberId, number> = new Map();
  readonly #down = new Set<MemberId>();
  #nowTicks = 0;

  constructor(options: NodeHeartbeatOptions) {
    this.#options = options;
    this.#incarnation = incarnationMin + (Math.floor(options.clock.wallMs()) % incarnationMin);
    options.hub.handle("nodeHeartbeat", (from, { incarnation }) => this.#onNodeHeartbeat(from, incarnation));
  }

  get #exactTicks(): number {
    return this.#nowTicks + this.#options.pendingTicks();
  }

  /** The number of ticks after which the first member counts as dead, unless it is heard again. */
  get ticksUntilSilence(): number {
    let earliest = Infinity;
    for (const { atTicks } of this.#heard.values()) earliest = Math.min(earliest, atTicks);
    return earliest + this.#options.silenceTicks + 1 - this.#nowTicks;
  }

  /** Identifies the live process of a member. Returns undefined if the member is silent. */
  incarnationOf(member: MemberId): number | undefined {
    return this.#heard.get(member)?.incarnation;
  }

  /**
   * Returns the number of ticks since a near member was last heard, or since this process started; 0 if the member is
   * alive.
   */
  silentTicks(member: MemberId): number {
    return this.#heard.has(member) ? 0 : this.#nowTicks - (this.#silentSince.get(member) ?? 0);
  }

  /** True if the network has reported the end of the member's process, and it was not heard since. */
  isDown(member: MemberId): boolean {
    return this.#down.has(member);
  }

  /** True if the member's process expects the heartbeats of each group that has traffic. */
  needsGroupHeartbeats(member: MemberId): boolean {
    return (this.incarnationOf(member) ?? incarnationMin) < incarnationMin;
  }

  /** Records that a message for a group has come from the member, whether this node has the group or not. */
  heardFrom(member: MemberId): void {
    const heard = this.#heard.get(member);
    if (heard !== undefined) heard.atTicks = this.#exactTicks;
  }

  markDown(member: MemberId): void {
    this.#down.add(member);
    if (this.#heard.has(member)) this.#lose(member, this.#nowTicks);
  }

  #lose(member: MemberId, sinceTicks: number): void {
    this.#heard.delete(member);
    this.#silentSince.set(member, sinceTicks);
    this.#options.onGone(member);
  }

  /** Advances time by `count` ticks. */
  tick(count: number): void {
    this.#nowTicks += count;
    for (const [member, { atTicks }] of this.#heard) {
      if (this.#nowTicks - atTicks <= this.#options.silenceTicks) continue;
      this.#options.hub.routes.forget(member);
      this.#lose(member, atTicks);
    }
  }

  beat(): void {
    const { hub } = this.#options;
    for (const peer of hub.near()) hub.send(peer, { type: "nodeHeartbeat", incarnation: this.#incarnation });
  }

  #onNodeHeartbeat(from: MemberId, incarnation: number): void {
    const heard = this.#heard.get(from);
    if (heard?.incarnation === incarnation) {
      heard.atTicks = this.#exactTicks;
      return;
    }
    this.#heard.set(from, { incarnation, atTicks: this.#exactTicks });
    this.#silentSince.delete(from);
    this.#down.delete(from);
    if (heard !== undefined) this.#options.onGone(from);
    this.#options.onBack(from);
  }
}
