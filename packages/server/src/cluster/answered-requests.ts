/**
 * Deduplicates requests that other nodes repeat until they get an answer. Each request is executed once, and its
 * repetitions get the same answer.
 */
import { type Clock, QuipuError } from "@quipu/core";

interface Known<Answer> {
  readonly answer: Promise<Answer>;
  isOpen: boolean;
  /** The time at which the entry is forgotten, long after the sender has given up. */
  readonly untilMs: number;
}

/** The maximum number of answers that are kept. Operators send only a few requests per minute. */
const keptMax = 1_024;

export interface AnsweredRequestsOptions {
  /** The maximum number of requests that are executed at the same time. */
  readonly openMax: number;
  /** The time for which an answer is kept. It must be longer than the sender repeats its request. */
  readonly keptMs: number;
}

export class AnsweredRequests<Answer> {
  readonly #clock: Clock;
  readonly #options: AnsweredRequestsOptions;
  /** The known requests by id, oldest first. */
  readonly #known: Map<string, Known<Answer>> = new Map();
  #open = 0;

  constructor(clock: Clock, options: AnsweredRequestsOptions) {
    this.#clock = clock;
    this.#options = options;
  }

  /**
   * Executes a request unless it is known, and resolves to the answer to send. Resolves to undefined for a repetition
   * of a request that is still in progress.
   *
   * @throws {QuipuError} OVERLOADED if there are too many requests. The request is then not executed.
   */
  async once(request: string, carryOut: () => Promise<Answer>): Promise<Answer | undefined> {
    this.#forget();
    const known = this.#known.get(request);
    if (known !== undefined) return known.isOpen ? undefined : known.answer;
    if (this.#open >= this.#options.openMax || this.#known.size >= keptMax) {
      throw new QuipuError("OVERLOADED", "too many requests at the same time");
    }
    this.#open++;
    const answer = carryOut();
    const entry = { answer, isOpen: true, untilMs: this.#clock.monotonicMs() + this.#options.keptMs };
    this.#known.set(request, entry);
    try {
      return await answer;
    } finally {
      entry.isOpen = false;
      this.#open--;
    }
  }

  #forget(): void {
    for (const [request, { isOpen, untilMs }] of this.#known) {
      if (untilMs > this.#clock.monotonicMs()) return;
      if (!isOpen) this.#known.delete(request);
    }
  }
}
