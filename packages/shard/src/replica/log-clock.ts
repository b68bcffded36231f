/**
 * The clock for the timestamps of records: the monotonic clock plus an offset. If the wall clock is set while the
 * process runs, the offset follows it slowly, in both directions, so that a clock that is wrong for a moment makes
 * nothing expire (docs/design/state-machine.md#clocks).
 *
 * After a start, only the wall clock tells how long the process was down, and it may be wrong. If it is far ahead of
 * log time, timestamps continue from log time, and the wall clock is trusted only after it has run evenly beside the
 * monotonic clock for a minute. The same holds if it is set within the first minute, for example by a time server.
 * Meanwhile, records also carry the wall-clock time (`clockMs`), and commands whose result depends on which time is right
 * are refused. The wait ends at once if the machine's uptime or a majority of the voters confirms the wall clock.
 *
 * If several nodes write one log, log time is the highest timestamp of any of them. So a node compares its own time
 * with the cluster's time, which is the last log time that it saw plus the time since then on its monotonic clock. If
 * the two differ by more than half a second, it uses the cluster's time. The time that a record took to arrive is
 * counted too. Otherwise a log that stalls for a moment, as in an election, would set the whole cluster's time back for
 * good. A node that has just started does not advance log time, and the others tell it the time (ticker.ts). Its own
 * clock is trusted only if it is near the median of all clocks that it has heard. Until log time is correct, lifetimes
 * set through a node with an untrusted clock count from that median.
 *
 * Later, if the nodes exchange their wall-clock times (controllers/wall-clocks.ts), no node follows its own clock: the
 * cluster's time approaches the median of the voters' clocks, in the same way on all nodes. If the datastore or a majority
 * confirms that a node's clock has jumped forward, as after their machines were suspended, the time jumps too.
 */
import { type Clock, Listeners } from "@quipu/core";
import { clocksAgreeMsMax } from "@quipu/state";
import type { ClusterFailpoint } from "../common/failpoint.ts";
import type { ReplicaLimits } from "../common/limits.ts";

/**
 * Log time approaches a wall clock that was set by running faster or slower by one part in this many. Correcting an
 * hour takes ten hours, and a clock that is wrong for a minute shifts log time by six seconds.
 */
const slewDivisor = 10;

/** The largest difference at which two clocks agree. Clocks kept by NTP differ by less. */
const disagreementMsMax = 500;

/**
 * The longest interval between two records during which the cluster's time is assumed to have run slower. A longer
 * stall of the log is no evidence of that.
 */
const slowerMsMax = 2500;

/** A shard whose time is behind that of another by more than this catches up at once. */
const shardsApartMsMax = 2000;

/** The monotonic clocks of two nodes may drift apart by one part in this many of the time since the last record. */
const driftDivisor = 1000;

/**
 * A wall clock runs evenly if it gains or loses less than one part in this many against the monotonic clock, as NTP may
 * make it do.
 */
const evenDivisor = 10;

/**
 * At the start, a wall clock that is ahead of log time by no more than this is trusted at once. If it is wrong, keys
 * may expire this much too early.
 */
const aheadAtStartMsMax = 60_000;

/**
 * The smallest backward step of the wall clock that records report: half of the shortest retention of idempotency keys,
 * which a smaller step does not disturb. The step must last for `setBackForMs`.
 */
const setBackMsMin = 300_000;
const setBackForMs = 10_000;

/** A smaller step is followed slowly even if it is confirmed, so that a time server's correction ends no lease. */
const confirmedJumpMsMin = 5_000;

/** 2020-01-01. A clock that shows an earlier time has not been set since the machine was switched on. */
const earliestMs = 1_577_836_800_000;

/** Describes a wall clock that is ahead of log time, for `quipu status`. */
export interface ClockDoubt {
  /** The time by which the wall clock is ahead of log time. */
  readonly aheadMs: number;
  /**
   * The time until the wall clock is trusted, if it keeps running evenly. Null if it will not be trusted at once: log
   * time then approaches it slowly, or follows the other nodes.
   */
  readonly believedInMs: number | null;
}

/** The wall clocks of the cluster's voters. All times are offsets from this node's monotonic clock. */
export interface VotersClocks {
  /**
   * Returns the target of log time according to most voters' clocks. `presentMs` is the present log time, and `ownMs`
   * this node's wall clock.
   */
  medianOffsetMs(presentMs: number, ownMs: number): number;
  /** True if the clocks of a majority agree with this node's wall clock. A single voter confirms nothing. */
  agreeOn(ownMs: number): boolean;
  /** Resolves to the clocks of the other voters by node, once enough of them are known or a short wait has passed. */
  ofOthers(): Promise<ReadonlyMap<number, number>>;
}

/** What a node knows of the time. Its replicas share one such object. */
export interface NodeTime {
  /** The highest log time of any of the replicas. Each of them raises it. */
  logTimeMs: number;
  /** True if a replica has read that time while it started, so that it may be the time of the last stop. */
  isFromStart?: boolean;
  /** The time of the clocks that have settled, as an offset from the monotonic clock. Those of later replicas begin there. */
  settledOffsetMs?: number;
  /** Returns true if the machine's uptime confirms a wall clock with this offset from the monotonic clock. */
  readonly isConfirmedByUptime?: ((wallOffsetMs: number) => boolean) | undefined;
}

/** The part of a clock that tells the time. */
export type TimeSource = Pick<Clock, "monotonicMs" | "wallMs" | "asleepMs">;

export interface LogClockOptions {
  readonly timeSource?: TimeSource;
  readonly latest?: NodeTime | undefined;
  readonly clock: Clock;
  readonly limits?: Partial<Pick<ReplicaLimits, "clockTrustedAheadMs">> | undefined;
  readonly votersClocks?: VotersClocks | undefined;
  readonly failpoint?: ClusterFailpoint | undefined;
}

/** The part of {@link LogClock} that is needed to timestamp a record. */
export type StampClock = Pick<LogClock, "nowMs" | "clockMs" | "isClockHeard">;

/** What a clock remembers after a start, until the wall clock has agreed with this node's time for a while. */
interface Probation {
  /** The clocks of the other nodes, as offsets from our monotonic clock. */
  readonly others: Map<number, number>;
  /** The median of all plausible clocks, as such an offset, if it says that our clock is wrong. */
  outvotingOffsetMs: number | undefined;
  /** True once the wall clock has been set while the process ran. Other clocks may have been set by the same mistake. */
  wasSet: boolean;
  /** True while this node's time continues from the last stop, because the wall clock was far from it at the start. */
  continuesFromStop: boolean;
}

export class LogClock {
  readonly #clock: TimeSource;
  readonly #voters: VotersClocks | undefined;
  #latest: NodeTime = { logTimeMs: 0 };
  #floorMs: number;
  readonly #probationMs: number;
  readonly #trustsWallClock: boolean;
  /** This node's time, as an offset from the monotonic clock. */
  #offsetMs: number;
  /**
   * The wall clock at the last check, as an offset from the monotonic clock. It has run evenly since `#evenSinceMs`.
   */
  #wallOffsetMs: number;
  #evenSinceMs: number;
  #lastMonotonicMs: number;
  #asleepMs: number;
  /** Undefined once the clock has settled. From then on, no jump of the wall clock is trusted. */
  #probation: Probation | undefined;
  /**
   * The last observed log time, the time of that observation, and the cluster's time as an offset from our monotonic
   * clock. Undefined until another node writes.
   */
  #cluster: { logTimeMs: number; seenMs: number; offsetMs: number } | undefined;
  /**
   * The last timestamp. No later one is below it, even if the offset changes, except when the cluster's time is first
   * observed.
   */
  #lastStampMs = 0;
  /** The time to which this clock has jumped, until log time has followed. Otherwise 0. */
  #jumpedToMs = 0;
  /** Tells of each jump, so that a record can bring the new time into the log. */
  readonly jumps: Listeners = new Listeners();

  /**
   * `floorMs` is the present log time, or 0 in a new log; timestamps start from it, so that time continues after a
   * restart. `probationMs` is the time for which a clock far ahead of it must run evenly before it is trusted. `voters`
   * is absent if the clocks of other nodes are not known. `trustsWallClock` is the failpoint "wall-clock-believed".
   */
  constructor(
    clock: TimeSource,
    floorMs: number,
    probationMs: number,
    voters?: VotersClocks,
    trustsWallClock: boolean = false,
  ) {
    this.#clock = clock;
    this.#voters = voters;
    this.#floorMs = floorMs;
    this.#probationMs = probationMs;
    this.#trustsWallClock = trustsWallClock;
    const monotonicMs = clock.monotonicMs();
    const wallMs = clock.wallMs();
    this.#lastMonotonicMs = monotonicMs;
    this.#evenSinceMs = monotonicMs;
    this.#wallOffsetMs = wallMs - monotonicMs;
    this.#asleepMs = clock.asleepMs?.() ?? 0;
    const isBelieved = floorMs === 0 || probationMs === 0 || wallMs - floorMs <= aheadAtStartMsMax;
    this.#offsetMs = (isBelieved ? Math.max(wallMs, floorMs) : floorMs) - monotonicMs;
    if (isBelieved && floorMs > 0 && wallMs > floorMs + clocksAgreeMsMax) this.#jumpedToMs = wallMs;
    const continuesFromStop = !isBelieved || (probationMs > 0 && wallMs < floorMs - aheadAtStartMsMax);
    this.#probation = { others: new Map(), outvotingOffsetMs: undefined, wasSet: false, continuesFromStop };
  }

  /** Creates the clock of a replica with these options. */
  static of(options: LogClockOptions, floorMs: number, probationMs: number): LogClock {
    const { clock, timeSource = clock, votersClocks, failpoint } = options;
    const { clockTrustedAheadMs = 0 } = options.limits ?? {};
    const isTrusted = clockTrustedAheadMs > 0 && timeSource.wallMs() - floorMs <= clockTrustedAheadMs;
    const logClock = new LogClock(
      timeSource,
      floorMs,
      isTrusted ? 0 : probationMs,
      votersClocks,
      failpoint === "wall-clock-believed",
    );
    logClock.#latest = options.latest ?? logClock.#latest;
    const { settledOffsetMs } = logClock.#latest;
    // A split or a move is no start: it must not make the node trust a wall clock that was set in the meantime.
    if (settledOffsetMs !== undefined) {
      const monotonicMs = timeSource.monotonicMs();
      logClock.#probation = undefined;
      logClock.#jumpTo(Math.max(floorMs, settledOffsetMs + monotonicMs), monotonicMs);
    }
    return logClock;
  }

  /**
   * Begins a new log at the median of our clock and `others`, which are offsets from the monotonic clock. If a wrong
   * clock began it, log time would stay wrong, or jump and end the first holds early. For the second reason, the later
   * of two middle clocks counts. Clocks that were never set do not count.
   */
  begin(others: ReadonlyMap<number, number>): void {
    const unsetMs = earliestMs - this.#clock.monotonicMs();
    const offsets = [this.#offsetMs, ...others.values()].filter((offsetMs) => offsetMs >= unsetMs);
    const medianMs = offsets.toSorted((left, right) => left - right)[offsets.length >>> 1] ?? this.#offsetMs;
    if (this.#probation === undefined || Math.abs(medianMs - this.#offsetMs) <= disagreementMsMax) return;
    this.#offsetMs = medianMs;
    const monotonicMs = this.#clock.monotonicMs();
    this.#floorMs = medianMs + monotonicMs - disagreementMsMax;
    for (const [node, offsetMs] of others) this.heard(node, offsetMs + monotonicMs);
  }

  /** Tells the clocks of the node's other replicas that this log has reached `logTimeMs`. */
  publish(logTimeMs: number, isStarted: boolean = true): void {
    if (logTimeMs > this.#latest.logTimeMs) {
      this.#latest.logTimeMs = logTimeMs;
      this.#latest.isFromStart = !isStarted;
    }
    // The other nodes may have overruled the jump.
    if (this.#jumpedToMs !== 0 && logTimeMs + clocksAgreeMsMax >= Math.min(this.#jumpedToMs, this.nowMs())) {
      this.#jumpedToMs = 0;
    }
  }

  /** True after a jump, until a record has the new time. */
  get isAheadOfLog(): boolean {
    return this.#jumpedToMs !== 0;
  }

  /**
   * Returns a time that may have come although the log lacks it, or 0: a wall clock that is not trusted yet, or the time
   * just after a jump, if anything is due by then.
   */
  doubtedMs(machine: { readonly nextDueMs: number }): number {
    if (this.#hasSettled && this.#jumpedToMs === 0) return 0;
    const [nowMs, clockMs] = [this.nowMs(), this.clockMs()];
    if (clockMs > nowMs + clocksAgreeMsMax) return clockMs;
    return this.#jumpedToMs !== 0 && machine.nextDueMs <= nowMs ? nowMs : 0;
  }

  /**
   * Reports that a record has just brought log time to `logTimeMs`. Only for a log that other nodes write too.
   * `stampedMs` is the monotonic time at which this node timestamped the record; for a record of another node it is
   * unknown, but not later than now.
   */
  observe(logTimeMs: number, stampedMs?: number): void {
    // Only a record that advances log time tells the present time: an idle log may still be at a time long past.
    if (logTimeMs <= (this.#cluster?.logTimeMs ?? this.#floorMs)) return;
    const seenMs = this.#clock.monotonicMs();
    const offsetMs = logTimeMs - (stampedMs ?? seenMs);
    if (this.#cluster === undefined) {
      this.#cluster = { logTimeMs, seenMs, offsetMs };
      // Discard our earlier timestamps, because the cluster's time is more reliable.
      this.#lastStampMs = 0;
      return;
    }
    // A record may have been delayed, so it does not set the cluster's time back. That time may only run slower, as it
    // does when clocks were set back.
    const slowerMs = Math.min(seenMs - this.#cluster.seenMs, slowerMsMax) / slewDivisor;
    this.#cluster.offsetMs = stampedMs === undefined ? Math.max(offsetMs, this.#cluster.offsetMs - slowerMs) : offsetMs;
    this.#cluster.logTimeMs = logTimeMs;
    this.#cluster.seenMs = seenMs;
  }

  /** Reports the time that a record of another node shows. */
  heard(node: number, shownMs: number): void {
    // Time does not go back, so a clock that is behind log time is wrong.
    if (shownMs < (this.#cluster?.logTimeMs ?? this.#floorMs)) return;
    this.#probation?.others.set(node, shownMs - this.#clock.monotonicMs());
    this.#compare();
  }

  #compare(): void {
    const probation = this.#probation;
    if (probation === undefined || probation.others.size === 0) return;
    const offsets = [...probation.others.values()];
    const isBehindLog = this.#wallOffsetMs + this.#clock.monotonicMs() < (this.#cluster?.logTimeMs ?? this.#floorMs);
    if (!isBehindLog) offsets.push(this.#wallOffsetMs);
    offsets.sort((left, right) => left - right);
    // With an even number of clocks, the earlier of the two middle ones counts.
    const medianMs = offsets[(offsets.length - 1) >>> 1] as number;
    probation.outvotingOffsetMs = Math.abs(this.#wallOffsetMs - medianMs) > aheadAtStartMsMax ? medianMs : undefined;
  }

  get #hasSettled(): boolean {
    return this.#probation === undefined;
  }

  /**
   * Called when other nodes begin to write to the log. Sets the cluster's time to our own. Otherwise the first record
   * of another node, which may only repeat the last log time, would set the time back by as long as the log was idle.
   */
  share(logTimeMs: number): void {
    this.#cluster ??= { logTimeMs, seenMs: this.#clock.monotonicMs(), offsetMs: this.#offsetMs };
  }

  /** True if the cluster's time has been observed since the start. */
  get knowsCluster(): boolean {
    return this.#cluster !== undefined;
  }

  /**
   * Returns the timestamp for a record, in whole milliseconds since the Unix epoch. It never decreases, except when the
   * cluster's time is first observed.
   */
  nowMs(): number {
    const monotonicMs = this.#clock.monotonicMs();
    const elapsedMs = monotonicMs - this.#lastMonotonicMs;
    if (elapsedMs >= 1000) this.#follow(monotonicMs, elapsedMs);
    if (!this.#hasSettled && this.#isConfirmed) this.#jumpTo(this.#wallOffsetMs + monotonicMs, monotonicMs);
    const ownMs = this.#offsetMs + monotonicMs;
    let nowMs = Math.floor(this.#cluster === undefined ? ownMs : this.#agreed(ownMs, monotonicMs));
    // Another shard has trusted a clock that this one has not. Backups and transactions need one time for all shards.
    if (this.#latest.logTimeMs > nowMs + shardsApartMsMax) {
      nowMs = this.#timeOfOtherShards(monotonicMs);
      this.#jumpTo(nowMs, monotonicMs);
    }
    if (this.#hasSettled) this.#latest.settledOffsetMs = nowMs - monotonicMs;
    this.#lastStampMs = Math.max(this.#lastStampMs, nowMs);
    return this.#lastStampMs;
  }

  /**
   * Returns the time of the shard that is furthest ahead. If it has stopped only just before this start, it trusts the wall
   * clock, but its log does not show that yet. Its old time would raise no doubt here, and then be followed by a jump.
   */
  #timeOfOtherShards(monotonicMs: number): number {
    const { logTimeMs, isFromStart } = this.#latest;
    const wallMs = Math.floor(this.#wallOffsetMs + monotonicMs);
    const isBelieved = isFromStart === true && !this.#hasSettled && wallMs - logTimeMs <= aheadAtStartMsMax;
    return isBelieved ? Math.max(wallMs, logTimeMs) : logTimeMs;
  }

  /**
   * Returns the wall-clock time that a record should carry while log time may still be corrected to it, otherwise 0. If
   * our clock is outvoted, it is the median of the clocks.
   */
  clockMs(): number {
    if (this.#probation === undefined) return this.#clockIfSetBack();
    const { outvotingOffsetMs } = this.#probation;
    if (outvotingOffsetMs === undefined) {
      // A small lead raises no doubt: log time approaches it slowly, as in a process that has run for long.
      const isNear = this.#leadMs >= 0 && this.#leadMs <= this.#smallLeadMsMax;
      if (isNear || Math.abs(this.#wallOffsetMs - this.#offsetMs) <= disagreementMsMax) return this.#clockIfSetBack();
    } else if (Math.abs(outvotingOffsetMs - (this.#cluster?.offsetMs ?? this.#offsetMs)) <= disagreementMsMax) return 0;
    return Math.max(0, Math.floor((outvotingOffsetMs ?? this.#wallOffsetMs) + this.#clock.monotonicMs()));
  }

  /**
   * Returns the wall-clock time if the clock was set far back and has stayed there, otherwise 0. It may have been wrong
   * at the start, so records report it (docs/design/state-machine.md#at-the-first-start).
   */
  #clockIfSetBack(): number {
    if ((this.#cluster?.offsetMs ?? this.#offsetMs) - this.#wallOffsetMs <= setBackMsMin) return 0;
    const monotonicMs = this.#clock.monotonicMs();
    const staysThere = monotonicMs - this.#evenSinceMs >= setBackForMs;
    return staysThere ? Math.max(0, Math.floor(this.#wallOffsetMs + monotonicMs)) : 0;
  }

  /** True if {@link LogClock.clockMs} only repeats the clocks of other nodes, and is not this node's own reading. */
  get isClockHeard(): boolean {
    return this.#probation?.outvotingOffsetMs !== undefined;
  }

  /** The wall clock minus log time. Negative if the wall clock is behind. */
  get aheadMs(): number {
    const nowMs = this.nowMs();
    return Math.floor(this.#wallOffsetMs + this.#clock.monotonicMs() - nowMs);
  }

  /** Describes a wall clock that is ahead of log time. Undefined if the two agree, or log time is ahead. */
  get doubt(): ClockDoubt | undefined {
    const { aheadMs } = this;
    if (aheadMs <= disagreementMsMax) return undefined;
    const leftMs = Math.max(0, Math.ceil(this.#evenSinceMs + this.#probationMs - this.#clock.monotonicMs()));
    return {
      aheadMs,
      believedInMs: this.#hasSettled || this.isClockHeard || aheadMs <= this.#smallLeadMsMax ? null : leftMs,
    };
  }

  /** The time by which the wall clock was ahead at the last check: of the cluster's time, or else of our own. */
  get #leadMs(): number {
    return this.#wallOffsetMs - (this.#cluster?.offsetMs ?? this.#offsetMs);
  }

  /**
   * The largest lead that raises no doubt. If our time continues from the last stop, even a small lead is time that the
   * log lacks, unless other nodes know better: they have told the time, and do not confirm a correction of our clock.
   */
  get #smallLeadMsMax(): number {
    const probation = this.#probation;
    if (probation?.continuesFromStop !== true) return aheadAtStartMsMax;
    const isLacking =
      this.#cluster === undefined || (probation.wasSet && this.#voters?.agreeOn(this.#wallOffsetMs) === true);
    return isLacking ? clocksAgreeMsMax : aheadAtStartMsMax;
  }

  /**
   * True if the wall clock is far ahead, and known to be right. A small lead raises no doubt, so the deadlines that were
   * set meanwhile would not survive a jump.
   */
  get #isConfirmed(): boolean {
    if (this.#leadMs <= aheadAtStartMsMax) return false;
    if (this.#probation?.wasSet === false && this.#voters?.agreeOn(this.#wallOffsetMs) === true) return true;
    return this.#cluster === undefined && this.#latest.isConfirmedByUptime?.(this.#wallOffsetMs) === true;
  }

  /** Returns our own time if the cluster's time agrees with it, otherwise the cluster's. Never below log time. */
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

  /** Moves the offset towards the wall clock. Called at most once a second. */
  #follow(monotonicMs: number, elapsedMs: number): void {
    const wallMs = this.#clock.wallMs();
    const gainedMs = wallMs - monotonicMs - this.#wallOffsetMs;
    this.#wallOffsetMs = wallMs - monotonicMs;
    this.#lastMonotonicMs = monotonicMs;
    // Time servers make small steps, above all after a boot. They must not prolong the probation.
    const stepMsMax = this.#hasSettled ? disagreementMsMax : aheadAtStartMsMax;
    if (Math.abs(gainedMs) > stepMsMax + elapsedMs / evenDivisor) {
      this.#evenSinceMs = monotonicMs;
      if (this.#probation !== undefined) this.#probation.wasSet = true;
    }
    const evenMs = monotonicMs - this.#evenSinceMs;
    const isProven = evenMs >= this.#probationMs && wallMs >= earliestMs;
    this.#compare();
    // By now the other nodes have trusted their clocks, or never will. Old readings must not keep the time in doubt.
    if (isProven && this.isClockHeard && evenMs >= 2 * this.#probationMs) this.#probation = undefined;
    if (this.#hasSettled && this.#voters !== undefined && !this.#trustsWallClock) {
      this.#followVoters(this.#voters, monotonicMs, Math.min(elapsedMs, evenMs));
      return;
    }
    const aheadMs = this.#wallOffsetMs - this.#offsetMs;
    if (aheadMs <= disagreementMsMax || this.#trustsWallClock) {
      if (aheadMs >= -disagreementMsMax && isProven) this.#probation = undefined;
      // An outvoted clock must not slow log time down.
      if (!this.isClockHeard || this.#trustsWallClock) this.#offsetMs += Math.max(aheadMs, -elapsedMs / slewDivisor);
    } else if (this.#agrees(wallMs, monotonicMs)) this.#offsetMs = this.#wallOffsetMs;
    else if (!this.#hasSettled) {
      if (!isProven || this.isClockHeard) return;
      if (this.#leadMs > this.#smallLeadMsMax) return this.#jumpTo(wallMs, monotonicMs);
      this.#offsetMs = this.#cluster?.offsetMs ?? this.#offsetMs;
      this.#probation = undefined;
    } else {
      // If the clock was just set, count only the time since that was noticed.
      this.#offsetMs += Math.min(aheadMs, this.#sleptMs() + Math.min(elapsedMs, evenMs) / slewDivisor);
    }
  }

  /**
   * Moves the time towards the median of the voters' clocks. All nodes adjust it by the same amount, so they stay
   * together whichever node writes. `elapsedMs` is the part of the elapsed time that counts.
   */
  #followVoters(voters: VotersClocks, monotonicMs: number, elapsedMs: number): void {
    if (this.#cluster !== undefined && !this.#agrees(this.#offsetMs + monotonicMs, monotonicMs)) {
      this.#offsetMs = this.#cluster.offsetMs;
    }
    if (this.#leadMs > confirmedJumpMsMin && voters.agreeOn(this.#wallOffsetMs))
      return this.#jumpTo(this.#wallOffsetMs + monotonicMs, monotonicMs);
    const aheadMs = voters.medianOffsetMs(this.#offsetMs, this.#wallOffsetMs) - this.#offsetMs;
    const slewMs = elapsedMs / slewDivisor;
    const byMs =
      aheadMs <= disagreementMsMax ? Math.max(aheadMs, -slewMs) : Math.min(aheadMs, this.#sleptMs() + slewMs);
    this.#offsetMs += byMs;
    if (this.#cluster !== undefined) this.#cluster.offsetMs += byMs;
  }

  #jumpTo(timeMs: number, monotonicMs: number): void {
    this.#offsetMs = timeMs - monotonicMs;
    this.#jumpedToMs = timeMs;
    const isAtWallClock = Math.abs(this.#wallOffsetMs - this.#offsetMs) <= clocksAgreeMsMax;
    if (this.#probation !== undefined && isAtWallClock) this.#probation.continuesFromStop = false;
    this.jumps.notify();
    if (this.#cluster === undefined) return;
    this.#cluster = { logTimeMs: Math.floor(timeMs), seenMs: monotonicMs, offsetMs: this.#offsetMs };
  }

  /**
   * Returns the time for which the machine was suspended since the last call. The monotonic clock may stop during a
   * suspend, but that time has passed, whatever the wall clock shows.
   */
  #sleptMs(): number {
    const asleepMs = this.#clock.asleepMs?.() ?? 0;
    const sleptMs = asleepMs - this.#asleepMs;
    this.#asleepMs = asleepMs;
    return sleptMs > disagreementMsMax ? sleptMs : 0;
  }
}
