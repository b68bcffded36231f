/** HSCAN: array [next cursor (integer, 0 = done), array of fields, or of fields and values in turn]. */
import { codec } from "@quipu/core";
import { listSteps, lookSteps, pageOf, slotPageKeys } from "../access/key-search.ts";
import { findForRead } from "../access/overdue.ts";
import { SortedFields } from "../access/sorted-fields.ts";
import { bytesOrNull, keyFields } from "../common/codec-fields.ts";
import { globMatches } from "../common/glob.ts";
import type { KeyName } from "../common/keys.ts";
import type { OutcomeValue } from "../common/outcome.ts";
import { array, bytes, failure, integer, itemBytes, valueOutcome, zero } from "../common/outcomes.ts";
import { positionEnd } from "../storage/slot-lists.ts";
import { oneKey, type ReadKind } from "./kind.ts";
import { pageBytesMax } from "./scan.ts";

export interface ScanFields extends KeyName {
  readonly type: "scanFields";
  /** The position of the next field: see {@link SlotLists}. */
  readonly cursor: number;
  readonly count: number;
  readonly pattern: Uint8Array | null;
  readonly withValues: boolean;
}

export const scanFields: ReadKind<ScanFields> = {
  opcode: 102,
  level: 1,
  mode: "read",
  stepsMax: Infinity,
  on: "hashes",
  keys: oneKey,
  encoding: { ...keyFields, cursor: codec.varint, count: codec.varint, pattern: bytesOrNull, withValues: codec.flag },
  evaluate(state, { database, key, cursor, count, pattern, withValues }, bytesMax) {
    const { counters, budget } = state;
    const id = findForRead(state, database, key);
    if (id < 0 || cursor >= positionEnd) return array([zero, array([])]);
    const { fields } = counters;
    // A small hash comes as a whole, as in Redis.
    const room = { keys: Math.max(slotPageKeys, count), bytes: Math.min(bytesMax, pageBytesMax), isEmpty: true };
    budget.spend(Math.min(room.keys, fields.count(id)) * (lookSteps + listSteps));
    const { ids, end } = pageOf(state, fields.lists, fields.listOf(id), cursor, room);
    const sorted = new SortedFields(counters, Int32Array.from(ids), key.length);
    const items: OutcomeValue[] = [];
    let bytesLeft = bytesMax;
    for (let index = 0; index < sorted.length; index++) {
      const field = sorted.name(index);
      budget.spend(field.length >> 5);
      if (pattern !== null && !globMatches(pattern, field, budget)) continue;
      const each = sorted.id(index);
      bytesLeft -= itemBytes + field.length + (withValues ? itemBytes + counters.textBytes(each) : 0);
      if (bytesLeft < 0) return failure("VALUE_TOO_LARGE");
      items.push(bytes(field));
      if (withValues) items.push(valueOutcome(counters.value(each)));
    }
    return array([integer(end >= positionEnd ? 0 : end), array(items)]);
  },
};
