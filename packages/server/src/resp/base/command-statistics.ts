/**
 * Counts the calls, execution time and failures of each command, for INFO commandstats, INFO latencystats and LATENCY
 * HISTOGRAM.
 *
 * Commands of the fast path are counted one by one, which is one addition, but timed together: the clock is read when a
 * different command follows, and at the end of the connection's turn. Other commands are timed one by one. The time
 * includes neither waiting for the log nor the log's own work.
 */
import type { Clock } from "@quipu/core";

/**
 * The number of duration buckets. Durations are grouped by their number of binary digits; the last bucket has
 * everything from 2^30 µs (18 minutes) on.
 */
const sortsOfDuration = 32;

export class CommandRow {
  readonly name: string;
  /** The row's index, which is part of a reply's tag. */
  readonly number: number;
  calls = 0;
  microseconds = 0;
  /** The number of calls that were refused before they began, for example because of a wrong number of arguments. */
  rejected = 0;
  /** The number of calls that got an error reply. */
  failed = 0;
  /** Calls by duration. Bucket n has those below 2^n µs that are in no lower bucket. */
  readonly byDuration: Float64Array = new Float64Array(sortsOfDuration);

  constructor(name: string, number: number) {
    this.name = name;
    this.number = number;
  }

  add(calls: number, elapsedMs: number): void {
    const microseconds = elapsedMs * 1000;
    this.microseconds += microseconds;
    const digits = 32 - Math.clz32(Math.min(microseconds / calls, 0x7fff_ffff));
    this.byDuration[digits] = (this.byDuration[digits] as number) + calls;
  }

  /** Returns the upper bound in µs of each bucket that has calls, with the cumulative number of calls up to it. */
  cumulative(): readonly (readonly [microseconds: number, calls: number])[] {
    const ends: (readonly [number, number])[] = [];
    let calls = 0;
    this.byDuration.forEach((count, digits) => {
      calls += count;
      if (count > 0) ends.push([2 ** digits, calls]);
    });
    return ends;
  }

  /** Returns the upper bound in µs of the bucket that contains this percentile. */
  percentile(percent: number): number {
    const ends = this.cumulative();
    const wanted = ((ends.at(-1)?.[1] ?? 0) * percent) / 100;
    return ends.find(([, calls]) => calls >= wanted)?.[0] ?? 0;
  }

  reset(): void {
    this.calls = 0;
    this.microseconds = 0;
    this.rejected = 0;
    this.failed = 0;
    this.byDuration.fill(0);
  }
}

export class CommandStatistics {
  readonly #clock: Clock;
  readonly #byName = new Map<string, CommandRow>();
  readonly #rows: CommandRow[] = [];
  /** The command whose calls are being timed together. */
  #present: CommandRow | undefined;
  #callsBefore = 0;
  #sinceMs = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Returns the row of a command, and creates it on the first call. `name` must be in the command table. */
  row(name: string): CommandRow {
    let row = this.#byName.get(name);
    if (row === undefined) {
      row = new CommandRow(name, this.#rows.length);
      this.#byName.set(name, row);
      this.#rows.push(row);
    }
    return row;
  }

  /** Returns the row with this {@link CommandRow.number}. */
  at(number: number): CommandRow | undefined {
    return this.#rows[number];
  }

  /** Commands with calls since the last reset. */
  used(): readonly CommandRow[] {
    return this.#rows.filter(({ calls, rejected, failed }) => calls + rejected + failed > 0);
  }

  /** Counts a call of the fast path. */
  count(row: CommandRow): void {
    if (row !== this.#present) {
      this.pause();
      this.#present = row;
      this.#callsBefore = row.calls;
    }
    row.calls += 1;
  }

  /** Stops timing the current series of calls. Returns the monotonic time in ms. */
  pause(): number {
    const nowMs = this.#clock.monotonicMs();
    const present = this.#present;
    if (present !== undefined) {
      this.#present = undefined;
      present.add(present.calls - this.#callsBefore, nowMs - this.#sinceMs);
    }
    this.#sinceMs = nowMs;
    return nowMs;
  }

  /** Call this at the end of a connection's turn. */
  endTurn(): void {
    if (this.#present !== undefined) this.pause();
  }

  reset(): void {
    this.#present = undefined;
    for (const row of this.#rows) row.reset();
  }
}
