/**
 * Holds that were settled or released. Only their ids are remembered, so that a repeated request is recognized. They
 * are retained entries with the name `database + 1 | id`, and their state as the payload.
 */
import { ByteWriter } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { closedHoldPrefix } from "../retained/retained-entry.ts";
import type { RetainedTable } from "../retained/retained-table.ts";
import type { HoldState } from "./hold.ts";

export interface ClosedHold {
  readonly state: HoldState;
  readonly endedAtMs: number;
}

export class ClosedHolds {
  readonly #table: RetainedTable;
  readonly #retentionMs: number;
  readonly #name = new ByteWriter(64);
  readonly #payload = new ByteWriter(1);

  constructor(table: RetainedTable, retentionMs: number) {
    this.#table = table;
    this.#retentionMs = retentionMs;
  }

  find(database: number, id: Uint8Array): ClosedHold | undefined {
    const name = this.#name;
    name.reset();
    // A name that begins with 0 would look as if it had an owner.
    name.u8(database + 1);
    name.raw(id);
    const found = this.#table.find(closedHoldPrefix, keySlot(id), name.buffer, 0, name.length);
    return found && { state: found.payload.u8() as HoldState, endedAtMs: found.endMs - this.#retentionMs };
  }

  add(database: number, id: Uint8Array, { state, endedAtMs }: ClosedHold): void {
    // A split can give a hold a part with the name of a closed one, and the later entry must not end first.
    const endMs = Math.max(endedAtMs, this.find(database, id)?.endedAtMs ?? 0) + this.#retentionMs;
    this.#payload.reset();
    this.#payload.u8(state);
    this.#table.add(closedHoldPrefix, keySlot(id), this.#name.buffer, 0, this.#name.length, endMs, 0, this.#payload);
  }
}
