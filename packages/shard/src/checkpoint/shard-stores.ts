/**
 * One state store for all shards of a node. Each has the keys below its own prefix; shard 0 has those without one, so that a
 * node of one shard needs no prefix.
 *
 * What concerns the whole store is done once, not by each shard: it is opened anew after a full disk, and what was in progress
 * then meets a DISK_FULL, which everybody tries again after. Where LevelDB cannot read its own files, the state of all
 * shards goes aside with them, and the others are told.
 */
import { type KeyValueBatch, type KeyValueStore, type KeyValueView, QuipuError } from "@quipu/core";

/** Above everything that shard 0 has: its state begins with ASCII letters, what stands beside it with 0xff and one. */
const prefixStart: readonly number[] = [0xff, 0xff];
const prefixBytes = 4;

const firstKey = new Uint8Array(0);

type Page = readonly (readonly [Uint8Array, Uint8Array])[];

export class ShardStores {
  readonly #store: KeyValueStore;
  /** Counts how often the store was opened anew: batches and readers from before are of no use. */
  #opening = 0;
  /** The opening in which a batch failed, so that the store takes no more. */
  #failedOpening = -1;
  /** While it is opened anew. */
  #reopening: Promise<void> | undefined;
  /** The store is made anew for the sake of one shard, and the state of the others goes as well. */
  onLost: (exceptOf: number) => void = () => undefined;

  constructor(store: KeyValueStore) {
    this.#store = store;
  }

  /** The part of one shard. Closing it does nothing: the store belongs to whoever gave it. */
  of(shard: number): KeyValueStore {
    const prefix = shard === 0 ? firstKey : prefixOf(shard);
    const inside = (key: Uint8Array): Uint8Array => (shard === 0 ? key : join(prefix, key));
    return {
      get: (key) => this.#read(() => this.#store.get(inside(key))),
      batch: () => this.#batch(inside),
      entries: (from, to) => this.#entries(inside(from), inside(to), prefix.length),
      view: () => this.#view(inside, prefix.length),
      reopen: async () => {
        // Another shard may have seen to it already.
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

  /** A view of a store that is being opened anew, or was since, is of no use. */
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

  /** Who comes meanwhile has what the first one brings. */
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

  /** The state that is to come replaces what is there, for which that has to be read; only where it cannot be, all goes. */
  async #renew(shard: number, from: Uint8Array, to: Uint8Array): Promise<void> {
    const pages = this.#entries(from, to, 0)[Symbol.asyncIterator]();
    try {
      while ((await pages.next()).done !== true);
    } catch (error) {
      if (!(error instanceof QuipuError) || error.code !== "STORE_CORRUPT") throw error;
      // Before anything more of them goes to the new store: it would be a part of a state.
      this.onLost(shard);
      await this.#anew(() => this.#store.renew?.());
    }
  }
}

/** Below 2^16 shards; of 0 it is where those of the others begin. */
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
  return new QuipuError("DISK_FULL", "the state store was opened anew meanwhile", { cause });
}
