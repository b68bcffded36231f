/**
 * The time that goes into records: the monotonic clock plus an offset. A wall clock that is set while we run moves that offset
 * slowly, in both directions, so that a clock that is wrong for a moment makes nothing expire (decision 0025).
 *
 * After a start nothing tells how long the process was off but the wall clock, which may be right or wrong. Where it is far ahead of
 * the log, stamps go on from where the log stood, and the wall clock is believed once it has run evenly beside the monotonic one for a
 * minute. The same holds if it is set within the first minute, as by a time server. Meanwhile records also say what it shows
 * (`clockMs`), and what is to live for a while counts from there: so nothing of it ends early when log time is put right.
 *
 * Where several nodes write one log, log time is the highest stamp of any of them. So a node compares its own time with that of the
 * cluster, which is the log time that it saw last plus what has passed since on its monotonic clock; where the two differ by more than
 * half a second, it stamps with the cluster's. What a record took to arrive has passed too: else a log that stands still for a moment,
 * as in an election, would leave the time of the whole cluster behind for good. A node that has just started makes no claim, and the others tell it the time (ticker.ts).
 * Its own clock is believed only if it is near the median of all that it has heard of; until log time is right, lifetimes given through
 * a node whose clock is not believed count from that median.
 *
 * Later, where nodes tell each other what their clocks show (controllers/wall-clocks.ts), none follows its own clock: the time of the cluster
 * approaches the median of the voters' clocks, on all nodes alike.
 */
import type { Clock } from "@quipu/core";
import type { ReplicaFailpoint } from "../common/failpoint.ts";

/** A wall clock that was set is approached by running this much faster or slower: an hour takes ten, a wrong minute six seconds. */
const slewDivisor = 10;

/** Clocks kept by NTP differ by less; one that differs by more does not count. */
const disagreementMsMax = 500;

/** Between two records the cluster's time may have run slower for so long: a log that stood still for longer says nothing about it. */
const slowerMsMax = 2500;

/** Since the last record seen, monotonic clocks of two nodes may drift apart by one part in this many. */
const driftDivisor = 1000;

/** Beside the monotonic clock a wall clock runs evenly if it gains or loses less than one part in this many, as NTP may make it. */
const evenDivisor = 10;

/** A clock that is ahead of the log by less is believed at once: by so much things may end early if it is wrong. */
const aheadAtStartMsMax = 60_000;

/** Half of the shortest retention of idempotency keys, which a smaller step does not disturb; and how long it must last. */
const setBackMsMin = 300_000;
const setBackForMs = 10_000;

/** 2020-01-01: a clock that shows less was not set since the machine was switched on. */
const earliestMs = 1_577_836_800_000;

/** What `quipu status` tells of a clock that log time does not go with. */
export interface ClockDoubt {
  /** The wall clock is so much ahead of log time. */
  readonly aheadMs: number;
  /** It is believed then, if it runs evenly; null: it is not, and log time approaches it slowly or follows the other nodes. */
  readonly believedInMs: number | null;
}

/** The wall clocks of those who vote in the cluster. All times are less this node's monotonic clock. */
export interface VotersClocks {
  /** Where the clocks of most voters want log time to be, which stands at `presentMs`. `ownMs`: what our wall clock shows. */
  medianOffsetMs(presentMs: number, ownMs: number): number;
}

export interface LogClockOptions {
  readonly clock: Clock;
  readonly votersClocks?: VotersClocks | undefined;
  readonly failpoint?: ReplicaFailpoint;
}

/** What the stamp of a record takes. */
export type StampClock = Pick<LogClock, "nowMs" | "clockMs" | "isClockHeard">;

export class LogClock {
  readonly #clock: Clock;
  readonly #voters: VotersClocks | undefined;
  readonly #floorMs: number;
  readonly #probationMs: number;
  readonly #isGullible: boolean;
  /** Our time less the monotonic clock. */
  #offsetMs: number;
  /** The wall clock less the monotonic one, when we looked last, and since when it has run evenly. */
  #wallOffsetMs: number;
  #evenSinceMs: number;
  #lastMonotonicMs: number;
  #asleepMs: number;
  /** Since the start the wall clock has gone together with our time for a while: from then on no jump of it is believed. */
  #hasSettled = false;
  /** Until then: what the other nodes' clocks show, less our monotonic clock; and whether most of them say that ours is wrong. */
  readonly #others = new Map<number, number>();
  #isOutvoted = false;
  /** The median of all clocks that can be right, less our monotonic clock. */
  #medianOffsetMs = 0;
  /** Log time as last observed, when that was, and the cluster's time less our monotonic clock; undefined where nobody else writes. */
  #cluster: { logTimeMs: number; seenMs: number; offsetMs: number } | undefined;
  /** No stamp is below one given before, though the base of the stamps may change; until the cluster is first heard of. */
  #lastStampMs = 0;

  /**
   * `floorMs`: log time as it stands, 0 in a new log; stamps begin above it, so that time goes on after a restart. `probationMs`: how long
   * a clock that is far ahead of it has to run evenly before it is believed. `voters`: absent where no other node is heard.
   * `isGullible`: the failpoint "wall-clock-believed".
   */
  constructor(clock: Clock, floorMs: number, probationMs: number, voters?: VotersClocks, isGullible: boolean = false) {
    this.#clock = clock;
    this.#voters = voters;
    this.#floorMs = floorMs;
    this.#probationMs = probationMs;
    this.#isGullible = isGullible;
    const monotonicMs = clock.monotonicMs();
    const wallMs = clock.wallMs();
    this.#lastMonotonicMs = monotonicMs;
    this.#evenSinceMs = monotonicMs;
    this.#wallOffsetMs = wallMs - monotonicMs;
    this.#asleepMs = clock.asleepMs?.() ?? 0;
    const isBelieved = floorMs === 0 || probationMs === 0 || wallMs - floorMs <= aheadAtStartMsMax;
    this.#offsetMs = (isBelieved ? Math.max(wallMs, floorMs) : floorMs) - monotonicMs;
  }

  /** Of a replica with these options. */
  static of(options: LogClockOptions, floorMs: number, probationMs: number): LogClock {
    const { clock, votersClocks, failpoint } = options;
    return new LogClock(clock, floorMs, probationMs, votersClocks, failpoint === "wall-clock-believed");
  }

  /**
   * A record has just come that brought log time to `logTimeMs`. `stampedMs`: when it was stamped, by our monotonic clock; of a record
   * of another node we know only that it was not later than now. Only for a log that others write too.
   */
  observe(logTimeMs: number, stampedMs?: number): void {
    // Only where time went on somebody has said what it is: a log that was idle may stand where it stood long ago.
    if (logTimeMs <= (this.#cluster?.logTimeMs ?? this.#floorMs)) return;
    const seenMs = this.#clock.monotonicMs();
    const offsetMs = logTimeMs - (stampedMs ?? seenMs);
    if (this.#cluster === undefined) {
      this.#cluster = { logTimeMs, seenMs, offsetMs };
      // What we took for the time until now is worth nothing where the cluster knows better.
      this.#lastStampMs = 0;
      return;
    }
    // A record that was long on its way says little: time went on meanwhile. It may only run slower, as where clocks are set back.
    const slowerMs = Math.min(seenMs - this.#cluster.seenMs, slowerMsMax) / slewDivisor;
    this.#cluster.offsetMs = stampedMs === undefined ? Math.max(offsetMs, this.#cluster.offsetMs - slowerMs) : offsetMs;
    this.#cluster.logTimeMs = logTimeMs;
    this.#cluster.seenMs = seenMs;
  }

  /** A record of another node has told what time it is there. */
  heard(node: number, shownMs: number): void {
    // Time does not go back: a clock that shows less than the log is wrong.
    if (this.#hasSettled || shownMs < (this.#cluster?.logTimeMs ?? this.#floorMs)) return;
    this.#others.set(node, shownMs - this.#clock.monotonicMs());
    this.#compare();
  }

  #compare(): void {
    if (this.#hasSettled || this.#others.size === 0) return;
    const offsets = [...this.#others.values()];
    const isBehindLog = this.#wallOffsetMs + this.#clock.monotonicMs() < (this.#cluster?.logTimeMs ?? this.#floorMs);
    if (!isBehindLog) offsets.push(this.#wallOffsetMs);
    offsets.sort((left, right) => left - right);
    // Of two that differ the earlier one counts.
    this.#medianOffsetMs = offsets[(offsets.length - 1) >>> 1] as number;
    this.#isOutvoted = Math.abs(this.#wallOffsetMs - this.#medianOffsetMs) > aheadAtStartMsMax;
  }

  /**
   * Until now no other node has written to the log, so the time of the cluster is our own. Otherwise, the first record of another node, which
   * may only repeat the last log time, would set the time back by as long as the log was idle.
   */
  share(logTimeMs: number): void {
    this.#cluster ??= { logTimeMs, seenMs: this.#clock.monotonicMs(), offsetMs: this.#offsetMs };
  }

  /** Somebody has stamped a record since we began. */
  get knowsCluster(): boolean {
    return this.#cluster !== undefined;
  }

  /** Milliseconds since the Unix epoch, whole, never decreasing but where the cluster is first heard of. */
  nowMs(): number {
    const monotonicMs = this.#clock.monotonicMs();
    const elapsedMs = monotonicMs - this.#lastMonotonicMs;
    if (elapsedMs >= 1000) this.#follow(monotonicMs, elapsedMs);
    const ownMs = this.#offsetMs + monotonicMs;
    const nowMs = Math.floor(this.#cluster === undefined ? ownMs : this.#agreed(ownMs, monotonicMs));
    this.#lastStampMs = Math.max(this.#lastStampMs, nowMs);
    return this.#lastStampMs;
  }

  /** What the wall clock shows, or where it is outvoted the others, as long as log time may still be put right by that; else 0. */
  clockMs(): number {
    if (this.#hasSettled) return this.#clockIfSetBack();
    const shownMs = this.#isOutvoted ? this.#medianOffsetMs : this.#wallOffsetMs;
    const presentMs = this.#isOutvoted ? (this.#cluster?.offsetMs ?? this.#offsetMs) : this.#offsetMs;
    const isTogether = Math.abs(shownMs - presentMs) <= disagreementMsMax;
    if (isTogether) return this.#isOutvoted ? 0 : this.#clockIfSetBack();
    return Math.max(0, Math.floor(shownMs + this.#clock.monotonicMs()));
  }

  /** A clock that was set far back, and stays there, may have been wrong at the start. Records then say so (decision 0075). */
  #clockIfSetBack(): number {
    if ((this.#cluster?.offsetMs ?? this.#offsetMs) - this.#wallOffsetMs <= setBackMsMin) return 0;
    const monotonicMs = this.#clock.monotonicMs();
    const staysThere = monotonicMs - this.#evenSinceMs >= setBackForMs;
    return staysThere ? Math.max(0, Math.floor(this.#wallOffsetMs + monotonicMs)) : 0;
  }

  /** {@link LogClock.clockMs} tells what others show: no word of this node's own. */
  get isClockHeard(): boolean {
    return !this.#hasSettled && this.#isOutvoted;
  }

  /** The wall clock less log time; negative: it is behind. */
  get aheadMs(): number {
    const nowMs = this.nowMs();
    return Math.floor(this.#wallOffsetMs + this.#clock.monotonicMs() - nowMs);
  }

  /** Undefined: the wall clock and log time go together, or log time is ahead. */
  get doubt(): ClockDoubt | undefined {
    const { aheadMs } = this;
    if (aheadMs <= disagreementMsMax) return undefined;
    const leftMs = Math.max(0, Math.ceil(this.#evenSinceMs + this.#probationMs - this.#clock.monotonicMs()));
    return { aheadMs, believedInMs: this.#hasSettled || this.#isOutvoted ? null : leftMs };
  }

  /** Our own time, where the cluster agrees with it; never below log time. */
  #agreed(ownMs: number, monotonicMs: number): number {
    const clusterMs = this.#clusterMs(monotonicMs);
    return Math.max(this.#agrees(ownMs, monotonicMs) ? ownMs : clusterMs, this.#cluster?.logTimeMs ?? 0);
  }

  #clusterMs(monotonicMs: number): number {
    return (this.#cluster?.offsetMs ?? this.#offsetMs) + monotonicMs;
  }

  #agrees(timeMs: number, monotonicMs: number): boolean {
    if (this.#cluster === undefined) return false;
    const driftMsMax = (monotonicMs - this.#cluster.seenMs) / driftDivisor;
    return Math.abs(timeMs - this.#clusterMs(monotonicMs)) <= disagreementMsMax + driftMsMax;
  }

  /** Once a second or less often. */
  #follow(monotonicMs: number, elapsedMs: number): void {
    const wallMs = this.#clock.wallMs();
    const gainedMs = wallMs - monotonicMs - this.#wallOffsetMs;
    this.#wallOffsetMs = wallMs - monotonicMs;
    this.#lastMonotonicMs = monotonicMs;
    if (Math.abs(gainedMs) > disagreementMsMax + elapsedMs / evenDivisor) this.#evenSinceMs = monotonicMs;
    const evenMs = monotonicMs - this.#evenSinceMs;
    const isProven = evenMs >= this.#probationMs && wallMs >= earliestMs;
    this.#compare();
    if (this.#hasSettled && this.#voters !== undefined && !this.#isGullible) {
      this.#followVoters(this.#voters, monotonicMs, Math.min(elapsedMs, evenMs));
      return;
    }
    const aheadMs = this.#wallOffsetMs - this.#offsetMs;
    if (aheadMs <= disagreementMsMax || this.#isGullible) {
      if (aheadMs >= -disagreementMsMax && isProven) this.#hasSettled = true;
      this.#offsetMs += Math.max(aheadMs, -elapsedMs / slewDivisor);
    } else if (this.#agrees(wallMs, monotonicMs)) this.#offsetMs = this.#wallOffsetMs;
    else if (!this.#hasSettled) {
      if (isProven && !this.#isOutvoted) this.#putRight(wallMs, monotonicMs);
    } else {
      // Of a clock that was just set we do not know since when it has shown that.
      this.#offsetMs += Math.min(aheadMs, this.#sleptMs() + Math.min(elapsedMs, evenMs) / slewDivisor);
    }
  }

  /**
   * All nodes adjust the time of the cluster by the same amount, so their clocks stay together whichever node writes.
   * `elapsedMs`: how much of the time that has passed counts.
   */
  #followVoters(voters: VotersClocks, monotonicMs: number, elapsedMs: number): void {
    if (this.#cluster !== undefined && !this.#agrees(this.#offsetMs + monotonicMs, monotonicMs)) {
      this.#offsetMs = this.#cluster.offsetMs;
    }
    const aheadMs = voters.medianOffsetMs(this.#offsetMs, this.#wallOffsetMs) - this.#offsetMs;
    const slewMs = elapsedMs / slewDivisor;
    const byMs =
      aheadMs <= disagreementMsMax ? Math.max(aheadMs, -slewMs) : Math.min(aheadMs, this.#sleptMs() + slewMs);
    this.#offsetMs += byMs;
    if (this.#cluster !== undefined) this.#cluster.offsetMs += byMs;
  }

  #putRight(wallMs: number, monotonicMs: number): void {
    this.#offsetMs = this.#wallOffsetMs;
    if (this.#cluster === undefined) return;
    this.#cluster = { logTimeMs: Math.floor(wallMs), seenMs: monotonicMs, offsetMs: this.#wallOffsetMs };
  }

  /** While a machine sleeps its monotonic clock may stand still. Such time has passed, whatever the wall clock shows. */
  #sleptMs(): number {
    const asleepMs = this.#clock.asleepMs?.() ?? 0;
    const sleptMs = asleepMs - this.#asleepMs;
    this.#asleepMs = asleepMs;
    return sleptMs > disagreementMsMax ? sleptMs : 0;
  }
}
