/**
 * Computes the windows of rules: a counter under `EVERY day` expires at midnight, and the next addition starts from
 * zero.
 *
 * This is pure arithmetic. The rule carries the zone's changes of offset as data, because replicas may run on versions
 * of Node.js with different time zone tables.
 */
import { ByteReader, ByteWriter, DecodeError } from "@quipu/core";

export interface ZoneOffset {
  readonly fromMs: number;
  /** Local time minus UTC. */
  readonly offsetMs: number;
}

export interface Window {
  /** The unit of `count`. "ms" gives windows of fixed length; "day" and "month" follow the local time of the zone. */
  readonly unit: "ms" | "day" | "month";
  readonly count: number;
  /**
   * The start of one window, from which all others are counted. For days and months, it is the local time of the zone,
   * written as if it were UTC. With an anchor on the 31st, windows in shorter months begin on their last day.
   */
  readonly anchorMs: number;
  /** The time zone, as the user named it. */
  readonly zone: string;
  /**
   * The offsets of the zone in ascending order; at least one. The first also applies before its time, and the last has
   * no end.
   */
  readonly offsets: readonly ZoneOffset[];
  /** The time up to which the offsets are known. Nodes renew them long before. */
  readonly knownUntilMs: number;
  /** Only with the unit "ms": each counter has its own window, which begins when it is created. */
  readonly fromFirstUse?: true;
  /** The windows that these have replaced, and the log time of that change. Set by {@link replaceWindow}. */
  readonly previous?: { readonly window: Window; readonly untilMs: number };
  /**
   * Set by {@link replaceWindow} if the rule was deleted. Such windows end no counter, but new ones that come before
   * this time replace them as if they were still in force.
   */
  readonly forgottenAtMs?: number;
  /** Only for the period of a customer, which has this instead of `previous`. */
  readonly first?: FirstWindow;
}

/** The window in which a customer's period was last changed, or which a new period began. The regular ones follow it. */
export interface FirstWindow extends Span {
  /** The start of the window that it has cut short, if it is a new period. */
  readonly cutStartMs: number | null;
}

export const dayMs = 86_400_000;
export const units = ["ms", "day", "month"] as const;
/** The longest duration of each unit, ignoring daylight saving time. */
const unitMs = { ms: 1, day: dayMs, month: 31 * dayMs } as const;
/** The most changes that a window remembers. Only those within the same window affect each other. */
const changesMax = 4;
/** A change is remembered for this many windows. The one in which it happens is shorter than two. */
const rememberedWindows = 3;
/** Marks the unit of windows that were deleted. */
const deletedFlag = 0x80;
/** Marks the unit of windows that begin at first use. */
const firstUseFlag = 0x40;
export const zoneBytesMax = 64;
/** The most offsets of a window: two changes a year for a century. */
export const offsetsMax = 200;
/** The latest time for which the arithmetic is exact: some 250,000 years. */
export const timeMsMax = 8e15;
/** The longest window in ms: a thousand years. */
const countMax = 366_000 * dayMs;

export interface Span {
  readonly startMs: number;
  /** The first millisecond of the next window. */
  readonly endMs: number;
}

const noSpan: Span = { startMs: 0, endMs: 0 };

/**
 * Finds the window that contains a time. The last two results are cached, because nearly all calls are about the current
 * window, or the one that has just closed.
 */
export class WindowTimes {
  readonly window: Window;
  /** Set for the limits of plans, which say whether the period of a customer replaces these windows. */
  readonly followsPeriod: boolean | undefined;
  #last = noSpan;
  #other = noSpan;
  readonly #lastAfter = { timeMs: -1, count: -1, endMs: 0 };

  constructor(window: Window, followsPeriod?: boolean) {
    this.window = window;
    this.followsPeriod = followsPeriod;
  }

  /** With `fromFirstUse`, returns the window of a counter that is created at this time. */
  at(timeMs: number): Span {
    if (this.window.fromFirstUse === true) return { startMs: timeMs, endMs: this.after(timeMs, 1) };
    // The spans before a period's first window overlap. A cached one would make the result depend on earlier calls.
    if (timeMs < (this.window.first?.startMs ?? 0)) return spanAt(this.window, timeMs);
    const last = this.#last;
    const other = this.#other;
    if (timeMs >= last.startMs && timeMs < last.endMs) return last;
    const isOther = timeMs >= other.startMs && timeMs < other.endMs;
    this.#other = last;
    this.#last = isOther ? other : spanAt(this.window, Math.min(timeMs, timeMsMax));
    return this.#last;
  }

  /** Returns the end of the `count`-th regular window that begins at or after `timeMs`. */
  after(timeMs: number, count: number): number {
    if (this.window.fromFirstUse === true)
      return Math.max(timeMs, Math.min(timeMs + count * this.window.count, timeMsMax));
    const last = this.#lastAfter;
    if (timeMs === last.timeMs && count === last.count) return last.endMs;
    const number = numberAt(this.window, Math.min(timeMs, timeMsMax) - 1);
    const endMs = Math.max(timeMs, Math.min(boundary(this.window, number + 1 + count), timeMsMax));
    return Object.assign(last, { timeMs, count, endMs }).endMs;
  }

  /** Returns the start of the `count`-th regular window before the one that contains `timeMs`. */
  before(timeMs: number, count: number): number {
    if (this.window.fromFirstUse === true) return timeMs - (count + 1) * this.window.count;
    return boundary(this.window, numberAt(this.window, Math.min(timeMs, timeMsMax)) - count);
  }
}

function spanAt(window: Window, timeMs: number): Span {
  const regular = regularSpanAt(window, timeMs);
  const { previous, first } = window;
  if (first !== undefined) {
    if (timeMs >= first.endMs) return spanAfter(window, first.endMs, regular);
    if (timeMs >= first.startMs) return first;
    return { startMs: first.cutStartMs ?? Math.min(regular.startMs, first.startMs), endMs: first.startMs };
  }
  if (previous === undefined) return regular;
  const old = spanAt(previous.window, previous.untilMs);
  if (timeMs < old.startMs) return spanAt(previous.window, timeMs);
  const endMs = endAfterChange(window, old, previous.untilMs, previous.window);
  if (timeMs < endMs) return { startMs: old.startMs, endMs };
  return spanAfter(window, endMs, regular);
}

/** Adjusts a regular window that ends after a changed one did, at `changedEndMs`. Less than half of one joins the next. */
function spanAfter(window: Window, changedEndMs: number, regular: Span): Span {
  const halfMs = Math.floor(lengthMsOf(window) / 2);
  if (regular.startMs >= changedEndMs + halfMs) return regular;
  const isShort = regular.endMs < changedEndMs + halfMs;
  return { startMs: changedEndMs, endMs: isShort ? regularSpanAt(window, regular.endMs).endMs : regular.endMs };
}

/**
 * Returns the new end of the window `old`, during which its rule was changed to `window`. That is the next new
 * boundary, with two exceptions. A boundary soon after the last reset is that same reset, and would give the limit
 * twice. And if the boundary that replaces the old end has already passed, the old end stays, or a reset would be lost.
 * "Soon" depends on the length of the `replaced` windows, so that a series of changes cannot halve one again and again.
 * Nor can it postpone the end again and again: the old end also stays if the window would get too long.
 */
export function endAfterChange(window: Window, old: Span, changedAtMs: number, replaced?: WindowLength): number {
  const oldMs = replaced === undefined ? old.endMs - old.startMs : lengthMsOf(replaced);
  const halfMs = Math.floor(Math.min(oldMs, lengthMsOf(window)) / 2);
  const earliestMs = old.startMs + halfMs;
  const { startMs, endMs } = regularSpanAt(window, Math.max(changedAtMs, earliestMs));
  const latestMs = Math.max(old.endMs, earliestMs + Math.max(oldMs, lengthMsOf(window)));
  return startMs > earliestMs && (endMs - old.endMs >= halfMs || endMs > latestMs) ? old.endMs : endMs;
}

type WindowLength = Pick<Window, "unit" | "count">;

export function lengthMsOf({ unit, count }: WindowLength): number {
  return count * unitMs[unit];
}

function regularSpanAt(window: Window, timeMs: number): Span {
  const number = numberAt(window, timeMs);
  return { startMs: boundary(window, number), endMs: boundary(window, number + 1) };
}

function numberAt(window: Window, timeMs: number): number {
  let number = guess(window, timeMs);
  while (boundary(window, number) > timeMs) number--;
  while (boundary(window, number + 1) <= timeMs) number++;
  return number;
}

/** Returns the anchor with which one of these windows begins at `timeMs`. */
export function anchorAt({ unit, offsets }: Window, timeMs: number): number {
  if (unit === "ms") return timeMs;
  return timeMs + (offsets.findLast(({ fromMs }) => fromMs <= timeMs) ?? (offsets[0] as ZoneOffset)).offsetMs;
}

/** The number of the window, or one close to it. */
function guess({ unit, count, anchorMs, offsets }: Window, timeMs: number): number {
  if (unit === "ms") return Math.floor((timeMs - anchorMs) / count);
  const sinceMs = timeMs + (offsets[0] as ZoneOffset).offsetMs - anchorMs;
  if (unit === "day") return Math.floor(sinceMs / (count * dayMs));
  return Math.floor((monthsOf(dateAt(timeMs)) - monthsOf(dateAt(anchorMs))) / count);
}

/**
 * Returns the windows of keys that had `old`, and whose rule says `next` from `nowMs` on. If that is null, the old
 * windows are remembered for the length of one, and at least until the current one ends.
 */
export function replaceWindow(old: Window | null, next: Window | null, nowMs: number): Window | null {
  // Windows that begin at first use have no common boundaries, which a change could repeat or skip.
  if (old === null || old.fromFirstUse === true || next?.fromFirstUse === true) return next;
  const { forgottenAtMs, ...window } = old;
  if (forgottenAtMs !== undefined && forgottenAtMs <= nowMs) return next;
  const untilMs = Math.min(nowMs, timeMsMax);
  if (next === null) {
    if (forgottenAtMs !== undefined) return old;
    return { ...old, forgottenAtMs: Math.max(untilMs + lengthMsOf(old), spanAt(old, untilMs).endMs) };
  }
  const previous = isSameWindow(old, next) ? old.previous : { window, untilMs };
  return previous === undefined ? next : withRecentChanges({ ...next, previous }, nowMs, changesMax);
}

function withRecentChanges({ previous, ...window }: Window, nowMs: number, most: number): Window {
  if (previous === undefined || most === 0) return window;
  if (nowMs - previous.untilMs > rememberedWindows * lengthMsOf(window)) return window;
  const { untilMs } = previous;
  return { ...window, previous: { untilMs, window: withRecentChanges(previous.window, untilMs, most - 1) } };
}

/** True if two windows are the same, and remember the same changes. */
export function haveSameChanges(left: Window | null, right: Window | null): boolean {
  if (!isSameWindow(left, right) || left?.forgottenAtMs !== right?.forgottenAtMs) return false;
  if (left?.previous?.untilMs !== right?.previous?.untilMs) return false;
  return left?.previous === undefined || haveSameChanges(left.previous.window, right?.previous?.window ?? null);
}

/** Returns the start of window `number`. Number 0 begins at the anchor. */
function boundary({ unit, count, anchorMs, offsets }: Window, number: number): number {
  if (unit === "ms") return anchorMs + number * count;
  if (unit === "day") return toUtc(anchorMs + number * count * dayMs, offsets);
  const anchor = dateAt(anchorMs);
  const months = monthsOf(anchor) + number * count;
  const year = Math.floor(months / 12);
  const month = months - year * 12;
  const day = dayNumber(year, month, Math.min(anchor.day, daysInMonth(year, month)));
  const timeOfDayMs = anchorMs - Math.floor(anchorMs / dayMs) * dayMs;
  return toUtc(day * dayMs + timeOfDayMs, offsets);
}

function dateAt(localMs: number): CalendarDate {
  return dateOf(Math.floor(localMs / dayMs));
}

function monthsOf({ year, month }: CalendarDate): number {
  return year * 12 + month;
}

/**
 * Converts a local time to UTC. If the local time occurs twice, returns the first occurrence. If it is skipped, returns
 * the moment at which the clocks are set forward.
 */
function toUtc(localMs: number, offsets: readonly ZoneOffset[]): number {
  for (const [index, { fromMs, offsetMs }] of offsets.entries()) {
    const next = offsets[index + 1]?.fromMs ?? Infinity;
    const timeMs = localMs - offsetMs;
    if (timeMs < next) return index === 0 ? timeMs : Math.max(timeMs, fromMs);
  }
  return localMs;
}

type WindowTerms = Pick<Window, "unit" | "count" | "anchorMs" | "zone" | "fromFirstUse">;

/** True if two rules or periods have the same windows. Offsets are ignored, because nodes renew them. */
export function isSameWindow(left: WindowTerms | null, right: WindowTerms | null): boolean {
  if (left === null || right === null) return left === right;
  if (left.fromFirstUse !== right.fromFirstUse) return false;
  const { unit, count, anchorMs, zone } = right;
  return left.unit === unit && left.count === count && left.anchorMs === anchorMs && left.zone === zone;
}

export function writeWindow(writer: ByteWriter, window: Window | null): void {
  const flag =
    (window?.forgottenAtMs === undefined ? 0 : deletedFlag) | (window?.fromFirstUse === true ? firstUseFlag : 0);
  writer.u8(window === null ? units.length : units.indexOf(window.unit) | flag);
  if (window === null) return;
  if (window.forgottenAtMs !== undefined) writer.varint(window.forgottenAtMs);
  writer.varint(window.count);
  writer.int64(window.anchorMs);
  writer.bytesWithLength(Uint8Array.from(window.zone, (character) => character.charCodeAt(0)));
  writer.varint(window.knownUntilMs);
  writer.varint(window.offsets.length);
  for (const { fromMs, offsetMs } of window.offsets) {
    writer.int64(fromMs);
    writer.int64(offsetMs);
  }
  writeWindow(writer, window.previous?.window ?? null);
  if (window.previous !== undefined) writer.varint(window.previous.untilMs);
}

/** Decodes a window, or null for none. Throws DecodeError, also if its length, anchor or offsets are invalid. */
export function readWindow(reader: ByteReader, changes: number = 0): Window | null {
  const tag = reader.u8();
  if (tag === units.length) return null;
  if (changes > changesMax) throw new DecodeError(`a window with more than ${changesMax} changes`);
  const firstUse = tag === firstUseFlag && { fromFirstUse: true as const };
  const unit = firstUse ? "ms" : units[tag & ~deletedFlag];
  if (unit === undefined) throw new DecodeError(`unit ${tag} of a window`);
  const deleted = tag >= deletedFlag && { forgottenAtMs: reader.varint() };
  const count = reader.varint();
  const anchorMs = reader.safeInteger();
  const zone = String.fromCharCode(...reader.bytes().subarray(0, zoneBytesMax));
  const knownUntilMs = reader.varint();
  const offsets: ZoneOffset[] = [];
  for (let left = reader.itemCount(offsetsMax, 2); left > 0; left--) {
    offsets.push({ fromMs: reader.safeInteger(), offsetMs: reader.safeInteger() });
  }
  if (!isCountable({ unit, count, anchorMs }) || !areUsableOffsets(offsets))
    throw new DecodeError("a window that cannot be counted");
  const window = readWindow(reader, changes + 1);
  const previous = window && { previous: { window, untilMs: Math.min(reader.varint(), timeMsMax) } };
  return { unit, count, anchorMs, zone, offsets, knownUntilMs, ...previous, ...deleted, ...firstUse };
}

export function isCountable(window: Pick<Window, "unit" | "count" | "anchorMs">): boolean {
  return window.count >= 1 && lengthMsOf(window) <= countMax && Math.abs(window.anchorMs) <= timeMsMax / 2;
}

export function areUsableOffsets(offsets: readonly ZoneOffset[]): boolean {
  const isUsable = ({ fromMs, offsetMs }: ZoneOffset, at: number): boolean =>
    fromMs > (offsets[at - 1]?.fromMs ?? -Infinity) && Math.abs(fromMs) <= timeMsMax && Math.abs(offsetMs) <= dayMs;
  return offsets.length > 0 && offsets.every(isUsable);
}

export function encodeWindow(window: Window): Uint8Array {
  const writer = new ByteWriter(256);
  writeWindow(writer, window);
  return writer.copy();
}

export function decodeWindow(bytes: Uint8Array): Window | null {
  return readWindow(new ByteReader(bytes));
}

// The Gregorian calendar as arithmetic. Days are counted from 1970-01-01, months from 0.

const monthLengths = [31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31] as const;
/** The mean length of a year over the 400-year cycle. */
const daysPerYear = 365.2425;

function isLeap(year: number): boolean {
  return year % 4 === 0 && (year % 100 !== 0 || year % 400 === 0);
}

function daysInMonth(year: number, month: number): number {
  return month === 1 && isLeap(year) ? 29 : (monthLengths[month] as number);
}

function firstDayOf(year: number): number {
  const leapDaysBefore = (of: number): number =>
    Math.floor((of - 1) / 4) - Math.floor((of - 1) / 100) + Math.floor((of - 1) / 400);
  return (year - 1970) * 365 + leapDaysBefore(year) - leapDaysBefore(1970);
}

/** Returns the number of days from 1970-01-01 to a date. `month` counts from 0, `day` from 1. */
export function dayNumber(year: number, month: number, day: number): number {
  let number = firstDayOf(year) + day - 1;
  for (let before = 0; before < month; before++) number += daysInMonth(year, before);
  return number;
}

interface CalendarDate {
  readonly year: number;
  readonly month: number;
  /** The day of the month, from 1. */
  readonly day: number;
}

export function dateOf(number: number): CalendarDate {
  let year = 1970 + Math.floor(number / daysPerYear);
  while (firstDayOf(year) > number) year--;
  while (firstDayOf(year + 1) <= number) year++;
  let day = number - firstDayOf(year);
  let month = 0;
  for (; day >= daysInMonth(year, month); month++) day -= daysInMonth(year, month);
  return { year, month, day: day + 1 };
}
