/** A clock for conversations that ask for the time to live: 100 seconds stay 100 seconds on a busy machine too. */
import { NodeClock } from "@quipu/platform/ports/node-clock";

/** Its time of day passes a hundred times slower than the real one. */
export class SlowClock extends NodeClock {
  readonly #startMs = Date.now();

  override wallMs(): number {
    return this.#startMs + Math.floor((Date.now() - this.#startMs) / 100);
  }
}
