/** Writes damaged files again, from their intact blocks and the patches of other replicas (docs/design/storage.md#repairs). */
import { ByteWriter, InvariantViolation, QuipuError } from "@quipu/core";
import type { CounterMachine } from "@quipu/state";
import { eachEntry, writeEntry } from "@quipu/tables/common/store-entry";
import { keyHashOffset } from "@quipu/tables/retained/retained-entry";
import { loadCheckpoint } from "./load.ts";
import type { Pins, StateStore } from "../files/state-store.ts";
import type { Horizon } from "../format/jobs.ts";
import { entriesIn, filesOf, type Manifest } from "../format/manifest.ts";
import {
  blocksHashOf,
  type FilePart,
  intervalOf,
  isStoreDamage,
  newNameHash,
  type StateFile,
  u32At,
} from "../format/state-file.ts";
import { allKeys, BlockFile, type Hole, indexOf, type KeyRange } from "../repair/block-file.ts";
import { type Patch, type PatchRequest, readNewestIn } from "../repair/patches.ts";

/** Asks the other replicas. Resolves to undefined if none of them has the beginning of the hole. */
export type FetchPatch = (
  request: Omit<PatchRequest, "positionMin">,
  signal: AbortSignal,
) => Promise<Patch | undefined>;

interface RepairOptions {
  readonly store: StateStore;
  readonly fetchPatch: FetchPatch;
  /** Gets the new files. */
  readonly pins: Pins;
  readonly signal: AbortSignal;
}

/** Further holes of a file count as one, because the blocks between two holes take a reader each. */
const holesMax = 32;

/** Finds the holes of a pinned file that does not match its name. There are none if only its index is damaged. */
export async function findHoles(store: StateStore, file: StateFile, signal: AbortSignal): Promise<readonly Hole[]> {
  if (await hasIntactBlocks(store, file)) return [];
  const holes = await BlockFile.with(store, file, (blocks) => blocks.findHoles(signal));
  const [first, last] = [holes[holesMax], holes.at(-1)];
  // Blocks with good checksums may still be those of another file.
  if (last === undefined) return [{ ...allKeys, start: 0, end: file.index?.offset ?? file.bytes }];
  return first === undefined ? holes : [...holes.slice(0, holesMax), { ...first, end: last.end, to: last.to }];
}

async function hasIntactBlocks(store: StateStore, file: StateFile): Promise<boolean> {
  if (file.index === undefined) return false;
  const hash = newNameHash();
  try {
    for await (const chunk of store.chunksOf(partOf(file, 0, file.index.offset), 0, file.index.offset))
      hash.update(chunk);
  } catch (error) {
    if (!isStoreDamage(error)) throw error;
  }
  return blocksHashOf(hash) === file.index.blocksHash;
}

function partOf(file: StateFile, start: number, end: number): FilePart {
  return { ...file, part: { start, end } };
}

/** The entries that were fetched for the holes of a file. */
interface Patches {
  readonly files: readonly StateFile[];
  /** The latest position that any of them is from. */
  readonly position: number;
  /** The ranges for which they have all counters. */
  readonly whole: readonly KeyRange[];
}

/** Resolves to undefined if the other replicas cannot fill all holes at present. */
export async function fetchPatches(
  options: RepairOptions,
  file: StateFile,
  holes: readonly Hole[],
  positionMax: number,
): Promise<Patches | undefined> {
  const { store, fetchPatch, signal } = options;
  const [runs, index] = [new Runs(options), await indexOf(store, file)];
  const common = { name: file.name, isRetained: file.index !== undefined, interval: intervalOf([file]), positionMax };
  const whole: KeyRange[] = [];
  let position = 0;
  for (const hole of holes) {
    for (let { from } = hole; from < hole.to;) {
      const patch = await fetchPatch({ ...common, ...hole, from }, signal);
      if (patch === undefined) return undefined;
      // The other replica has divided its entries among files differently. Most that belong elsewhere fail the filter.
      eachEntry(patch.entries, ({ bytes, start, end, keyStart }) => {
        const at = keyStart + keyHashOffset;
        if (index?.mayHave(u32At(bytes, at), u32At(bytes, at + 4) | 0) !== false) runs.out.raw(bytes, start, end);
      });
      await runs.flush(store.settings.runBytes);
      if (patch.isWhole) whole.push({ from, to: patch.upTo });
      position = Math.max(position, patch.position);
      from = patch.upTo;
    }
  }
  return { files: await runs.flush(1), position, whole };
}

/** Collects entries with different keys in temporary files. */
class Runs {
  out = new ByteWriter();
  readonly #options: RepairOptions;
  readonly #files: StateFile[] = [];

  constructor(options: RepairOptions) {
    this.#options = options;
  }

  /** Writes a file if there are enough bytes for it. Resolves to all files so far. */
  async flush(bytesMin: number): Promise<readonly StateFile[]> {
    const { store, pins, signal } = this.#options;
    if (this.out.length < bytesMin) return this.#files;
    this.#files.push(...(await store.write({ from: this.out.bytes(), dropsDeletions: false }, pins, signal)));
    this.out = new ByteWriter();
    return this.#files;
  }
}

/** Writes the replacement of a file from `patches` and the blocks around its holes. It may use the reserve of the disk. */
export function writePatched(
  { store, pins, signal }: RepairOptions,
  file: StateFile,
  holes: readonly Hole[],
  patches: readonly StateFile[],
  horizon?: Horizon,
): Promise<readonly StateFile[]> {
  const ends = [...holes.map(({ start }) => start), file.index?.offset ?? file.bytes];
  const parts = ends.map((end, at) => partOf(file, holes[at - 1]?.end ?? 0, end));
  const from = [...patches, ...parts.filter(({ part }) => part !== undefined && part.start < part.end)];
  // Without a machine, the time is unknown, and nothing is dropped.
  const unknown = { nowMs: 0, epoch: file.index?.epoch ?? 0, slots: undefined };
  const retained = file.index && { retained: { ...(horizon ?? unknown), expected: file.entries } };
  return store.write({ from, dropsDeletions: false, interval: intervalOf([file]), ...retained }, pins, signal);
}

interface Repaired {
  readonly machine: CounterMachine;
  readonly manifest: Manifest;
}

/** Repairs the stored state of a shard that has no running machine. It remembers what it has found between attempts. */
export class StoreRepair {
  readonly #store: StateStore;
  readonly #shard: number;
  /** The holes of each file that was examined. Undefined if it is intact. */
  readonly #holes = new Map<string, readonly Hole[] | undefined>();

  constructor(store: StateStore, shard: number) {
    this.#store = store;
    this.#shard = shard;
  }

  /**
   * Loads the repaired state into a new machine, and only then makes it the shard's. Resolves to undefined if that is not
   * possible at present.
   *
   * It first asks for the changes in each damaged file's interval. If the result is wrong, it asks for the latest state of
   * all counters in the holes. That reads more, but no file has a trace of a key that was created and deleted within its
   * interval, and the intervals of two replicas differ.
   */
  async attempt(
    newMachine: () => CounterMachine,
    fetchPatch: FetchPatch,
    signal: AbortSignal,
  ): Promise<Repaired | undefined> {
    for (const asksForAll of [false, true]) {
      try {
        return await this.#load(newMachine, fetchPatch, asksForAll, signal);
      } catch (error) {
        if (!isStoreDamage(error)) throw error;
        this.#holes.clear();
      }
    }
    return undefined;
  }

  async #load(
    newMachine: () => CounterMachine,
    fetchPatch: FetchPatch,
    asksForAll: boolean,
    signal: AbortSignal,
  ): Promise<Repaired | undefined> {
    const [store, pins] = [this.#store, this.#store.pin()];
    try {
      const damaged = await store.manifest(this.#shard);
      if (damaged === undefined || damaged.isRejected === true) return undefined;
      const fetchAll: FetchPatch = (request, until) =>
        fetchPatch(
          request.isRetained ? request : { ...request, interval: { after: 0, upTo: damaged.position } },
          until,
        );
      const manifest = await this.#repair(
        { store, fetchPatch: asksForAll ? fetchAll : fetchPatch, pins, signal },
        damaged,
      );
      if (manifest === undefined) return undefined;
      const machine = newMachine();
      await loadCheckpoint(store, manifest, machine, { onProgress: () => signal.throwIfAborted() }).catch(asDamage);
      await store.update(this.#shard, () => manifest);
      for (const { name } of filesOf(damaged)) if (this.#holes.get(name) !== undefined) store.scrubber.countRepair();
      return { machine, manifest };
    } finally {
      pins.release();
    }
  }

  async #repair(options: RepairOptions, manifest: Manifest): Promise<Manifest | undefined> {
    for (const file of filesOf(manifest)) await this.#examine(file, options.signal);
    const lists = { files: [] as StateFile[], retained: [] as StateFile[] };
    for (const kind of ["retained", "files"] as const) {
      for (const file of manifest[kind]) {
        const holes = this.#holes.get(file.name);
        if (holes === undefined) {
          lists[kind].push(file);
          continue;
        }
        const patches = await fetchPatches(options, file, holes, manifest.position);
        if (patches === undefined) return undefined;
        const deletions = await writeDeletions(options, lists.files, patches.whole);
        lists[kind].push(...(await writePatched(options, file, holes, [...deletions, ...patches.files])));
      }
    }
    const dropped = manifest.dropped + entriesIn(manifest.retained) - entriesIn(lists.retained);
    return { ...manifest, ...lists, dropped };
  }

  async #examine(file: StateFile, signal: AbortSignal): Promise<void> {
    if (this.#holes.has(file.name)) return;
    try {
      await this.#store.verify(file, signal);
      this.#holes.set(file.name, undefined);
    } catch (error) {
      if (!isStoreDamage(error)) throw error;
      this.#holes.set(file.name, await findHoles(this.#store, file, signal));
    }
  }
}

/** Writes a deletion for each key that the `older` files have in the ranges. */
async function writeDeletions(
  options: RepairOptions,
  older: readonly StateFile[],
  ranges: readonly KeyRange[],
): Promise<readonly StateFile[]> {
  const runs = new Runs(options);
  for (const range of ranges) {
    for (let { from } = range; from < range.to;) {
      const { entries, upTo } = await readNewestIn(options.store, older, { ...range, from });
      if (upTo === from) throw new QuipuError("STORE_CORRUPT", "another file was damaged during a repair");
      for (const key of entries.keys()) writeEntry(runs.out, Buffer.from(key, "latin1"), undefined);
      await runs.flush(options.store.settings.runBytes);
      from = upTo;
    }
  }
  return await runs.flush(1);
}

/** Entries from two moments may contradict each other before the state hash can show that. */
function asDamage(error: unknown): never {
  throw error instanceof InvariantViolation ? new QuipuError("STORE_CORRUPT", error.message) : error;
}
