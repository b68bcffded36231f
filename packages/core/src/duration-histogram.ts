/**
 * Counts durations in buckets, for metrics. It is cheap enough for hot paths: a sample allocates nothing and takes a
 * few nanoseconds.
 */

/**
 * The default bucket bounds. They range from work in memory, through the fsync of a fast disk, to a request that times
 * out.
 */
const boundsMsDefault: readonly number[] = [
  0.05, 0.1, 0.2, 0.5, 1, 2, 5, 10, 20, 50, 100, 200, 500, 1_000, 2_000, 5_000, 10_000,
];

export class DurationHistogram {
  /** Upper bounds of the buckets, ascending. The last bucket has none. */
  readonly boundsMs: readonly number[];
  readonly #counts: Float64Array;
  #sumMs = 0;

  constructor(boundsMs: readonly number[] = boundsMsDefault) {
    this.boundsMs = boundsMs;
    this.#counts = new Float64Array(boundsMs.length + 1);
  }

  /** Records a duration. `weight` is the number of events that took this long. */
  observe(durationMs: number, weight: number = 1): void {
    const { boundsMs } = this;
    let bucket = 0;
    // Faster than a binary search: most samples are in the first buckets.
    while (bucket < boundsMs.length && durationMs > (boundsMs[bucket] as number)) bucket += 1;
    this.#counts[bucket] = (this.#counts[bucket] as number) + weight;
    this.#sumMs += durationMs * weight;
  }

  get sumMs(): number {
    return this.#sumMs;
  }

  /** Returns the number of samples at or below each bound, followed by the total number of samples. */
  cumulative(): readonly number[] {
    let sum = 0;
    return Array.from(this.#counts, (count) => (sum += count));
  }
}
