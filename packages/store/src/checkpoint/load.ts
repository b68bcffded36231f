/** Fills a new machine from a checkpoint. Checksums cannot see a bug of the writer, so the state hash is compared too. */
import { hasCode, QuipuError } from "@quipu/core";
import type { CounterMachine, EntryCursor } from "@quipu/state";
import type { StateStore } from "../files/state-store.ts";
import { type Checkpoint, entriesIn, type Manifest } from "../format/manifest.ts";
import { filesOn, type FileSource, readNewest } from "../format/reader.ts";
import { retainedFilesOf } from "./write.ts";

export interface LoadOptions {
  /** Called every few milliseconds with the number of entries so far. It may throw to end the load. */
  readonly onProgress?: (entries: number) => void;
}

/**
 * Loads the shard's stored state, and resolves to its manifest. If there is none, the machine stays empty. Rejects with
 * STORE_CORRUPT if the state is damaged or was rejected.
 */
export async function loadMachine(
  store: StateStore,
  shard: number,
  machine: CounterMachine,
  options: LoadOptions = {},
): Promise<Manifest | undefined> {
  const manifest = await store.manifest(shard);
  if (manifest?.isRejected === true) {
    throw new QuipuError("STORE_CORRUPT", "the stored state differs from the majority's");
  }
  if (manifest !== undefined) await loadCheckpoint(store, manifest, machine, options);
  return manifest;
}

/**
 * Loads a checkpoint whose files are pinned in the store. It must be the shard's manifest before the machine writes a
 * checkpoint, because that has only the changes. Rejects with STORE_CORRUPT.
 */
export async function loadCheckpoint(
  store: StateStore,
  checkpoint: Checkpoint,
  machine: CounterMachine,
  options: LoadOptions = {},
): Promise<void> {
  machine.retained.setFiles(await store.openRetained(checkpoint.retained));
  try {
    await loadIntoMemory(filesOn(store.disk), { ...checkpoint, retained: [] }, machine, options, "store");
  } catch (error) {
    // A foreign file may have good blocks. Only its hash tells which one it is.
    if (hasCode(error, "STORE_CORRUPT")) for (const file of checkpoint.files) await store.verify(file);
    throw error;
  }
}

/** The most entries for which room is made in advance, so that a forged number cannot take the memory. */
const expectedMax = 2 ** 28;

/** Loads a checkpoint with all its retained entries, for a machine that has no store. Rejects with STORE_CORRUPT. */
export async function loadIntoMemory(
  source: FileSource,
  checkpoint: Checkpoint,
  machine: CounterMachine,
  { onProgress }: LoadOptions = {},
  from: "store" | "snapshot" = "snapshot",
): Promise<void> {
  machine.expectEntries(Math.min(expectedMax, entriesIn(checkpoint.files)));
  await readCheckpoint(
    source,
    checkpoint,
    (entry) => machine.load(entry),
    (entries) => {
      machine.hashLoaded();
      onProgress?.(entries);
    },
  );
  machine.finishLoad(from);
  const found = machine.stateHash();
  const { position, stateHash } = checkpoint;
  const lost = machine.retained.dropped - checkpoint.dropped;
  const isSame = machine.appliedLsn === position && found === stateHash;
  if (isSame && lost === 0) return;
  const what = isSame
    ? `${lost} idempotency keys or ended holds are missing`
    : `found state hash ${found} at position ${machine.appliedLsn}, expected ${stateHash} at ${position}`;
  throw new QuipuError("STORE_CORRUPT", `the state files do not contain what was written to them: ${what}`);
}

/** Calls `visit` for each entry of a checkpoint. Of retained entries with the same key, the older one comes first. */
export async function readCheckpoint(
  source: FileSource,
  { files, retained }: Checkpoint,
  visit: (entry: EntryCursor) => void,
  between?: (entries: number) => void,
): Promise<void> {
  const visitPresent = (entry: EntryCursor): void => {
    if (!entry.isDeletion) visit(entry);
  };
  for (const together of [files, ...retained.map((file) => [file])])
    await readNewest(together, source, visitPresent, between);
}

/**
 * Calls `visit` for the newest entry of each key in the machine's files of retained entries, as they are at the call.
 * `between` is awaited before each read. Rejects with STORE_CORRUPT.
 */
export async function readRetained(
  store: StateStore,
  machine: CounterMachine,
  visit: (entry: EntryCursor) => void,
  between: () => Promise<void>,
): Promise<void> {
  const files = retainedFilesOf(machine).map(({ file }) => file);
  const pins = store.pin();
  try {
    pins.add(files);
    await readNewest(files, filesOn(store.disk), visit, between);
  } finally {
    pins.release();
  }
}
