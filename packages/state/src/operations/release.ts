/**
 * Q.RELEASE: gives back the amounts of a hold and ends it for good, so that an expired hold can no longer be settled
 * late. integer, the number of counters that got something back | error.
 */
import { codec } from "@quipu/core";
import { keyFields } from "../common/codec-fields.ts";
import type { KeyName } from "../common/keys.ts";
import { failure, integer } from "../common/outcomes.ts";
import {
  endedHold,
  findHold,
  forbiddenHold,
  isTooWideForBatch,
  type MayBeInBatch,
  spendOnHold,
  spreadHold,
  unknownHold,
} from "../holds/known-hold.ts";
import { type LimitedToWritable, mayChangeAll, writableFields } from "../holds/writable.ts";
import { holdExpired, holdReleased, partsOf } from "../tables/holds/hold.ts";
import { oneKey, type WriteKind } from "./kind.ts";

/** Releases a hold. `key` is the id of the hold. */
export interface Release extends KeyName, LimitedToWritable, MayBeInBatch {
  readonly type: "release";
  /** The number of parts of the hold that get the same command in the same transaction. */
  readonly parts: number;
}

export const release: WriteKind<Release> = {
  opcode: 42,
  level: 1,
  mode: "write",
  on: "anything",
  keys: oneKey,
  growsOnly: () => true,
  encoding: { ...keyFields, parts: codec.varint, ...writableFields },
  apply(state, operation) {
    const { database, key, parts } = operation;
    const { holds } = state;
    const id = findHold(state, database, key);
    if (id < 0) return unknownHold(key);
    const isOpen = holds.isOpen(id);
    if (!isOpen && holds.state(id) !== holdExpired) return endedHold(state, id);
    spendOnHold(state, id);
    if (!mayChangeAll(state, id, operation)) return forbiddenHold(key);
    const { amounts, spread } = holds.content(id);
    if (isTooWideForBatch(state, id, operation)) return failure("CROSS_SLOT");
    if (partsOf(spread) !== parts) return spreadHold(key);
    // A counter that was removed meanwhile gets nothing back.
    const count = isOpen ? holds.giveBack(id, amounts) : 0;
    holds.close(id, holdReleased, state.clockMs);
    return integer(count);
  },
};
