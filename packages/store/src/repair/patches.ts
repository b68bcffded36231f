/**
 * Answers another replica that has lost some blocks of a file (docs/design/storage.md#repairs). It needs only the stored
 * files, and only the blocks in question, so a replica that is damaged elsewhere, or stopped, can answer too.
 */
import { ByteWriter, DecodeError } from "@quipu/core";
import { eachEntry, type EntryCursor } from "@quipu/tables/common/store-entry";
import type { StateStore } from "../files/state-store.ts";
import { entriesIn, filesOf, type Manifest } from "../format/manifest.ts";
import { type Interval, intervalOf, type StateFile } from "../format/state-file.ts";
import { BlockFile, type Hole, keyOf, type KeyRange } from "./block-file.ts";

export interface PatchRequest extends Hole {
  /** The name of the damaged file. */
  readonly name: string;
  readonly isRetained: boolean;
  readonly interval: Interval;
  /** Retained entries from a later checkpoint are of no use. */
  readonly positionMax: number;
  /** Nor are those from before the shard's last recovery, which has given their numbers to other entries. */
  readonly positionMin: number;
}

/** The entries for the beginning of a hole, or for all of it. */
export interface Patch {
  /** In any order, each key once. */
  readonly entries: Uint8Array;
  /** The patch ends before this key. */
  readonly upTo: string;
  /** The position of the checkpoint that it was read from. 0 if it has exactly the lost entries. */
  readonly position: number;
  /** True if it has all counters of its range, and not only changes: those that it lacks were deleted. */
  readonly isWhole: boolean;
}

/** The bytes that are read from each file for one patch. */
const patchBytes = 256 * 1024;

/** True if a patch from another node can be decoded, and covers a beginning of the hole and nothing else. */
export function isPatchFor({ from, to }: KeyRange, { entries, upTo }: Patch): boolean {
  let fits = from < upTo && upTo <= to;
  try {
    eachEntry(entries, (entry) => (fits &&= keyOf(entry) >= from && keyOf(entry) < upTo));
  } catch (error) {
    if (error instanceof DecodeError) return false;
    throw error;
  }
  return fits;
}

/** Resolves to undefined if the shard's stored state does not have the first key of the hole for certain. */
export async function readPatch(store: StateStore, shard: number, request: PatchRequest): Promise<Patch | undefined> {
  const manifest = await store.manifest(shard);
  if (manifest === undefined || manifest.isRejected === true) return undefined;
  const pins = store.pin(filesOf(manifest));
  try {
    return (await fromSameFile(store, manifest, request)) ?? (await fromOtherFiles(store, manifest, request));
  } finally {
    pins.release();
  }
}

async function fromSameFile(
  store: StateStore,
  manifest: Manifest,
  { name, start, end, from, to }: PatchRequest,
): Promise<Patch | undefined> {
  const file = filesOf(manifest).find((each) => each.name === name);
  if (file === undefined || end - start > patchBytes) return undefined;
  const out = new ByteWriter();
  const add = (key: string, entry: EntryCursor): void => {
    if (key >= from) out.raw(entry.bytes, entry.start, entry.end);
  };
  const isIntact = await BlockFile.with(store, file, (blocks) => blocks.readBlocks(start, end, add));
  return isIntact ? { entries: out.bytes(), upTo: to, position: 0, isWhole: false } : undefined;
}

async function fromOtherFiles(
  store: StateStore,
  manifest: Manifest,
  request: PatchRequest,
): Promise<Patch | undefined> {
  const { position, retained, dropped } = manifest;
  const { isRetained, interval, positionMin, positionMax } = request;
  const isInRange = position >= positionMin && position <= positionMax;
  // A repair of counters needs no such rule, because the state hash checks it.
  if (isRetained && (!isInRange || dropped + entriesIn(retained) < interval.upTo)) return undefined;
  const files = (isRetained ? retained : manifest.files).filter((file) => {
    const { after, upTo } = intervalOf([file]);
    return after < interval.upTo && upTo > interval.after;
  });
  const { entries, upTo } = await readNewestIn(store, files, request);
  const isWhole = !isRetained && intervalOf(files).after === 0;
  return upTo > request.from ? { entries: Buffer.concat([...entries.values()]), upTo, position, isWhole } : undefined;
}

/** Reads the newest entry of each key from the beginning of the range `upTo` a key, where a hole or a limit ends it. */
export async function readNewestIn(
  store: StateStore,
  files: readonly StateFile[],
  { from, to }: KeyRange,
): Promise<{ readonly entries: ReadonlyMap<string, Uint8Array>; readonly upTo: string }> {
  const entries = new Map<string, Uint8Array>();
  const add = (key: string, { bytes, start, end }: EntryCursor): void =>
    void entries.set(key, bytes.subarray(start, end));
  let upTo = to;
  for (const file of files) {
    const range = { from, to: upTo };
    upTo = await BlockFile.with(store, file, (blocks) => blocks.readRange(range, patchBytes, add));
  }
  for (const key of entries.keys()) if (key >= upTo) entries.delete(key);
  return { entries, upTo };
}
