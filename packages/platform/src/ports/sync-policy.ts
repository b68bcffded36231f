/**
 * Decides where a commit's fdatasync runs: on the event loop, or in libuv's thread pool.
 *
 * On a disk that syncs in 0.1 ms, the way to the pool and back costs more than the sync: redis-benchmark at depth 1
 * measured 67k increments/s on the event loop and 50k through the pool, on two cores. On a disk that takes
 * milliseconds, the event loop must not be blocked. So syncs run on the event loop while they are fast, and in the pool
 * after a slow one, until they are fast again.
 */

/**
 * If the average sync is slower than this, syncs go to the pool. On the event loop, each commit blocks for about this
 * long. On a machine with busy cores, every sync looks slower, and the pool is slower still, so below this value the
 * pool gains nothing. Three nodes that shared two cores and one disk had syncs of 0.8 ms: 12k increments/s through the
 * pool, 14k on the event loop.
 */
const inlineAverageMsMax = 2;
/** After one sync this slow on the event loop, the next ones go to the pool at once. */
const inlineOutlierMs = 10;
/**
 * Number of commits that stay in the pool after a slow one, so that an unreliable disk does not block the event loop
 * again and again.
 */
const poolCommitsAfterOutlier = 256;
/** Weight of the newest commit in the moving average. */
const newestWeight = 1 / 16;

export class SyncPolicy {
  #averageMs = 0;
  #poolCommitsLeft = 0;

  /** True if the next commit should sync on the event loop. */
  get inline(): boolean {
    return this.#poolCommitsLeft === 0 && this.#averageMs < inlineAverageMsMax;
  }

  /** Reports the duration of a commit's write and sync, wherever it ran. */
  took(elapsedMs: number): void {
    const wasInline = this.inline;
    this.#averageMs += (elapsedMs - this.#averageMs) * newestWeight;
    if (this.#poolCommitsLeft > 0) this.#poolCommitsLeft -= 1;
    if (wasInline && elapsedMs >= inlineOutlierMs) this.#poolCommitsLeft = poolCommitsAfterOutlier;
  }
}
