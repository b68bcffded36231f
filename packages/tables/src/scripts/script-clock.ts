/**
 * The microseconds of `TIME` in scripts. Log time has only milliseconds, but sliding windows use the time as a unique
 * member. So each script that asks gets a later time than all earlier scripts on the slots of its keys. Slots count
 * separately, because the history of a key replays only its slot.
 */
import { type ByteReader, type ByteWriter, DecodeError } from "@quipu/core";
import { keySlot, slotCount } from "@quipu/routing";

export class ScriptClock {
  /** By slot: the last time that a script got, in µs since 1970. Times before log time are no part of the state. */
  readonly #lastUs = new Map<number, number>();
  #latestUs = 0;

  /** Returns the last time on the slots of these keys, or 0 if it is before the millisecond `nowMs`. */
  lastUs(keys: readonly Uint8Array[], nowMs: number): number {
    let lastUs = 0;
    if (this.#lastUs.size > 0) for (const key of keys) lastUs = Math.max(lastUs, this.#lastUs.get(keySlot(key)) ?? 0);
    return lastUs >= nowMs * 1_000 ? lastUs : 0;
  }

  /** Drops the times before log time, now and then. A map with all slots would cost each script a cache miss. */
  forgetPast(logTimeMs: number): void {
    if (this.#lastUs.size >= 64 && this.#latestUs < logTimeMs * 1_000) this.#lastUs.clear();
  }

  /** Notes that a script on these keys has got this time. 0 stands for none. */
  advance(keys: readonly Uint8Array[], timeUs: number): void {
    if (timeUs > 0) for (const key of keys) this.#advanceSlot(keySlot(key), timeUs);
  }

  #advanceSlot(slot: number, timeUs: number): void {
    this.#latestUs = Math.max(this.#latestUs, timeUs);
    if (timeUs > (this.#lastUs.get(slot) ?? 0)) this.#lastUs.set(slot, timeUs);
  }

  /** Returns the times that log time has not passed, ordered by slot. */
  entries(logTimeMs: number): readonly (readonly [slot: number, timeUs: number])[] {
    for (const [slot, timeUs] of this.#lastUs) if (timeUs < logTimeMs * 1_000) this.#lastUs.delete(slot);
    return [...this.#lastUs].sort(([left], [right]) => left - right);
  }

  write(writer: ByteWriter, logTimeMs: number): void {
    const entries = this.entries(logTimeMs);
    writer.varint(entries.length);
    for (const [slot, timeUs] of entries) {
      writer.varint(slot);
      writer.f64(timeUs);
    }
  }

  /** Throws DecodeError. */
  static read(reader: ByteReader): ScriptClock {
    const clock = new ScriptClock();
    for (let count = reader.varint(); count > 0; count--) {
      const slot = reader.varint();
      if (slot >= slotCount) throw new DecodeError(`slot ${slot}`);
      clock.#advanceSlot(slot, reader.f64());
    }
    return clock;
  }

  merge(other: ScriptClock): void {
    for (const [slot, timeUs] of other.#lastUs) this.#advanceSlot(slot, timeUs);
  }
}
