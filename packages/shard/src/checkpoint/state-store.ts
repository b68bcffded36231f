/**
 * Loads a machine from the state store at the start, and rejects, removes or copies a stored state. Metadata has keys
 * above the state.
 *
 * LevelDB reads its tables without comparing their checksums, and skips unreadable parts of its log. So each checkpoint
 * stores the hash of the whole state, and a state with a different hash is not used.
 */
import { type Clock, type KeyValueStore, QuipuError } from "@quipu/core";
import type { CounterMachine } from "@quipu/state";
import { settleReplacement } from "./replacement.ts";
import {
  acceptState,
  afterLastBeside,
  afterLastKey,
  chunkRange,
  firstKey,
  hashKey,
  rejectedKey,
  stateRange,
} from "./state-keys.ts";

/** Entries hashed at once: about a millisecond. */
const entriesPerSlice = 10_000;

/** Marks the stored state as unusable; durable when it resolves. The entries stay until another state replaces them. */
export async function rejectState(store: KeyValueStore): Promise<void> {
  const batch = store.batch();
  batch.put(rejectedKey, new Uint8Array(0));
  await batch.write({ sync: true });
}

/** True if the state was rejected, or {@link removeState} was interrupted. */
export async function isStateRejected(store: KeyValueStore): Promise<boolean> {
  return (await store.get(rejectedKey)) !== undefined;
}

/** True if the store holds a state, damaged or not. The chunks of an incomplete snapshot do not count. */
export async function isStateStored(store: KeyValueStore): Promise<boolean> {
  const [firstChunk, afterLastChunk] = chunkRange;
  return (await hasEntry(store, firstKey, firstChunk)) || (await hasEntry(store, afterLastChunk, afterLastBeside));
}

/** True if the store holds anything: a state, a part of one, or chunks of a snapshot. */
export function hasState(store: KeyValueStore): Promise<boolean> {
  return hasEntry(store, firstKey, afterLastBeside);
}

async function hasEntry(store: KeyValueStore, from: Uint8Array, to: Uint8Array): Promise<boolean> {
  for await (const page of store.entries(from, to)) if (page.length > 0) return true;
  return false;
}

/**
 * Deletes the state and its metadata, in slices. Resolves to false if it was stopped before the end. The rest then
 * counts as rejected, also after a crash, and another call deletes it.
 */
export async function removeState(store: KeyValueStore, isStopped: () => boolean): Promise<boolean> {
  await rejectState(store);
  const beside: Uint8Array[] = [];
  for await (const page of store.entries(firstKey, afterLastBeside)) {
    if (isStopped()) return false;
    const batch = store.batch();
    for (const [key] of page) {
      if (key[0] === afterLastKey[0]) beside.push(key.slice());
      else batch.delete(key);
    }
    await batch.write({ sync: false });
  }
  const batch = store.batch();
  for (const key of beside) batch.delete(key);
  await batch.write({ sync: true });
  return true;
}

/** Replaces the state in one store by the checkpoint in another. If it is interrupted, the state counts as rejected. */
export async function copyState(from: KeyValueStore, to: KeyValueStore): Promise<void> {
  await settleReplacement(from);
  await removeState(to, () => false);
  await rejectState(to);
  for await (const page of from.entries(...stateRange)) {
    const batch = to.batch();
    for (const [key, value] of page) batch.put(key, value);
    await batch.write({ sync: false });
  }
  const hash = await from.get(hashKey);
  const batch = to.batch();
  if (hash !== undefined) batch.put(hashKey, hash);
  acceptState(batch);
  await batch.write({ sync: true });
}

/** True if the store has a hash against which its state can be checked. */
export async function hasStateHash(store: KeyValueStore): Promise<boolean> {
  return (await store.get(hashKey)) !== undefined;
}

/** Callbacks to watch and stop a long load. */
export interface LoadOptions {
  /** Called after each page, with the number of entries so far. */
  readonly onProgress?: (entries: number) => void;
  /** Called for each page. If it returns true, the load is given up, and the machine must not be used. */
  readonly isStopped?: () => boolean;
}

/**
 * Fills a new machine with the last checkpoint, or leaves it empty if there is none. Yields to the event loop between
 * pages, because millions of entries take long. Resolves to false if the load was stopped. Rejects with STORE_CORRUPT
 * if the state was rejected, or the store does not hold what was written to it.
 */
export async function loadMachine(
  store: KeyValueStore,
  machine: CounterMachine,
  clock: Pick<Clock, "endOfTurn">,
  { onProgress, isStopped }: LoadOptions = {},
): Promise<boolean> {
  if ((await store.get(rejectedKey)) !== undefined) {
    throw new QuipuError("STORE_CORRUPT", "the state in the store was found to differ from that of a majority");
  }
  if (!(await settleReplacement(store, isStopped))) return false;
  let entries = 0;
  for await (const page of store.entries(...stateRange)) {
    if (isStopped?.() === true) return false;
    for (const [key, value] of page) machine.loadEntry(key, value);
    entries += page.length;
    onProgress?.(entries);
  }
  machine.finishLoad();
  const stored = await store.get(hashKey);
  if (entries > 0) await requireHash(stored, machine, clock);
  return true;
}

async function requireHash(
  stored: Uint8Array | undefined,
  machine: CounterMachine,
  clock: Pick<Clock, "endOfTurn">,
): Promise<void> {
  if (stored === undefined) {
    throw new QuipuError(
      "STORE_CORRUPT",
      "the state store has lost the hash of its state, without which it cannot be checked",
    );
  }
  const [position, stateHash] = new TextDecoder().decode(stored).split(" ");
  while (machine.hasBacklog) {
    machine.workOffBacklog(entriesPerSlice);
    await new Promise<void>((resolve) => clock.endOfTurn(resolve));
  }
  const found = machine.stateHash();
  if (Number(position) === machine.appliedLsn && stateHash === found) return;
  throw new QuipuError(
    "STORE_CORRUPT",
    `the state store does not hold what was written to it: a state with hash ${found} at position ` +
      `${machine.appliedLsn}, where ${stateHash} at ${position} belongs`,
  );
}
