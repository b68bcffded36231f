/**
 * LATENCY: records when commands took longer than `latency-monitor-threshold`, by kind of command, with the names of
 * Redis.
 */

export interface LatencySample {
  readonly atSeconds: number;
  readonly ms: number;
}

/** The number of samples kept for each event, as in Redis. */
const samplesMax = 160;

export type LatencyEvent = "command" | "fast-command";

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
