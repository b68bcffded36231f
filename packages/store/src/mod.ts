/** The state store: the states of shards as immutable files of blocks (docs/design/storage.md). */
export { Compactor, type CompactorOptions, damagedFilesOf, mayHaveDamage } from "./checkpoint/compactor.ts";
export { loadCheckpoint, loadIntoMemory, loadMachine, readCheckpoint, readRetained } from "./checkpoint/load.ts";
export { Workspace } from "./checkpoint/workspace.ts";
export { horizonOf, pausesOf, retainedFilesOf, writeCheckpoint } from "./checkpoint/write.ts";
export { diskReserveBytes } from "./files/compaction-room.ts";
export { Scrubber } from "./files/scrubber.ts";
export { type StoreFailpoint, type StoreSettings, storeSettingsFor } from "./files/settings.ts";
export { type IncomingFile, type Pins, StateStore } from "./files/state-store.ts";
export {
  bytesOf,
  type Checkpoint,
  checkpointOf,
  checkpointSchema,
  decodeManifest,
  encodeManifest,
  entriesIn,
  filesOf,
  type Manifest,
  type StoredLogStart,
} from "./format/manifest.ts";
export { filesFrom } from "./format/reader.ts";
export { type StateFile, storeDirectory, newNameHash, unsyncedBytesMax } from "./format/state-file.ts";
export { isPatchFor, type Patch, type PatchRequest, readPatch } from "./repair/patches.ts";
export { type FetchPatch, StoreRepair } from "./checkpoint/repair.ts";
export { readsAtOnceMax } from "./files/read-slots.ts";
