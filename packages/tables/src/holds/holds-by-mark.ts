/** Finds the holds on a counter, also after the counter is gone (docs/design/books.md#closed-windows). */
import { NumberMap } from "@quipu/core";
import type { Position } from "../common/keys.ts";
import { Int32Column } from "../storage/columns.ts";
import { type HoldContent, portionsOf } from "./hold.ts";
import { hashOf } from "./hold-summaries.ts";

/** The same on every replica, because the steps of a read depend on it. */
function hashOfCounter(key: Uint8Array, { lsn, index }: Position): number {
  return hashOf(key) ^ Math.imul(lsn, 0x9e3779b1) ^ Math.imul(index, 0x85ebca6b);
}

/**
 * A doubly linked list of holds for each hash of a key and a mark (held-counters.ts). A hold has one node for each portion.
 * Nodes count from 1, so 0 ends a list. Nothing here is stored.
 */
export class HoldsByMark {
  readonly #firstOfHash = new NumberMap<number>();
  readonly #firstOfHold = new Int32Column();
  // The fields of a node.
  readonly #hold = new Int32Column();
  readonly #hash = new Int32Column();
  readonly #next = new Int32Column();
  readonly #previous = new Int32Column();
  /** The next node of the same hold, or the next free one. */
  readonly #sibling = new Int32Column();
  #firstFree = 0;
  #nodeCount = 0;

  /** Registers the new content of a hold. */
  add(id: number, { amounts }: HoldContent): void {
    this.#firstOfHold.ensure(id);
    for (const amount of amounts) {
      // A name that a flush has lost has no real mark.
      for (const { mark } of portionsOf(amount))
        if (mark !== null && mark.lsn > 0) this.#link(id, hashOfCounter(amount.key, mark));
    }
  }

  /** Unregisters a hold whose content is dropped. */
  delete(id: number): void {
    for (let node = this.#firstOfHold.get(id); node !== 0; node = this.#firstOfHold.get(id)) {
      const next = this.#next.get(node);
      const previous = this.#previous.get(node);
      if (next !== 0) this.#previous.set(next, previous);
      if (previous !== 0) this.#next.set(previous, next);
      else if (next !== 0) this.#firstOfHash.set(this.#hash.get(node), next);
      else this.#firstOfHash.delete(this.#hash.get(node));
      this.#firstOfHold.set(id, this.#sibling.get(node));
      this.#sibling.set(node, this.#firstFree);
      this.#firstFree = node;
    }
  }

  /** Yields the holds on this counter, and rarely those on another one. They come in no order, and may repeat. */
  *of(key: Uint8Array, mark: Position): Generator<number, void> {
    for (let node = this.#firstOfHash.get(hashOfCounter(key, mark)) ?? 0; node !== 0; node = this.#next.get(node))
      yield this.#hold.get(node);
  }

  #link(id: number, hash: number): void {
    const node = this.#allocate();
    const next = this.#firstOfHash.get(hash) ?? 0;
    this.#hold.set(node, id);
    this.#hash.set(node, hash);
    this.#next.set(node, next);
    this.#previous.set(node, 0);
    if (next !== 0) this.#previous.set(next, node);
    this.#firstOfHash.set(hash, node);
    this.#sibling.set(node, this.#firstOfHold.get(id));
    this.#firstOfHold.set(id, node);
  }

  #allocate(): number {
    const free = this.#firstFree;
    if (free !== 0) {
      this.#firstFree = this.#sibling.get(free);
      return free;
    }
    const node = ++this.#nodeCount;
    for (const column of [this.#hold, this.#hash, this.#next, this.#previous, this.#sibling]) column.ensure(node);
    return node;
  }
}
