/**
 * Keeps, for each database, the number of keys with an expiry and their mean expiry time, because INFO cannot check
 * every key.
 */

export interface DatabaseStatistics {
  readonly database: number;
  readonly keys: number;
  readonly keysWithExpiry: number;
  /** Mean of their expiry times, log time in ms; 0 if no key expires. */
  readonly meanExpiryMs: number;
}

export class ExpiryMeans {
  readonly #counts: number[] = [];
  /** Sums past 2^53 are rounded. With a million keys that moves the mean by less than a millisecond. */
  readonly #sumsMs: number[] = [];

  /** Records that a key's expiry has changed. -1 means no expiry. */
  moved(database: number, fromMs: number, toMs: number): void {
    const count = this.count(database) + Number(toMs >= 0) - Number(fromMs >= 0);
    this.#counts[database] = count;
    const sumMs = (this.#sumsMs[database] ?? 0) + Math.max(toMs, 0) - Math.max(fromMs, 0);
    this.#sumsMs[database] = count === 0 ? 0 : sumMs;
  }

  count(database: number): number {
    return this.#counts[database] ?? 0;
  }

  sumMs(database: number): number {
    return this.#sumsMs[database] ?? 0;
  }
}
