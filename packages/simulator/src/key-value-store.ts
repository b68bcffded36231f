/**
 * A deterministic key-value store that loses unsynced data. Batches are atomic and ordered, and a crash loses any
 * suffix of the unsynced ones. LevelDB promises exactly that.
 */
import { invariant, type KeyValueBatch, type KeyValueStore, type KeyValueView, type Random } from "@quipu/core";

export interface SimulatedKeyValueStoreOptions {
  readonly random: Random;
  /** Runs `action` when the I/O completes. */
  readonly complete: (action: () => void) => void;
  /** Called before every batch and read. If it returns an error, the operation rejects with it and changes nothing. */
  readonly fault?: (operation: "get" | "write" | "entries") => Error | undefined;
  /** Entries per page of `entries`. */
  readonly pageEntries?: number;
}

/** One change of a batch. An undefined value deletes the key. */
type Change = readonly [key: string, value: Uint8Array | undefined];

/** The unsynced batches that a crash keeps: a random prefix, all or none. */
export type KeyValueCrashKeeps = "random" | "all" | "none";

export class SimulatedKeyValueStore implements KeyValueStore {
  readonly #options: SimulatedKeyValueStoreOptions;
  /**
   * The entries that are certain to survive a crash. `#unsynced` has the batches written since the last synced one,
   * oldest first.
   */
  readonly #durable: Map<string, Uint8Array>;
  #unsynced: (readonly Change[])[] = [];
  readonly #current: Map<string, Uint8Array>;
  #crashed = false;
  #closed = false;

  constructor(
    options: SimulatedKeyValueStoreOptions,
    contents: ReadonlyMap<string, Uint8Array> = new Map<string, Uint8Array>(),
  ) {
    this.#options = options;
    this.#durable = new Map(contents);
    this.#current = new Map(contents);
  }

  /** The number of batches that a crash may lose. */
  get unsyncedBatches(): number {
    return this.#unsynced.length;
  }

  /** Returns the value of `key` that a crash is certain to keep. */
  durable(key: Uint8Array): Uint8Array | undefined {
    return this.#durable.get(keyOf(key));
  }

  /**
   * Cuts the power. This store completes no more operations. Returns the store that the machine finds when it starts
   * again.
   */
  crash(keeps: KeyValueCrashKeeps = "random"): SimulatedKeyValueStore {
    this.#crashed = true;
    const all = this.#unsynced.length;
    const kept = keeps === "random" ? this.#options.random.below(all + 1) : keeps === "all" ? all : 0;
    const contents = new Map(this.#durable);
    for (const changes of this.#unsynced.slice(0, kept)) applyChanges(contents, changes);
    return new SimulatedKeyValueStore(this.#options, contents);
  }

  /** Returns an independent store with the contents that this one would have after a graceful stop. */
  clone(): SimulatedKeyValueStore {
    return new SimulatedKeyValueStore(this.#options, this.#current);
  }

  /** Returns a copy with the same unsynced batches, which completes its operations as `other` does. */
  cloneLike(other: SimulatedKeyValueStore): SimulatedKeyValueStore {
    const copy = new SimulatedKeyValueStore(other.#options, this.#durable);
    copy.#unsynced = [...this.#unsynced];
    for (const changes of copy.#unsynced) applyChanges(copy.#current, changes);
    return copy;
  }

  /**
   * Flips a bit of a value or removes an entry, without making any read fail, as LevelDB does with damaged files.
   * Returns a description, or undefined if the store is empty.
   */
  damage(random: Random): string | undefined {
    const keys = [...this.#durable.keys()].sort();
    const key = keys[random.below(Math.max(1, keys.length))];
    const value = key === undefined ? undefined : this.#durable.get(key);
    if (key === undefined || value === undefined) return undefined;
    const changed = value.slice();
    const isLost = value.length === 0 || random.chance(1, 3);
    if (!isLost) {
      const at = random.below(value.length);
      changed[at] = (value[at] as number) ^ (1 << random.below(8));
    }
    for (const contents of [this.#durable, this.#current])
      applyChanges(contents, [[key, isLost ? undefined : changed]]);
    return `${isLost ? "lost" : "changed"} the entry ${JSON.stringify(key)}`;
  }

  get(key: Uint8Array): Promise<Uint8Array | undefined> {
    return this.#operate("get", () => this.#current.get(keyOf(key))?.slice());
  }

  batch(): KeyValueBatch {
    const changes: Change[] = [];
    let done = false;
    const open = (): void => invariant(!done, "the batch was written or abandoned");
    return {
      put: (key, value) => {
        open();
        changes.push([keyOf(key), value.slice()]);
      },
      delete: (key) => {
        open();
        changes.push([keyOf(key), undefined]);
      },
      write: ({ sync }) => {
        open();
        done = true;
        return this.#write(changes, sync);
      },
      abandon: () => {
        done = true;
        return Promise.resolve();
      },
    };
  }

  async *entries(
    from: Uint8Array,
    to: Uint8Array,
  ): AsyncGenerator<readonly (readonly [Uint8Array, Uint8Array])[], void, undefined> {
    // A snapshot, as an iterator of LevelDB: batches written meanwhile are not seen.
    const [low, high] = [keyOf(from), keyOf(to)];
    yield* this.#pages([...this.#current].filter(([key]) => key >= low && key < high).sort(byKey));
  }

  view(): KeyValueView {
    const all = [...this.#current].sort(byKey);
    let isClosed = false;
    return {
      entries: (from, to) => {
        invariant(!isClosed, "entries of a closed view");
        const [low, high] = [keyOf(from), keyOf(to)];
        return this.#pages(all.filter(([key]) => key >= low && key < high));
      },
      close: () => {
        isClosed = true;
        return Promise.resolve();
      },
    };
  }

  async *#pages(
    entries: readonly (readonly [string, Uint8Array])[],
  ): AsyncGenerator<readonly (readonly [Uint8Array, Uint8Array])[], void, undefined> {
    const pageEntries = this.#options.pageEntries ?? 100;
    for (let at = 0; at < entries.length; at += pageEntries) {
      const page = entries.slice(at, at + pageEntries);
      yield await this.#operate("entries", () => page.map(([key, value]) => [bytesOf(key), value.slice()] as const));
    }
  }

  close(): Promise<void> {
    this.#closed = true;
    return Promise.resolve();
  }

  #write(changes: readonly Change[], sync: boolean): Promise<void> {
    let batches = 0;
    return this.#operate(
      "write",
      () => {
        applyChanges(this.#current, changes);
        this.#unsynced.push(changes);
        batches = this.#unsynced.length;
      },
      () => {
        if (!sync) return;
        // Sync this batch and all before it. A sync that completed earlier may have covered some already.
        const upTo = this.#unsynced.indexOf(changes) + 1;
        invariant(upTo <= batches, `a batch moved back from ${batches} to ${upTo}`);
        for (const earlier of this.#unsynced.splice(0, upTo)) applyChanges(this.#durable, earlier);
      },
    );
  }

  /**
   * Runs `effect` at once, and `atCompletion` and the answer when the scheduler completes the operation. A crash in
   * between loses both.
   */
  #operate<Result>(
    operation: "get" | "write" | "entries",
    effect: () => Result,
    atCompletion?: () => void,
  ): Promise<Result> {
    invariant(!this.#closed, `${operation} on a closed store`);
    return new Promise((resolve, reject) => {
      if (this.#crashed) return;
      const fault = this.#options.fault?.(operation);
      const result = fault === undefined ? effect() : undefined;
      this.#options.complete(() => {
        if (this.#crashed) return;
        if (fault !== undefined) {
          reject(fault);
          return;
        }
        atCompletion?.();
        resolve(result as Result);
      });
    });
  }
}

/** Converts bytes to a string with one character per byte, so that strings compare as unsigned bytes do. */
function keyOf(bytes: Uint8Array): string {
  let key = "";
  for (const byte of bytes) key += String.fromCharCode(byte);
  return key;
}

function bytesOf(key: string): Uint8Array {
  return Uint8Array.from(key, (character) => character.charCodeAt(0));
}

function byKey(left: readonly [string, unknown], right: readonly [string, unknown]): number {
  return left[0] < right[0] ? -1 : left[0] > right[0] ? 1 : 0;
}

function applyChanges(contents: Map<string, Uint8Array>, changes: readonly Change[]): void {
  for (const [key, value] of changes) {
    if (value === undefined) contents.delete(key);
    else contents.set(key, value);
  }
}
