/**
 * Tracks the newest known head of one log. All parts of a head only grow, so any two heads can be ordered. If the
 * service returns a head older than one it returned before, it has lost data: it was restored from a backup, or its
 * data was changed.
 */
import { QuipuError } from "@quipu/core";
import { LogRewound } from "./known-batch.ts";
import type { ExternalLog, LogHead } from "./service.ts";
import { SharedCall } from "./shared-call.ts";

export interface HeadsHooks {
  /** Called when `head` has become the newest known. */
  changed(head: LogHead): void;
  /** Called when a read begins. */
  reading(read: Promise<unknown>): void;
  /** Called when the service returned an impossible head. */
  damaged(error: QuipuError): void;
}

export class Heads {
  readonly #log: ExternalLog;
  readonly #describe: string;
  readonly #hooks: HeadsHooks;
  readonly #read: SharedCall<LogHead>;
  #newest: LogHead;

  constructor(log: ExternalLog, describe: string, first: LogHead, hooks: HeadsHooks) {
    this.#log = log;
    this.#describe = describe;
    this.#newest = first;
    this.#hooks = hooks;
    this.#read = new SharedCall(() => this.#readNow());
  }

  get newest(): LogHead {
    return this.#newest;
  }

  /**
   * Reads the head linearizably. Callers that arrive before the request is sent share it. Rejects as
   * {@link ExternalLog.head} does.
   */
  fresh(): Promise<LogHead> {
    return this.#read.call();
  }

  /** Reads the head cheaply, if the service supports that. The result may be older than the newest known head. */
  async recent(): Promise<void> {
    if (this.#log.recent === undefined) await this.fresh();
    else this.learn(await this.#told(this.#log.recent()));
  }

  /**
   * Merges a head that the service returned, perhaps out of order. Appends and trims overtake each other, so the newer
   * value of each part counts.
   */
  learn(head: LogHead): void {
    const before = this.#newest;
    const isOrdered =
      (isLogAtLeast(head, before) || isLogAtLeast(before, head)) &&
      (isTrimAtLeast(head, before) || isTrimAtLeast(before, head));
    if (!isOrdered) throw this.#wentBack(before, head);
    const log = isLogAtLeast(head, before) ? head : before;
    const { firstBatch, trimmedUpTo } = isTrimAtLeast(head, before) ? head : before;
    const newest = { ...log, firstBatch, trimmedUpTo };
    if (isSame(before, newest) && before.token === newest.token) return;
    this.#newest = newest;
    this.#hooks.changed(newest);
  }

  #told(read: Promise<LogHead>): Promise<LogHead> {
    this.#hooks.reading(read);
    return read;
  }

  async #readNow(): Promise<LogHead> {
    const before = this.#newest;
    try {
      const head = await this.#told(this.#log.head());
      if (!isAtLeast(head, before)) throw this.#wentBack(before, head);
      this.learn(head);
      return this.#newest;
    } catch (error) {
      if (error instanceof QuipuError && error.code === "LOG_CORRUPT") this.#hooks.damaged(error);
      throw error;
    }
  }

  #wentBack(before: LogHead, head: LogHead): QuipuError {
    const show = ({ nextBatch, tail, firstBatch, sealed }: LogHead): string =>
      `batches ${firstBatch} to ${nextBatch - 1}, tail ${tail}${sealed ? ", sealed" : ""}`;
    return new LogRewound(`${this.#describe}: its head went from ${show(before)} to ${show(head)}`);
  }
}

function isAtLeast(head: LogHead, other: LogHead): boolean {
  return isLogAtLeast(head, other) && isTrimAtLeast(head, other);
}

function isLogAtLeast(head: LogHead, other: LogHead): boolean {
  return head.nextBatch >= other.nextBatch && head.tail >= other.tail && (head.sealed || !other.sealed);
}

function isTrimAtLeast(head: LogHead, other: LogHead): boolean {
  return head.firstBatch >= other.firstBatch && head.trimmedUpTo >= other.trimmedUpTo;
}

function isSame(left: LogHead, right: LogHead): boolean {
  return isAtLeast(left, right) && isAtLeast(right, left);
}
