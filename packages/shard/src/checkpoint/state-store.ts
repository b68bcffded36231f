/**
 * Loading a machine from the state store at start. What the store holds beside the state has keys above it.
 *
 * LevelDB reads its tables without comparing their checksums, and leaves out what it cannot read of its log. So each
 * checkpoint has the hash of the whole state beside it, and a state that hashes to something else is not used.
 */
import { type Clock, type KeyValueStore, QuipuError } from "@quipu/core";
import type { CounterMachine } from "@quipu/state";
import { settleReplacement } from "./replacement.ts";
import {
  acceptState,
  afterLastBeside,
  afterLastKey,
  firstKey,
  hashKey,
  rejectedKey,
  stateRange,
} from "./state-keys.ts";
import { chunkRange } from "./stored-chunks.ts";

/** Entries hashed at once: about a millisecond. */
const entriesPerSlice = 10_000;

/** Durable when it resolves. The state goes when another is put in its place. */
export async function rejectState(store: KeyValueStore): Promise<void> {
  const batch = store.batch();
  batch.put(rejectedKey, new Uint8Array(0));
  await batch.write({ sync: true });
}

/** Whether {@link removeState} was interrupted, or the state was rejected. */
export async function isStateRejected(store: KeyValueStore): Promise<boolean> {
  return (await store.get(rejectedKey)) !== undefined;
}

/** Whether the store holds a state, damaged or not. Chunks of a snapshot that was not complete are none. */
export async function isStateStored(store: KeyValueStore): Promise<boolean> {
  const [firstChunk, afterLastChunk] = chunkRange;
  return (await hasEntry(store, firstKey, firstChunk)) || (await hasEntry(store, afterLastChunk, afterLastBeside));
}

/** Whether the store holds a state, or a part of one, or of a snapshot. */
export function hasState(store: KeyValueStore): Promise<boolean> {
  return hasEntry(store, firstKey, afterLastBeside);
}

async function hasEntry(store: KeyValueStore, from: Uint8Array, to: Uint8Array): Promise<boolean> {
  for await (const page of store.entries(from, to)) if (page.length > 0) return true;
  return false;
}

/**
 * Deletes the state and what stands beside it, in slices. Resolves to false if it was stopped before the end. The rest then counts as
 * rejected, also after a crash, and the same call deletes it.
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

/** Whether a state that is not the one that was written would be noticed. */
export async function hasStateHash(store: KeyValueStore): Promise<boolean> {
  return (await store.get(hashKey)) !== undefined;
}

/** Of a long load: who watches it, and who ends it. */
export interface LoadOptions {
  /** Called after each page, with the number of entries so far. */
  readonly onProgress?: (entries: number) => void;
  /** Asked after each page. True: the load is given up, and the machine is of no use. */
  readonly isStopped?: () => boolean;
}

/**
 * Fills a new machine with the last checkpoint; leaves it empty where there is none. The event loop turns between two pages:
 * millions of entries take long, and others are served meanwhile. Resolves with false where the load was given up. Rejects
 * with STORE_CORRUPT where the store does not hold what was written to it.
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
