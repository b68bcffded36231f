/** The Gregorian calendar as arithmetic. Days are counted from 1970-01-01, months from 0. */

const monthLengths = [31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31] as const;
/** The mean length of a year over the 400-year cycle. */
const daysPerYear = 365.2425;

function isLeap(year: number): boolean {
  return year % 4 === 0 && (year % 100 !== 0 || year % 400 === 0);
}

export function daysInMonth(year: number, month: number): number {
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

export interface CalendarDate {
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
