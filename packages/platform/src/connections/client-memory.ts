/**
 * One memory budget for everything that the server stores for clients: incomplete commands and request bodies, open
 * MULTIs and WATCH lists, unread replies. Each connection has its own limits, but thousands of connections together
 * could exceed the server's memory.
 *
 * Connections report how many bytes came in and went out. The sum is an upper bound of what they hold, and costs one
 * addition to maintain. Only when it reaches the budget does the server ask all connections for the real number. If
 * they really hold too much, it disconnects the largest connection of the user who holds the most, until the rest fits.
 * So well-behaved clients notice nothing.
 */
import { getHeapStatistics } from "node:v8";
import { machineMemoryBytes } from "../process/machine.ts";

export interface MemoryHolder {
  /** The number of bytes that the connection holds now. */
  readonly heldBytes: number;
  /** The user for whom it holds them. All holders without one count as one user. */
  readonly userName?: string | undefined;
  /** Disconnects the client. Its memory no longer counts. */
  evict(): void;
}

/**
 * The default budget, as a share of the available memory. The rest is for counters, the log's queue, and uncollected
 * garbage.
 */
const shareOfMemory = 1 / 4;
/** The share of the budget that evictions must free. Otherwise every new chunk would trigger another count. */
const freeAfterEviction = 1 / 8;
/** The server asks all connections again only after this share of the budget has arrived. */
const stepShare = 1 / 64;

export class ClientMemory {
  bytesMax: number;
  /** The number of connections that were evicted. */
  evictions = 0;
  readonly #onEviction: ((heldBytes: number) => void) | undefined;
  readonly #holders = new Set<MemoryHolder>();
  /** An upper bound of the bytes that all connections hold. */
  #usedBytesMax = 0;
  /** The result of the last exact count. */
  #countedBytes = 0;
  #askAtBytes: number;

  /** `onEviction` is called for each disconnected connection, with the bytes that it held. */
  constructor(bytesMax: number = defaultClientMemoryBytes(), onEviction?: (heldBytes: number) => void) {
    this.#onEviction = onEviction;
    this.bytesMax = bytesMax;
    this.#askAtBytes = bytesMax;
  }

  /** Changes the budget. It takes effect the next time that a holder grows. */
  limitTo(bytesMax: number = defaultClientMemoryBytes()): void {
    this.bytesMax = this.#askAtBytes = bytesMax;
  }

  add(holder: MemoryHolder): void {
    this.#holders.add(holder);
    this.grew(holder.heldBytes);
  }

  remove(holder: MemoryHolder): void {
    this.#holders.delete(holder);
  }

  /** Reports that a holder may hold `bytes` more than before. */
  grew(bytes: number): void {
    this.#usedBytesMax += bytes;
    if (this.#usedBytesMax >= this.#askAtBytes) this.#askAll();
  }

  /**
   * Returns how many of the free bytes one holder may take: half. So several large clients get similar shares, and some
   * is left for others.
   */
  shareOfFree(wantedBytes: number): number {
    const isStale = this.#usedBytesMax - this.#countedBytes > this.bytesMax * stepShare;
    if (wantedBytes > this.#freeBytes / 2 && isStale) this.#askAll();
    return this.#freeBytes / 2;
  }

  /** The exact number of bytes, counted now. */
  get usedBytes(): number {
    let sum = 0;
    for (const { heldBytes } of this.#holders) sum += heldBytes;
    return sum;
  }

  get #freeBytes(): number {
    return Math.max(0, this.bytesMax - this.#usedBytesMax);
  }

  #askAll(): void {
    this.#usedBytesMax = this.usedBytes;
    if (this.#usedBytesMax > this.bytesMax) this.#evict();
    this.#countedBytes = this.#usedBytesMax;
    this.#askAtBytes = Math.max(this.bytesMax, this.#usedBytesMax + this.bytesMax * stepShare);
  }

  #evict(): void {
    const bySize = [...this.#holders].map((holder) => ({ holder, heldBytes: holder.heldBytes }));
    bySize.sort((left, right) => left.heldBytes - right.heldBytes);
    const byUser = new Map<string | undefined, { readonly own: typeof bySize; bytes: number }>();
    for (const each of bySize) {
      const user = byUser.get(each.holder.userName) ?? { own: [], bytes: 0 };
      byUser.set(each.holder.userName, user);
      user.own.push(each);
      user.bytes += each.heldBytes;
    }
    const users = [...byUser.values()];
    while (this.#usedBytesMax > this.bytesMax * (1 - freeAfterEviction)) {
      const user = users.reduce((most, other) => (other.bytes > most.bytes ? other : most));
      const largest = user.own.pop();
      if (largest === undefined) return;
      const { holder, heldBytes } = largest;
      user.bytes -= heldBytes;
      this.#holders.delete(holder);
      this.#usedBytesMax -= heldBytes;
      this.evictions += 1;
      this.#onEviction?.(heldBytes);
      // Deferred, because the holder is still inside its call to `grew`.
      queueMicrotask(() => holder.evict());
    }
  }
}

/**
 * Returns the default budget: a share of the machine's, the container's or the heap's memory, whichever is smallest.
 */
export function defaultClientMemoryBytes(): number {
  return Math.floor(Math.min(machineMemoryBytes(), getHeapStatistics().heap_size_limit) * shareOfMemory);
}
