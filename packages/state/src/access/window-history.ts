/** Lists the windows of keys under KEEP: the closed ones, and the one that is open (docs/design/books.md#closed-windows). */
import { type Codec, codec, resultItems, stringOfBytes, tableWalkSteps } from "@quipu/core";
import { version2Level } from "@quipu/tables/common/feature-level";
import { type KeyName, type Position, positionText } from "@quipu/tables/common/keys";
import { array, bytes, integer, nil, type OutcomeValue, textOutcome } from "@quipu/tables/common/outcome";
import { compareBytes } from "@quipu/tables/common/store-key";
import { type ClosedWindow, startingAfter } from "@quipu/tables/counters/closed-windows";
import { idOfPart, portionsOf } from "@quipu/tables/holds/hold";
import { keptSinceMs } from "@quipu/tables/rules/kept-since";
import type { State } from "@quipu/tables/state";
import { closedWindowsForRead, findForRead } from "./overdue.ts";
import { spendOnOthers } from "./steps.ts";

/** Selects the windows that end after `afterMs`, and no later than `untilMs`. So ranges that touch share no window. */
export interface WindowRange {
  readonly afterMs: number;
  readonly untilMs: number;
}

export const allWindows: WindowRange = { afterMs: 0, untilMs: Number.MAX_SAFE_INTEGER };

export const rangeCodec: Codec<WindowRange> = codec.struct<WindowRange>({
  afterMs: codec.varint,
  untilMs: codec.varint,
});

interface ListedWindow extends Omit<ClosedWindow, "untilMs"> {
  readonly state: "open" | "closed" | "final";
  /** The number of open holds in it. */
  readonly holds: number;
}

export interface KeyWindows extends KeyName {
  readonly sinceMs: number | null;
  readonly windows: readonly ListedWindow[];
}

const stateWords = { open: textOutcome("open"), closed: textOutcome("closed"), final: textOutcome("final") };

/** Steps to look a key up, and to put a window into a reply. */
const keySteps = 40;
const windowSteps = 20;

/** Returns the windows of a key in the range, and since when they are complete. Throws OutOfSteps. */
export function windowsOf(state: State, { database, key }: KeyName, range: WindowRange, nowMs: number): KeyWindows {
  const name = { database, key };
  return { database, key, windows: listWindows(state, name, range), sinceMs: sinceMsOf(state, name, nowMs) };
}

/** Returns the windows of a key in the range, the oldest first. Throws OutOfSteps. */
export function listWindows(state: State, { database, key }: KeyName, range: WindowRange): readonly ListedWindow[] {
  const [{ counters, logTimeMs, budget }, name] = [state, { database, key }];
  budget.spend(keySteps + counters.rules.keptSince.length + (counters.windows.bytesOf(name) >> 3));
  const stored = closedWindowsForRead(state, name);
  const windows: ListedWindow[] = [];
  // The fields are named one by one, because spreading objects was much of the time of a large scan.
  const list = (
    { startMs, endMs, used, limit, mark }: ClosedWindow,
    holds: number,
    listedAs: ListedWindow["state"],
  ): void => {
    if (endMs > range.afterMs && endMs <= range.untilMs)
      windows.push({ startMs, endMs, used, limit, mark, holds, state: listedAs });
  };
  for (const [at, window] of stored.entries()) {
    const holds = counters.windows.holdsIn(name, window);
    if (window.used !== 0 || holds > 0)
      list(startingAfter(window, stored[at - 1], logTimeMs), holds, holds > 0 ? "closed" : "final");
  }
  const id = findForRead(state, database, key);
  if (id >= 0 && counters.windows.isKept(id)) {
    const window = startingAfter(counters.windows.windowOf(id), stored.at(-1), logTimeMs);
    const holds = counters.held.holdsByMark(id);
    // Its counter may outlast it for a moment, if a transaction is about to add to it.
    if (window.used !== 0 || holds > 0) list(window, holds, window.endMs > logTimeMs ? "open" : "closed");
  }
  budget.spend(windows.length * windowSteps);
  return windows;
}

/** Returns the time after which every window of the key that has ended with use is still there. Null without KEEP. */
function sinceMsOf({ counters: { rules } }: State, { database, key }: KeyName, nowMs: number): number | null {
  const { keep, times } = rules.inherited(database, key);
  if (keep === null || times === null) return null;
  return Math.max(keptSinceMs(rules.keptSince, database, key), times.before(nowMs, keep));
}

/** The ids of holds, by {@link textOfWindow}. */
export type HoldIds = ReadonlyMap<string, readonly Uint8Array[]>;

const textOfWindow = (key: Uint8Array, { lsn, index }: Position): string =>
  `${positionText(lsn, index)} ${stringOfBytes(key)}`;

/** The most ids for one window. */
const namedHoldsMax = 10;
/** The most bytes of holds that a read decodes to find them: those of some ten thousand jobs. */
const searchedBytesMax = 2 * 1024 * 1024;

const awaitsHolds = ({ state, holds }: ListedWindow): boolean => state === "closed" && holds > 0;

/** Finds the holds that keep closed windows from becoming final. Finds none if they are too many. Throws OutOfSteps. */
export function holdsInClosed(state: State, keys: readonly KeyWindows[]): HoldIds {
  const { holds } = state;
  const held = keys
    .map((each) => ({ ...each, windows: each.windows.filter(awaitsHolds) }))
    .filter(({ windows }) => windows.length > 0);
  const found = new Map<string, Uint8Array[]>();
  for (const { key, windows } of held)
    for (const { mark } of windows) found.set(textOfWindow(key, mark as Position), []);
  if (found.size === 0) return found;
  const candidates = state.featureLevel < version2Level ? searchHolds(state, held) : lookUpHolds(state, held);
  const size = candidates.reduce((sum, id) => sum + holds.contentBytes(id), 0);
  if (size > searchedBytesMax) return found;
  spendOnOthers(state, size >> 3);
  for (const id of candidates) {
    for (const amount of holds.content(id).amounts) {
      const marks = portionsOf(amount).flatMap(({ mark, delta }) =>
        mark === null || (delta === 0 && amount.stream !== null) ? [] : mark,
      );
      for (const text of new Set(marks.map((mark) => textOfWindow(amount.key, mark))))
        found.get(text)?.push(idOfPart(holds.name(id)) ?? holds.name(id));
    }
  }
  for (const ids of found.values()) ids.sort(compareBytes).splice(namedHoldsMax);
  return found;
}

/** Returns the open holds in these windows, and rarely others. Throws OutOfSteps. */
function lookUpHolds(state: State, keys: readonly KeyWindows[]): readonly number[] {
  const { holds } = state;
  const ids = new Set<number>();
  for (const { database, key, windows } of keys) {
    for (const { mark } of windows)
      for (const id of holds.byMark.of(key, mark as Position))
        if (holds.isOpen(id) && holds.database(id) === database) ids.add(id);
  }
  spendOnOthers(state, ids.size);
  return [...ids];
}

/** Returns all open holds of the shard that may be in these windows. The replies and steps of version 1.0 depend on them. */
function searchHolds(state: State, keys: readonly KeyWindows[]): readonly number[] {
  const { holds } = state;
  const untilMs = keys.flatMap(({ windows }) => windows).reduce((latest, { endMs }) => Math.max(latest, endMs), -1);
  // Together, the filters of many keys let nearly every hold pass.
  const filters = keys.length > 4 ? [() => true] : keys.map(({ key }) => holds.summaries.filter(key, null));
  spendOnOthers(state, tableWalkSteps + (holds.size >> 2));
  const candidates: number[] = [];
  for (let id = 0, { idLimit } = holds; id < idLimit; id++) {
    if (holds.openedAtMs(id) > untilMs || !holds.isOpen(id) || holds.database(id) !== keys[0]?.database) continue;
    if (filters.some((passes) => passes(id))) candidates.push(id);
  }
  return candidates;
}

/** Returns the fields `keyWindows` of `resultFields`. */
export function describeWindows(
  { key, sinceMs, windows }: KeyWindows,
  holdIds?: HoldIds,
): Readonly<Record<"key" | "sinceMs" | "windows", OutcomeValue>> {
  const describe = ({ startMs, endMs, used, limit, state, holds, mark }: ListedWindow): OutcomeValue => {
    const items = resultItems("listedWindow", {
      startMs: integer(startMs),
      endMs: integer(endMs),
      used: integer(used),
      limit: limit === null ? nil : integer(limit),
      state: stateWords[state],
      holds: integer(holds),
    });
    const ids = mark === null ? undefined : holdIds?.get(textOfWindow(key, mark));
    return array(ids === undefined ? items : [...items, ...ids.map(bytes)]);
  };
  return {
    key: bytes(key.slice()),
    sinceMs: sinceMs === null ? nil : integer(sinceMs),
    windows: array(windows.map(describe)),
  };
}
