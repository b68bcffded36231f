/** A naive model of the commands on all keys of a customer. */
import { type Period, type StoredPeriod, windowOfPeriod } from "@quipu/tables/rules/period";
import {
  anchorAt,
  encodeWindow,
  endAfterChange,
  lengthMsOf,
  type Span,
  type Window,
  WindowTimes,
} from "@quipu/tables/rules/window";
import { zoneRulesOf } from "@quipu/tables/rules/zone-rules";
import type { Operation } from "../operations/operations.ts";
import { endCounter, historyOf, holdsIn, isKept } from "./model-books.ts";
import { receiptOf } from "./model-grants.ts";
import { heldIn } from "./model-held.ts";
import { info } from "./model-holds.ts";
import { plannedLimit } from "./model-plans.ts";
import { ruled } from "./model-rules.ts";
import { belongsTo, type ModelState, namesIn, prefixOf, tagOf } from "./model-state.ts";
import { array, error, type Expected, integer, nil, text } from "./replies.ts";
import { bytesOf, textOf } from "./text.ts";

type Variant<Type extends Operation["type"]> = Extract<Operation, { readonly type: Type }>;

const isValid = (database: number, name: string): boolean => database < 16 && /^[^{]{0,64}\{[^}]+\}$/.test(name);

/** Returns the customer's keys that exist, or have a rule or a window. */
function keysOf(state: ModelState, database: number, name: string): readonly string[] {
  const withWindows = namesIn(state.books, database).filter((key) =>
    state.booksOf(database, key).windows.some(({ used, born }) => used !== 0n || holdsIn(state, key, born).length > 0),
  );
  const all = [...namesIn(state.counters, database), ...namesIn(state.keyRules, database), ...withWindows];
  return [...new Set(all)].filter((key) => belongsTo(name, key)).sort();
}

/** Returns the rules with windows that its keys can have, the longest windows first. */
function rulesOf(
  state: ModelState,
  database: number,
  name: string,
): readonly { prefix: string; window: Window; keep: number }[] {
  const prefixes = state.rules.rules.filter((rule) => rule.database === database).map(({ prefix }) => textOf(prefix));
  const longer = prefixes.filter(
    (each) => each.startsWith(prefixOf(name)) && (tagOf(each) ?? tagOf(name)) === tagOf(name),
  );
  return [prefixOf(name), ...longer]
    .flatMap((prefix) => {
      const window =
        plannedLimit(state, database, prefix)?.followsPeriod !== false &&
        ruled(state.rules, database, prefix, "window");
      return window && window.fromFirstUse !== true
        ? { prefix, window, keep: state.keepOf(database, prefix) ?? 0 }
        : [];
    })
    .sort((left, right) => lengthMsOf(right.window) - lengthMsOf(left.window));
}

/** Returns the length that the customer's period is meant for after a command that has these windows in view. */
function meantFor(
  state: ModelState,
  database: number,
  name: string,
  ...windows: (Period | Window)[]
): number | undefined {
  const earlier = state.periods.get(`${database}/${state.customerOf(database, name)}`);
  if (!state.isVersion2 || (earlier !== undefined && earlier.meantForMs === undefined)) return undefined;
  return Math.min(earlier?.meantForMs ?? Infinity, ...windows.map(lengthMsOf));
}

/** True for a key that gets its windows from this customer, once that has a period. */
function follows(state: ModelState, database: number, name: string, key: string, meantForMs?: number): boolean {
  const isLonger = state.customerOf(database, key).length > name.length;
  return belongsTo(name, key) && !isLonger && state.isLongEnough(database, key, name, meantForMs);
}

function spanOf(stored: StoredPeriod, atMs: number): Span {
  const { startMs, endMs } = new WindowTimes(windowOfPeriod(stored)).at(atMs);
  return { startMs, endMs };
}

/** Returns the current windows of the customer's keys. The first ends last. */
function spansOf(state: ModelState, database: number, name: string, meantForMs?: number): readonly Span[] {
  const own = state.periods.get(`${database}/${name}`);
  if (own !== undefined) return [spanOf(own, state.logTimeMs)];
  const withWindows = namesIn(state.books, database).filter((key) => state.booksOf(database, key).windows.length > 0);
  const keys = [...namesIn(state.counters, database), ...withWindows].filter((key) =>
    follows(state, database, name, key, meantForMs),
  );
  const spans = keys.map((key) => state.timesOf(database, key)?.at(state.logTimeMs) as Span);
  return spans.sort((left, right) => right.endMs - left.endMs || left.startMs - right.startMs);
}

const earliestStartOf = (spans: readonly Span[]): number => Math.min(...spans.map(({ startMs }) => startMs));

function put(state: ModelState, database: number, name: string, stored: StoredPeriod, endMs: number): void {
  state.periods.set(`${database}/${name}`, stored);
  for (const counter of state
    .in(database)
    .filter(({ key }) => follows(state, database, name, key, stored.meantForMs))) {
    const moved = { ...counter, expiresAtMs: endMs, version: state.position };
    state.counters.set(`${database}/${counter.key}`, moved);
    state.changed.add(`${database}/${counter.key}`);
    if (endMs <= state.logTimeMs) endCounter(state, moved);
  }
}

const replyOf = (isNew: 0 | 1, { startMs, endMs }: Span): Expected => array(...[isNew, startMs, endMs].map(integer));

export function setPeriod(state: ModelState, { database, key, period }: Variant<"setPeriod">): Expected {
  const name = textOf(key);
  const rules = isValid(database, name) ? rulesOf(state, database, name) : [];
  const isTooShort = rules.some(({ window, keep }) => (keep * lengthMsOf(window)) / lengthMsOf(period) > 1_000);
  if (rules.length === 0 || isTooShort) return error("INVALID_ARGUMENT");
  const growing = rules.filter(({ prefix }) => ruled(state.rules, database, prefix, "onlyUp") === true);
  if (growing.some(({ window }) => lengthMsOf(period) < lengthMsOf(window))) return error("ONLY_UP");
  const meantForMs = meantFor(state, database, name, period, rules[0]?.window as Window);
  const [before, spans] = [state.periods.get(`${database}/${name}`), spansOf(state, database, name, meantForMs)];
  const [current] = spans;
  const termsOf = ({ unit, count, anchorMs, zone, zoneRules: { offsets, yearly } }: Period): string =>
    JSON.stringify([
      unit,
      count,
      anchorMs,
      zone,
      ...[...offsets, ...yearly].map((each) => Object.entries(each).map(String).sort()),
    ]);
  if (before !== undefined && termsOf(before.period) === termsOf(period)) return replyOf(0, current as Span);
  const regular = { period, first: null };
  const isSignUp =
    state.isVersion2 &&
    current !== undefined &&
    state.customerOf(database, name) === "" &&
    (period.anchorMs >= anchorAt(windowOfPeriod(regular), earliestStartOf(spans)) ||
      namesIn(state.books, database)
        .filter((each) => follows(state, database, name, each, meantForMs))
        .every((each) => state.booksOf(database, each).windows.every(({ used }) => used === 0n)));
  const paidUntilMs = isSignUp ? spanOf(regular, state.logTimeMs).endMs : 0;
  const first = current && {
    startMs: earliestStartOf(spans),
    endMs: Math.max(endAfterChange(windowOfPeriod(regular), current, state.logTimeMs, before?.period), paidUntilMs),
    cutStartMs: before?.first?.startMs === current.startMs ? before.first.cutStartMs : null,
  };
  const span = first ?? spanOf(regular, state.logTimeMs);
  put(state, database, name, { period, first: first ?? null, meantForMs }, span.endMs);
  return replyOf(1, span);
}

export function renewZone(state: ModelState, { database, key, period }: Variant<"renewZone">): Expected {
  const name = textOf(key);
  if (!isValid(database, name)) return error("INVALID_ARGUMENT");
  const before = state.periods.get(`${database}/${name}`);
  const terms = ["unit", "count", "anchorMs", "zone"] as const;
  if (before === undefined || terms.some((term) => before.period[term] !== period[term])) return integer(0);
  const { startMs, endMs } = spanOf(before, state.logTimeMs);
  const cutStartMs = before.first?.startMs === startMs ? before.first.cutStartMs : null;
  put(state, database, name, { ...before, period, first: { startMs, endMs, cutStartMs } }, endMs);
  return integer(1);
}

export function newPeriod(state: ModelState, operation: Variant<"newPeriod">): Expected {
  const [{ database, id }, name, { logTimeMs }] = [operation, textOf(operation.key), state];
  const [rule] = isValid(database, name) && id.length > 0 && id.length <= 128 ? rulesOf(state, database, name) : [];
  if (rule === undefined) return error("INVALID_ARGUMENT");
  const { unit, count, anchorMs, zone, offsets } = rule.window;
  const ofRule = { unit, count, anchorMs, zone, zoneRules: zoneRulesOf(offsets) };
  const before = {
    period: state.periods.get(`${database}/${state.customerOf(database, name)}`)?.period ?? ofRule,
    first: null,
  };
  const meantForMs = meantFor(state, database, name, rule.window);
  const [spans, receipt] = [spansOf(state, database, name, meantForMs), receiptOf(state, operation)];
  const [current = spanOf(before, logTimeMs)] = spans;
  if (receipt.amount !== undefined) return replyOf(0, current);
  const withPeriod = namesIn(state.periods, database).filter((each) => belongsTo(name, each));
  if (withPeriod.length > 0 && !withPeriod.includes(name)) return error("INVALID_ARGUMENT");
  const keys = namesIn(state.counters, database).filter((key) => follows(state, database, name, key, meantForMs));
  if (keys.some((key) => ruled(state.rules, database, key, "onlyUp") === true)) return error("ONLY_UP");
  if (keys.some((key) => state.booksOf(database, key).windows.at(-1)?.endMs === logTimeMs)) return error("ABORTED");
  const period = { ...before.period, anchorMs: anchorAt(windowOfPeriod(before), logTimeMs) };
  const first = {
    startMs: logTimeMs,
    endMs: spanOf({ period, first: null }, logTimeMs).endMs,
    cutStartMs: earliestStartOf([current, ...spans]),
  };
  put(state, database, name, { period, first, meantForMs }, logTimeMs);
  receipt.put(0n, 0, null);
  return replyOf(1, first);
}

const mayOnlyGrow = (state: ModelState, database: number, key: string): boolean =>
  state.get(database, key) !== undefined && ruled(state.rules, database, key, "onlyUp") === true;

function refusalOfErasing(state: ModelState, database: number, name: string): Expected | undefined {
  const open = [...state.holds.values()].filter((hold) => hold.state === "open" && hold.database === database);
  // A hold counts for each counter that it has something of, and once if it has booked all. A flush ends what it has under a name.
  const held = open
    .flatMap(({ amounts, isOfPlan }) =>
      amounts.filter(({ key }) => belongsTo(name, key)).map((each) => ({ ...each, isOfPlan })),
    )
    .flatMap((amount) => {
      if (amount.booked !== 0n && heldIn(amount) === 0n) return amount.key;
      const portions = amount.portions.filter(({ delta, born }) => (delta !== 0n || amount.isOfPlan) && born !== -1);
      return [...new Set(portions.map(({ born }) => born))].map(() => amount.key);
    });
  const [first] = held.sort();
  if (first !== undefined)
    return error("HELD", { type: "openHolds", key: bytesOf(first), count: held.filter((key) => key === first).length });
  return keysOf(state, database, name).some((key) => mayOnlyGrow(state, database, key)) ? error("ONLY_UP") : undefined;
}

/** The model's keys fit into one step, so that must begin a pass, and have a large count. */
export function erase(state: ModelState, { database, key: customerName, step }: Variant<"erase">): Expected {
  const name = textOf(customerName);
  if (!isValid(database, name)) return error("INVALID_ARGUMENT");
  const refusal = refusalOfErasing(state, database, name);
  if (refusal !== undefined) return refusal;
  const isErased = (key: string): boolean => belongsTo(name, key);
  const keys = keysOf(state, database, name);
  for (const key of new Set([...keys, ...namesIn(state.books, database).filter(isErased)])) {
    const counter = state.get(database, key);
    if (isKept(state, counter)) state.enter(database, key, "erased", counter.value);
    for (const { used } of state.booksOf(database, key).windows) state.enter(database, key, "erased", used);
    state.setWindows(database, key, []);
    state.remove(database, key);
    state.keyRules.delete(`${database}/${key}`);
  }
  for (const map of [state.periods, state.plans])
    for (const each of namesIn(map, database)) if (belongsTo(name, each)) map.delete(`${database}/${each}`);
  return integer((step?.erased ?? 0) + keys.length);
}

export function shownPeriod(state: ModelState, database: number, name: string): Expected {
  const window = windowOfPeriod(state.periods.get(`${database}/${name}`) as StoredPeriod);
  return { type: "bytes", value: encodeWindow({ ...window, offsets: window.offsets.slice(0, 1) }) };
}

export function customer(state: ModelState, { database, key: customerName, range }: Variant<"customer">): Expected {
  const name = textOf(customerName);
  if (!isValid(database, name)) return error("INVALID_ARGUMENT");
  const keys = keysOf(state, database, name).flatMap((key) => {
    const [counter, [shown, sinceMs, windows]] = [state.get(database, key), historyOf(state, database, key, range)];
    const amounts =
      typeof counter?.value === "string" ? nil : info(state, { type: "info", database, key: bytesOf(key) });
    return array(
      shown,
      sinceMs,
      array(...windows),
      text(counter === undefined ? "none" : (counter.type ?? "string")),
      amounts,
    );
  });
  const longer = namesIn(state.periods, database).filter((each) => belongsTo(name, each));
  const owner = state.customerOf(database, name) || longer.sort()[0];
  if (owner === undefined) return array(nil, nil, nil, nil, array(...keys));
  const { startMs, endMs } = spanOf(state.periods.get(`${database}/${owner}`) as StoredPeriod, state.logTimeMs);
  return array(text(owner), shownPeriod(state, database, owner), integer(startMs), integer(endMs), array(...keys));
}
