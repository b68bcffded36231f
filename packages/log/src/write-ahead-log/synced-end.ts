/**
 * Remembers where the log ends, in a small file beside the segments: the last frame whose sync is known to have
 * returned.
 *
 * No later frame proves that the last frame of a log was durable. If the disk lost it after its sync and returns zeros,
 * it looks as if it had never been written. So the frame's number and checksum are written here soon after it. A log
 * that ends before this frame has lost acknowledged changes, and the start reports it (recovery.ts).
 *
 * No commit waits for the disk here. The file is written to the page cache within a tenth of a second, which is enough
 * if the process is killed. It is synced when commits pause, at least about once a second, and at a clean shutdown.
 */
import { crc32 } from "node:zlib";
import { type Clock, type Disk, DiskError, type DiskFile } from "@quipu/core";
import { isDiskFull, isUnreadable, readFully, writeAllAndSync } from "./segment.ts";

export const syncedEndName = "wal-synced";

export interface SyncedEnd {
  readonly frameNumber: number;
  readonly frameChecksum: number;
}

const magic = 0x31455351; // "QSE1"
/** Magic, frame number, frame checksum, and the CRC-32 of these. */
const slotBytes = 20;
/**
 * Two slots. One holds the last synced end, the other takes the writes until the next sync: a torn write or a lost
 * block of 4 KiB leaves one of them intact.
 */
const slotPositions = [0, 4096] as const;
const fileBytes = 8192;

const writeMs = 100;
/** The interval of the checks for a pause. It is the node's beat, so they cost no wake-up. */
const beatMs = 250;
/** So many commits of a beat write their end at once, which is cheaper than a timer. Further ones share a later write. */
const promptWritesMax = 3;
/** The most beats without a pause before the file is synced. */
const unsyncedBeatsMax = 4;

export class SyncedEndFile {
  readonly #file: DiskFile;
  readonly #clock: Pick<Clock, "setTimer">;
  readonly #bytes: Uint8Array = new Uint8Array(slotBytes);
  readonly #view: DataView = new DataView(this.#bytes.buffer);
  #slot: 0 | 1;
  /** Number and checksum of the last durable frame. */
  #number = 0;
  #checksum = 0;
  #writtenNumber = 0;
  #syncedNumber = 0;
  #promptWrites = 0;
  #cancelWrite: (() => void) | undefined;
  /** Undefined while the last end is synced. */
  #cancelBeat: (() => void) | undefined;
  #syncing: Promise<void> | undefined;
  /** Set after an error: nothing more is written. An outdated end stays correct. */
  #isOver = false;

  private constructor(file: DiskFile, clock: Pick<Clock, "setTimer">, slot: 0 | 1) {
    this.#file = file;
    this.#clock = clock;
    this.#slot = slot;
  }

  /** Opens the file, and creates it if it is missing. Returns undefined if the disk is too full to create it. */
  static async open(disk: Disk, directory: string, clock: Pick<Clock, "setTimer">): Promise<SyncedEndFile | undefined> {
    const path = `${directory}/${syncedEndName}`;
    const isNew = !(await disk.exists(path));
    if (isNew) {
      try {
        await make(disk, directory, path);
      } catch (error) {
        if (isDiskFull(error)) return undefined;
        throw error;
      }
    }
    const file = await disk.open(path, { create: "no" });
    const [first, second] = await readSlots(file);
    const isFirstNewer = (first?.frameNumber ?? 0) > (second?.frameNumber ?? 0);
    const opened = new SyncedEndFile(file, clock, isFirstNewer ? 0 : 1);
    // The newer slot may only be in the page cache (see `openActive`), and the older one is overwritten next. So sync
    // first.
    const newer = isFirstNewer ? first : second;
    if (newer !== undefined) {
      opened.#number = newer.frameNumber;
      opened.#checksum = newer.frameChecksum;
      await opened.#sync();
    }
    return opened;
  }

  /** Records that a frame has become durable. This runs for every commit. */
  advance(number: number, checksum: number): void {
    this.#number = number;
    this.#checksum = checksum;
    if (this.#isOver) return;
    if (this.#cancelBeat === undefined) this.#awaitBeat(1);
    if (this.#cancelWrite !== undefined) return;
    if (this.#promptWrites++ < promptWritesMax) return this.#write();
    const write = (): void => {
      this.#cancelWrite = undefined;
      this.#write();
    };
    this.#cancelWrite = this.#clock.setTimer(writeMs, write, "periodic");
  }

  /** Closes the file. If `isWhole`, the log has not failed, so the last end is correct and is synced first. */
  async close(isWhole: boolean): Promise<void> {
    await this.#syncing;
    this.#cancelWrite?.();
    this.#cancelBeat?.();
    if (isWhole) await this.#sync();
    this.#isOver = true;
    await this.#file.close();
  }

  /** `beats` counts those since the last sync, including the awaited one. */
  #awaitBeat(beats: number): void {
    const numberBefore = this.#number;
    const onBeat = (): void => {
      this.#promptWrites = 0;
      const isPause = beats > 1 && this.#number === numberBefore;
      if (!isPause && beats < unsyncedBeatsMax) return this.#awaitBeat(beats + 1);
      this.#syncing = this.#sync().then(() => {
        this.#syncing = undefined;
        this.#cancelBeat = undefined;
        if (this.#isOver || this.#number === this.#syncedNumber) return;
        this.#write();
        this.#awaitBeat(1);
      });
    };
    this.#cancelBeat = this.#clock.setTimer(beatMs, onBeat, "periodic");
  }

  #write(): void {
    // During a sync, one slot is on its way to the disk, and the other must stay intact.
    if (this.#isOver || this.#syncing !== undefined || this.#number === this.#writtenNumber) return;
    this.#encode();
    try {
      for (let at = 0; at < slotBytes;) {
        const written = this.#file.writeNow(this.#bytes.subarray(at), slotPositions[this.#slot] + at);
        if (written === 0) throw new DiskError("EIO", syncedEndName, "write any further to");
        at += written;
      }
      this.#writtenNumber = this.#number;
    } catch {
      // The log uses the same disk, and reports the problem itself.
      this.#isOver = true;
    }
  }

  async #sync(): Promise<void> {
    this.#write();
    if (this.#isOver || this.#writtenNumber === this.#syncedNumber) return;
    try {
      await this.#file.sync();
      this.#syncedNumber = this.#writtenNumber;
      this.#slot = this.#slot === 0 ? 1 : 0;
    } catch {
      this.#isOver = true;
    }
  }

  #encode(): void {
    const view = this.#view;
    view.setUint32(0, magic, true);
    view.setFloat64(4, this.#number, true);
    view.setUint32(12, this.#checksum, true);
    view.setUint32(16, crc32(this.#bytes.subarray(0, 16)), true);
  }
}

async function make(disk: Disk, directory: string, path: string): Promise<void> {
  const unfinished = `${path}.new`;
  if (await disk.exists(unfinished)) await disk.remove(unfinished);
  const file = await disk.open(unfinished, { create: "new" });
  try {
    await writeAllAndSync(file, unfinished, new Uint8Array(fileBytes), 0);
  } finally {
    await file.close();
  }
  await disk.rename(unfinished, path);
  await disk.syncDirectory(directory);
}

/**
 * Reads the synced end, or returns undefined if it is unknown. A damaged slot is ignored, because the other one holds a
 * slightly older end.
 */
export async function readSyncedEnd(disk: Disk, directory: string): Promise<SyncedEnd | undefined> {
  const path = `${directory}/${syncedEndName}`;
  if (!(await disk.exists(path))) return undefined;
  const file = await disk.open(path, { create: "no" });
  try {
    const [first, second] = await readSlots(file);
    if (first === undefined || second === undefined) return first ?? second;
    return first.frameNumber > second.frameNumber ? first : second;
  } finally {
    await file.close();
  }
}

/** A slot that the disk cannot read counts as damaged. */
async function readSlots(file: DiskFile): Promise<readonly (SyncedEnd | undefined)[]> {
  const slots: (SyncedEnd | undefined)[] = [];
  for (const position of slotPositions) {
    const bytes = new Uint8Array(slotBytes);
    await readFully(file, bytes, position).catch((error: unknown) => {
      if (!isUnreadable(error)) throw error;
    });
    const view = new DataView(bytes.buffer);
    const isWhole = view.getUint32(0, true) === magic && crc32(bytes.subarray(0, 16)) === view.getUint32(16, true);
    slots.push(
      isWhole ? { frameNumber: view.getFloat64(4, true), frameChecksum: view.getUint32(12, true) } : undefined,
    );
  }
  return slots;
}
