/**
 * Remembers where the log ends, in a small file beside the segments: the last frame whose sync is known to have
 * returned.
 *
 * No later frame proves that the last frame of a log was durable. If the disk lost it after its sync and returns zeros,
 * it looks as if it had never been written. So the frame's number and checksum are written here soon after it. A log
 * that ends before this frame has lost acknowledged changes, and the start reports it (recovery.ts).
 *
 * This is not part of a commit. The file is written several times per second during commits, which is enough if the
 * process is killed, and synced when commits pause, at least about once a second, and at a clean shutdown.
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
/** Maximum number of writes without a pause before one is synced. */
const unsyncedMax = 10;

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
  #unsynced = 0;
  #cancelTimer: (() => void) | undefined;
  #writing: Promise<void> | undefined;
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
      await opened.#write(true);
    }
    return opened;
  }

  /** Records that a frame has become durable. This runs for every commit, so it only assigns two fields. */
  advance(number: number, checksum: number): void {
    this.#number = number;
    this.#checksum = checksum;
    if (this.#cancelTimer === undefined) this.#writeLater();
  }

  /** Closes the file. If `isWhole`, the log has not failed, so the last end is correct and is synced first. */
  async close(isWhole: boolean): Promise<void> {
    await this.#writing;
    this.#cancelTimer?.();
    if (isWhole) await this.#write(true);
    this.#isOver = true;
    await this.#file.close();
  }

  #writeLater(): void {
    this.#cancelTimer = this.#clock.setTimer(
      writeMs,
      () => {
        const isPause = this.#number === this.#writtenNumber;
        this.#writing = this.#write(isPause || this.#unsynced >= unsyncedMax).then(() => {
          this.#writing = undefined;
          if (isPause && this.#number === this.#writtenNumber) this.#cancelTimer = undefined;
          else if (!this.#isOver) this.#writeLater();
        });
      },
      "periodic",
    );
  }

  async #write(sync: boolean): Promise<void> {
    if (this.#isOver) return;
    try {
      if (this.#number !== this.#writtenNumber) {
        const number = this.#number;
        this.#encode();
        for (let at = 0; at < slotBytes;) {
          const written = await this.#file.write(this.#bytes.subarray(at), slotPositions[this.#slot] + at);
          if (written === 0) throw new DiskError("EIO", syncedEndName, "write any further to");
          at += written;
        }
        this.#writtenNumber = number;
        this.#unsynced += 1;
      }
      if (!sync || this.#unsynced === 0) return;
      await this.#file.sync();
      this.#unsynced = 0;
      this.#slot = this.#slot === 0 ? 1 : 0;
    } catch {
      // The log uses the same disk, and reports the problem itself.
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
