/** The operation that reads the windows of one key, and the part of SCAN that reads those of many. */
import { resultItems, stringOfBytes } from "@quipu/core";
import { slotCount } from "@quipu/routing";
import { keyFields, systemDatabase } from "@quipu/tables/common/codec-fields";
import { windowDatabaseOf } from "@quipu/tables/common/field-name";
import type { Database } from "@quipu/tables/common/keys";
import { requestStepsRange } from "@quipu/tables/common/limits";
import { array, failure, integer, outcomeBytes, type OutcomeValue, refusedName } from "@quipu/tables/common/outcome";
import { compareBytes } from "@quipu/tables/common/store-key";
import { wasEverKept } from "@quipu/tables/rules/kept-since";
import type { State } from "@quipu/tables/state";
import { positionEnd, positionOfCursor, scanCursor, slotOfCursor } from "@quipu/tables/storage/slot-lists";
import { entriesFrom } from "../access/slot-entries.ts";
import {
  describeWindows,
  holdsInClosed,
  type KeyWindows,
  rangeCodec,
  type WindowRange,
  windowsOf,
} from "../access/window-history.ts";
import { allowanceUsageOf, mayHaveUsage } from "../book/allowance-usage.ts";
import { globMatches, literalStart } from "../common/glob.ts";
import { define, oneKey } from "./kind.ts";

/** Q.WINDOWS: the result `keyWindows` of `resultFields`. */
const windows = define("windows", { ...keyFields, range: rangeCodec }).reads({
  opcode: 96,
  stepsMax: Infinity,
  on: "anything",
  keys: oneKey,
  evaluate(state, operation, _, nowMs) {
    if (operation.database >= systemDatabase) return failure("INVALID_ARGUMENT");
    const found = windowsOf(state, operation, operation.range, nowMs());
    return array(resultItems("keyWindows", describeWindows(found, holdsInClosed(state, [found]))));
  },
});

interface WindowScan {
  readonly database: Database;
  readonly cursor: number;
  readonly count: number;
  readonly pattern: Uint8Array | null;
  readonly of?: string;
}

/**
 * The steps after which a page ends, whatever its COUNT: about 5 ms. The last key may take more, and the lowest limit of
 * a request leaves room for that.
 */
const pageStepsMax = requestStepsRange.min / 2;
/** Steps to look into a slot, which may be empty. */
const slotSteps = 2;
/** The most keys of one slot that are put in order at once. */
const slicedKeysMax = 64;

/**
 * Q.WINDOWSCAN: array [next cursor, array of `keyWindows`]. It walks the counters and the lists of closed windows together,
 * so it finds a key even if its window closes during the scan. A scan of `usage` has an `allowanceUsage` for each key.
 */
export function scanWindows(
  state: State,
  scan: WindowScan,
  range: WindowRange,
  bytesMax: number,
  nowMs: number,
): OutcomeValue {
  const [{ budget }, { database, cursor, count, pattern }] = [state, scan];
  if (database >= systemDatabase) return failure("INVALID_ARGUMENT");
  const isUsage = scan.of === "usage";
  if (cursor === 0 && !isUsage) {
    // An empty result would look like a month without usage.
    const [{ keptSince }, prefix] = [state.counters.rules, literalStart(pattern)];
    budget.spend(keptSince.length + prefix.length);
    if (!wasEverKept(keptSince, database, prefix))
      return failure("INVALID_ARGUMENT", { type: "neverKept", prefix: refusedName(prefix) });
  }
  const [found, stepsBefore] = [[] as OutcomeValue[], budget.left];
  let [slot, position, seen] = [slotOfCursor(cursor), positionOfCursor(cursor), 0];
  const hasSteps = (): boolean => stepsBefore - budget.left < pageStepsMax;
  const isWanted = isUsage ? (id: number): boolean => mayHaveUsage(state, database, id) : undefined;
  while (slot < slotCount && seen < Math.max(1, count) && hasSteps()) {
    budget.spend(slotSteps);
    const isEmpty = state.keysInSlot(database, slot) + state.keysInSlot(windowDatabaseOf(database), slot) === 0;
    const slice = isEmpty ? noKeys : keysFrom(state, database, slot, position, isWanted);
    const { keys } = slice;
    let { end } = slice;
    seen += keys.length;
    const inSlot: KeyWindows[] = [];
    for (const [at, { key, position: next }] of keys.entries()) {
      // A cursor cannot separate keys with the same position.
      if (!hasSteps() && next > (keys[at - 1]?.position ?? next)) {
        end = next;
        break;
      }
      if (pattern !== null && !globMatches(pattern, key, budget)) continue;
      if (isUsage) found.push(...allowanceUsageOf(state, { database, key }, range));
      else inSlot.push(windowsOf(state, { database, key }, range, nowMs));
    }
    for (const own of inSlot.sort((left, right) => compareBytes(left.key, right.key)))
      if (own.windows.length > 0) found.push(array(resultItems("keyWindows", describeWindows(own))));
    if (end === positionEnd) slot++;
    position = end % positionEnd;
  }
  const outcome = array([integer(slot >= slotCount ? 0 : scanCursor(slot, position)), array(found)]);
  return outcomeBytes(outcome) > bytesMax ? failure("VALUE_TOO_LARGE") : outcome;
}

interface Slice {
  /** In the order of their positions. */
  readonly keys: readonly { readonly key: Uint8Array; readonly position: number }[];
  /** The position after them. */
  readonly end: number;
}

const noKeys: Slice = { keys: [], end: positionEnd };

/** Returns the next keys of a slot that exist or have closed windows. */
function keysFrom(
  state: State,
  database: number,
  slot: number,
  start: number,
  isWanted?: (id: number) => boolean,
): Slice {
  const room = { keys: slicedKeysMax, bytes: 64 * 1024 };
  const { entries, end } = entriesFrom(
    state,
    [database, windowDatabaseOf(database)],
    slot,
    start,
    room,
    undefined,
    isWanted,
  );
  const keys = new Map(entries.map((entry) => [stringOfBytes(entry.key), entry]));
  return { keys: [...keys.values()].sort((left, right) => left.position - right.position), end };
}

export const windowKinds = [windows];
