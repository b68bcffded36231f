/**
 * Limits retries to a share of the first attempts, plus a few per second, so that retries never make an overload worse
 * (Finagle's `RetryBudget`; gRPC's retry throttling). A token bucket.
 */
import { invariant } from "@quipu/core";

export interface RetryBudgetOptions {
  /** Retries per request, 0 to 1. */
  readonly share: number;
  /** Additional retries per second, for callers with few requests. */
  readonly perSecond: number;
  /** Maximum number of saved retries: the largest burst. */
  readonly tokensMax: number;
}

/**
 * A fifth and ten per second are Finagle's defaults. A failover repeats all requests in flight at once, which needs the
 * burst.
 */
export const retryBudgetDefaults: RetryBudgetOptions = { share: 0.2, perSecond: 10, tokensMax: 200 };

const msPerSecond = 1000;

export class RetryBudget {
  readonly #options: RetryBudgetOptions;
  /** 0 to tokensMax. Full at the start, because the first failover may come early. */
  #tokens: number;
  #filledAtMs: number;

  constructor(options: RetryBudgetOptions, nowMs: number) {
    const { share, perSecond, tokensMax } = options;
    invariant(share >= 0 && share <= 1 && perSecond >= 0 && tokensMax >= 0, "the retry budget is out of range");
    this.#options = options;
    this.#tokens = tokensMax;
    this.#filledAtMs = nowMs;
  }

  /** Reports that a request was sent for the first time, which earns a share of a retry. */
  deposit(): void {
    this.#tokens = Math.min(this.#options.tokensMax, this.#tokens + this.#options.share);
  }

  /** True if this many retries are allowed now. */
  affords(retries: number, nowMs: number): boolean {
    const grown = (Math.max(0, nowMs - this.#filledAtMs) * this.#options.perSecond) / msPerSecond;
    this.#tokens = Math.min(this.#options.tokensMax, this.#tokens + grown);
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
