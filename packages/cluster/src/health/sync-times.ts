/** Times the commits of a node's log, including those that have not ended yet. */
import type { Clock, Disk, DiskFile } from "@quipu/core";
import { unfinishedName } from "@quipu/log";

/** A commit that takes this long is slow on any kind of disk. */
const slowMs = 50;
/** The time for which a finished commit says something about the disk. */
const recentMs = 2_000;

export class SyncTimes {
  readonly #clock: Pick<Clock, "monotonicMs">;
  /** The start times of the commits in progress, oldest first. */
  readonly #running: number[] = [];
  #lastMs = 0;
  #endedMs = -Infinity;
  /** The start of the current series of slow commits. Undefined if the last one was fast. */
  #slowSinceMs: number | undefined;

  constructor(clock: Pick<Clock, "monotonicMs">) {
    this.#clock = clock;
  }

  /** Returns the same disk, with its commits timed. The filling of new segments is not, because nobody waits for it. */
  watch(disk: Disk): Disk {
    return {
      open: (path, options) =>
        disk.open(path, options).then((file) => (path.endsWith(unfinishedName) ? file : this.#watchFile(file))),
      list: (directory) => disk.list(directory),
      exists: (path) => disk.exists(path),
      makeDirectory: (path) => disk.makeDirectory(path),
      rename: (from, to) => disk.rename(from, to),
      remove: (path) => disk.remove(path),
      syncDirectory: (directory) => disk.syncDirectory(directory),
    };
  }

  /** The age of the oldest commit in progress, or 0 if there is none. */
  get runningMs(): number {
    const [sinceMs] = this.#running;
    return sinceMs === undefined ? 0 : this.#clock.monotonicMs() - sinceMs;
  }

  /** The time that a commit currently takes, at least. Undefined if the disk has been idle. */
  get syncMs(): number | undefined {
    const lastMs = this.#isRecent ? this.#lastMs : undefined;
    return this.#running.length === 0 ? lastMs : Math.max(lastMs ?? 0, this.runningMs);
  }

  /** The time for which every commit has been slow. */
  get slowForMs(): number {
    return this.#isRecent ? this.#endedMs - (this.#slowSinceMs ?? this.#endedMs) : 0;
  }

  get #isRecent(): boolean {
    return this.#clock.monotonicMs() - this.#endedMs < recentMs;
  }

  #watchFile(file: DiskFile): DiskFile {
    return {
      read: (into, position) => file.read(into, position),
      readNow: (into, position) => file.readNow(into, position),
      write: (bytes, position) => file.write(bytes, position),
      sync: () => file.sync(),
      size: () => file.size(),
      close: () => file.close(),
      writeAndSync: (bytes, position) => {
        const sinceMs = this.#clock.monotonicMs();
        this.#running.push(sinceMs);
        const ended = (): void => this.#ended(sinceMs);
        const commit = file.writeAndSync(bytes, position);
        commit.then(ended, ended);
        return commit;
      },
    };
  }

  #ended(sinceMs: number): void {
    const nowMs = this.#clock.monotonicMs();
    this.#running.splice(this.#running.indexOf(sinceMs), 1);
    const beganMs = sinceMs - this.#endedMs < recentMs ? this.#slowSinceMs : undefined;
    this.#lastMs = nowMs - sinceMs;
    this.#endedMs = nowMs;
    this.#slowSinceMs = this.#lastMs < slowMs ? undefined : (beganMs ?? sinceMs);
  }
}
