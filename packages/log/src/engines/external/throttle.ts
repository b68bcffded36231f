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

export class Throttle {
  readonly #service: Pick<ExternalService, "room">;
  readonly #clock: Pick<Clock, "monotonicMs">;
  /** The rate at the last call of `waitMs`. */
  #bytesPerMs = Infinity;
  /** The time at which that rate catches up with the appends so far. */
  #caughtUpMs = 0;

  constructor(service: Pick<ExternalService, "room">, clock: Pick<Clock, "monotonicMs">) {
    this.#service = service;
    this.#clock = clock;
  }

  /** Returns the time until the next batch may be sent. Always 0 for a service without a known limit. */
  waitMs(): number {
    const { room } = this.#service;
    const nowMs = this.#clock.monotonicMs();
    const bytesPerMs =
      room === undefined ? Infinity : Math.max(bytesPerMsMin, (shareMax * room.bytesMax - room.usedBytes) / fillMs);
    let aheadMs = Math.max(0, this.#caughtUpMs - nowMs);
    // A higher rate catches up sooner. A lower one applies only to later appends, or a single upload would stop all writes.
    if (bytesPerMs > this.#bytesPerMs) aheadMs *= this.#bytesPerMs / bytesPerMs;
    this.#bytesPerMs = bytesPerMs;
    this.#caughtUpMs = nowMs + aheadMs;
    return Math.max(0, Math.floor(aheadMs - burstMs));
  }

  /** Counts a batch that is sent, right after `waitMs` returned 0. */
  count(bytes: number): void {
    this.#caughtUpMs += bytes / this.#bytesPerMs;
  }
}
