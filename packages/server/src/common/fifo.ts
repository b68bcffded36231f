/**
 * A queue that does not move its items on every `shift`. Connections use it for the data of pending replies, in reply
 * order.
 */

/** The array is compacted when this many items have been taken from it. */
const compactAt = 1024;
/** An empty queue keeps an array of up to this length. */
const keptMax = 32;

export class Fifo<T> {
  #items: (T | undefined)[] = [];
  #head = 0;
  /** The index of the next item. The array keeps its length, because V8 would free and allocate it for each request. */
  #end = 0;

  get length(): number {
    return this.#end - this.#head;
  }

  push(item: T): void {
    this.#items[this.#end++] = item;
  }

  shift(): T | undefined {
    if (this.#head === this.#end) return undefined;
    const item = this.#items[this.#head];
    this.#items[this.#head++] = undefined;
    if (this.#head === this.#end) {
      if (this.#items.length > keptMax) this.#items = [];
      this.#head = this.#end = 0;
    } else if (this.#head >= compactAt) {
      this.#items.splice(0, this.#head);
      this.#end -= this.#head;
      this.#head = 0;
    }
    return item;
  }

  /** Removes the newest item. */
  pop(): T | undefined {
    if (this.length === 0) return undefined;
    this.#items.length = this.#end--;
    return this.#items.pop();
  }

  clear(): void {
    this.#items = [];
    this.#head = this.#end = 0;
  }
}
