/** Records which voters have durably accepted each slot of the leader's window, as one bit per voter. */
import { NumberQueue } from "@quipu/core";
import { moved } from "../entries.ts";
import type { LogIndex } from "../quantities.ts";

/** Chosen slots are removed in batches of this size. */
const chosenKeptMax = 4096;

export class Acknowledgements {
  /** The bits of slot `first + i`. */
  readonly #bits = new NumberQueue();
  #first: LogIndex;
  readonly #quorum: number;

  constructor(first: LogIndex, quorum: number) {
    this.#first = first;
    this.#quorum = quorum;
  }

  /** Extends the window because slots up to `last` have been proposed. */
  extendTo(last: LogIndex): void {
    while (this.#first + this.#bits.length <= last) this.#bits.push(0);
  }

  has(bit: number, index: LogIndex): boolean {
    return ((this.#bits.at(index - this.#first) ?? 0) & bit) !== 0;
  }

  /** Records that the voter with `bit` has accepted slots `first` to `last`. Ignores slots outside the window. */
  add(bit: number, first: LogIndex, last: LogIndex): void {
    const end = Math.min(last - this.#first + 1, this.#bits.length);
    for (let at = Math.max(0, first - this.#first); at < end; at++)
      this.#bits.set(at, (this.#bits.at(at) as number) | bit);
  }

  /** Returns the last slot of the contiguous range after `committed` that a quorum has accepted. */
  chosenPrefix(committed: LogIndex): LogIndex {
    let at = committed + 1 - this.#first;
    while (at < this.#bits.length && countBits(this.#bits.at(at) as number) >= this.#quorum) at++;
    const prefix = moved(this.#first, at - 1);
    if (at >= chosenKeptMax && at * 2 >= this.#bits.length) {
      this.#bits.dropFirst(at);
      this.#first = moved(this.#first, at);
    }
    return prefix;
  }
}

function countBits(bits: number): number {
  let count = 0;
  for (let left = bits; left !== 0; left &= left - 1) count += 1;
  return count;
}
