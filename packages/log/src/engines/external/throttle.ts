/**
 * Slows the appends of a node as its datastore fills up. Only a checkpoint lets a log be trimmed, and a fast writer would
 * otherwise fill the datastore before the upload of the next one ends.
 */
import type { Clock } from "@quipu/core";
import type { ExternalService } from "./service.ts";

/** The share of the room that appends may fill. The rest is for the next upload, which is never held back. */
const shareMax = 0.75;
/** Appends may go at the rate that would use up what is left of that share in this time. */
const fillMs = 20_000;
/** The lowest rate, 256 KiB a second. Deletions have to pass even if the checkpoints alone take all the room. */
const bytesPerMsMin = (256 * 1024) / 1000;
/** Appends may be this far ahead of the rate before they wait. */
const burstMs = 1_000;

/** A batch up to this size, some hundreds of additions, need not wait for the large ones of other logs. */
export const smallBytesMax: number = 16 * 1024;
/** The share of the rate at which small batches pass meanwhile. They count against the whole rate too. */
const smallShare = 0.5;

export class Throttle {
  readonly #service: Pick<ExternalService, "room">;
  readonly #clock: Pick<Clock, "monotonicMs">;
  readonly #all = new Pace();
  readonly #small = new Pace();

  constructor(service: Pick<ExternalService, "room">, clock: Pick<Clock, "monotonicMs">) {
    this.#service = service;
    this.#clock = clock;
  }

  /** Returns the time until a batch of this size may be sent. Always 0 for a service without a known limit. */
  waitMs(bytes: number): number {
    const { room } = this.#service;
    const nowMs = this.#clock.monotonicMs();
    const bytesPerMs =
      room === undefined ? Infinity : Math.max(bytesPerMsMin, (shareMax * room.bytesMax - room.usedBytes) / fillMs);
    const waitMs = this.#all.waitMs(nowMs, bytesPerMs);
    return bytes > smallBytesMax ? waitMs : Math.min(waitMs, this.#small.waitMs(nowMs, smallShare * bytesPerMs));
  }

  /** Counts a batch that is sent, right after `waitMs` returned 0 for this size. */
  count(bytes: number): void {
    this.#all.count(bytes);
    // What passes beyond the share is no debt, or a long run of small batches would close their lane for as long again.
    if (bytes <= smallBytesMax && this.#small.isOpen) this.#small.count(bytes);
  }
}

/** How far some appends are ahead of a rate. */
class Pace {
  /** The rate at the last call of `waitMs`. */
  #bytesPerMs = Infinity;
  /** The time at which that rate catches up with the appends so far. */
  #caughtUpMs = 0;
  /** True if the last call of `waitMs` returned 0. */
  isOpen = true;

  waitMs(nowMs: number, bytesPerMs: number): number {
    let aheadMs = Math.max(0, this.#caughtUpMs - nowMs);
    // A higher rate catches up sooner. A lower one applies only to later appends, or a single upload would stop all writes.
    if (bytesPerMs > this.#bytesPerMs) aheadMs *= this.#bytesPerMs / bytesPerMs;
    this.#bytesPerMs = bytesPerMs;
    this.#caughtUpMs = nowMs + aheadMs;
    const waitMs = Math.max(0, Math.floor(aheadMs - burstMs));
    this.isOpen = waitMs === 0;
    return waitMs;
  }

  count(bytes: number): void {
    this.#caughtUpMs += bytes / this.#bytesPerMs;
  }
}
