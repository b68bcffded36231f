/** One reader of a virtual log: reads the segments in order and moves to the next one where a segment ends. */
import { lsn, type Lsn } from "@quipu/core";
import type { LogDelivery, Subscription } from "../loglet.ts";
import type { OpenSegment } from "./open-segment.ts";

/**
 * The number of checks without progress after which a reader skips a sealed segment. There is about one check a second.
 */
const checksBeforeGap = 5;

export class ChainReader implements Subscription {
  /** Returns the current segments, which change over time. */
  readonly #segments: () => readonly OpenSegment[];
  readonly #onDelivery: (delivery: LogDelivery) => void;
  readonly #onClose: (reader: ChainReader) => void;
  /** Everything below this position was delivered or trimmed. */
  #next: Lsn;
  #segment: OpenSegment | undefined;
  #subscription: Subscription | undefined;
  #closed = false;
  /** The reader's position at the last check; `#checks` counts the checks in which it has not moved. */
  #checkedAt = 0;
  #checks = 0;

  constructor(
    segments: () => readonly OpenSegment[],
    from: Lsn,
    onDelivery: (delivery: LogDelivery) => void,
    onClose: (reader: ChainReader) => void,
  ) {
    this.#segments = segments;
    this.#next = from;
    this.#onDelivery = onDelivery;
    this.#onClose = onClose;
  }

  /**
   * Called periodically. A sealed segment admits no new members, so a reader on a node that never joined the segment's
   * group, or was removed from it, would wait forever. After a while it gets a gap, provided that another member has
   * the state.
   */
  checkProgress(storedElsewhere: Lsn): void {
    const isWaiting = this.#next === this.#checkedAt;
    this.#checkedAt = this.#next;
    const { end } = this.#segment ?? {};
    const mayPass = end !== undefined && end > this.#next && storedElsewhere >= end - 1;
    this.#checks = isWaiting && mayPass ? this.#checks + 1 : 0;
    if (end === undefined || this.#checks < checksBeforeGap) return;
    this.#checks = 0;
    this.#subscription?.close();
    this.#next = end;
    this.#onDelivery({ type: "gap", trimmedUpTo: lsn(end - 1) });
    this.follow();
  }

  /** The position that this reader waits for. */
  get next(): Lsn {
    return this.#next;
  }

  close(): void {
    this.#closed = true;
    this.#subscription?.close();
    this.#onClose(this);
  }

  /** Subscribes to the segment that holds the next position, if the reader is not there already. */
  follow(): void {
    while (!this.#closed) {
      const segment = this.#segments().find(({ end }) => end === undefined || end > this.#next);
      if (segment === undefined || segment === this.#segment) return;
      this.#subscription?.close();
      this.#segment = segment;
      // The position was trimmed with its whole segment, or the segment has no replica on this node.
      const elsewhere = segment.isHere ? undefined : segment.end;
      const begin = elsewhere ?? segment.base;
      if (begin > this.#next) {
        this.#next = begin;
        this.#onDelivery({ type: "gap", trimmedUpTo: lsn(begin - 1) });
        if (this.#isClosed()) return;
      }
      if (elsewhere !== undefined) continue;
      // If the open segment has no replica on this node, wait: this node will have one in its successor.
      if (segment.isHere) this.#subscription = segment.read(this.#next, (delivery) => this.#deliver(delivery));
      return;
    }
  }

  #deliver(delivery: LogDelivery): void {
    const upTo = delivery.type === "gap" ? delivery.trimmedUpTo : delivery.first + delivery.records.length - 1;
    this.#next = lsn(upTo + 1);
    this.#onDelivery(delivery);
    if (this.#next === this.#segment?.end) this.follow();
  }

  /** A method, because a callback may have closed this reader and the compiler would assume that it did not. */
  #isClosed(): boolean {
    return this.#closed;
  }
}
