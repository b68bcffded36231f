/** Statistics of the server, for INFO and the metrics of the server. CONFIG RESETSTAT resets them. */
import { type Clock, errorCatalogue, type ErrorCode, redisErrorText } from "@quipu/core";
import { CommandStatistics } from "./command-statistics.ts";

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
