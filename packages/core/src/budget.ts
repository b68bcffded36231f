/**
 * The budget of one request, in steps (docs/design/state-machine.md#step-budget). Scripts, patterns and all other work
 * that the length of a request does not limit spend from it. A step takes at most about 100 ns: `npm run bench --
 * --only steps` checks that.
 *
 * Steps decide outcomes. So they may depend only on the request and the state, never on a cache or a table's layout.
 */

/** Thrown when a request has no steps left. Scripts cannot catch it. */
export class OutOfSteps extends Error {
  override readonly name = "OutOfSteps";
}

/**
 * A shared instance, because creating an error is slow in JavaScript, and thousands of commands may be refused in a
 * row.
 */
const outOfSteps = new OutOfSteps("the request has no steps left");

/**
 * The steps for iterating over a whole table, besides those for its entries. The time depends on how many entries the
 * table once had, which differs between replicas. So a request can do this only a few dozen times.
 */
export const tableWalkSteps = 60_000;

export class Budget {
  /** The steps with which the current request began. */
  stepsMax: number;
  /** Identifies the current request. It differs between any two requests that spend steps. */
  request = 0;
  #left: number;
  /** The steps spent by earlier requests. */
  #spent = 0;

  constructor(stepsMax: number) {
    this.stepsMax = stepsMax;
    this.#left = stepsMax;
  }

  /** Begins a request that has `stepsMax` steps. */
  begin(stepsMax: number = this.stepsMax): void {
    if (this.#left === stepsMax && this.stepsMax === stepsMax) return;
    this.#spent += this.stepsMax - this.#left;
    this.#left = this.stepsMax = stepsMax;
    this.request++;
  }

  /** The steps that the request has left. */
  get left(): number {
    return this.#left;
  }

  get isUsedUp(): boolean {
    return this.#left === 0;
  }

  /** Spends `steps`. Returns false if the request has too few left, and then uses up the rest. */
  take(steps: number): boolean {
    if (steps > this.#left) {
      this.#left = 0;
      return false;
    }
    this.#left -= steps;
    return true;
  }

  /** As {@link Budget.take}, but throws OutOfSteps. */
  spend(steps: number): void {
    if (!this.take(steps)) throw outOfSteps;
  }

  /** Notes that a cache has saved the work of `steps`. The request has still paid for them. */
  saved(steps: number): void {
    this.#spent -= steps;
  }

  /** Notes work that no request pays for, so that the node still takes a break after much of it. */
  worked(steps: number): void {
    this.#spent += steps;
  }

  /** The work of all requests so far, in steps. It differs between replicas, and must not decide an outcome. */
  get spent(): number {
    return this.#spent + this.stepsMax - this.#left;
  }
}
