/**
 * Limits retries to a share of the first attempts, plus a few per second, so that retries never make an overload worse
 * (Finagle's `RetryBudget`; gRPC's retry throttling). A token bucket.
 */

/** Retries for each request: a fifth, as in Finagle. */
const share = 0.2;
/** Additional retries per second, for callers with few requests: ten, as in Finagle. */
export const retriesPerSecond = 10;
/** The largest burst of saved retries. A failover repeats all requests in flight at once. */
export const savedRetriesMax = 200;

export class RetryBudget {
  /** 0 to savedRetriesMax. Full at the start, because the first failover may come early. */
  #tokens: number = savedRetriesMax;
  #filledAtMs: number;

  constructor(nowMs: number) {
    this.#filledAtMs = nowMs;
  }

  /** Reports that a request was sent for the first time, which earns a share of a retry. */
  deposit(): void {
    this.#tokens = Math.min(savedRetriesMax, this.#tokens + share);
  }

  /** True if this many retries are allowed now. */
  affords(retries: number, nowMs: number): boolean {
    const grown = (Math.max(0, nowMs - this.#filledAtMs) * retriesPerSecond) / 1000;
    this.#tokens = Math.min(savedRetriesMax, this.#tokens + grown);
    this.#filledAtMs = Math.max(this.#filledAtMs, nowMs);
    return this.#tokens >= retries;
  }

  /** Uses one retry. Returns false if there is none, so that the retry must wait. */
  withdraw(nowMs: number): boolean {
    if (!this.affords(1, nowMs)) return false;
    this.#tokens--;
    return true;
  }
}
