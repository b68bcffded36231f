/** Finds the calls that show how well a node's disk is. */
import { type Disk, DiskError, type DiskFile } from "@quipu/core";
import { unfinishedName } from "@quipu/log";
import type { CallTimes } from "./call-times.ts";

/** Returns the same disk, with its commits timed. The filling of new segments is not, because nobody waits for it. */
export function timedDisk(disk: Disk, { time }: CallTimes): Disk {
  const timed = (file: DiskFile): DiskFile => ({
    read: (into, position) => file.read(into, position),
    readNow: (into, position) => file.readNow(into, position),
    write: (bytes, position) => file.write(bytes, position),
    writeNow: (bytes, position) => file.writeNow(bytes, position),
    sync: () => file.sync(),
    size: () => file.size(),
    close: () => file.close(),
    writeAndSync: (bytes, position) => time(file.writeAndSync(bytes, position)),
  });
  return {
    open: (path, options) =>
      disk.open(path, options).then((file) => (path.endsWith(unfinishedName) ? file : timed(file))),
    list: (directory) => disk.list(directory),
    exists: (path) => disk.exists(path),
    makeDirectory: (path) => disk.makeDirectory(path),
    rename: (from, to) => disk.rename(from, to),
    remove: (path) => disk.remove(path),
    syncDirectory: (directory) => disk.syncDirectory(directory),
  };
}

const probePath = "probe";

/** Tries the disk of a node in a datastore, which has no commits to time. Its file stays open, which saves most calls. */
export class DiskProbe {
  #file: DiskFile | undefined;
  #running: Promise<void> = Promise.resolve();

  /** Writes a byte and times its sync. A failure is no delay. */
  run(disk: Disk, syncs: CallTimes): Promise<void> {
    return (this.#running = this.#write(disk, syncs));
  }

  /** Closes the file after the run in progress. Nobody waits for that, because the disk may hang. */
  close(): void {
    const close = (): Promise<void> | undefined => {
      const file = this.#file;
      this.#file = undefined;
      return file?.close();
    };
    this.#running.then(close).catch(() => undefined);
  }

  async #write(disk: Disk, { time }: CallTimes): Promise<void> {
    try {
      this.#file ??= await disk.open(probePath, { create: (await disk.exists(probePath)) ? "no" : "new" });
      // `writeAndSync` may block the event loop.
      await this.#file.write(new Uint8Array(1), 0);
      await time(this.#file.sync());
    } catch (error) {
      if (!(error instanceof DiskError)) throw error;
    }
  }
}
