/**
 * Finds out whether this node's disk was set back to an earlier state: a snapshot of a virtual machine, a restored copy. Such
 * a disk lacks votes and entries that others count on, so its member may not say a word more.
 *
 *   this node                                    each other node
 *   this start                ───── diskWatermark ────▶
 *   not in my past? set back ◀── diskWatermarkSeen ───  the last start that it knows
 *   this start, after that    ───── diskWatermark ────▶  keeps it, durably
 *   confirmed                ◀── diskWatermarkSeen ───  this start
 *
 * No other message passes between two nodes before the other one knows of this start, and has nothing against it. So whatever
 * quorum this member becomes part of, all of it have confirmed its disk. Nothing waits for those that are away.
 */
import { type MemberId, nodeOf } from "@quipu/consensus";
import { type Clock, QuipuError } from "@quipu/core";
import type { PeerHandler, PeerHub, PeerHubStatistics, PeerMessageType } from "@quipu/log";
import type { DiskWatermark as DiskWatermarkTold, DiskWatermarkSeen, PeerMessage } from "@quipu/protocol";
import { type DiskWatermark, type DiskStart, isSetBack } from "./watermark.ts";
import type { WatermarkRegister } from "./watermark-register.ts";

export interface RollbackCheckOptions {
  /** Of this member; takes over its messages. */
  readonly hub: PeerHub;
  readonly clock: Pick<Clock, "setTimer" | "monotonicMs">;
  readonly register: WatermarkRegister;
  /** New for each process; below 2^48. */
  readonly tag: number;
  /** Of the write-ahead log, since it was made: no restart finds fewer. */
  readonly durableFrames: () => number;
  /** Before that the log may still be made again, and has promised nothing. */
  readonly isMember: () => boolean;
  /** Of the cluster, as far as this disk knows; undefined: not known yet. */
  readonly members: () => readonly MemberId[] | undefined;
  /** Whether all of what a cluster or a log has is, or was, with that member alone. */
  readonly isAlone: (member: MemberId) => Promise<boolean>;
  /** Anything but a full disk. */
  readonly onFatal: (error: unknown) => void;
  /** Tests only: what the others remember is not heeded. */
  readonly isBelieved: boolean;
  /** Otherwise there is no other node to ask. */
  readonly hasPeers: boolean;
}

export interface SetBack {
  /** For people. */
  readonly text: string;
  /** Another node knows that nobody else has what this disk has lost. */
  readonly isOnlyCopy: boolean;
}

/** Until all have answered: a link comes up within some tens of milliseconds. */
const askMs = 25;
/** Whom it still cannot hear, once it serves without them: a process that starts speaks first. */
const askAgainMs = 200;
/** Later: a machine that is set back while it runs, with its memory, is found out within this time. */
const repeatMs = 1_000;
/**
 * Those who answer first are not listened to before the others had a chance: they may know less. Shorter than an election, so
 * a start beside a dead node is hardly slower.
 */
const timeoutMs = 250;

export class RollbackCheck {
  /** Resolves when the disk turns out to have been set back. */
  readonly setBack: Promise<SetBack>;
  /** Resolves when every member of the cluster has confirmed this start, or had time to; and when the check is closed. */
  readonly settled: Promise<void>;
  /** What everything else of the node is to use. */
  readonly hub: PeerHub;
  readonly #options: RollbackCheckOptions;
  /** They know of this start. */
  readonly #confirmed: Set<MemberId> = new Set();
  /** What each member knew last, which this start follows. */
  readonly #follows: Map<MemberId, number> = new Map();
  readonly #start: DiskStart;
  #hasBegun = false;
  #isBeginning = false;
  #isSettled = false;
  #isClosed = false;
  readonly #beganMs: number;
  #cancelTimer: () => void = () => undefined;
  #onSetBack: (found: SetBack) => void = () => undefined;
  #onSettled: () => void = () => undefined;

  constructor(options: RollbackCheckOptions) {
    this.#options = options;
    this.#beganMs = options.clock.monotonicMs();
    this.#start = { tag: options.tag, frames: options.durableFrames() };
    this.setBack = new Promise((resolve) => (this.#onSetBack = resolve));
    this.settled = new Promise((resolve) => (this.#onSettled = resolve));
    const { hub } = options;
    this.hub = new ConfirmedHub(hub, (member) => this.#isSettled && this.#confirmed.has(member));
    hub.handle("diskWatermark", (from, watermark) => void this.#told(from, watermark));
    hub.handle("diskWatermarkSeen", (from, seen) => this.#answered(from, seen));
    if (options.hasPeers) this.#look();
    else this.#settled();
  }

  close(): void {
    this.#isClosed = true;
    this.#cancelTimer();
    this.#onSettled();
  }

  get #watermark(): DiskWatermark | undefined {
    const { register, durableFrames } = this.#options;
    const { starts } = register.history;
    return this.#hasBegun ? { starts, tag: this.#start.tag, frames: durableFrames() } : undefined;
  }

  /** Asks whom it has not heard, again and again; later everybody, now and then. */
  #look(): void {
    if (this.#isClosed) return;
    const { hub, clock, isMember } = this.#options;
    if (isMember() && !this.#hasBegun) void this.#begin();
    const peers = hub.peers();
    const silent = peers.filter((peer) => !this.#confirmed.has(peer));
    for (const peer of silent.length > 0 ? silent : hub.near()) this.#tell(peer);
    this.#settle();
    const isCalm = this.#isSettled && peers.length > 0 && silent.length === 0;
    const pauseMs = isCalm ? repeatMs : this.#isSettled && this.#hasBegun ? askAgainMs : askMs;
    this.#cancelTimer = clock.setTimer(pauseMs, () => this.#look());
  }

  /** A disk that is full has no room for the number: tried again with the next look. */
  async #begin(): Promise<void> {
    if (this.#isBeginning) return;
    this.#isBeginning = true;
    try {
      await this.#options.register.begin(this.#start);
      this.#hasBegun = true;
      for (const peer of this.#options.hub.peers()) this.#tell(peer);
    } catch (error) {
      this.#failed(error);
    } finally {
      this.#isBeginning = false;
    }
  }

  #tell(peer: MemberId): void {
    const watermark = this.#watermark;
    const follows = this.#follows.get(peer) ?? 0;
    if (watermark !== undefined) this.#options.hub.send(peer, { type: "diskWatermark", ...watermark, follows });
  }

  /** Another member tells the age of its disk. */
  async #told(from: MemberId, { starts, tag, frames, follows }: DiskWatermarkTold): Promise<void> {
    const { hub, register, members, isAlone } = this.#options;
    // Whoever knows no members yet cannot say whether that one is alone; it asks again.
    if (members() === undefined) return;
    try {
      const known = await register.told(from, { starts, tag, frames }, follows);
      const alone = await isAlone(from);
      if (this.#isClosed) return;
      hub.send(from, { type: "diskWatermarkSeen", ...known, alone });
    } catch (error) {
      this.#failed(error);
    }
    // It has just started, perhaps on another disk.
    if (!this.#confirmed.has(from)) this.#tell(from);
  }

  #answered(from: MemberId, seen: DiskWatermarkSeen): void {
    const own = this.#watermark;
    if (own === undefined || this.#isClosed) return;
    const { register, isBelieved } = this.#options;
    if (!isBelieved && isSetBack(register.history, own.frames, seen)) {
      this.close();
      this.#confirmed.clear();
      this.#onSetBack({ text: textOf(from, own, seen), isOnlyCopy: seen.alone });
      return;
    }
    if (isBelieved || seen.tag === own.tag) this.#confirmed.add(from);
    else if (this.#follows.get(from) !== seen.tag) {
      this.#follows.set(from, seen.tag);
      this.#tell(from);
    }
    this.#settle();
  }

  #settle(): void {
    if (this.#isSettled) return;
    const { clock, members, hub } = this.#options;
    const others = members()?.filter((member) => nodeOf(member) !== nodeOf(hub.member)) ?? [];
    const nodes = new Set([...this.#confirmed].map(nodeOf));
    // A member that was alone when this state of its disk was made may have company by now.
    const isHeard = others.length > 0 && others.every((member) => nodes.has(nodeOf(member)));
    if (!isHeard && clock.monotonicMs() - this.#beganMs < timeoutMs) return;
    this.#settled();
  }

  #settled(): void {
    this.#isSettled = true;
    this.#onSettled();
  }

  #failed(error: unknown): void {
    const isExpected = error instanceof QuipuError && (error.code === "DISK_FULL" || this.#isClosed);
    if (!isExpected) this.#options.onFatal(error);
  }
}

function textOf(from: MemberId, own: DiskWatermark, seen: DiskWatermark): string {
  const has = `start ${own.starts} with ${own.frames} writes in its log`;
  const had = `start ${seen.starts} with ${seen.frames}`;
  return `the disk was set back to an earlier state: it is at ${has}, and node ${nodeOf(from)} remembers ${had}`;
}

/** A hub on which only members that have confirmed this start are heard, spoken to and counted. */
class ConfirmedHub implements PeerHub {
  readonly #hub: PeerHub;
  readonly #isConfirmed: (member: MemberId) => boolean;

  constructor(hub: PeerHub, isConfirmed: (member: MemberId) => boolean) {
    this.#hub = hub;
    this.#isConfirmed = isConfirmed;
  }

  get member(): MemberId {
    return this.#hub.member;
  }

  peers(): readonly MemberId[] {
    return this.#hub.peers().filter(this.#isConfirmed);
  }

  near(): readonly MemberId[] {
    return this.#hub.near().filter(this.#isConfirmed);
  }

  keepNear(members: ReadonlySet<MemberId> | undefined): void {
    this.#hub.keepNear(members);
  }

  isLinkedWithAll(member: MemberId): boolean {
    return this.#hub.isLinkedWithAll(member);
  }

  tick(silenceTicks: number): void {
    this.#hub.tick(silenceTicks);
  }

  send(to: MemberId, message: PeerMessage): void {
    if (to === this.member || this.#isConfirmed(to)) this.#hub.send(to, message);
  }

  handle<Type extends PeerMessageType>(type: Type, handler: PeerHandler<Type>): void {
    this.#hub.handle(type, (from, message) => {
      if (from === this.member || this.#isConfirmed(from)) handler(from, message);
    });
  }

  statistics(): PeerHubStatistics {
    return this.#hub.statistics();
  }
}
