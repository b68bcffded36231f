/**
 * Ports: the interfaces for everything impure. `packages/platform` implements them on the real system,
 * `packages/simulator` with faults; no other package does I/O.
 */

/**
 * Time. Use the monotonic clock for intervals and timestamps, the wall clock only for output to people or wire formats.
 */
export interface Clock {
  /** Milliseconds; never decreases within a process. The origin is arbitrary. */
  monotonicMs(): number;
  /** Milliseconds since the Unix epoch, according to the operating system; may jump. */
  wallMs(): number;
  /**
   * The total time for which the machine has been suspended, during which the monotonic clock stops. The origin is
   * arbitrary. Absent if unknown.
   */
  asleepMs?(): number;
  /**
   * Calls `callback` once, after at least `delayMs`. Returns a function that cancels the timer. A "periodic" timer may
   * be early or late by half its delay, so that the background work of a process shares wake-ups and packets.
   */
  setTimer(delayMs: number, callback: () => void, kind?: "periodic"): () => void;
  /**
   * Calls `callback` once, when the current turn of the event loop has processed all waiting input. A node's clock runs
   * these callbacks by stage (turn.ts). The default is the first, "input".
   */
  endOfTurn(callback: () => void, stage?: Stage): void;
}

export type Stage = "input" | "close" | "announce" | "send" | "store" | "reply";

/** One open file. All access is positional; the caller is responsible for the order, and never overlaps two writes. */
export interface DiskFile {
  /**
   * Fills `into` from `position` on; resolves to the number of bytes read, which is smaller only at the end of the
   * file.
   */
  read(into: Uint8Array, position: number): Promise<number>;
  /** Like {@link DiskFile.read}, but blocks the thread. Only for replays that serve no clients. */
  readNow(into: Uint8Array, position: number): number;
  /** Writes `bytes` at `position`; resolves to the number of bytes written, which may be smaller (a short write). */
  write(bytes: Uint8Array, position: number): Promise<number>;
  /** Like {@link DiskFile.write}, but blocks the thread. Only to overwrite a few bytes, which stay in the page cache. */
  writeNow(bytes: Uint8Array, position: number): number;
  /** Makes every completed write of this file durable (fdatasync, including the file size). */
  sync(): Promise<void>;
  /**
   * `write`, then `sync` if all of `bytes` was written: one round trip for every commit. Resolves to the number of
   * bytes written; if it is smaller, nothing was synced. On a fast disk it blocks instead, and returns or throws.
   */
  writeAndSync(bytes: Uint8Array, position: number): number | Promise<number>;
  size(): Promise<number>;
  close(): Promise<void>;
}

/** A directory tree on a disk. Paths use `/`. A created or renamed file name is durable only after syncDirectory. */
export interface Disk {
  /** Opens a file for reading and writing. `create: "new"` fails if the file exists. */
  open(path: string, options: { readonly create: "no" | "new" }): Promise<DiskFile>;
  /** Names (not paths) in the directory, sorted. */
  list(directory: string): Promise<readonly string[]>;
  exists(path: string): Promise<boolean>;
  makeDirectory(path: string): Promise<void>;
  rename(from: string, to: string): Promise<void>;
  remove(path: string): Promise<void>;
  /** fsync of the directory itself: makes created, renamed and removed names durable. */
  syncDirectory(directory: string): Promise<void>;
}

/** The error of a rejected {@link Disk} operation. `code` is the POSIX name. */
export class DiskError extends Error {
  override readonly name = "DiskError";
  readonly code: string;
  readonly path: string;
  constructor(code: string, path: string, doing: string) {
    super(`${code}: cannot ${doing} ${path}`);
    this.code = code;
    this.path = path;
  }
}

/**
 * Datagrams between the nodes of a cluster. Best effort: a frame may be lost, repeated, late or out of order. The
 * transport authenticates the sender, but the bytes may be damaged, so frames contain a checksum.
 */
export interface Network {
  /**
   * Identifies this process as `member`, and receives its frames. The handler owns the bytes. Called again only if the
   * node finds that its log is damaged, and continues as another member. The handler may return false if the bytes are
   * damaged: a network based on streams then opens a new stream; others may ignore it.
   *
   * `onDown` gets a hint that the process of a member has ended: its connection was closed, and its port refuses new ones.
   * The hint may be missing, late or wrong.
   */
  listen(
    member: number,
    onFrame: (from: number, frame: Uint8Array) => boolean | void,
    onDown?: (member: number) => void,
  ): void;
  /** Never throws and never waits: if a queue is full the frame is dropped. The network owns the bytes. */
  send(to: number, frame: Uint8Array): void;
  /** Other members that can currently be addressed, ascending, whether they are in a configuration or not. */
  peers(): readonly number[];
}

/** The output for messages to operators. Each method takes structured fields and a sentence. */
export type Logger = Readonly<
  Record<"info" | "warn" | "error", (fields: Readonly<Record<string, unknown>>, message: string) => void>
>;

/**
 * From this size on, a `writeAndSync` never blocks the event loop, and does not count as a commit. A new segment of the log
 * is a series of such writes.
 */
export const bulkWriteBytesMin: number = 256 * 1024;
