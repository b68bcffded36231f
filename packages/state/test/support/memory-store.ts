/** A store in memory and a checkpointer that can stop anywhere: each checkpoint is one atomic batch. */
import { type Lsn, lsn } from "@quipu/core";
import { bytesOf, textOf } from "@quipu/state/testing";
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
  #batch: (readonly [key: string, value: Uint8Array | undefined])[] = [];

  entries(): Entry[] {
    return [...this.#stored.keys()]
      .sort()
      .map((key) => ({ key: bytesOf(key), value: this.#stored.get(key) as Uint8Array }));
  }

  /** Performs an action, unless it makes no sense in the current state. */
  act(machine: CounterMachine, action: Action, count: number): void {
    switch (action) {
      case "freeze":
        this.#frozen ??= machine.freezeChanges();
        return;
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

  #slice(count: number): boolean {
    return (
      this.#frozen?.next(count, {
        put: (key, value) => this.#batch.push([textOf(key), value.slice()]),
        delete: (key) => this.#batch.push([textOf(key), undefined]),
      }) ?? false
    );
  }

  #commit(): void {
    if (this.#frozen === undefined) return;
    for (const [key, value] of this.#batch) {
      if (value === undefined) this.#stored.delete(key);
      else this.#stored.set(key, value);
    }
    this.position = this.#frozen.position;
    this.#frozen.release();
    this.#forget();
  }

  #forget(): void {
    this.#frozen = undefined;
    this.#batch = [];
  }
}
