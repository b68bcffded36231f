/**
 * A session on the server (RIFL, Lee et al., SOSP 2015): the server applies each batch number of a session once. The id
 * contains the expiry, so the server can refuse it forever afterwards, instead of forgetting it.
 */

/** After half of its lifetime a session is used only to repeat old batches; new ones use its successor. */
const renewalShare = 0.5;

export class Session {
  readonly id: string;
  /** The monotonic time from which a successor should be requested. */
  readonly renewAtMs: number;
  /** The monotonic time from which the server may refuse the id. */
  readonly expiresAtMs: number;
  #lastNumber = 0;
  /** Numbers whose reply has not arrived; in insertion order, which is ascending. */
  readonly #open = new Set<number>();

  /** `requestedAtMs` is the time of the request, which is before the server started to count the session's lifetime. */
  constructor(id: string, requestedAtMs: number, lifetimeMs: number) {
    this.id = id;
    this.renewAtMs = requestedAtMs + lifetimeMs * renewalShare;
    this.expiresAtMs = requestedAtMs + lifetimeMs;
  }

  /** Allocates the next number: 1, 2, 3, … */
  open(): number {
    this.#lastNumber++;
    this.#open.add(this.#lastNumber);
    return this.#lastNumber;
  }

  /** Closes a number whose reply has arrived, or will never be requested again. */
  close(number: number): void {
    this.#open.delete(number);
  }

  /** The lowest open number: the server may delete the replies below it. */
  get lowestOpen(): number {
    for (const number of this.#open) return number;
    return this.#lastNumber + 1;
  }
}
