/**
 * Limits the costly requests of one connection that wait for the log (decision 0063). Other clients wait behind them,
 * and nobody knows before how long a script takes. So the window works like that of TCP: it begins small, doubles while
 * the replies come soon, and shrinks when they come late. A request beyond it waits in the socket; none is refused.
 */

/** In requests that may take all their steps. Enough for tens of thousands of short scripts in a second. A client that turns to long ones gets so many in, once. */
const sizeMax = 64;
/** How much longer than a single request a full window may take. */
const delayMsMax = 40;
/** The time for keys is known before, so they fill a window of any size: some 8,000 of them do. */
const costOfKeysMax = 0.5;

export class StepWindow {
  /** The cost of the requests since the connection last had all its replies. */
  used = 0;
  #usedByKeys = 0;
  #size = 1;
  #lastAddedMs = 0;
  /** How long the log takes for a single request, with the disk, the network and the load of others. */
  #baseMs = Infinity;

  get isFull(): boolean {
    return this.used >= this.#size || this.#usedByKeys >= costOfKeysMax;
  }

  /** `cost`: from 0 to 1, for a request that may take all its steps. `costOfKeys`: the part of it that is for keys. */
  add(cost: number, costOfKeys: number, nowMs: number): void {
    this.#usedByKeys += costOfKeys;
    this.used += cost;
    this.#lastAddedMs = nowMs;
  }

  /** All requests have their replies. */
  drained(nowMs: number): void {
    const elapsedMs = nowMs - this.#lastAddedMs;
    const isSingle = this.used < 2;
    this.#baseMs = isSingle ? elapsedMs : Math.min(this.#baseMs, elapsedMs);
    const fitting = (this.used * delayMsMax) / Math.max(1, elapsedMs - this.#baseMs);
    if (this.used >= this.#size) this.#size = Math.max(1, Math.min(Math.floor(fitting), 2 * this.#size, sizeMax));
    this.used = 0;
    this.#usedByKeys = 0;
  }
}
