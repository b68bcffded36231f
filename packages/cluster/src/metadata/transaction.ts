/**
 * Serializable transactions on the registers of a cluster. A transaction computes its writes from this node's copy, and
 * commits them if no register that it has read has changed. Otherwise it runs again.
 */
import { QuipuError } from "@quipu/core";
import type { MetadataStore, Register, Subscription } from "@quipu/log";
import { hasVersions, type MetadataWrites } from "./registers.ts";

/** A metadata store that can change several registers together. */
export interface TransactionalStore extends MetadataStore {
  /** This node's copy of all registers. A change replaces the map, and never modifies it. */
  readonly registers: ReadonlyMap<string, Register>;
  /**
   * Makes all writes, or none. Resolves to false if a version differs or the store is full; {@link registers} then has
   * the change that was first. It may also resolve to false although the writes were made.
   */
  commit(writes: MetadataWrites): Promise<boolean>;
  watch(onChange: () => void): Subscription;
}

/** The limit on attempts while other nodes change the same registers. One node succeeds in each. */
export const attemptsMax = 100;
/**
 * A transaction that reads more registers, such as those of all shards, would lose against any steady stream of small
 * ones. So after a conflict it raises a barrier, which fails the small ones in flight and delays the next ones.
 */
const smallReadsMax = 32;
const barrierKey = "barrier";

/**
 * Runs a transaction, and resolves to its result. `work` may be called several times, also on top of its own writes.
 * Rejects with the error of `work`, with that of the store if there is no quorum, with VALUE_TOO_LARGE if the store is
 * full, and with OVERLOADED under heavy contention.
 */
export async function transact<Result>(
  store: TransactionalStore,
  work: (read: (key: string) => Register | undefined) => Pick<MetadataWrites, "values"> & { readonly result: Result },
): Promise<Result> {
  for (let attempt = 0; attempt < attemptsMax; attempt++) {
    const { registers } = store;
    const seen = new Map<string, number>();
    const read = (key: string): Register | undefined => {
      seen.set(key, registers.get(key)?.version ?? 0);
      return registers.get(key);
    };
    const { values: all, result } = work(read);
    const values = new Map([...all].filter(([key, value]) => !isSame(read(key)?.value, value)));
    if (values.size === 0) return result;
    const isSmall = seen.size <= smallReadsMax;
    if ((isSmall ? read(barrierKey) : registers.get(barrierKey))?.value[0] === 1) {
      // Any commit lowers it, so its owner may die. One round trip is enough for that to be first.
      values.set(barrierKey, Uint8Array.of(0));
      if (isSmall) await store.get(barrierKey);
    }
    const versions = new Map(seen);
    if (await store.commit({ versions, values })) return result;
    if (hasVersions(store.registers, versions)) throw metadataFull();
    if (!isSmall) await store.commit({ versions: new Map(), values: new Map([[barrierKey, Uint8Array.of(1)]]) });
  }
  throw new QuipuError("OVERLOADED", "nothing was changed: too many nodes are changing the cluster at once; retry");
}

export function metadataFull(): QuipuError {
  return new QuipuError("VALUE_TOO_LARGE", "nothing was changed: the cluster's metadata is full");
}

export function isSame(left: Uint8Array | undefined, right: Uint8Array | undefined): boolean {
  return left === undefined || right === undefined ? left === right : Buffer.compare(left, right) === 0;
}
