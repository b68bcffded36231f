/**
 * The times at which holds end, or are forgotten. Nearly always that is one moment in log time. A hold that is opened
 * or extended while log time is behind the clock has a {@link Deadline} of two times instead, so that it ends on time
 * whether that clock is right or wrong (docs/design/state-machine.md#clocks).
 */
import type { ByteReader, ByteWriter } from "@quipu/core";
import { adjusted, type Deadline, deadlineIn, isReached, laterOf, type Now } from "../common/deadline.ts";
import type { ContentHash } from "../common/hash.ts";
import { ExpiryHeap, type KeyOrder } from "../storage/expiry-heap.ts";

export interface HoldEnd extends Deadline {
  /**
   * The longest lifetime that the hold was given. If the clock says that more is left, the clock has gone backwards.
   */
  readonly lifetimeMs: number;
}

/** Returns the end of a hold that lasts `lifetimeMs` from `now`. */
export function endIn(lifetimeMs: number, now: Now): HoldEnd {
  return { lifetimeMs, ...deadlineIn(lifetimeMs, now) };
}

/** Returns an end at one moment in log time. */
export function endAt(logTimeMs: number): HoldEnd {
  return { logTimeMs, clockMs: logTimeMs, lifetimeMs: 0 };
}

export class HoldEnds {
  /** The log time of each end, except those in `ofParts`. */
  readonly expiry: ExpiryHeap;
  /** The open parts with one time. They only wait for their primary entry when it has come. */
  readonly ofParts: ExpiryHeap;
  readonly #isPart: (id: number) => boolean;
  /** The ends that have two times. */
  readonly #byClock = new Map<number, HoldEnd>();

  constructor(order: KeyOrder, isPart: (id: number) => boolean) {
    this.expiry = new ExpiryHeap(order);
    this.ofParts = new ExpiryHeap(order);
    this.#isPart = isPart;
  }

  timeOf(id: number): number {
    return Math.max(this.expiry.timeOf(id), this.ofParts.timeOf(id));
  }

  hasTwoTimes(id: number): boolean {
    return this.#byClock.size > 0 && this.#byClock.has(id);
  }

  of(id: number): HoldEnd {
    return this.#byClock.get(id) ?? endAt(this.timeOf(id));
  }

  /** Returns the end that is reported to clients. */
  clockMs(id: number): number {
    return this.hasTwoTimes(id) ? this.of(id).clockMs : this.timeOf(id);
  }

  /** Returns the later of the current end and `wanted`. */
  extended(id: number, wanted: HoldEnd): HoldEnd {
    const present = this.of(id);
    return { ...laterOf(present, wanted), lifetimeMs: Math.max(present.lifetimeMs, wanted.lifetimeMs) };
  }

  /**
   * Revises an end with two times whose log time has come. Returns an end in the past if it is reached, otherwise the
   * next time to check it.
   */
  revised(id: number, now: Now): HoldEnd {
    const end = this.of(id);
    if (isReached(end, now)) return endAt(Math.min(end.clockMs, now.logTimeMs));
    return { ...end, ...adjusted(end, end.lifetimeMs, now) };
  }

  set(id: number, end: HoldEnd): void {
    if (end.clockMs > end.logTimeMs) this.#byClock.set(id, end);
    else if (this.#byClock.size > 0) this.#byClock.delete(id);
    const waits = this.#isPart(id) && !this.hasTwoTimes(id);
    (waits ? this.expiry : this.ofParts).remove(id);
    (waits ? this.ofParts : this.expiry).set(id, end.logTimeMs);
  }

  remove(id: number): void {
    if (this.#byClock.size > 0) this.#byClock.delete(id);
    this.expiry.remove(id);
    this.ofParts.remove(id);
  }

  hash(id: number, hash: ContentHash): void {
    hash.double(this.timeOf(id));
    if (!this.hasTwoTimes(id)) return;
    hash.double(this.of(id).clockMs);
    hash.double(this.of(id).lifetimeMs);
  }
}

export function postponed({ logTimeMs, clockMs, lifetimeMs }: HoldEnd, byMs: number): HoldEnd {
  return { logTimeMs: logTimeMs + byMs, clockMs: clockMs + byMs, lifetimeMs };
}

export function writeHoldEnd(writer: ByteWriter, { logTimeMs, clockMs, lifetimeMs }: HoldEnd): void {
  writer.varint(logTimeMs);
  if (clockMs <= logTimeMs) return;
  writer.varint(clockMs);
  writer.varint(lifetimeMs);
}

/** Reads what {@link writeHoldEnd} has written. */
export function readHoldEnd(reader: ByteReader, hasTwoTimes: boolean): HoldEnd {
  const logTimeMs = reader.varint();
  return hasTwoTimes ? { logTimeMs, clockMs: reader.varint(), lifetimeMs: reader.varint() } : endAt(logTimeMs);
}
