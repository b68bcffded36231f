/** RANDOMKEY: bytes | nil; `choice` is a random unsigned 32-bit integer drawn by the caller. */
import { codec } from "@quipu/core";
import { slotCount } from "@quipu/routing";
import { listSteps, pageOf, slotPageKeys } from "../access/key-search.ts";
import { isOverdue } from "../access/overdue.ts";
import { databaseCodec } from "../common/codec-fields.ts";
import type { Database } from "../common/keys.ts";
import type { OutcomeValue } from "../common/outcome.ts";
import { bytes, nil } from "../common/outcomes.ts";
import { sortBytes } from "../common/sort-bytes.ts";
import type { SlotLists } from "../storage/slot-lists.ts";
import type { State } from "../tables/state.ts";
import type { ReadKind } from "./kind.ts";

export interface RandomKey {
  readonly type: "randomKey";
  readonly database: Database;
  readonly choice: number;
}

/** The most slots that are tried while all their keys have expired. Redis tries as often. */
const randomKeyTriesMax = 100;

export const randomKey: ReadKind<RandomKey> = {
  opcode: 72,
  level: 1,
  mode: "read",
  stepsMax: Infinity,
  keys: null,
  encoding: { database: databaseCodec, choice: codec.u32 },
  evaluate: anyKey,
};

/** The low bits choose a slot, the others a key of the first slot from there that has one. */
function anyKey(state: State, { database, choice }: RandomKey): OutcomeValue {
  const lists = state.counters.slotLists(database);
  if (lists === undefined || state.counters.databaseSize(database) === 0) return nil;
  const rest = Math.floor(choice / slotCount);
  let slot = choice % slotCount;
  for (let tries = 0; tries < randomKeyTriesMax; tries++) {
    let passed = 0;
    for (; lists.sizeOf(slot) === 0; passed++) slot = (slot + 1) % slotCount;
    state.budget.spend((passed >> 3) + Math.min(lists.sizeOf(slot), slotPageKeys) * listSteps);
    const isLarge = lists.sizeOf(slot) > slotPageKeys;
    const ids = isLarge ? firstFrom(state, lists, slot, rest * slotCount) : lists.idsOf(slot);
    const present = state.hasOverdue ? ids.filter((id) => !isOverdue(state, id)) : ids;
    state.budget.spend(present.reduce((sum, id) => sum + (state.counters.keyLength(id) >> 5), 0));
    const keys = sortBytes(present.map((id) => state.counters.key(id)));
    if (keys.length > 0) return bytes(keys[rest % keys.length] as Uint8Array);
    slot = (slot + 1) % slotCount;
  }
  return nil;
}

/**
 * The keys at the first position from `start` on that has any. Sorting all keys of a large slot would take too long.
 */
function firstFrom(state: State, lists: SlotLists, slot: number, start: number): readonly number[] {
  const { ids } = pageOf(state, lists, slot, start, { keys: 1, bytes: Infinity, isEmpty: true });
  return ids.length > 0 ? ids : firstFrom(state, lists, slot, 0);
}
