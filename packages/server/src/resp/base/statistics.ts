/** Statistics of the server, for INFO, SLOWLOG, LATENCY and the metrics. CONFIG RESETSTAT resets those of INFO. */
import { type Clock, errorCatalogue, type ErrorCode, redisErrorText } from "@quipu/core";
import type { CommandArguments } from "@quipu/state/redis";

/** Shortest time for which a rate is computed. */
const rateMs = 1_000;

/** Counters at one time, to compute rates. */
interface Sample {
  readonly atMs: number;
  readonly commands: number;
  readonly inputBytes: number;
  readonly outputBytes: number;
}

export class ServerStatistics {
  connectionsReceived = 0;
  connectionsRefused = 0;
  commands = 0;
  inputBytes = 0;
  outputBytes = 0;
  errorReplies = 0;
  slowReadersDisconnected = 0;
  overloadWaits = 0;
  readonly byCommand: CommandStatistics;
  /** The number of error replies by their code in the error catalogue, or by their first word if they have no code. */
  readonly errorsByReason: Map<string, number> = new Map();
  readonly #clock: Clock;
  #earlier: Sample;
  #latest: Sample;

  constructor(clock: Clock) {
    this.#clock = clock;
    this.byCommand = new CommandStatistics(clock);
    this.#latest = this.#sample(clock.monotonicMs());
    this.#earlier = this.#latest;
  }

  /** Call this when input arrives. Keeps a sample that is one to two seconds old while there is traffic. */
  passTime(nowMs: number): void {
    if (nowMs - this.#latest.atMs < rateMs) return;
    this.#earlier = this.#latest;
    this.#latest = this.#sample(nowMs);
  }

  /** Counts an error reply whose text is not from the error catalogue. */
  errorReplied(text: string): void {
    this.failed(firstWord(text));
  }

  /** Counts an error reply. */
  failed(reason: string): void {
    this.errorReplies += 1;
    this.errorsByReason.set(reason, (this.errorsByReason.get(reason) ?? 0) + 1);
  }

  /** Error replies by their first word, as Redis counts them. */
  get errorsByWord(): ReadonlyMap<string, number> {
    const words = new Map<string, number>();
    for (const [reason, count] of this.errorsByReason) {
      const word = reason in errorCatalogue ? firstWord(redisErrorText(reason as ErrorCode)) : reason;
      words.set(word, (words.get(word) ?? 0) + count);
    }
    return words;
  }

  /** Rates per second over the last one or two seconds. */
  rates(): Omit<Sample, "atMs"> {
    const now = this.#sample(this.#clock.monotonicMs());
    const seconds = Math.max(now.atMs - this.#earlier.atMs, 1) / 1000;
    return {
      commands: (now.commands - this.#earlier.commands) / seconds,
      inputBytes: (now.inputBytes - this.#earlier.inputBytes) / seconds,
      outputBytes: (now.outputBytes - this.#earlier.outputBytes) / seconds,
    };
  }

  #sample(atMs: number): Sample {
    return { atMs, commands: this.commands, inputBytes: this.inputBytes, outputBytes: this.outputBytes };
  }

  reset(): void {
    this.connectionsReceived = 0;
    this.connectionsRefused = 0;
    this.commands = 0;
    this.inputBytes = 0;
    this.outputBytes = 0;
    this.errorReplies = 0;
    this.slowReadersDisconnected = 0;
    this.overloadWaits = 0;
    this.errorsByReason.clear();
    this.byCommand.reset();
    this.#latest = this.#sample(this.#clock.monotonicMs());
    this.#earlier = this.#latest;
  }
}

function firstWord(text: string): string {
  const space = text.indexOf(" ");
  return space < 0 ? text : text.slice(0, space);
}

// Counts the calls, execution time and failures of each command, for INFO commandstats, INFO latencystats and LATENCY
// HISTOGRAM.
//
// Commands of the fast path are counted one by one, which is one addition, but timed together: the clock is read when a
// different command follows, and at the end of the connection's turn. Other commands are timed one by one. The time
// includes neither waiting for the log nor the log's own work.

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

export interface SlowCommand {
  readonly id: number;
  readonly atSeconds: number;
  readonly microseconds: number;
  readonly words: readonly Uint8Array[];
  readonly address: string;
  readonly clientName: string;
}

/**
 * The number of words kept of a command, as in Redis, so that a command with a thousand keys takes no more memory than
 * others.
 */
const wordsMax = 32;
const wordBytesMax = 128;

const encoder = new TextEncoder();

/** SLOWLOG: the latest commands that occupied the server for long, with the beginning of their arguments. */
export class SlowLog {
  /** The logged commands, oldest first. */
  #commands: SlowCommand[] = [];
  #nextId = 0;

  get length(): number {
    return this.#commands.length;
  }

  add(command: Omit<SlowCommand, "id" | "words">, words: CommandArguments, lengthMax: number): void {
    this.#commands.push({ id: this.#nextId++, ...command, words: beginningOf(words) });
    this.shorten(lengthMax);
  }

  /** Returns up to `count` commands, newest first. */
  newest(count: number): readonly SlowCommand[] {
    return this.#commands.slice(Math.max(0, this.#commands.length - count)).reverse();
  }

  shorten(lengthMax: number): void {
    if (this.#commands.length > lengthMax) this.#commands.splice(0, this.#commands.length - lengthMax);
  }

  reset(): void {
    this.#commands = [];
  }
}

function beginningOf(words: CommandArguments): readonly Uint8Array[] {
  const shown = words.length > wordsMax ? words.slice(0, wordsMax - 1) : words;
  const kept = shown.map((word) =>
    // A copy, because the word is a view of everything that the client sent.
    word.length > wordBytesMax
      ? encoder.encode(`${latin1(word.subarray(0, wordBytesMax))}... (${word.length - wordBytesMax} more bytes)`)
      : word.slice(),
  );
  if (shown !== words) kept.push(encoder.encode(`... (${words.length - shown.length} more arguments)`));
  return kept;
}

const decoder = new TextDecoder("latin1");

function latin1(bytes: Uint8Array): string {
  return decoder.decode(bytes);
}

export interface LatencySample {
  readonly atSeconds: number;
  readonly ms: number;
}

/** The number of samples kept for each event, as in Redis. */
const samplesMax = 160;

export type LatencyEvent = "command" | "fast-command";

/**
 * LATENCY: records when commands took longer than `latency-monitor-threshold`, by kind of command, with the names of
 * Redis.
 */
export class LatencyEvents {
  readonly #samples = new Map<string, LatencySample[]>();
  readonly #longestMs = new Map<string, number>();

  /** Keeps one sample for each second, the longest. */
  add(event: LatencyEvent, sample: LatencySample): void {
    let samples = this.#samples.get(event);
    if (samples === undefined) this.#samples.set(event, (samples = []));
    this.#longestMs.set(event, Math.max(sample.ms, this.#longestMs.get(event) ?? 0));
    const last = samples.at(-1);
    if (last?.atSeconds === sample.atSeconds) {
      if (sample.ms > last.ms) samples[samples.length - 1] = sample;
      return;
    }
    samples.push(sample);
    if (samples.length > samplesMax) samples.shift();
  }

  latest(): readonly (readonly [event: string, last: LatencySample, longestMs: number])[] {
    return [...this.#samples].flatMap(([event, samples]) => {
      const last = samples.at(-1);
      return last === undefined ? [] : [[event, last, this.#longestMs.get(event) ?? last.ms] as const];
    });
  }

  history(event: string): readonly LatencySample[] {
    return this.#samples.get(event) ?? [];
  }

  /** Deletes the samples of these events, or of all. Returns the number of events that had samples. */
  reset(events: readonly string[]): number {
    const names = events.length === 0 ? [...this.#samples.keys()] : events;
    let count = 0;
    for (const name of names) {
      if (this.#samples.delete(name)) count += 1;
      this.#longestMs.delete(name);
    }
    return count;
  }
}
