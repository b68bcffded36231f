/**
 * Limits the costly requests of one connection that wait for the log (docs/design/state-machine.md#step-budget). Other
 * clients wait behind them, and the duration of a script is not known in advance. So the window works like TCP's: it
 * starts small, doubles while replies are fast, and shrinks when they are slow. A request beyond the window waits in
 * the socket; none is refused.
 */

/**
 * The maximum window, in requests that may take all their steps. Enough for tens of thousands of short scripts per
 * second. A client that switches to long scripts gets this many into the log, once.
 */
const sizeMax = 64;
/** The extra time that a full window may take, compared with a single request. */
const delayMsMax = 40;
/** The cost of keys at which a window of any size is full: about 8,000 keys. Their duration is known in advance. */
const costOfKeysMax = 0.5;

export class StepWindow {
  /** The cost of the requests since the connection last had all its replies. */
  used = 0;
  #usedByKeys = 0;
  #size = 1;
  #lastAddedMs = 0;
  /** The time that the log takes for a single request, including disk, network and the load of other clients. */
  #baseMs = Infinity;

  get isFull(): boolean {
    return this.used >= this.#size || this.#usedByKeys >= costOfKeysMax;
  }

  /**
   * Adds a request. `cost` is from 0 to 1, where 1 is a request that may take all its steps. `costOfKeys` is the part
   * of it that is due to keys.
   */
  add(cost: number, costOfKeys: number, nowMs: number): void {
    this.#usedByKeys += costOfKeys;
    this.used += cost;
    this.#lastAddedMs = nowMs;
  }

  /** Resizes and empties the window. Call it when all requests have their replies. */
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
