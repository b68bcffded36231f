/** Requests that other nodes repeat until they hear the answer: each is carried out once, and answered each time. */
import { type Clock, QuipuError } from "@quipu/core";

interface Known<Answer> {
  readonly answer: Promise<Answer>;
  isOpen: boolean;
  /** When the other node has long given up. */
  readonly untilMs: number;
}

/** Answers that are kept; operators ask for a few a minute. */
const keptMax = 1_024;

export interface AnsweredRequestsOptions {
  /** Requests that are carried out at the same time. */
  readonly openMax: number;
  /** How long an answer is kept: longer than the other node repeats its request. */
  readonly keptMs: number;
}

export class AnsweredRequests<Answer> {
  readonly #clock: Clock;
  readonly #options: AnsweredRequestsOptions;
  /** By the request's name, oldest first. */
  readonly #known: Map<string, Known<Answer>> = new Map();
  #open = 0;

  constructor(clock: Clock, options: AnsweredRequestsOptions) {
    this.#clock = clock;
    this.#options = options;
  }

  /**
   * The answer to send now; undefined: this is a repetition of a request that is still being carried out.
   *
   * @throws {QuipuError} OVERLOADED: too many requests at the same time; this one is not carried out.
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
