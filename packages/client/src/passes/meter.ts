/** The usage of one meter in one pass, and the estimate that stays ahead of it. No time, and no I/O. */
import type { LimitState } from "./decision.ts";
import { amountMax } from "./input.ts";

/** A pass asks for more when this share of its last step is left. An estimate that is about right costs no request. */
const lowShare = 1 / 4;

/** A step is at least this share of the usage, so a long job needs few of them, and holds little that others lack. */
const stepShare = 1 / 2;

export class Meter {
  readonly name: string;
  /** The total so far, besides what the admission booked. */
  used = 0;
  /** The highest total that the server has confirmed. */
  booked = 0;
  /** "unproven" until the server has accepted the name. Only it knows the meters of the plans. */
  standing: "unproven" | "known" | "unknown";
  /** The limits that have refused all growth. Undefined as long as there may be more. */
  refusedBy: readonly LimitState[] | undefined = undefined;
  /** The total that the pass may use. */
  #estimate: number;
  readonly #firstEstimate: number;
  #lastStep: number;
  /** The total to ask for next, after a larger one was refused. */
  #offer: number | undefined = undefined;

  constructor(name: string, estimate: number, isKnown: boolean) {
    this.name = name;
    this.#estimate = this.#firstEstimate = this.#lastStep = estimate;
    this.standing = isKnown ? "known" : "unproven";
  }

  get isLow(): boolean {
    return this.used > 0 && this.#estimate - this.used <= this.#lastStep * lowShare && this.#estimate < amountMax;
  }

  /** True if the pass has used what it has, and can get no more. */
  get isSpent(): boolean {
    return this.refusedBy !== undefined && this.used >= this.#estimate;
  }

  /** The estimate to ask for. */
  wanted(): number {
    const step = Math.max(this.#firstEstimate, Math.ceil(this.used * stepShare));
    return this.#offer ?? Math.min(amountMax, Math.max(this.used, this.#estimate) + step);
  }

  /** The server has agreed to `asked`, in a report that had the total `reported`. */
  granted(asked: number, reported: number): void {
    // With all that was left, it stays low: so it learns that no more will come before it has used that up.
    this.#lastStep = (asked - reported) / (this.#offer === undefined ? 1 : lowShare);
    this.#estimate = asked;
    this.#offer = this.refusedBy = undefined;
  }

  /** Asks next for what `limits` have left, or gives up if that is nothing. */
  refused(asked: number, reported: number, limits: readonly LimitState[]): void {
    const refusing = limits.filter(({ isEnforced, refusal }) => isEnforced && refusal !== null);
    const room = Math.min(...refusing.map(({ left, credit }) => Number(left ?? 0) + Number(credit ?? 0)));
    const offer = Math.max(this.#estimate, reported) + room;
    // Each offer is lower than the last, so this ends even while other passes take what is left.
    this.#offer = room > 0 && offer < asked ? offer : undefined;
    this.refusedBy = this.#offer === undefined ? refusing : undefined;
  }
}
