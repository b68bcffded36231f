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
}

const dayMs = 86_400_000;
const units = ["ms", "day", "month"] as const;
const zoneBytesMax = 64;
/** The most offsets of a window: two changes a year for a century. */
const offsetsMax = 200;
/** The latest time for which the arithmetic is exact: some 250,000 years. */
const timeMsMax = 8e15;
/** The longest window in ms: a thousand years. */
const countMax = 366_000 * dayMs;
/** The most first days whose windows are cached for a prefix: those of 27 years, in a few megabytes. */
const cachedDaysMax = 10_000;

/**
 * Finds the window that contains a time. The last result is cached, because nearly all calls are about the current
 * window.
 */
export class WindowTimes {
  readonly window: Window;
  #byDay: Map<number, WindowTimes> | undefined = undefined;
  startMs = 0;
  /** The first millisecond of the next window. */
  endMs = 0;

  constructor(window: Window) {
    this.window = window;
  }

  /** Returns the times of the same windows if one begins on `day`, counted from 1970-01-01, at the same local time. */
  from(day: number): WindowTimes {
    const known = this.#byDay?.get(day);
    if (known !== undefined) return known;
    const { unit, anchorMs, offsets } = this.window;
    const localMs = unit === "ms" ? anchorMs + (offsets[0] as ZoneOffset).offsetMs : anchorMs;
    const times = new WindowTimes({ ...this.window, anchorMs: anchorMs + (day - Math.floor(localMs / dayMs)) * dayMs });
    if (this.#byDay === undefined || this.#byDay.size === cachedDaysMax) this.#byDay = new Map();
    this.#byDay.set(day, times);
    return times;
  }

  at(timeMs: number): this {
    if (timeMs >= this.startMs && timeMs < this.endMs) return this;
    const time = Math.min(timeMs, timeMsMax);
    let number = this.#guess(time);
    while (boundary(this.window, number) > time) number--;
    while (boundary(this.window, number + 1) <= time) number++;
    this.startMs = boundary(this.window, number);
    this.endMs = boundary(this.window, number + 1);
    return this;
  }

  /** The number of the window, or one close to it. */
  #guess(timeMs: number): number {
    const { unit, count, anchorMs, offsets } = this.window;
    if (unit === "ms") return Math.floor((timeMs - anchorMs) / count);
    const sinceMs = timeMs + (offsets[0] as ZoneOffset).offsetMs - anchorMs;
    if (unit === "day") return Math.floor(sinceMs / (count * dayMs));
    return Math.floor((monthsOf(dateAt(timeMs)) - monthsOf(dateAt(anchorMs))) / count);
  }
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

/** True if two rules have the same windows. Offsets are ignored, because nodes renew them. */
export function isSameWindow(left: Window | null, right: Window | null): boolean {
  if (left === null || right === null) return left === right;
  const { unit, count, anchorMs, zone } = right;
  return left.unit === unit && left.count === count && left.anchorMs === anchorMs && left.zone === zone;
}

export function writeWindow(writer: ByteWriter, window: Window | null): void {
  writer.u8(window === null ? units.length : units.indexOf(window.unit));
  if (window === null) return;
  writer.varint(window.count);
  writer.int64(window.anchorMs);
  writer.bytesWithLength(Uint8Array.from(window.zone, (character) => character.charCodeAt(0)));
  writer.varint(window.knownUntilMs);
  writer.varint(window.offsets.length);
  for (const { fromMs, offsetMs } of window.offsets) {
    writer.int64(fromMs);
    writer.int64(offsetMs);
  }
}

/** Decodes a window, or null for none. Throws DecodeError, also if its length, anchor or offsets are invalid. */
export function readWindow(reader: ByteReader): Window | null {
  const tag = reader.u8();
  if (tag === units.length) return null;
  const unit = units[tag];
  if (unit === undefined) throw new DecodeError(`unit ${tag} of a window`);
  const count = reader.varint();
  const anchorMs = reader.safeInteger();
  const zone = String.fromCharCode(...reader.bytes().subarray(0, zoneBytesMax));
  const knownUntilMs = reader.varint();
  const offsets: ZoneOffset[] = [];
  for (let left = reader.itemCount(offsetsMax, 2); left > 0; left--) {
    offsets.push({ fromMs: reader.safeInteger(), offsetMs: reader.safeInteger() });
  }
  const lengthMs = count * { ms: 1, day: dayMs, month: 31 * dayMs }[unit];
  const isAscending = offsets.every(({ fromMs }, index) => fromMs > (offsets[index - 1]?.fromMs ?? -Infinity));
  const isNear = offsets.every(({ offsetMs }) => Math.abs(offsetMs) <= dayMs);
  if (
    count < 1 ||
    lengthMs > countMax ||
    Math.abs(anchorMs) > timeMsMax / 2 ||
    offsets.length === 0 ||
    !isAscending ||
    !isNear
  )
    throw new DecodeError("a window that cannot be counted");
  return { unit, count, anchorMs, zone, offsets, knownUntilMs };
}

export function encodeWindow(window: Window): Uint8Array {
  const writer = new ByteWriter(256);
  writeWindow(writer, window);
  return writer.copy();
}

export function decodeWindow(bytes: Uint8Array): Window | null {
  const reader = new ByteReader();
  reader.reset(bytes);
  return readWindow(reader);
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
