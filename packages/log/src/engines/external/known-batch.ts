/**
 * What a node knows of a log on a service that can lose acknowledged batches. PostgreSQL does if a standby takes over that
 * did not have everything, or if an older copy is restored. Other nodes may then append again, so the number of batches
 * alone does not show the loss. Each batch therefore has a chain, a checksum of all batches up to it.
 */
import type { ExternalFailpoint } from "./failpoint.ts";

/** A batch that the service has acknowledged. Equal chains mean equal batches up to it. */
export interface Mark {
  readonly number: number;
  readonly chain: string;
}

/**
 * Where a node remembers the newest batch of each log beside the service. With it, a node that restarts detects a service
 * that has lost batches.
 */
export interface MarkStore {
  load(log: string): Mark | undefined;
  /** Called for every batch, so it must be quick. It should survive the end of the process. */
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

  /** The newest batch that this node has seen, here or before its restart. Its number is -1 if there is none. */
  get newest(): Mark {
    return this.#newest;
  }

  /** The service has confirmed `mark`. Answers may arrive out of order. */
  learn(mark: Mark): void {
    if (mark.number <= this.#newest.number) return;
    this.#newest = mark;
    this.#marks?.keep(this.#log, mark);
  }

  /**
   * Returns true if the service has lost `known`. `chain` is that of the service's batch with the same number; undefined:
   * it has none. Batches below `firstBatch` may have been trimmed.
   */
  isLost(known: Mark, chain: string | undefined, firstBatch: number): boolean {
    if (this.#failpoint === "lost-batches-accepted" || known.number < 0) return false;
    return chain === undefined ? known.number >= firstBatch : chain !== known.chain;
  }
}
