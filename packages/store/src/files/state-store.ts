/**
 * The state store of a node: one directory with the files of all shards, and a manifest for each.
 *
 *     store/shard-3        the manifest of shard 3, twice
 *     store/9f86d0…        a state file; the halves of a split may share it
 *     store/unfinished-7   a file or manifest that is being written
 *
 * A file is deleted as soon as no manifest names it and nobody has pinned it. What a crash has left is deleted before
 * the first write, so a store that is only read stays as it is.
 */
import {
  type Disk,
  DiskError,
  invariant,
  onceUnlessFailed,
  QuipuError,
  readTwoCopies,
  Serial,
  type TwoCopies,
  twoCopiesOf,
} from "@quipu/core";
import { type ShardMap, shardNumberMax } from "@quipu/routing";
import { type FileContent, type JobRunner, runJob } from "../format/jobs.ts";
import {
  bytesOf,
  decodeManifest,
  encodeManifest,
  fileNamePattern,
  filesOf,
  type Manifest,
} from "../format/manifest.ts";
import {
  damagedAt,
  isStoreDamage,
  NewFile,
  newNameHash,
  openStateFile,
  pathOf,
  readFailed,
  type StateFile,
  storeDirectory,
} from "../format/state-file.ts";
import { type DiskRoom, CompactionRoom } from "./compaction-room.ts";
import { ReadSlots } from "./read-slots.ts";
import { OpenRetainedFile } from "./retained-file.ts";
import { Scrubber, type ScrubPace } from "./scrubber.ts";
import { defaultStoreSettings, type StoreFailpoint, type StoreSettings } from "./settings.ts";

export interface StateStoreOptions {
  /** Runs the heavy work. Default: on the calling thread. */
  readonly runJob?: JobRunner;
  /** Measures the disk. Default: every compaction is tried. */
  readonly readRoom?: () => Promise<DiskRoom>;
  readonly settings?: Partial<StoreSettings> | undefined;
  /** Tests only. */
  readonly failpoint?: StoreFailpoint | undefined;
}

/** Keeps files from being deleted. */
export interface Pins {
  add(files: readonly StateFile[]): void;
  release(): void;
}

/** A file that arrives in pieces. Its owner calls one method at a time, and ends with `finish` or `abandon`. */
export interface IncomingFile {
  append(bytes: Uint8Array): Promise<void>;
  /**
   * Adds the file to the store. Rejects with STORE_CORRUPT if it is not what was announced. It reads the file again unless
   * `hash`, that of the appended bytes, is its name.
   */
  finish(hash?: string): Promise<void>;
  abandon(): Promise<void>;
}

interface ShardEntry {
  /** The manifest, or the reason why it cannot be read. Undefined if the shard has none. */
  manifest: Manifest | QuipuError | undefined;
  /** The files of every manifest that a crash may leave. */
  pins: Pins;
  readonly changes: Serial;
  /** True once a manifest no longer has to wait for this shard. A start finds that out anew. */
  isUnneeded: boolean;
}

const manifestPattern = /^shard-(\d+)$/;
const unfinishedPrefix = "unfinished-";
/** The size of the pieces in which a file is copied. */
const copyBytes = 1024 * 1024;
/** Opening the files of a shard costs a scrub as much as reading so many bytes. */
const shardScrubBytes = 1024 * 1024;

/**
 * All methods that write reject with DISK_FULL or DATA_DIRECTORY_LOST, which may pass, or with a DiskError, which is
 * fatal. A directory must have only one such object at a time.
 */
export class StateStore {
  readonly disk: Disk;
  readonly settings: StoreSettings;
  readonly failpoint: StoreFailpoint | undefined;
  /** The number of compactions in progress, of all shards. */
  compactions = 0;
  /** The writes of large checkpoints that are in progress, of all shards. Each has a buffer of `runBytes`. */
  readonly runs: Set<Promise<unknown>> = new Set();
  readonly room: CompactionRoom | undefined;
  readonly scrubber: Scrubber;
  readonly #runJob: JobRunner;
  readonly #shards = new Map<number, ShardEntry>();
  /** The names of the state files and unfinished files on the disk, except those that are being written. */
  readonly #present = new Set<string>();
  /** The names of those that a check has found damaged. */
  readonly #damaged = new Set<string>();
  readonly #pinCounts = new Map<string, number>();
  readonly #open = new Map<string, OpenRetainedFile>();
  readonly #readSlots = new ReadSlots();
  /** Orders the adding, opening and deleting of files, because a name can come back. */
  readonly #names = new Serial();
  #reading: Promise<void> | undefined;
  readonly #prepared = onceUnlessFailed(() => this.#prepare());
  /** The last map that was passed to {@link forget}. */
  #map: Pick<ShardMap, "isForgotten"> | undefined;
  #unfinished = 0;
  #lastScratchNumber = shardNumberMax + 1;
  #isClosed = false;

  constructor(disk: Disk, options: StateStoreOptions = {}) {
    this.disk = disk;
    this.room = options.readRoom && new CompactionRoom(options.readRoom);
    this.settings = { ...defaultStoreSettings, ...options.settings };
    this.scrubber = new Scrubber(this.settings.scrubIntervalMsMin);
    this.failpoint = options.failpoint;
    this.#runJob = options.runJob ?? ((job, signal) => runJob(disk, job, signal));
  }

  /** Waits for deletions in progress, and closes all files. Nothing is deleted afterwards. */
  close(): Promise<void> {
    return this.#names.run(async () => {
      this.#isClosed = true;
      for (const open of this.#open.values()) await open.close();
    });
  }

  /** The time between two scrubs of a shard's files. */
  get scrubIntervalMs(): number {
    const remaining = [...this.#shards].filter(([, { manifest, isUnneeded }]) => manifest !== undefined || !isUnneeded);
    const bytes = remaining.reduce((sum, [shard]) => sum + shardScrubBytes + this.bytesOf(shard), 0);
    return this.scrubber.intervalMsFor(bytes);
  }

  /** `damagedFiles` counts what is known to be damaged and is still in use, on the whole node. */
  get scrubStatus(): Readonly<Record<"bytesRead" | "damagedFiles" | "filesRepaired", number>> {
    const { bytesRead, filesRepaired, otherDamaged } = this.scrubber;
    const open = [...this.#open].flatMap(([name, { damage }]) => (damage === undefined ? [] : name));
    const manifests = [...this.#shards.values()].filter(({ manifest }) => manifest instanceof QuipuError);
    const damagedFiles = new Set([...open, ...this.#damaged]).size + manifests.length + otherDamaged;
    return { bytesRead, damagedFiles, filesRepaired };
  }

  // Manifests

  /** The number of shards that have a manifest, once any has been asked for. */
  get shardCount(): number {
    return [...this.#shards.values()].filter(({ manifest }) => manifest !== undefined).length;
  }

  /** Returns the size of the shard's files; 0 if no manifest is known. */
  bytesOf(shard: number): number {
    const manifest = this.#shards.get(shard)?.manifest;
    return manifest === undefined || manifest instanceof QuipuError ? 0 : bytesOf(filesOf(manifest));
  }

  /** Resolves to the shards that have a manifest, damaged or not. */
  async shards(): Promise<readonly number[]> {
    await this.#read();
    return [...this.#shards].flatMap(([shard, { manifest }]) => (manifest === undefined ? [] : [shard]));
  }

  /** Resolves to true if the shard has a manifest, damaged or not. */
  async has(shard: number): Promise<boolean> {
    await this.#read();
    return this.#entryOf(shard).manifest !== undefined;
  }

  /** Resolves to the shard's manifest, or undefined if it has none. Rejects with STORE_CORRUPT. */
  async manifest(shard: number): Promise<Manifest | undefined> {
    await this.#read();
    const { manifest } = this.#entryOf(shard);
    if (manifest instanceof QuipuError) throw manifest;
    return manifest;
  }

  /** True while a split child has no stored state, and was not declared unneeded. Once false, it stays so. */
  awaits(child: number): boolean {
    const { manifest, isUnneeded } = this.#entryOf(child);
    return !isUnneeded && (manifest === undefined || manifest instanceof QuipuError || manifest.position === 0);
  }

  /** Lets the parent of a split child be stored without it, because other nodes have the child. */
  declareUnneeded(child: number): void {
    this.#entryOf(child).isUnneeded = true;
  }

  /**
   * Replaces the shard's manifest by the result of `change`, atomically and durably. Changes of one shard run one after
   * another. `committed` is called before the next one, and before the files of the old manifest can be deleted.
   * Refuses a manifest that names a new child which the store {@link awaits}.
   */
  update(shard: number, change: (present: Manifest | undefined) => Manifest, committed?: () => void): Promise<void> {
    return this.#change(shard, async (entry) => {
      const present = entry.manifest instanceof QuipuError ? undefined : entry.manifest;
      const manifest = change(present);
      const early = manifest.children?.find(
        (child) => present?.children?.includes(child) !== true && this.awaits(child),
      );
      invariant(early === undefined, `S5: shard ${shard} would be stored before its child, shard ${early}`);
      const files = filesOf(manifest);
      const lost = files.find(({ name }) => !this.#present.has(name));
      if (lost !== undefined) throw new QuipuError("STORE_CORRUPT", `${pathOf(lost)} is missing`);
      await this.#withUnfinished(async (path) => {
        const file = await NewFile.create(this.disk, path);
        try {
          await file.append(twoCopiesOf(encodeManifest({ ...manifest, shard })));
          if (this.failpoint !== "manifest-not-synced") await file.sync();
        } finally {
          await file.close();
        }
        await this.disk.syncDirectory(storeDirectory);
        // If anything fails from here on, either manifest may be the durable one.
        entry.pins.add(files);
        await this.disk.rename(path, manifestPath(shard));
      });
      await this.disk.syncDirectory(storeDirectory);
      this.#set(entry, manifest);
      committed?.();
    });
  }

  /** Pins the files of the shard's manifest, and resolves to it. The manifest must exist. */
  async pinManifest(shard: number, pins: Pins): Promise<Manifest> {
    await this.#read();
    const { manifest } = this.#entryOf(shard);
    invariant(manifest !== undefined && !(manifest instanceof QuipuError), `shard ${shard} has no manifest`);
    pins.add(filesOf(manifest));
    return manifest;
  }

  /** Returns a number for a temporary manifest. It is above those of all shards. */
  newScratchNumber(): number {
    return ++this.#lastScratchNumber;
  }

  /** Marks the shard's state as wrong, so that no start uses it. Its files stay until another state replaces it. */
  reject(shard: number): Promise<void> {
    const none = { position: 0, stateHash: "", dropped: 0, files: [], retained: [] };
    return this.update(shard, (present) => ({ ...(present ?? none), isRejected: true }));
  }

  /** Deletes the shard's state, atomically and durably. */
  remove(shard: number): Promise<void> {
    this.declareUnneeded(shard);
    return this.#change(shard, async (entry) => {
      if (await this.disk.exists(manifestPath(shard))) await this.disk.remove(manifestPath(shard));
      await this.disk.syncDirectory(storeDirectory);
      this.#set(entry, undefined);
      if (shard > shardNumberMax) this.#shards.delete(shard);
    });
  }

  /** Drops the notes about shards that have ended long ago and have no state here. They stay unneeded. */
  forget(map: Pick<ShardMap, "isForgotten">): void {
    this.#map = map;
    for (const [shard, { manifest }] of this.#shards)
      if (manifest === undefined && map.isForgotten(shard)) this.#shards.delete(shard);
  }

  #change(shard: number, action: (entry: ShardEntry) => Promise<void>): Promise<void> {
    const entry = this.#entryOf(shard);
    return entry.changes.run(() => this.#writing(() => action(entry)));
  }

  #entryOf(shard: number): ShardEntry {
    const entry = this.#shards.get(shard) ?? {
      manifest: undefined,
      pins: this.pin(),
      changes: new Serial(),
      isUnneeded: this.#map?.isForgotten(shard) === true,
    };
    this.#shards.set(shard, entry);
    return entry;
  }

  #set(entry: ShardEntry, manifest: Manifest | undefined): void {
    const { pins } = entry;
    const wasDamaged = entry.manifest instanceof QuipuError;
    entry.pins = this.pin(manifest && filesOf(manifest));
    entry.manifest = manifest;
    pins.release();
    if (wasDamaged) void this.#deleteLeftovers();
  }

  #read(): Promise<void> {
    return (this.#reading ??= this.#readDirectory());
  }

  async #readDirectory(): Promise<void> {
    if (!(await this.disk.exists(storeDirectory))) return;
    // After a killed process, a manifest may be visible but not durable, and the log is about to be trimmed to it.
    await this.disk.syncDirectory(storeDirectory);
    for (const name of await this.disk.list(storeDirectory)) {
      const shard = manifestPattern.exec(name)?.[1];
      if (shard !== undefined) await this.#readManifest(Number(shard));
      else if (fileNamePattern.test(name) || name.startsWith(unfinishedPrefix)) this.#present.add(name);
    }
  }

  async #readManifest(shard: number): Promise<void> {
    const { content: manifest } = await this.#storedCopies(shard);
    if (manifest instanceof QuipuError) this.#entryOf(shard).manifest = manifest;
    else this.#set(this.#entryOf(shard), manifest);
  }

  /** Resolves to the reason why a copy of the shard's manifest cannot be read from the disk any more, if there is one. */
  async checkManifest(shard: number): Promise<QuipuError | undefined> {
    const copies = await this.#entryOf(shard).changes.run(() => this.#storedCopies(shard).catch(translate));
    return copies.damage;
  }

  async #storedCopies(shard: number): Promise<TwoCopies<Manifest>> {
    const file = await this.disk.open(manifestPath(shard), { create: "no" });
    try {
      return await readTwoCopies(
        file,
        (bytes) => manifestOf(shard, bytes),
        (offset, what) => damagedAt({ name: `shard-${shard}` }, offset, what),
      );
    } finally {
      await file.close();
    }
  }

  // Files

  pin(first: readonly StateFile[] = []): Pins {
    const names: string[] = [];
    const count = (name: string, by: number): void => {
      const total = (this.#pinCounts.get(name) ?? 0) + by;
      if (total === 0) this.#pinCounts.delete(name);
      else this.#pinCounts.set(name, total);
    };
    const add = (files: readonly StateFile[]): void => {
      for (const { name } of files) {
        names.push(name);
        count(name, 1);
      }
    };
    const release = (): void => {
      for (const name of names) count(name, -1);
      void this.#deleteUnused(names.splice(0));
    };
    add(first);
    return { add, release };
  }

  /** Writes a file, and pins it. Resolves to a list with that file, which is empty if no entry was left for it. */
  write(content: FileContent, pins: Pins, signal?: AbortSignal): Promise<readonly StateFile[]> {
    const { blockBytes } = this.settings;
    return this.#writing(() =>
      this.#withUnfinished(async (path) => {
        const file = await this.#runJob({ ...content, type: "write", path, blockBytes }, signal);
        await (file.entries === 0 ? this.disk.remove(path) : this.#adopt(path, file, pins));
        return file.entries === 0 ? [] : [file];
      }),
    );
  }

  /** True if a pinned file is on the disk, damaged or not. */
  hasFile({ name }: StateFile): boolean {
    return this.#present.has(name);
  }

  /**
   * Reads a pinned file completely. Rejects with STORE_CORRUPT if it is missing or damaged. With `pace`, the calling thread
   * reads it in slices, so that an idle node starts no other thread.
   */
  async verify(file: StateFile, signal?: AbortSignal, pace?: ScrubPace): Promise<void> {
    const job = { type: "verify", path: pathOf(file), file } as const;
    await (pace === undefined ? this.#runJob(job, signal) : runJob(this.disk, job, signal, pace)).catch(
      (error: unknown) => {
        const open = this.#open.get(file.name);
        if (open !== undefined && isStoreDamage(error)) open.damage ??= error;
        else if (isStoreDamage(error) && this.#pinCounts.has(file.name)) this.#damaged.add(file.name);
        translate(error);
      },
    );
  }

  /** Begins to receive a file, and pins it. Resolves to undefined if the store has a good copy already. */
  async receive(file: StateFile, pins: Pins): Promise<IncomingFile | undefined> {
    pins.add([file]);
    await this.#read();
    if (this.#present.has(file.name) && (await this.verify(file).then(() => true, falseIfDamaged))) return undefined;
    const path = this.#unfinishedPath();
    const incoming = await this.#writing(() => NewFile.create(this.disk, path, "copy"));
    return {
      append: (bytes) => incoming.append(bytes).catch(translate),
      finish: (hash) =>
        this.#withUnfinished(async () => {
          try {
            await incoming.sync();
          } finally {
            await incoming.close();
          }
          if (hash !== file.name || incoming.size !== file.bytes)
            await this.#runJob({ type: "verify", path, file }, undefined);
          await this.#adopt(path, file, pins);
        }, path).catch(translate),
      abandon: () =>
        incoming
          .close()
          .then(() => this.disk.remove(path))
          .catch(ignore),
    };
  }

  /** Copies files into the store, and pins them. `chunksOf` is called only for those that it lacks. */
  async import(
    files: readonly StateFile[],
    chunksOf: (file: StateFile) => AsyncIterable<Uint8Array>,
    pins: Pins,
  ): Promise<void> {
    pins.add(files);
    for (const file of files) {
      const incoming = await this.receive(file, pins);
      if (incoming === undefined) continue;
      const hash = newNameHash();
      try {
        for await (const chunk of chunksOf(file)) {
          const appended = incoming.append(chunk);
          hash.update(chunk);
          await appended;
        }
      } catch (error) {
        await incoming.abandon();
        throw error;
      }
      await incoming.finish(hash.digest("hex"));
    }
  }

  /** Yields the bytes `[from, to)` of a pinned file, unchecked: whoever receives a file compares it with its name. */
  async *chunksOf(file: StateFile, from: number = 0, to: number = file.bytes): AsyncGenerator<Uint8Array, void> {
    const opened = await openStateFile(this.disk, file).catch(translate);
    try {
      for (let at = from; at < to; at += copyBytes) {
        const chunk = new Uint8Array(Math.min(copyBytes, to - at));
        await opened.read(chunk, at).catch((error: unknown) => readFailed(error, file, at));
        yield chunk;
      }
    } finally {
      await opened.close();
    }
  }

  /** Opens pinned files of retained entries. Each stays open until it is deleted. Rejects with STORE_CORRUPT. */
  async openRetained(files: readonly StateFile[]): Promise<readonly OpenRetainedFile[]> {
    const all: OpenRetainedFile[] = [];
    for (const file of files) {
      await this.#names.run(async () => {
        const open =
          this.#open.get(file.name) ?? (await OpenRetainedFile.open(this.disk, file, this.#readSlots).catch(translate));
        this.#open.set(file.name, open);
        all.push(open);
      });
    }
    return all;
  }

  #adopt(path: string, file: StateFile, pins: Pins): Promise<void> {
    pins.add([file]);
    return this.#names.run(async () => {
      await this.disk.rename(path, pathOf(file));
      this.#present.add(file.name);
      this.#damaged.delete(file.name);
      await this.#open.get(file.name)?.close(await openStateFile(this.disk, file));
    });
  }

  /** Never rejects: a file that cannot be deleted only takes space until the next start. */
  async #deleteUnused(names: Iterable<string>): Promise<void> {
    const unused = [...names].filter((name) => !this.#pinCounts.has(name));
    if (unused.length === 0) return;
    for (const name of unused) this.#damaged.delete(name);
    await this.#names.run(async () => {
      for (const name of unused) {
        if (this.#isClosed || this.#pinCounts.has(name) || !this.#present.delete(name)) continue;
        await this.#open.get(name)?.close().catch(ignore);
        this.#open.delete(name);
        await this.disk.remove(pathOf({ name })).catch(ignore);
      }
    });
  }

  async #writing<Result>(action: () => Promise<Result>): Promise<Result> {
    if (this.#isClosed) throw new QuipuError("SHUTTING_DOWN", "the state store is closed");
    return await this.#prepared().then(action).catch(translate);
  }

  async #prepare(): Promise<void> {
    await this.#read();
    if (!(await this.disk.exists(storeDirectory))) await this.disk.makeDirectory(storeDirectory);
    await this.disk.syncDirectory(".");
    await this.#deleteLeftovers();
  }

  async #deleteLeftovers(): Promise<void> {
    // The files of a damaged manifest stay until it is replaced: they may be the only copy.
    const isDamaged = [...this.#shards.values()].some(({ manifest }) => manifest instanceof QuipuError);
    await this.#deleteUnused([...this.#present].filter((name) => !isDamaged || name.startsWith(unfinishedPrefix)));
  }

  #unfinishedPath(): string {
    return pathOf({ name: `${unfinishedPrefix}${++this.#unfinished}` });
  }

  /** Runs an action that creates and renames a file, and removes that file if the action fails. */
  async #withUnfinished<Result>(
    action: (path: string) => Promise<Result>,
    path = this.#unfinishedPath(),
  ): Promise<Result> {
    try {
      return await action(path);
    } catch (error) {
      await this.disk.remove(path).catch(ignore);
      throw error;
    }
  }
}

function manifestPath(shard: number): string {
  return `${storeDirectory}/shard-${shard}`;
}

/** Throws STORE_CORRUPT, or VERSION_TOO_OLD. */
function manifestOf(shard: number, bytes: Uint8Array): Manifest {
  const { shard: named, ...manifest } = decodeManifest(bytes, manifestPath(shard));
  if (named === shard) return manifest;
  throw new QuipuError("STORE_CORRUPT", `${manifestPath(shard)} is the manifest of shard ${named}`);
}

/** Throws the error, as a QuipuError if its cause may pass. */
function translate(cause: unknown): never {
  if (!(cause instanceof DiskError)) throw cause;
  if (cause.code === "ENOENT")
    throw new QuipuError("DATA_DIRECTORY_LOST", `the state store is gone: ${cause.message}`, { cause });
  if (cause.code !== "ENOSPC" && cause.code !== "EDQUOT") throw cause;
  throw new QuipuError("DISK_FULL", `not enough disk space for a state store file: ${cause.message}`, { cause });
}

function falseIfDamaged(error: unknown): false {
  if (isStoreDamage(error)) return false;
  throw error;
}

function ignore(): void {
  // The caller has a more important error to report, or nothing depends on the result.
}
