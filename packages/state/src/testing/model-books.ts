/** A naive model of closed windows, and the two equations that the books must satisfy after every command. */
import { invariant } from "@quipu/core";
import { isSameWindow } from "@quipu/tables/rules/window";
import type { WindowRange } from "../access/window-history.ts";
import type { Operation } from "../operations/operations.ts";
import { type ModelHold, type ModelPortion } from "./model-held.ts";
import { ruled } from "./model-rules.ts";
import type { Counter } from "./model-counter.ts";
import { type ModelState, type ModelWindow, namesIn, slotOf } from "./model-state.ts";
import { array, error, type Expected, integer, nil, text } from "./replies.ts";
import { textOf } from "./text.ts";

/** Throws if a grant or the usage of a key does not add up. */
export function checkBooks(state: ModelState): void {
  for (const { key, grants = [] } of state.counters.values()) {
    for (const { id, amount, pending, left, spent, expired, revoked } of grants) {
      const parts = [pending, left, spent, expired, revoked];
      const addsUp = parts.every((each) => each >= 0n) && parts.reduce((sum, each) => sum + each) === amount;
      if (!addsUp) invariant(false, `grant ${id} of ${key} has ${amount}, and its parts are ${parts.join()}`);
    }
  }
  for (const [name, { windows, booked, dropped, erased }] of state.books) {
    const counter = state.counters.get(name);
    const open = isKept(state, counter) ? counter.value : 0n;
    const all = windows.reduce((sum, { used }) => sum + used, open + dropped + erased);
    if (all !== booked) invariant(false, `${name} has booked ${booked}, and its windows have ${all}`);
  }
}

export function isKept(
  state: ModelState,
  counter: Counter | undefined,
): counter is Counter & { readonly value: bigint } {
  return typeof counter?.value === "bigint" && state.keepOf(counter.database, counter.key) !== undefined;
}

/** Returns the open holds that have something of the counter that was born with this number. */
export function holdsIn(state: ModelState, key: string, born: number | undefined): readonly ModelHold[] {
  const isIn = (hold: ModelHold, portion: ModelPortion): boolean =>
    portion.born === born && (portion.delta !== 0n || hold.isOfPlan === true);
  return [...state.holds.values()].filter(
    (hold) =>
      hold.state === "open" &&
      hold.amounts.some((amount) => amount.key === key && amount.portions.some((each) => isIn(hold, each))),
  );
}

function keptUntilMs(state: ModelState, database: number, key: string, finalMs: number): number {
  const periods = ruled(state.rules, database, key, "keep") ?? 1;
  const all = [state.timesOf(database, key), state.timesOfRule(database, key)];
  return Math.max(...all.map((times) => times?.after(finalMs, periods) ?? 0));
}

function windowOf(state: ModelState, { database, key, value, born, expiresAtMs }: Counter): ModelWindow {
  const [endMs, times] = [expiresAtMs as number, state.timesOf(database, key)];
  const isHeld = holdsIn(state, key, born).length > 0;
  return {
    startMs: Math.max(
      0,
      times?.window.fromFirstUse ? endMs - times.window.count : (times?.at(endMs - 1).startMs as number),
    ),
    endMs,
    used: value as bigint,
    limit: state.boundsOf(database, key).maximum,
    born: isHeld ? born : undefined,
    untilMs: isHeld ? (times?.at(endMs).endMs as number) : keptUntilMs(state, database, key, endMs),
  };
}

/** Removes a counter whose time has come. */
export function endCounter(state: ModelState, counter: Counter): void {
  const { database, key, expiresAtMs = 0 } = counter;
  // If time has leapt, what was due first comes first.
  if (state.booksOf(database, key).windows.some(({ untilMs }) => untilMs < expiresAtMs))
    checkWindowsOf(state, database, key);
  const window = isKept(state, counter) ? windowOf(state, counter) : undefined;
  if (window !== undefined && (window.used !== 0n || window.born !== undefined))
    state.setWindows(database, key, [...state.booksOf(database, key).windows, window]);
  state.remove(database, key);
}

/** At the end of each period, a held window is checked again. One that is no longer held stays for its periods. */
export function checkWindows(state: ModelState): void {
  for (const name of state.books.keys())
    checkWindowsOf(state, Number.parseInt(name, 10), name.slice(name.indexOf("/") + 1));
}

function checkWindowsOf(state: ModelState, database: number, key: string): void {
  const { logTimeMs } = state;
  const checked = state.booksOf(database, key).windows.map((window): ModelWindow => {
    if (window.born === undefined || window.untilMs > logTimeMs) return window;
    const born = holdsIn(state, key, window.born).length > 0 ? window.born : undefined;
    const times = state.timesOf(database, key);
    // Periods from first use follow each other from the time at which the check was due.
    const lateMs = times?.window.fromFirstUse === true ? (logTimeMs - window.untilMs) % times.window.count : 0;
    const span = times?.at(logTimeMs - lateMs);
    if (born === undefined && window.used === 0n) return { ...window, born };
    if (span === undefined) {
      const lengthMs = Math.max(window.endMs - window.startMs, 1_000);
      const periods = Math.floor((logTimeMs - window.untilMs) / lengthMs) + 1;
      return { ...window, born, untilMs: window.untilMs + periods * lengthMs };
    }
    const finalMs = Math.max(window.untilMs, span.startMs);
    return { ...window, born, untilMs: born === undefined ? keptUntilMs(state, database, key, finalMs) : span.endMs };
  });
  for (const { used, untilMs } of checked) if (untilMs <= logTimeMs) state.enter(database, key, "dropped", used);
  const staying = checked.flatMap((window, at) => {
    const { untilMs = 0 } = checked[at - 1] ?? {};
    if (window.untilMs <= logTimeMs) return [];
    return untilMs > window.endMs && untilMs <= logTimeMs ? { ...window, startMs: startOf(checked, at) } : window;
  });
  state.setWindows(database, key, staying);
}

/** No window overlaps the one before. */
function startOf(windows: readonly ModelWindow[], at: number): number {
  const { startMs, endMs } = windows[at] as ModelWindow;
  return Math.min(Math.max(startMs, windows[at - 1]?.endMs ?? 0), endMs);
}

/** Returns the kept window in which a portion is held. */
export function windowOfHold(
  state: ModelState,
  database: number,
  key: string,
  { born }: ModelPortion,
): ModelWindow | undefined {
  return state.booksOf(database, key).windows.find((window) => window.born === born);
}

/** Books a portion to its window. One that closed before KEEP came is no part of the books. */
export function bookInWindow(state: ModelState, database: number, key: string, portion: ModelPortion): void {
  const own = windowOfHold(state, database, key, portion);
  if (own === undefined) return;
  const { windows } = state.booksOf(database, key);
  state.setWindows(
    database,
    key,
    windows.map((each) => (each === own ? { ...own, used: own.used + portion.delta } : each)),
  );
  state.enter(database, key, "booked", portion.delta);
}

/** Returns the items of `keyWindows`, with the windows as a list. */
export function historyOf(
  state: ModelState,
  database: number,
  key: string,
  { afterMs, untilMs }: WindowRange,
  namesHolds: boolean = true,
): readonly [key: Expected, sinceMs: Expected, windows: readonly Expected[]] {
  const counter = state.get(database, key);
  const open = isKept(state, counter) ? windowOf(state, counter) : undefined;
  const all = [...state.booksOf(database, key).windows, ...(open === undefined ? [] : [open])];
  const windows = all.flatMap((window, at) => {
    const { endMs, used, limit } = window;
    if (endMs <= afterMs || endMs > untilMs) return [];
    if (used === 0n && holdsIn(state, key, window.born).length === 0) return [];
    const ids = holdsIn(state, key, window.born).map(({ id }) =>
      id.startsWith("\0") ? id.slice(id.indexOf("}") + 1) : id,
    );
    return array(
      ...[startOf(all, at), endMs, used].map(integer),
      limit === undefined ? nil : integer(limit),
      text(window === open ? "open" : ids.length > 0 ? "closed" : "final"),
      integer(ids.length),
      ...(window === open || !namesHolds ? [] : ids.sort().slice(0, 10).map(text)),
    );
  });
  return [text(key), sinceOf(state, database, key), windows];
}

function sinceOf(state: ModelState, database: number, key: string): Expected {
  const keep = state.keepOf(database, key);
  if (keep === undefined) return nil;
  const terms = state.adopted.map(({ list, sinceMs }) => {
    const window = ruled(list, database, key, "window") ?? null;
    return { sinceMs, window, keep: window === null ? 0 : (ruled(list, database, key, "keep") ?? 0) };
  });
  const first = terms.findLast(
    (each, at) => each.keep > (terms[at - 1]?.keep ?? 0) || !isSameWindow(each.window, terms[at - 1]?.window ?? null),
  );
  return integer(Math.max(first?.sinceMs ?? 0, state.timesOfRule(database, key)?.before(state.logTimeMs, keep) ?? 0));
}

export function keyWindows(state: ModelState, operation: Extract<Operation, { readonly type: "windows" }>): Expected {
  if (operation.database >= 16) return error("INVALID_ARGUMENT");
  const [key, sinceMs, windows] = historyOf(state, operation.database, textOf(operation.key), operation.range);
  return array(key, sinceMs, array(...windows));
}

/** True if a key that begins with `start` is or was under KEEP. */
export function wasEverKept(state: ModelState, database: number, start: string): boolean {
  return state.adopted.some(({ list }) =>
    [start, ...list.rules.map(({ prefix }) => textOf(prefix))].some(
      (key) => key.startsWith(start) && ruled(list, database, key, "keep") && ruled(list, database, key, "window"),
    ),
  );
}

/** The model's keys fit into one page, so a scan must begin at cursor 0, with a large count. */
export function scanWindows(
  state: ModelState,
  database: number,
  range: WindowRange,
  isWanted: (key: string) => boolean,
): Expected {
  const keys = [...new Set([...namesIn(state.counters, database), ...namesIn(state.books, database)])].filter(isWanted);
  const found = keys
    .sort()
    .sort((left, right) => slotOf(left) - slotOf(right))
    .map((key) => historyOf(state, database, key, range, false))
    .filter(([, , windows]) => windows.length > 0);
  return array(integer(0), array(...found.map(([key, sinceMs, windows]) => array(key, sinceMs, array(...windows)))));
}
