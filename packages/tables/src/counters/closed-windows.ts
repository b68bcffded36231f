/**
 * The closed windows of counters under KEEP (docs/design/books.md#closed-windows). Those of one key are a packed list in
 * an entry of the counter table, with the same key in a hidden database. The entry's expiry is the next time at which
 * the list has to change.
 *
 * The windows that holds can still add to are also in a second, short list, so that a settlement need not touch the
 * others. Only their use counts there, and it replaces that in the first list.
 */
import { type Budget, ByteReader, ByteWriter, type Int64, int64Add } from "@quipu/core";
import type { Collections } from "../collections/collections.ts";
import { positionCodec } from "../common/codec-fields.ts";
import { type Collection, collectionValue, companionContent } from "../common/counter-entry.ts";
import { version2Level } from "../common/feature-level.ts";
import { clientDatabaseOf, heldWindowDatabaseOf, isWindowDatabase, windowDatabaseOf } from "../common/field-name.ts";
import { type KeyName, type Position, positionText, samePosition } from "../common/keys.ts";
import { type EffectiveRule, keepsWindows } from "../rules/rule-set.ts";
import { dayMs, lengthMsOf, type Span, type WindowTimes } from "../rules/window.ts";
import { hasEnded, type WindowCounters, windowEndMsOf } from "../rules/window-entry.ts";
import type { EndContext } from "../storage/state-table.ts";
import type { HeldTotals, OutlivingHolds } from "./held-counters.ts";

export interface ClosedWindow {
  readonly startMs: number;
  readonly endMs: number;
  readonly used: Int64;
  /** The maximum of the key when the window closed. */
  readonly limit: Int64 | null;
  /** The mark of its counter (held-counters.ts), until a check has found that nothing is held in it any more. */
  readonly mark: Position | null;
  /** With a mark, the time of the next check. Without one, the time at which the window is dropped. */
  readonly untilMs: number;
}

/** The members of the counter table that this module uses. */
interface Counters extends WindowCounters {
  readonly collections: Collections;
  readonly held: HeldTotals;
  readonly outliving: OutlivingHolds;
  find(database: number, key: Uint8Array): number;
  ensure(database: number, key: Uint8Array): number;
  database(id: number): number;
  key(id: number): Uint8Array;
  value(id: number): Int64 | Uint8Array;
  write(id: number, value: Uint8Array, lsn: number, index: number): void;
  setCollection(id: number, collection: Collection): void;
  drop(id: number): void;
  end(id: number, context: EndContext): void;
}

/** Closing a window takes as long as ending this many keys. */
const closingCost = 4;
/** Changing a list takes as long again for each of this many bytes. */
const costBytes = 64;

const isEmpty = ({ used, mark }: ClosedWindow): boolean => used === 0 && mark === null;

const markText = (mark: Position | null): string => (mark === null ? "" : positionText(mark.lsn, mark.index));

function withMark(windows: readonly ClosedWindow[], mark: Position): ClosedWindow | undefined {
  return windows.find((window) => window.mark !== null && samePosition(window.mark, mark));
}

export class ClosedWindows {
  readonly #counters: Counters;
  readonly #shard: { readonly featureLevel: number };

  constructor(counters: Counters, shard: { readonly featureLevel: number }) {
    this.#counters = counters;
    this.#shard = shard;
  }

  /** Returns the size of a key's list. */
  bytesOf({ database, key }: KeyName): number {
    const id = this.#counters.find(windowDatabaseOf(database), key);
    return id < 0 ? 0 : this.#counters.collections.bytesOf(id);
  }

  /** Returns the windows of a key, the oldest first. Some may be due to be dropped. */
  of(name: KeyName): readonly ClosedWindow[] {
    const all = this.#listIn(this.#counters.find(windowDatabaseOf(name.database), name.key));
    const held = this.#listIn(this.#heldEntry(name));
    if (held.length === 0) return all;
    const uses = new Map(held.map(({ mark, used }) => [markText(mark), used]));
    return all.map((each) =>
      each.mark === null ? each : { ...each, used: uses.get(markText(each.mark)) ?? each.used },
    );
  }

  #heldEntry({ database, key }: KeyName): number {
    return this.#counters.find(heldWindowDatabaseOf(database), key);
  }

  /** Charges the steps to find the window with this mark, and to add to it. Throws OutOfSteps. */
  spendOnBooking(name: KeyName, mark: Position, budget: Budget): void {
    const held = this.#heldEntry(name);
    if (held >= 0) budget.spend(this.#counters.collections.bytesOf(held) >> 1);
    if (withMark(this.#listIn(held), mark) === undefined) budget.spend(this.bytesOf(name) >> 1);
  }

  /** Returns the size of a key's list if {@link ClosedWindows.checkIfDue} would read it, otherwise 0. */
  dueBytesOf(name: KeyName, logTimeMs: number): number {
    const id = this.#counters.find(windowDatabaseOf(name.database), name.key);
    return id >= 0 && this.#counters.expiresAt(id) <= logTimeMs ? this.bytesOf(name) : 0;
  }

  #listIn(id: number): readonly ClosedWindow[] {
    const windows: ClosedWindow[] = [];
    if (id < 0) return windows;
    reader.reset((this.#counters.collections.get(id) as Collection).packed);
    while (reader.remaining > 0) windows.push(readWindow());
    return windows;
  }

  /** True if the live entry is a counter whose window will be kept. */
  isKept(id: number): boolean {
    const counters = this.#counters;
    return counters.rules.hasKeep && keepsWindows(counters.ruleOf(id)) && typeof counters.value(id) !== "object";
  }

  /** Returns the window of a counter that {@link ClosedWindows.isKept}, as if it closed now. */
  windowOf(id: number): ClosedWindow {
    const counters = this.#counters;
    const times = counters.periods.timesOf(id) as WindowTimes;
    const endMs = windowEndMsOf(counters, id);
    // A key that has expired before its rule came may be older than all windows that its period remembers.
    const { fromFirstUse, count } = times.window;
    const startMs = Math.max(0, fromFirstUse === true ? endMs - count : Math.min(times.at(endMs - 1).startMs, endMs));
    const mark = counters.held.holdsByMark(id) > 0 ? counters.heldMark(id) : null;
    const untilMs = mark === null ? keptUntilMs(counters.ruleOf(id), times, endMs) : times.at(endMs).endMs;
    return { startMs, endMs, used: counters.value(id) as Int64, limit: counters.ruleOf(id).maximum, mark, untilMs };
  }

  /** Keeps the window of such a counter, which is about to be removed, if it was used or is still held. */
  close(id: number): void {
    const counters = this.#counters;
    const window = this.windowOf(id);
    if (isEmpty(window)) return;
    const [database, key] = [counters.database(id), counters.key(id)];
    const entry = counters.ensure(windowDatabaseOf(database), key);
    const dueMs = counters.collections.has(entry) ? counters.expiresAt(entry) : Infinity;
    this.#append(entry, window);
    counters.setExpiry(entry, Math.min(window.untilMs, dueMs));
    if (window.mark !== null && this.#shard.featureLevel >= version2Level)
      this.#append(counters.ensure(heldWindowDatabaseOf(database), key), window);
  }

  /** The first command after midnight does this, so it does not decode the list. */
  #append(id: number, window: ClosedWindow): void {
    const before = this.#counters.collections.get(id);
    writer.reset();
    if (before !== null) writer.raw(before.packed);
    writeWindow(window);
    this.#store(id);
  }

  /** Returns the end of the window in which the counter with this mark was held, if that is kept and may still change. */
  endMsOf(name: KeyName, mark: Position): number | undefined {
    return this.withMark(name, mark)?.endMs;
  }

  /** Returns that window itself. */
  withMark(name: KeyName, mark: Position): ClosedWindow | undefined {
    return withMark(this.#listIn(this.#heldEntry(name)), mark) ?? withMark(this.of(name), mark);
  }

  /** Adds the use of `added` to the window with its end, or inserts it. The caller holds in it afterwards, under its mark. */
  addTo(name: KeyName, added: ClosedWindow): void {
    const { database, key } = name;
    const { mark, endMs, untilMs, used } = added;
    if (mark !== null && this.withMark(name, mark) !== undefined) return this.book(name, mark, used);
    const all = this.of(name);
    const own = all.find((window) => window.endMs === endMs);
    const window = own === undefined ? added : { ...own, mark, untilMs, used: int64Add(own.used, used) ?? own.used };
    const windows = [...all.filter((each) => each !== own), window].sort((left, right) => left.endMs - right.endMs);
    this.#put(this.#counters.ensure(windowDatabaseOf(database), key), windows);
    this.#putHeld(this.#counters.ensure(heldWindowDatabaseOf(database), key), windows);
  }

  /** Gives a key without closed windows those of an export. */
  import({ database, key }: KeyName, windows: readonly ClosedWindow[]): void {
    if (windows.length > 0) this.#put(this.#counters.ensure(windowDatabaseOf(database), key), windows);
    if (windows.some(({ mark }) => mark !== null))
      this.#putHeld(this.#counters.ensure(heldWindowDatabaseOf(database), key), windows);
  }

  /** Adds an amount that was held to the window with this mark, if it is kept. */
  book(name: KeyName, mark: Position, delta: Int64): void {
    const [counters, { database, key }] = [this.#counters, name];
    const held = this.#listIn(this.#heldEntry(name));
    // A window that has closed at an earlier feature level is only in the first list.
    const windows = withMark(held, mark) === undefined ? this.of(name) : held;
    const own = withMark(windows, mark);
    if (own === undefined) return;
    // The counter had room for the amount when its window closed.
    const used = int64Add(own.used, delta) ?? own.used;
    const after = windows.map((window) => (window === own ? { ...own, used } : window));
    if (this.#shard.featureLevel < version2Level) this.#put(counters.find(windowDatabaseOf(database), key), after);
    else this.#putHeld(counters.ensure(heldWindowDatabaseOf(database), key), after);
  }

  /** Removes the second list of a key whose first one is erased. */
  eraseHeld(name: KeyName): void {
    this.#putHeld(this.#heldEntry(name), []);
  }

  /**
   * Handles a list that is due: drops the windows whose time is over, and starts that time for those that are no longer
   * held. It ignores intents. A transaction that has prepared the list replaces it, and it is then due again.
   */
  end(id: number, { logTimeMs }: EndContext): void {
    const name = { database: clientDatabaseOf(this.#counters.database(id)), key: this.#counters.key(id) };
    const windows = this.#afterCheck(name, this.of(name), logTimeMs);
    this.#put(id, windows);
    this.#putHeld(this.#heldEntry(name), windows);
  }

  /**
   * Returns the windows that a key has once the backlog is gone, and changes nothing. `overdue` is its counter if that is
   * only waiting to be removed, or -1.
   */
  upToDate(name: KeyName, overdue: number, logTimeMs: number): readonly ClosedWindow[] {
    const closing = overdue >= 0 && this.isKept(overdue) ? this.windowOf(overdue) : undefined;
    const all = closing === undefined || isEmpty(closing) ? this.of(name) : [...this.of(name), closing];
    return all.some(({ untilMs }) => untilMs <= logTimeMs) ? this.#afterCheck(name, all, logTimeMs) : all;
  }

  /** Returns the number of open holds in a window, whose counter may still exist. */
  holdsIn(name: KeyName, { mark }: ClosedWindow): number {
    if (mark === null) return 0;
    const counters = this.#counters;
    const id = counters.find(name.database, name.key);
    const own = id < 0 ? null : counters.heldMark(id);
    return own !== null && samePosition(own, mark)
      ? counters.held.holdsByMark(id)
      : counters.outliving.count(name, mark);
  }

  #afterCheck(name: KeyName, windows: readonly ClosedWindow[], logTimeMs: number): readonly ClosedWindow[] {
    const [counters, { database, key }] = [this.#counters, name];
    const checked = (window: ClosedWindow): ClosedWindow => {
      const { mark, untilMs } = window;
      if (mark === null || untilMs > logTimeMs) return window;
      const isHeld = this.holdsIn(name, window) > 0;
      if (!isHeld && window.used === 0) return window;
      const [rule, times] = [counters.rules.inherited(database, key), counters.periods.timesFor(database, key)];
      const next = isHeld ? window : { ...window, mark: null };
      const { startMs, endMs } = periodOfCheck(window, times, logTimeMs);
      if (times === null) return { ...next, untilMs: endMs };
      return { ...next, untilMs: isHeld ? endMs : keptUntilMs(rule, times, Math.max(untilMs, startMs)) };
    };
    const all = windows.map(checked);
    return all.flatMap((window, at) => {
      const before = all[at - 1];
      if (window.untilMs <= logTimeMs) return [];
      // A window keeps the start that reads have shown while the one before was there.
      return before !== undefined && before.untilMs <= logTimeMs ? startingAfter(window, before, logTimeMs) : window;
    });
  }

  /** Closes the window of a key ahead of a backlog, unless a transaction keeps it open. */
  closeIfDue({ database, key }: KeyName, context: EndContext): void {
    const id = this.#counters.find(database, key);
    if (id < 0 || !this.isKept(id) || context.hasIntent(id) || context.isAmending) return;
    if (hasEnded({ counters: this.#counters, logTimeMs: context.logTimeMs }, id)) this.#endAhead(id, context);
  }

  /** Handles the list of a key ahead of a backlog: see {@link ClosedWindows.end}. */
  checkIfDue({ database, key }: KeyName, context: EndContext): void {
    const id = this.#counters.find(windowDatabaseOf(database), key);
    if (id >= 0 && this.#counters.expiresAt(id) <= context.logTimeMs) this.#endAhead(id, context);
  }

  #endAhead(id: number, context: EndContext): void {
    context.costAhead += Math.ceil(this.costOf(id));
    this.#counters.end(id, context);
  }

  #put(id: number, windows: readonly ClosedWindow[]): void {
    if (windows.length === 0) return this.#counters.drop(id);
    writer.reset();
    windows.forEach(writeWindow);
    this.#store(id);
    this.#counters.setExpiry(
      id,
      windows.reduce((earliest, { untilMs }) => Math.min(earliest, untilMs), Infinity),
    );
  }

  /** Stores the windows with a mark as the second list, if that exists. */
  #putHeld(id: number, windows: readonly ClosedWindow[]): void {
    if (id < 0) return;
    writer.reset();
    for (const window of windows) if (window.mark !== null) writeWindow(window);
    if (writer.length === 0) this.#counters.drop(id);
    else this.#store(id);
  }

  /** Stores the list that is in the writer. It has no version, because no client can watch it. */
  #store(id: number): void {
    this.#counters.write(id, collectionValue, 0, 0);
    this.#counters.setCollection(id, companionContent(writer.copy()));
  }

  /** Returns the work of ending a live entry of the counter table, in keys. */
  costOf(id: number): number {
    const counters = this.#counters;
    if (isWindowDatabase(counters.database(id))) return closingCost + counters.collections.bytesOf(id) / costBytes;
    return this.isKept(id) ? closingCost : 1;
  }
}

/**
 * Returns the window without its overlap with the one before. They overlap if the windows of the key have become longer.
 * One that was dropped before this window ended does not count.
 */
export function startingAfter(window: ClosedWindow, before: ClosedWindow | undefined, nowMs: number): ClosedWindow {
  if (before === undefined || before.endMs <= window.startMs || before.untilMs <= Math.min(nowMs, window.endMs))
    return window;
  return { ...window, startMs: Math.min(before.endMs, window.endMs) };
}

/**
 * Returns the current period for a window that is due. Without a schedule, periods count from the time at which it was
 * due, so they don't depend on which record checks it. Without a rule, they are as long as the window was.
 */
function periodOfCheck({ startMs, endMs, untilMs }: ClosedWindow, times: WindowTimes | null, nowMs: number): Span {
  if (times !== null && times.window.fromFirstUse !== true) return times.at(nowMs);
  const lengthMs = times?.window.count ?? Math.max(endMs - startMs, 1_000);
  const fromMs = nowMs - ((nowMs - untilMs) % lengthMs);
  return times?.at(fromMs) ?? { startMs: fromMs, endMs: fromMs + lengthMs };
}

/**
 * Returns the end of the rule's number of full periods after a window became final. If the customer has a period, it is the
 * later one by that and by the rule. So the rule alone says where a history begins, however the period has changed.
 */
function keptUntilMs({ keep, times: ofRule }: EffectiveRule, own: WindowTimes, finalMs: number): number {
  const periods = keep ?? 1;
  const untilMs = own.after(finalMs, periods);
  return ofRule === null || ofRule === own ? untilMs : Math.max(untilMs, ofRule.after(finalMs, periods));
}

/** Returns about the number of windows that a key with windows of this length has under the rule. */
export function keptCountOf({ keep, window }: EffectiveRule, lengthMs: number): number {
  return keep === null || window === null ? 0 : keep * Math.max(1, lengthMsOf(window) / lengthMs);
}

// A window is `flags | end | length | time kept | use | limit | mark`, and usually has about 14 bytes, because its durations
// and its limit are round numbers.

const [writer, reader] = [new ByteWriter(256), new ByteReader()];
const minuteMs = 60_000;
/** The units of the two durations. The lowest two bits of the flags say which one it is. */
const unitsMs = [dayMs, 60 * minuteMs, minuteMs, 1] as const;
const [endsOnMinute, hasMark, hasLimit, isUsePlain, isLimitPlain] = [4, 8, 16, 32, 64];
/** The last digit of a plain limit, in this base, is its number of trailing decimal zeros. */
const zerosEnd = 8;
const plainEnd = 2 ** 50;

const isPlain = (amount: Int64 | null): amount is number =>
  typeof amount === "number" && amount >= 0 && amount < plainEnd;

function writeWindow({ startMs, endMs, used, limit, mark, untilMs }: ClosedWindow): void {
  const [lengthMs, keptMs, isOnMinute] = [endMs - startMs, untilMs - endMs, endMs % minuteMs === 0];
  const unit = unitsMs.findIndex((ms) => lengthMs % ms === 0 && keptMs % ms === 0);
  const unitMs = unitsMs[unit] as number;
  writer.u8(
    unit |
      (isOnMinute ? endsOnMinute : 0) |
      (mark === null ? 0 : hasMark) |
      (limit === null ? 0 : hasLimit) |
      (isPlain(used) ? isUsePlain : 0) |
      (isPlain(limit) ? isLimitPlain : 0),
  );
  writer.varint(isOnMinute ? endMs / minuteMs : endMs);
  writer.varint(lengthMs / unitMs);
  writer.varint(keptMs / unitMs);
  if (isPlain(used)) writer.varint(used);
  else writer.int64(used);
  if (isPlain(limit)) writer.varint(withoutZeros(limit));
  else if (limit !== null) writer.int64(limit);
  if (mark !== null) positionCodec.write(writer, mark);
}

function withoutZeros(limit: number): number {
  let [digits, zeros] = [limit, 0];
  for (; zeros < zerosEnd - 1 && digits % 10 === 0; zeros++) digits /= 10;
  return digits * zerosEnd + zeros;
}

function withZeros(stored: number): number {
  let limit = Math.floor(stored / zerosEnd);
  for (let zeros = stored % zerosEnd; zeros > 0; zeros--) limit *= 10;
  return limit;
}

function readWindow(): ClosedWindow {
  const flags = reader.u8();
  const unitMs = unitsMs[flags % unitsMs.length] as number;
  const endMs = reader.varint() * ((flags & endsOnMinute) === 0 ? 1 : minuteMs);
  const startMs = endMs - reader.varint() * unitMs;
  const untilMs = endMs + reader.varint() * unitMs;
  const used = (flags & isUsePlain) === 0 ? reader.int64() : reader.varint();
  const limit =
    (flags & hasLimit) === 0 ? null : (flags & isLimitPlain) === 0 ? reader.int64() : withZeros(reader.varint());
  return { startMs, endMs, used, limit, mark: (flags & hasMark) === 0 ? null : positionCodec.read(reader), untilMs };
}
