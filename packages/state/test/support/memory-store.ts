/** A store in memory and a checkpointer that can stop anywhere: each checkpoint is atomic. */
import { ByteWriter, type Lsn, lsn } from "@quipu/core";
import { bytesOf, textOf } from "@quipu/state/testing";
import { eachEntry, type EntryCursor } from "@quipu/tables/common/store-entry";
import { endOf, isRetainedPrefix } from "@quipu/tables/retained/retained-entry";
import type { FrozenChanges } from "../../src/machine/checkpoint.ts";
import { CounterMachine } from "../../src/machine/machine.ts";
import { refusalRetentionMs } from "./harness.ts";

export interface Entry {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
}

export function restoreFrom(entries: Iterable<Entry>, from: "store" | "snapshot" = "store"): CounterMachine {
  const machine = new CounterMachine({ idempotencyRefusalRetentionMs: refusalRetentionMs });
  for (const { key, value } of entries) machine.loadEntry(key.slice(), value.slice());
  machine.finishLoad(from);
  return machine;
}

/**
 * An action of the checkpointer. "fail": all entries were handed over, but the batch could not be written. "crash": the
 * writing process is gone.
 */
export type Action = "freeze" | "slice" | "finish" | "give up" | "fail" | "crash" | "nothing";

export class MemoryStore {
  readonly #stored = new Map<string, Uint8Array>();
  /** Applied position of what is stored. */
  position: Lsn = lsn(0);
  #frozen: FrozenChanges | undefined;
  readonly #batch = new ByteWriter();
  /** Tells if the frozen state needs a retained entry. */
  #needs: (entry: EntryCursor) => boolean = () => true;

  entries(): Entry[] {
    return [...this.#stored.keys()]
      .sort()
      .map((key) => ({ key: bytesOf(key), value: this.#stored.get(key) as Uint8Array }));
  }

  /** Performs an action, unless it makes no sense in the current state. */
  act(machine: CounterMachine, action: Action, count: number): void {
    switch (action) {
      case "freeze":
        return this.#freeze(machine);
      case "slice":
        if (!this.#slice(count)) this.#commit();
        return;
      case "finish":
        while (this.#slice(count));
        return this.#commit();
      case "give up":
        this.#frozen?.release(false);
        return this.#forget();
      case "fail":
        while (this.#slice(count));
        this.#frozen?.release(false);
        return this.#forget();
      case "crash":
        return this.#forget();
      default:
        return;
    }
  }

  #freeze(machine: CounterMachine): void {
    if (this.#frozen !== undefined) return;
    const [{ nowMs }, { slots }] = [machine.retained, machine];
    this.#frozen = machine.freezeChanges();
    this.#needs = (entry) => endOf(entry) > nowMs && slots?.has(entry.slot) !== false;
  }

  #slice(count: number): boolean {
    return this.#frozen?.next(count, this.#batch) ?? false;
  }

  #commit(): void {
    if (this.#frozen === undefined) return;
    if (this.#frozen.isWhole) this.#stored.clear();
    // The machine gets no files, so its memtables always have all retained entries.
    for (const key of this.#stored.keys()) if (isRetainedPrefix(key.charCodeAt(0))) this.#stored.delete(key);
    for (const { bytes } of this.#frozen.memtables) this.#batch.raw(bytes);
    eachEntry(this.#batch.bytes(), (entry) => {
      const isGone = entry.isDeletion || (isRetainedPrefix(entry.prefix) && !this.#needs(entry));
      if (isGone) this.#stored.delete(textOf(entry.key));
      else this.#stored.set(textOf(entry.key), entry.value.slice());
    });
    this.position = this.#frozen.position;
    this.#frozen.release();
    this.#forget();
  }

  #forget(): void {
    this.#frozen = undefined;
    this.#batch.reset();
  }
}
