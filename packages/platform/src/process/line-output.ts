/**
 * Writes lines to standard output and standard error without ever blocking the process
 * (docs/design/interfaces.md#overload). A reader that is slow or gone, or a full disk, can only cost lines. Lines that
 * cannot be written now are held, up to a limit, and retried; further lines are dropped and counted.
 */
import { closeSync, constants, fstatSync, openSync, writeSync } from "node:fs";
import { Listeners } from "@quipu/core";

/** Like writeSync: returns the number of bytes written, or throws an error with a code. EAGAIN: try again later. */
type Write = (bytes: Uint8Array) => number;

export interface LineOutputOptions {
  readonly write: Write;
  /** Calls `callback` later, without keeping the process alive. */
  readonly retry?: (callback: () => void) => void;
}

/** Enough for an hour of output of a healthy node, or some seconds of a node in trouble. */
export const heldBytesMax: number = 1024 * 1024;
const retryMs = 100;

const lineEnd: Uint8Array = Buffer.from("\n");

export class LineOutput {
  /** Tells the number of lost lines when output works again. */
  readonly recoveries: Listeners<number> = new Listeners();
  readonly #write: Write;
  readonly #retry: (callback: () => void) => void;
  /** Waiting lines. Part of the first one may be written already. */
  readonly #held: Uint8Array[] = [];
  #heldBytes = 0;
  #isFirstBegun = false;
  /** True if a line was written only in part, so the next one needs a line break first. */
  #isLineTorn = false;
  #isRetrying = false;
  #linesLost = 0;
  #linesLostUntold = 0;

  constructor({ write, retry }: LineOutputOptions) {
    this.#write = write;
    this.#retry = retry ?? ((callback): void => void setTimeout(callback, retryMs).unref());
  }

  /** Number of lines lost since the start. */
  get linesLost(): number {
    return this.#linesLost;
  }

  /** True while lines wait because the reader is too slow. */
  get isHeld(): boolean {
    return this.#held.length > 0;
  }

  /** Writes one or more complete lines. */
  write(text: string): void {
    const bytes = Buffer.from(text);
    if (this.#heldBytes + bytes.length > heldBytesMax) return this.#lost();
    this.#held.push(bytes);
    this.#heldBytes += bytes.length;
    this.flush();
  }

  /**
   * Writes a line before all waiting ones. If only one more line can be written, it must be the reason why the process
   * ends.
   */
  writeLast(text: string): void {
    this.#held.splice(this.#isFirstBegun ? 1 : 0, 0, Buffer.from(text));
    this.#heldBytes += Buffer.byteLength(text);
    this.flush();
  }

  /** Writes as many lines as possible without waiting. */
  flush(): void {
    let isWritten = false;
    for (let first = this.#held[0]; first !== undefined; first = this.#held[0]) {
      try {
        if (this.#isLineTorn) {
          this.#write(lineEnd);
          this.#isLineTorn = false;
        }
        const count = this.#write(first);
        this.#heldBytes -= count;
        this.#isFirstBegun = count < first.length;
        if (this.#isFirstBegun) this.#held[0] = first.subarray(count);
        else this.#held.shift();
        isWritten = true;
      } catch (error) {
        if ((error as NodeJS.ErrnoException).code === "EAGAIN") return this.#tryLater();
        this.#dropFirst(first);
      }
    }
    if (!isWritten || this.#linesLostUntold === 0) return;
    const lost = this.#linesLostUntold;
    this.#linesLostUntold = 0;
    this.recoveries.notify(lost);
  }

  #dropFirst(first: Uint8Array): void {
    this.#held.shift();
    this.#heldBytes -= first.length;
    this.#isLineTorn ||= this.#isFirstBegun;
    this.#isFirstBegun = false;
    this.#lost();
  }

  #lost(): void {
    this.#linesLost += 1;
    this.#linesLostUntold += 1;
  }

  #tryLater(): void {
    if (this.#isRetrying) return;
    this.#isRetrying = true;
    this.#retry(() => {
      this.#isRetrying = false;
      this.flush();
    });
  }
}

const opened = new Map<1 | 2, LineOutput>();

/**
 * Returns the output for standard output (1) or standard error (2) of this process. Always the same object, so that
 * lines keep their order.
 */
export function standardLines(descriptor: 1 | 2): LineOutput {
  let output = opened.get(descriptor);
  if (output === undefined) {
    const own = withoutWaiting(descriptor);
    output = new LineOutput({ write: (bytes) => writeSync(own, bytes) });
    opened.set(descriptor, output);
  }
  return output;
}

/**
 * Returns a non-blocking descriptor for the same target. Other processes may share the original descriptor and make it
 * blocking again (Node.js does so when it exits), so open a new one if the system allows it: this fails for sockets,
 * and for pipes of another user. Files are used as they are: writes to them never wait for a reader, and a new
 * descriptor would have its own position.
 */
function withoutWaiting(descriptor: 1 | 2): number {
  const status = fstatSync(descriptor);
  if (status.isFile()) return descriptor;
  // Opening the streams makes Node.js switch pipes and sockets to non-blocking mode. This matters for text that the
  // system and V8 print themselves, and if the original descriptor must be used.
  void (descriptor === 1 ? process.stdout : process.stderr);
  try {
    const flags = constants.O_WRONLY | constants.O_NONBLOCK | constants.O_NOCTTY;
    const own = openSync(`/dev/fd/${descriptor}`, flags);
    const { ino, dev } = fstatSync(own);
    if (ino === status.ino && dev === status.dev) return own;
    closeSync(own);
  } catch {
    // Use the original descriptor.
  }
  return descriptor;
}
