/**
 * Detects that this node's disk was rolled back to an earlier state, as by a virtual machine snapshot or a restored
 * copy. Such a disk lacks votes and entries that other nodes rely on, so the node must not send messages under its old
 * member id.
 *
 *   this node                                    each peer
 *   this start                ──── diskWatermark ────▶
 *   not in my history?        ◀── diskWatermarkSeen ──  the last start that it knows
 *     then I was rolled back
 *   this start follows that   ──── diskWatermark ────▶  stores it durably
 *   confirmed                 ◀── diskWatermarkSeen ──  this start
 *
 * The node then repeats its watermark, and a peer answers only if it remembers another one.
 *
 * No other message passes between two nodes until the peer has confirmed this start. So every other member of any
 * quorum that includes this node has confirmed its disk. The check does not wait for nodes that are down.
 */
import { type MemberId, nodeOf } from "@quipu/consensus";
import { type Clock, invariant, QuipuError } from "@quipu/core";
import type { PeerHub } from "@quipu/log";
import type { DiskWatermark as DiskWatermarkReport, DiskWatermarkSeen } from "@quipu/protocol";
import { Controller, type ControllerContext, longRestMs } from "@quipu/shard";
import { type DiskStart, type DiskWatermark, isRolledBack, type WatermarkRegister } from "./watermark-register.ts";

export interface RollbackCheckOptions extends Pick<ControllerContext, "monitor"> {
  /** The unfiltered hub of this member. The check takes over its messages. */
  readonly hub: PeerHub;
  readonly clock: Pick<Clock, "setTimer" | "monotonicMs">;
  readonly register: WatermarkRegister;
  /** The random tag of this start: new for each process, and below 2^48. */
  readonly tag: number;
  /**
   * Returns the number of durable frames since the write-ahead log was created. It never decreases, even across
   * restarts.
   */
  readonly durableFrames: () => number;
  /** True once the node is a member. Before that, it has promised nothing and its log may still be recreated. */
  readonly isMember: () => boolean;
  /** Returns the members of the cluster according to this disk, or undefined if they are not known yet. */
  readonly members: () => readonly MemberId[] | undefined;
  /** Resolves to true if that member has, or had, the only copy of the cluster's metadata or of a log. */
  readonly isAlone: (member: MemberId) => Promise<boolean>;
  /** Called with any error except a full disk. */
  readonly onFatal: (error: unknown) => void;
  /** Tests only: trusts the disk and ignores the watermarks that peers remember. */
  readonly trustsDisk: boolean;
  /** False if there is no other node to ask. */
  readonly hasPeers: boolean;
}

/** A detected rollback of this node's disk. */
export interface Rollback {
  /** A description of the rollback, for operators. */
  readonly text: string;
  /** True if a peer knows that no other node has the data that this disk has lost. */
  readonly isOnlyCopy: boolean;
}

/** The interval of asking peers while the node starts. A link comes up within a few tens of milliseconds. */
const askMs = 25;
/**
 * The interval of asking silent peers once the node serves without them. It can be long, because a starting peer speaks
 * first.
 */
const askAgainMs = 200;
/**
 * The interval of repeating the check. A machine that is rolled back while it runs, memory included, is detected within
 * this time of its next work.
 */
const repeatMs = 1_000;
/**
 * The time to wait for all peers before using those that have confirmed, which may know less than the others. It is
 * shorter than an election, so a dead peer hardly slows a start.
 */
const timeoutMs = 250;

/**
 * Exchanges disk watermarks with the peers, and blocks all other messages until a peer has confirmed this node's disk.
 */
export class RollbackCheck {
  /** Resolves if the disk turns out to have been rolled back. */
  readonly rollback: Promise<Rollback>;
  /**
   * Resolves when every member of the cluster has confirmed this start, when the wait times out, or when the check is
   * closed.
   */
  readonly settled: Promise<void>;
  /**
   * The hub that the rest of the node must use. It exchanges messages only with peers that have confirmed this start.
   */
  readonly hub: PeerHub;
  readonly #options: RollbackCheckOptions;
  /** The peers that have confirmed this start. */
  readonly #confirmed: Set<MemberId> = new Set();
  /** For each peer, the tag of the last start that it knew. This start follows that one, or is that one. */
  readonly #follows: Map<MemberId, number> = new Map();
  readonly #start: DiskStart;
  #hasBegun = false;
  #isBeginning = false;
  #isSettled = false;
  #isClosed = false;
  readonly #beganMs: number;
  readonly #loop: Controller | undefined;
  #pauseMs = askMs;
  #onRollback: (found: Rollback) => void = () => undefined;
  #onSettled: () => void = () => undefined;

  constructor(options: RollbackCheckOptions) {
    this.#options = options;
    this.#beganMs = options.clock.monotonicMs();
    this.#start = { tag: options.tag, frames: options.durableFrames() };
    this.rollback = new Promise((resolve) => (this.#onRollback = resolve));
    this.settled = new Promise((resolve) => (this.#onSettled = resolve));
    const { hub } = options;
    this.hub = amongConfirmed(hub, (member) => this.#isSettled && this.#confirmed.has(member));
    hub.handle("diskWatermark", (from, watermark) => void this.#onWatermark(from, watermark));
    hub.handle("diskWatermarkSeen", (from, seen) => this.#onSeen(from, seen));
    if (options.hasPeers) {
      const { clock, monitor } = options;
      this.#poll();
      this.#loop = new Controller(
        { clock, monitor },
        {
          name: "disk watermarks",
          intervalMs: () => this.#pauseMs,
          restMs: longRestMs,
          wokenBy: "traffic",
          reconcile: () => this.#poll(),
        },
      );
    } else this.#settled();
  }

  close(): void {
    this.#isClosed = true;
    void this.#loop?.close();
    this.#onSettled();
  }

  get #watermark(): DiskWatermark | undefined {
    const { register, durableFrames } = this.#options;
    if (!this.#hasBegun) return undefined;
    const { starts, recent } = register.history;
    const { tag } = this.#start;
    invariant(recent.at(-1)?.tag === tag, `D1: the start that this node reports is not start ${starts} of its disk`);
    return { starts, tag, frames: durableFrames() };
  }

  /**
   * Sends the watermark to unconfirmed peers and sets the pause until the next pass. Once all have confirmed, sends it to all,
   * less often.
   */
  #poll(): void {
    const { hub, isMember } = this.#options;
    if (isMember() && !this.#hasBegun) void this.#begin();
    const peers = hub.peers();
    const silent = peers.filter((peer) => !this.#confirmed.has(peer));
    for (const peer of silent.length > 0 ? silent : hub.near()) this.#sendWatermark(peer);
    this.#settle();
    const isCalm = this.#isSettled && peers.length > 0 && silent.length === 0;
    this.#pauseMs = isCalm ? repeatMs : this.#isSettled && this.#hasBegun ? askAgainMs : askMs;
  }

  /** Stores this start durably. If the disk is full, the next pass retries. */
  async #begin(): Promise<void> {
    if (this.#isBeginning) return;
    this.#isBeginning = true;
    try {
      await this.#options.register.begin(this.#start);
      this.#hasBegun = true;
      for (const peer of this.#options.hub.peers()) this.#sendWatermark(peer);
    } catch (error) {
      this.#failed(error);
    } finally {
      this.#isBeginning = false;
    }
  }

  #sendWatermark(peer: MemberId): void {
    const watermark = this.#watermark;
    const follows = this.#follows.get(peer) ?? 0;
    if (watermark !== undefined) this.#options.hub.send(peer, { type: "diskWatermark", ...watermark, follows });
  }

  /** Handles the disk watermark that a peer has sent. */
  async #onWatermark(from: MemberId, { starts, tag, frames, follows }: DiskWatermarkReport): Promise<void> {
    const { hub, register, members, isAlone } = this.#options;
    // Without the list of members, we cannot tell whether the peer has the only copy. It will ask again.
    if (members() === undefined) return;
    try {
      const known = await register.record(from, { starts, tag, frames }, follows);
      // A start that follows itself has our confirmation, and would learn nothing from its own watermark.
      if (follows !== tag || known.tag !== tag || known.frames !== frames) {
        const alone = await isAlone(from);
        if (this.#isClosed) return;
        hub.send(from, { type: "diskWatermarkSeen", ...known, alone });
      }
    } catch (error) {
      this.#failed(error);
    }
    // The peer has just started, perhaps on another disk, so it must confirm our start too.
    if (!this.#confirmed.has(from)) this.#sendWatermark(from);
  }

  #onSeen(from: MemberId, seen: DiskWatermarkSeen): void {
    const own = this.#watermark;
    if (own === undefined || this.#isClosed) return;
    const { register, trustsDisk } = this.#options;
    if (!trustsDisk && isRolledBack(register.history, own.frames, seen)) {
      this.close();
      this.#confirmed.clear();
      this.#onRollback({ text: textOf(from, own, seen), isOnlyCopy: seen.alone });
      return;
    }
    const isNews = this.#follows.get(from) !== seen.tag;
    this.#follows.set(from, seen.tag);
    if (seen.tag === own.tag) this.#confirmed.add(from);
    else if (isNews) this.#sendWatermark(from);
    this.#settle();
  }

  #settle(): void {
    if (this.#isSettled) return;
    const { clock, members, hub } = this.#options;
    const others = members()?.filter((member) => nodeOf(member) !== nodeOf(hub.member)) ?? [];
    const nodes = new Set([...this.#confirmed].map(nodeOf));
    // If the disk knows no other members, wait for the timeout: nodes may have joined after this state of the disk was
    // written.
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
  return `the disk was rolled back to an earlier state: it is at ${has}, and node ${nodeOf(from)} remembers ${had}`;
}

/** Returns a view of a hub that has only the peers that have confirmed this start. Other messages are dropped. */
function amongConfirmed(hub: PeerHub, isConfirmed: (member: MemberId) => boolean): PeerHub {
  const { member, routes } = hub;
  return {
    member,
    routes,
    peers: () => hub.peers().filter(isConfirmed),
    near: () => hub.near().filter(isConfirmed),
    send: (to, message) => {
      if (to === member || isConfirmed(to)) hub.send(to, message);
    },
    handle: (type, handler) => {
      hub.handle(type, (from, message) => {
        if (from === member || isConfirmed(from)) handler(from, message);
      });
    },
    handleDown: (handler) => hub.handleDown(handler),
    statistics: () => hub.statistics(),
  };
}
