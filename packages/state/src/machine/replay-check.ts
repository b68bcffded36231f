/**
 * Compares the state with the hashes that records carry (docs/design/replays.md). The log has commands and no results,
 * so this is how a replay notices that it computes other numbers than those that clients were told.
 *
 * Cost: one state hash per second of log time, which takes about 0.1 µs for each entry that changed since the last one.
 * If these are many, one hash in eight seconds. The records before a hash share its work.
 */
import { type Lsn, QuipuError } from "@quipu/core";
import type { LoggedHash, RecordHeader } from "@quipu/tables/common/record-header";
import type { State } from "@quipu/tables/state";
import { hasBacklog, hashChanges, hashPendingCountOf, stateHashOf } from "./checkpoint.ts";

/** The error of a machine whose state is not the one that its log names. */
export class HashMismatch extends QuipuError {
  /** Names both versions, for the description of a stopped replica. */
  readonly comparison: string;
  /** The message without its advice. */
  readonly difference: string;
  readonly position: number;

  constructor(logged: LoggedHash, own: LoggedHash) {
    const advice =
      logged.version === own.version
        ? "The cause is a bug, faulty memory, or another build of this version"
        : `Replay this log with ${logged.version}, then shut that version down cleanly or create a backup with it`;
    const otherwise =
      "To keep this build's results, run quipu restore or quipu cluster recover with --accept-divergence";
    const what = `Quipu ${logged.version} had the state hash ${logged.hash} at position ${logged.position}`;
    const difference = `${what}, but this replay with Quipu ${own.version} has ${own.hash}`;
    super("STATE_DIVERGED", `${difference}. ${advice}. ${otherwise}`);
    this.difference = difference;
    this.position = own.position;
    this.comparison = `the comparison of a hash of Quipu ${logged.version} with that of Quipu ${own.version}`;
  }
}

/** Hashing this many entries takes one or two milliseconds; larger hashes are not computed every second. */
const cheapEntriesMax = 16_384;
/** About a minute under load. A hash is in the log a few seconds after its position. */
const recentMax = 64;

/** The hashes of one machine's recent states, and their comparison with those in the log. */
export class ReplayCheck {
  /** The highest position that a hash in the log has named. */
  loggedUpTo = 0;
  /** The highest position at which a hash in a record was compared, and was equal. */
  checkedUpTo = 0;
  /** The position of the last voided command. Until a later hash is equal, hashes may be from before that decision. */
  voidedAt = 0;
  /** Replaced if the operator accepts other numbers. */
  onMismatch = (mismatch: HashMismatch): void => {
    throw mismatch;
  };
  readonly #state: State;
  readonly #version: string;
  /** In ascending order of position. */
  readonly #recent: LoggedHash[] = [];
  /** The moment of the state before the present record. */
  readonly #before = { position: 0, logTimeMs: 0 };
  #doubt: HashMismatch | undefined;

  constructor(state: State, version: string) {
    this.#state = state;
    this.#version = version;
  }

  /** The last hash that was taken. */
  get newest(): LoggedHash | undefined {
    return this.#recent.at(-1);
  }

  /** A difference that may be the fault of the hash, unless a later hash has been equal (H5). */
  get doubt(): HashMismatch | undefined {
    return (this.#doubt?.position ?? 0) > this.checkedUpTo ? this.#doubt : undefined;
  }

  /** The hash that was taken at `position`, if that is recent. */
  at(position: number): LoggedHash | undefined {
    return this.#recent.findLast((own) => own.position === position);
  }

  /** True if the record has a hash that another version has computed. */
  isOfOtherVersion({ hash, endHash }: Pick<RecordHeader, "hash" | "endHash">): boolean {
    return (hash?.version ?? this.#version) !== this.#version || (endHash?.version ?? this.#version) !== this.#version;
  }

  /** True if a hash of the present state takes two milliseconds at most. */
  get isCheap(): boolean {
    return hashPendingCountOf(this.#state) <= cheapEntriesMax;
  }

  /**
   * Hashes the present state, which is at `position`. Returns undefined if that would take long after a load, a split
   * or a flush, or if the state is not a whole one.
   */
  present(position: number): LoggedHash | undefined {
    const state = this.#state;
    if (state.split !== undefined || state.onlySlot !== undefined || hasBacklog(state)) return undefined;
    return { position, hash: stateHashOf(state), version: this.#version };
  }

  /** Like {@link ReplayCheck.present}, and remembers the hash. Only for positions at which other machines hash too. */
  take(position: number): LoggedHash | undefined {
    const own = this.present(position);
    if (own === undefined) return undefined;
    if (this.newest?.position === position) this.#recent.pop();
    else if (this.#recent.length === recentMax) this.#recent.shift();
    this.#recent.push(own);
    return own;
  }

  /** Called with a readable record before it changes the state, which is at `position`. Throws {@link HashMismatch}. */
  beforeRecord(position: Lsn, header: RecordHeader): void {
    this.#before.position = position;
    this.#before.logTimeMs = this.#state.logTimeMs;
    if (header.voided.length > 0) this.voidedAt = position + 1;
    const { hash: logged } = header;
    if (logged === undefined || !this.#state.writers.expects(header)) return;
    this.loggedUpTo = Math.max(this.loggedUpTo, logged.position);
    const own = this.at(logged.position) ?? (logged.position === position ? this.present(position) : undefined);
    if (own !== undefined) this.#compare(logged, own, true);
  }

  /** Called when the record at `position` is applied as a whole, or was passed over. Throws {@link HashMismatch}. */
  afterRecord(position: Lsn, { endHash }: RecordHeader): void {
    const state = this.#state;
    if (state.split !== undefined || state.onlySlot !== undefined) return;
    const now = { position, logTimeMs: state.logTimeMs };
    const occasion = occasionOf(this.#before, now);
    if (occasion === "no") hashAhead(state, now);
    else if (occasion === "seldom" || this.isCheap) this.take(position);
    if (endHash === undefined) return;
    const own = { position, hash: stateHashOf(state), version: this.#version };
    // Without a majority, a difference within one version does not show which side is wrong (H5).
    this.#compare(endHash, own, endHash.isConfirmed || endHash.version !== this.#version);
  }

  #compare(logged: LoggedHash, own: LoggedHash, isTrusted: boolean): void {
    if (logged.hash === own.hash) this.checkedUpTo = Math.max(this.checkedUpTo, own.position);
    else if (isTrusted && this.checkedUpTo >= this.voidedAt) this.onMismatch(new HashMismatch(logged, own));
    else this.#doubt = new HashMismatch(logged, own);
  }
}

/** The state between two records. */
interface Moment {
  readonly position: number;
  readonly logTimeMs: number;
}

/** `seldom`: machines hash here even if that is expensive. These positions are a subset of those for cheap hashes. */
type Occasion = "no" | "often" | "seldom";

const oftenMs = 1_000;
/** Hashing 100,000 changed entries takes 10 ms or more; once in this time, that is acceptable. */
const seldomMs = 8_000;
/** Logs grow by a few thousand records per second at most, so the time limits usually apply first. */
const oftenPositions = 4_096;
const seldomPositions = 32_768;

/**
 * Decides at which positions machines hash their state (H1). The decision depends only on the log, so all replicas and all
 * replays choose the same positions, wherever they started to read.
 *
 * The record that moves log time into a new second is such a position: one per second under load, and every record of a
 * nearly idle log. In addition, the state is hashed at fixed intervals of positions: a machine with a wrong log time
 * would otherwise never hash where the others do.
 */
function occasionOf(before: Moment, after: Moment): Occasion {
  if (!crosses(before, after, oftenMs, oftenPositions)) return "no";
  return crosses(before, after, seldomMs, seldomPositions) ? "seldom" : "often";
}

function crosses(before: Moment, after: Moment, ms: number, positions: number): boolean {
  return (
    Math.floor(before.logTimeMs / ms) !== Math.floor(after.logTimeMs / ms) ||
    Math.floor(before.position / positions) !== Math.floor(after.position / positions)
  );
}

/** The number of entries that are hashed ahead for each millisecond or record: about a tenth of a millisecond. */
const entriesPerStep = 256;
/** The most that one record hashes ahead. */
const aheadEntriesMax = 4_096;

/**
 * Hashes changed entries as the next occasion comes near, so that few are left for it. Doing so earlier would hash busy
 * keys again and again.
 */
function hashAhead(state: State, { logTimeMs, position }: Moment): void {
  const pending = hashPendingCountOf(state);
  if (pending <= entriesPerStep) return;
  const [ms, positions] = pending <= cheapEntriesMax ? [oftenMs, oftenPositions] : [seldomMs, seldomPositions];
  const stepsLeft = Math.min(ms - (logTimeMs % ms), positions - (position % positions));
  const excess = pending - stepsLeft * entriesPerStep;
  if (excess > 0) hashChanges(state, Math.min(excess, aheadEntriesMax));
}
