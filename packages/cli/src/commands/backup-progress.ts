/** Progress bars for `quipu backup create`, `quipu backup verify` and `quipu restore`. */
import type { BackupSource, OnRead, OpenedState, StoredBackup } from "@quipu/backup";
import { Progress, type ProgressOptions } from "@quipu/platform/terminal/progress";
import { bytesOf } from "@quipu/store";

type Screen = Required<Pick<ProgressOptions, "output" | "nowMs">>;

const standardError: Screen = { output: process.stderr, nowMs: () => performance.now() };

/** The largest share that a bar shows before the end. Totals are estimates, so only a finished bar shows 100%. */
const unfinishedShareMax = 0.99;
/** A terminal shows a bar only from this many MiB on. Less takes no time. */
const barMebibytesMin = 1;

class Bar {
  readonly #progress: Progress;
  readonly #isTerminal: boolean;
  #share: number | undefined;

  constructor(label: string, screen: Screen) {
    this.#progress = new Progress({ label, share: () => this.#share, hasPercent: true, ...screen });
    this.#isTerminal = screen.output.isTTY === true;
  }

  /** `share` is the finished part, from 0 to 1, or NaN if the total is not known. */
  update(count: number, share: number): void {
    this.#share = Number.isNaN(share) ? undefined : Math.min(share, unfinishedShareMax);
    if (!this.#isTerminal || count >= barMebibytesMin) this.#progress.update(count);
  }

  /** Prints a final line only on a terminal. In a log file, the command's own result is enough. */
  finish(count: number): void {
    this.#share = 1;
    if (this.#isTerminal && count >= barMebibytesMin) this.#progress.finish(count);
  }
}

/**
 * Shows how much of the state files a backup has stored. A backup opens all states before it reads the first, so the total
 * is known by then.
 */
export class CreateProgress {
  readonly #bar: Bar;
  /** The counts by shard. If the backup restarts, it opens each state again, which replaces that shard's counts. */
  readonly #shards = new Map<number, { done: number; readonly total: number }>();

  constructor(screen: Screen = standardError) {
    this.#bar = new Bar("MiB stored", screen);
  }

  /** Wraps `source` so that reading from it advances the bar. */
  counting(source: BackupSource): BackupSource {
    return {
      cluster: () => source.cluster(),
      openState: async (shard, known) => this.#counted(shard, await source.openState(shard, known)),
      readLog: (shard, after, pastMs) => source.readLog(shard, after, pastMs),
    };
  }

  finish(): void {
    this.#bar.finish(this.#sum("done"));
  }

  /** Wraps the chunks in a hand-written iterator, because a generator would not close a state that was never read. */
  #counted(shard: number, state: OpenedState): OpenedState {
    const counts = { done: 0, total: bytesOf(state.sent) / 2 ** 20 };
    this.#shards.set(shard, counts);
    const chunks: OpenedState["chunks"] = {
      next: async () => {
        const next = await state.chunks.next();
        if (next.done === true) return next;
        counts.done += next.value.length / 2 ** 20;
        const done = this.#sum("done");
        this.#bar.update(done, done / this.#sum("total"));
        return next;
      },
      return: async () => (await state.chunks.return?.()) ?? { done: true, value: undefined },
      [Symbol.asyncIterator]: () => chunks,
    };
    return { ...state, chunks };
  }

  #sum(what: "done" | "total"): number {
    return [...this.#shards.values()].reduce((sum, counts) => sum + counts[what], 0);
  }
}

/** The assumed size of an archived piece until the first one is read: enough for a few changes. */
const pieceBytesGuess = 1024;

/** Shows how many bytes of backup files have been read. A file that is read twice counts once. */
export class ReadProgress {
  readonly #bar: Bar;
  /**
   * The read offset of each file, by name. A manifest lists the sizes of its parts, but the sizes of archived pieces
   * are not recorded.
   */
  #files = new Map<string, { offset: number; readonly isPiece: boolean }>();
  #partBytes = 0;
  #readBytes = 0;
  #pieces = { count: 0, begun: 0, readBytes: 0 };

  constructor(screen: Screen = standardError) {
    this.#bar = new Bar("MiB read", screen);
  }

  /** Resets the bar for reading `backups`. */
  begin(backups: readonly StoredBackup[]): void {
    const sizes = new Map(backups.flatMap(({ files = [] }) => files.map(({ name, bytes }) => [name, bytes] as const)));
    this.#files = new Map([...sizes].map(([name, bytes]) => [name, { offset: 0, isPiece: bytes === undefined }]));
    this.#partBytes = [...sizes.values()].reduce((sum: number, bytes = 0) => sum + bytes, 0);
    this.#readBytes = 0;
    this.#pieces = { count: [...this.#files.values()].filter(({ isPiece }) => isPiece).length, begun: 0, readBytes: 0 };
  }

  readonly onRead: OnRead = (name, offset) => {
    const file = this.#files.get(name);
    if (file === undefined || offset <= file.offset) return;
    const pieces = this.#pieces;
    if (file.isPiece) {
      if (file.offset === 0) pieces.begun++;
      pieces.readBytes += offset - file.offset;
    }
    this.#readBytes += offset - file.offset;
    file.offset = offset;
    const pieceBytes = pieces.begun === 0 ? pieceBytesGuess : pieces.readBytes / pieces.begun;
    this.#bar.update(this.#mebibytes, this.#readBytes / (this.#partBytes + pieces.count * pieceBytes));
  };

  finish(): void {
    this.#bar.finish(this.#mebibytes);
  }

  get #mebibytes(): number {
    return this.#readBytes / 2 ** 20;
  }
}
