/**
 * Detects that a service has lost acknowledged batches. PostgreSQL loses them if a lagging standby is promoted, or if
 * an older copy is restored. Other nodes may then append again, so the number of batches alone does not show the loss.
 * Each batch therefore has a `chain`: a checksum of all batches up to it.
 */
import { QuipuError } from "@quipu/core";
import type { ExternalFailpoint } from "./failpoint.ts";

/** A log exists, but lacks something that its service has acknowledged. A log that was removed is not such a case. */
export class LogRewound extends QuipuError {
  constructor(message: string) {
    super("LOG_CORRUPT", message);
  }
}

/** A batch that the service has acknowledged. Equal chains mean equal batches up to it. Without chains, its id is used. */
export interface Mark {
  readonly number: number;
  readonly chain: string;
}

/**
 * Stores the mark of each log's newest batch outside the service, so that a node detects lost batches even after a
 * restart.
 */
export interface MarkStore {
  load(log: string): Mark | undefined;
  /** Stores a mark, which should survive the end of the process. Called for every batch, so it must be fast. */
  keep(log: string, mark: Mark): void;
  remove(log: string): void;
  close(): void;
}

export class KnownBatch {
  readonly #log: string;
  readonly #marks: MarkStore | undefined;
  readonly #failpoint: ExternalFailpoint | undefined;
  #newest: Mark;

  constructor(log: string, marks: MarkStore | undefined, failpoint?: ExternalFailpoint) {
    this.#log = log;
    this.#marks = marks;
    this.#failpoint = failpoint;
    this.#newest = marks?.load(log) ?? { number: -1, chain: "" };
  }

  /** The newest batch that this node has seen, even before a restart. Its number is -1 if there is none. */
  get newest(): Mark {
    return this.#newest;
  }

  /** Records that the service has confirmed `mark`. Answers may arrive out of order. */
  learn(mark: Mark): void {
    if (mark.number <= this.#newest.number) return;
    this.#newest = mark;
    this.#marks?.keep(this.#log, mark);
  }

  /**
   * Returns true if the service has lost `known`. `chain` is the checksum of the service's batch with the same number,
   * or undefined if it has none. Batches below `firstBatch` may have been trimmed.
   */
  isLost(known: Mark, chain: string | undefined, firstBatch: number): boolean {
    if (this.#failpoint === "lost-batches-accepted" || known.number < 0) return false;
    return chain === undefined ? known.number >= firstBatch : chain !== known.chain;
  }
}
