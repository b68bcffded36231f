/** A decision that answers later requests from memory. Its times count from the moment of such a request. */
import type { Verdict } from "@quipu/core";
import type { Decision, LimitState } from "../passes/decision.ts";
import type { Pass } from "../passes/pass.ts";

export interface Remembered {
  readonly pass: Pass;
  /** The monotonic time at which it has arrived. */
  readonly atMs: number;
}

export class RememberedDecision implements Decision {
  readonly isOpen = false;
  readonly isRepeated = false;
  readonly #pass: Pass;
  readonly #ageMs: number;

  constructor({ pass, atMs }: Remembered, nowMs: number) {
    this.#pass = pass;
    this.#ageMs = Math.floor(nowMs - atMs);
  }

  get verdict(): Verdict {
    return this.#pass.verdict;
  }

  get plan(): string | null {
    return this.#pass.plan;
  }

  get retryAfterMs(): number | null {
    const { retryAfterMs } = this.#pass;
    return retryAfterMs && Math.max(1, retryAfterMs - this.#ageMs);
  }

  get limits(): readonly LimitState[] {
    return this.#pass.limits.map((limit) => ({
      ...limit,
      resetAfterMs: limit.resetAfterMs && Math.max(0, limit.resetAfterMs - this.#ageMs),
    }));
  }
}
