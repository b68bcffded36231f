/**
 * Shares one state store among all shards of a node. Each shard has its own key prefix, except shard 0, so that a node
 * with one shard needs no prefix.
 *
 * Operations on the whole store are done once, not by each shard. After a full disk the store is reopened, and
 * operations in progress fail with DISK_FULL, which all callers retry. If LevelDB cannot read its own files, they are
 * set aside with the state of all shards, and the other shards are notified.
 */
import { type KeyValueBatch, type KeyValueStore, type KeyValueView, QuipuError } from "@quipu/core";

/**
 * The start of every prefix. It sorts after all keys of shard 0: its state keys begin with an ASCII letter, and its
 * other keys with 0xff and a letter.
 */
const prefixStart: readonly number[] = [0xff, 0xff];
const prefixBytes = 4;

const firstKey = new Uint8Array(0);

type Page = readonly (readonly [Uint8Array, Uint8Array])[];

export class ShardStores {
  readonly #store: KeyValueStore;
  /** The number of times that the store was reopened. Batches and readers from an earlier opening are invalid. */
  #opening = 0;
  /** The opening in which a batch failed. The store accepts no more batches in that opening. */
  #failedOpening = -1;
  /** Set while the store is being reopened. */
  #reopening: Promise<void> | undefined;
  /**
   * Called when the store is replaced by an empty one on behalf of shard `exceptOf`. All other shards lose their state
   * too.
   */
  onLost: (exceptOf: number) => void = () => undefined;

  constructor(store: KeyValueStore) {
    this.#store = store;
  }

  /**
   * Returns the part of the store that belongs to one shard. Closing it does nothing: the owner of the whole store
   * closes that.
   */
  of(shard: number): KeyValueStore {
    const prefix = shard === 0 ? firstKey : prefixOf(shard);
    const inside = (key: Uint8Array): Uint8Array => (shard === 0 ? key : join(prefix, key));
    return {
      get: (key) => this.#read(() => this.#store.get(inside(key))),
      batch: () => this.#batch(inside),
      entries: (from, to) => this.#entries(inside(from), inside(to), prefix.length),
      view: () => this.#view(inside, prefix.length),
      reopen: async () => {
        // Another shard may have reopened the store already.
        if (this.#takesNoMore) await this.#anew(() => this.#store.reopen?.());
      },
      renew: () => this.#renew(shard, prefix, prefixOf(shard === 0 ? 0 : shard + 1)),
      close: () => Promise.resolve(),
    };
  }

  get #takesNoMore(): boolean {
    return this.#reopening !== undefined || this.#failedOpening === this.#opening;
  }

  #batch(inside: (key: Uint8Array) => Uint8Array): KeyValueBatch {
    const opening = this.#opening;
    const batch = this.#takesNoMore ? undefined : this.#store.batch();
    const isOver = (): boolean => batch === undefined || opening !== this.#opening || this.#reopening !== undefined;
    return {
      put: (key, value) => {
        if (!isOver()) batch?.put(inside(key), value);
      },
      delete: (key) => {
        if (!isOver()) batch?.delete(inside(key));
      },
      write: async (options) => {
        if (isOver()) throw openedAnew();
        try {
          await batch?.write(options);
        } catch (error) {
          if (isOver()) throw openedAnew(error);
          this.#failedOpening = opening;
          throw error;
        }
      },
      abandon: async () => {
        if (!isOver()) await batch?.abandon();
      },
    };
  }

  /** Returns a view. It fails with DISK_FULL if the store is being reopened, or is reopened later. */
  #view(inside: (key: Uint8Array) => Uint8Array, prefixLength: number): KeyValueView {
    const opening = this.#opening;
    const view = this.#reopening === undefined ? this.#store.view() : undefined;
    return {
      entries: (from, to, pageLength) => {
        if (view === undefined || this.#isOver(opening)) throw openedAnew();
        return this.#pages(view.entries(inside(from), inside(to), pageLength), prefixLength, opening);
      },
      close: async () => {
        if (!this.#isOver(opening)) await view?.close();
      },
    };
  }

  #isOver(opening: number): boolean {
    return opening !== this.#opening || this.#reopening !== undefined;
  }

  async *#entries(from: Uint8Array, to: Uint8Array, prefixLength: number): AsyncIterable<Page> {
    await this.#reopening;
    yield* this.#pages(this.#store.entries(from, to), prefixLength, this.#opening);
  }

  async *#pages(pages: AsyncIterable<Page>, prefixLength: number, opening: number): AsyncIterable<Page> {
    try {
      for await (const page of pages) {
        yield prefixLength === 0 ? page : page.map(([key, value]) => [key.subarray(prefixLength), value] as const);
      }
    } catch (error) {
      throw this.#isOver(opening) ? openedAnew(error) : error;
    }
  }

  async #read<Result>(action: () => Promise<Result>): Promise<Result> {
    await this.#reopening;
    const opening = this.#opening;
    try {
      return await action();
    } catch (error) {
      throw opening === this.#opening && this.#reopening === undefined ? error : openedAnew(error);
    }
  }

  /** Reopens the store with `action`. Concurrent callers share the result of the first. */
  #anew(action: () => Promise<void> | undefined): Promise<void> {
    this.#reopening ??= this.#openAnew(action);
    return this.#reopening;
  }

  async #openAnew(action: () => Promise<void> | undefined): Promise<void> {
    let isOpen = false;
    try {
      await action();
      isOpen = true;
    } finally {
      this.#opening += 1;
      this.#reopening = undefined;
      if (!isOpen) this.#failedOpening = this.#opening;
    }
  }

  /**
   * Prepares for a new state of one shard. Replacing the old state requires reading it; only if that fails with
   * STORE_CORRUPT is the whole store renewed.
   */
  async #renew(shard: number, from: Uint8Array, to: Uint8Array): Promise<void> {
    const pages = this.#entries(from, to, 0)[Symbol.asyncIterator]();
    try {
      while ((await pages.next()).done !== true);
    } catch (error) {
      if (!(error instanceof QuipuError) || error.code !== "STORE_CORRUPT") throw error;
      // Notify the other shards before they write to the new store, where their changes would form a partial state.
      this.onLost(shard);
      await this.#anew(() => this.#store.renew?.());
    }
  }
}

/**
 * Returns the key prefix of a shard below 2^16. For shard 0, which has none, the result is the lower bound of the other
 * shards' keys.
 */
function prefixOf(shard: number): Uint8Array {
  return Uint8Array.of(...prefixStart, shard >>> 8, shard & 0xff);
}

function join(prefix: Uint8Array, key: Uint8Array): Uint8Array {
  const joined = new Uint8Array(prefixBytes + key.length);
  joined.set(prefix);
  joined.set(key, prefixBytes);
  return joined;
}

function openedAnew(cause?: unknown): QuipuError {
  return new QuipuError("DISK_FULL", "the state store was reopened meanwhile", { cause });
}
