/** Tracks the size of the entries in a group's log, to bound what the group keeps in memory. */
import { invariant } from "@quipu/core";
import type { Entry } from "@quipu/consensus";

/** The estimated memory per entry in addition to its data: the object and its slot in the log. */
const entryOverheadBytes = 128;

export class LogSizes {
  /** Size of entry `#first + i`. Entries before `#head` are dropped; the array is compacted occasionally. */
  #sizes: number[] = [];
  #head = 0;
  #first: number;
  #bytes = 0;

  /** True if slots may be empty, and may be written again. */
  readonly #hasHoles: boolean;

  constructor(startIndex: number, entries: readonly Entry[], hasHoles: boolean = false) {
    this.#first = startIndex + 1;
    this.#hasHoles = hasHoles;
    this.append(entries);
  }

  /** Total size of all entries. */
  get bytes(): number {
    return this.#bytes;
  }

  append(entries: readonly Entry[]): void {
    for (const entry of entries) {
      const size = entryOverheadBytes + (entry.kind === "record" ? entry.data.length : 0);
      const end = this.#first + this.#sizes.length;
      this.#bytes += size;
      if (entry.index === end) {
        this.#sizes.push(size);
        continue;
      }
      invariant(this.#hasHoles, `entry ${entry.index} where ${end} is next`);
      const index = entry.index - this.#first;
      invariant(index >= this.#head, `entry ${entry.index}, the log begins at ${this.#first + this.#head}`);
      while (this.#sizes.length < index) this.#sizes.push(0);
      this.#bytes -= this.#sizes[index] ?? 0;
      this.#sizes[index] = size;
    }
  }

  /** Removes the entries from `index` on. */
  truncateFrom(index: number): void {
    while (this.#first + this.#sizes.length > index && this.#sizes.length > this.#head) {
      this.#bytes -= this.#sizes.pop() ?? 0;
    }
  }

  /** Removes the entries up to `index`. */
  trim(index: number): void {
    while (this.#first + this.#head <= index && this.#head < this.#sizes.length) {
      this.#bytes -= this.#sizes[this.#head++] ?? 0;
    }
    if (this.#head > 1024 && this.#head * 2 > this.#sizes.length) {
      this.#sizes = this.#sizes.slice(this.#head);
      this.#first += this.#head;
      this.#head = 0;
    }
  }

  restart(startIndex: number): void {
    this.#sizes = [];
    this.#head = 0;
    this.#first = startIndex + 1;
    this.#bytes = 0;
  }
}
