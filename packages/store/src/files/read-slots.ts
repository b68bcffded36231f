/** Limits the lookups of a store that read the disk at the same time. The others wait in the order of their arrival. */

/**
 * A disk serves several reads in the time of one. But each takes a thread of Node's pool, which has four more than this
 * (`bin/quipu`), so that reads that hang leave threads for the log.
 */
export const readsAtOnceMax = 32;

export class ReadSlots {
  #free = readsAtOnceMax;
  /** Those that wait: the next one is the last of `#next`, and then come all of `#later`. */
  #next: (() => void)[] = [];
  #later: (() => void)[] = [];

  async run<Result>(read: () => Promise<Result>): Promise<Result> {
    if (this.#free > 0) this.#free--;
    else await new Promise<void>((resolve) => this.#later.push(resolve));
    try {
      return await read();
    } finally {
      if (this.#next.length === 0) [this.#next, this.#later] = [this.#later.reverse(), []];
      const next = this.#next.pop();
      if (next === undefined) this.#free++;
      else next();
    }
  }
}
