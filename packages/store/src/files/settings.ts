/** The sizes that shape the files of a store, and its deliberate bugs. The simulator uses much smaller sizes. */

export interface StoreSettings {
  /** The size of a block. Every lookup of a retained entry reads and checks one. */
  readonly blockBytes: number;
  /** A checkpoint begins another file at this size, so that it needs little memory however much has changed. */
  readonly runBytes: number;
  /** The number of files of a similar size that are compacted. More mean less writing, but slower lookups. */
  readonly compactionWidth: number;
  /** Below this size, a file is cheap to write again and to back up again. */
  readonly smallFileBytes: number;
  /** The interval at which the files of a small store are compared with their names. */
  readonly scrubIntervalMsMin: number;
}

export const defaultStoreSettings: StoreSettings = {
  blockBytes: 4096,
  runBytes: 8 * 1024 * 1024,
  compactionWidth: 4,
  smallFileBytes: 1024 * 1024,
  scrubIntervalMsMin: 60_000,
};

/** A checkpoint has up to four buffers. Together they take at most a sixty-fourth of the memory. */
const runMemoryShareMax = 1 / 256;

/** Returns the settings for a node with this much memory. */
export function storeSettingsFor(memoryBytes: number): StoreSettings {
  const { runBytes, smallFileBytes } = defaultStoreSettings;
  const fittingBytes = Math.max(smallFileBytes, Math.floor(runMemoryShareMax * memoryBytes));
  return { ...defaultStoreSettings, runBytes: Math.min(runBytes, fittingBytes) };
}

/** Deliberate bugs, which the simulator must catch (docs/testing.md). */
export type StoreFailpoint =
  | "manifest-not-synced"
  /** A compaction without the base drops deletions, so that the entries of the base come back. */
  | "compaction-drops-deletions"
  /** A lookup takes a damaged block for a missing key. The simulator adds this bug itself, around the lookup. */
  | "damaged-block-counts-as-absent"
  /** A checkpoint that failed on a full disk counts as written. */
  | "full-disk-counts-as-written";
