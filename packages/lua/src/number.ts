/**
 * Converts between numbers and text exactly like C's printf and strtod, because scripts compare and store such texts.
 */

import { scaleNumber } from "./deterministic-math.ts";

/** Spaces of C's isspace around the number are allowed. */
const decimalPattern = /^[ \f\n\r\t\v]*([-+]?(?:\d+(?:\.\d*)?|\.\d+)(?:[eE][-+]?\d+)?)[ \f\n\r\t\v]*$/;
/** Longer texts are not treated as numbers, because the patterns would need much memory for them. */
const digitsLengthMax = 10_000;
const otherPattern =
  /^[ \f\n\r\t\v]*([-+]?)(?:0x(?=\.?[\da-f])([\da-f]*)(?:\.([\da-f]*))?(?:p([-+]?\d+))?|(inf|infinity|nan))[ \f\n\r\t\v]*$/i;

/** An integer with this many digits is exact in a double. */
const exactDigitsMax = 15;

/** Parses a number. Returns undefined if the text is not one. */
export function numberOfText(text: string): number | undefined {
  let integer = text.length > 0 && text.length <= exactDigitsMax ? 0 : NaN;
  for (let at = 0; at < text.length && integer >= 0; at++) {
    const digit = text.charCodeAt(at) - 48;
    integer = digit >= 0 && digit <= 9 ? integer * 10 + digit : NaN;
  }
  if (integer >= 0) return integer;
  if (text.length > digitsLengthMax) return undefined;
  const decimal = decimalPattern.exec(text);
  if (decimal !== null) return Number(decimal[1]);
  const other = otherPattern.exec(text);
  if (other === null) {
    // In C, a string ends at the first NUL.
    const end = text.indexOf("\0");
    return end < 0 ? undefined : numberOfText(text.slice(0, end));
  }
  const [, sign, digits, fraction = "", exponent = "0", word] = other;
  const size =
    digits === undefined
      ? word?.toLowerCase() === "nan"
        ? NaN
        : Infinity
      : scaleNumber(Number(`0x${digits}${fraction}`), Number(exponent) - 4 * fraction.length);
  return sign === "-" ? -size : size;
}

/** True for an integer that Lua writes with all its digits. */
export function isShortInteger(value: number): boolean {
  return Number.isInteger(value) && value < 1e14 && value > -1e14;
}

const triples: readonly string[] = Array.from({ length: 1_000 }, (_, value) => `${value}`.padStart(3, "0"));

/** Formats a safe integer. `String` treats a time in milliseconds like a fraction, and takes several times as long. */
export function textOfInteger(value: number): string {
  if (value < 0) return `-${textOfInteger(-value)}`;
  if (value < 1_000) return `${value | 0}`;
  const thousands = Math.floor(value / 1_000);
  return textOfInteger(thousands) + (triples[(value - thousands * 1_000) | 0] as string);
}

/** Formats a number as Lua does, with `%.14g`. */
export function textOfNumber(value: number): string {
  if (isShortInteger(value)) return Object.is(value, -0) ? "-0" : textOfInteger(value);
  return formatGeneral(value, 14, false);
}

/**
 * Returns the text of an infinite number or NaN, and undefined for all others. glibc writes the NaN of 0/0 with a sign.
 */
export function textOfSpecial(value: number): string | undefined {
  if (Number.isFinite(value)) return undefined;
  return Number.isNaN(value) ? "-nan" : value > 0 ? "inf" : "-inf";
}

/** `%.{digits}e` of a finite number. */
export function formatExponent(value: number, digits: number): string {
  const [mantissa = "", exponent = ""] = roundedToEven(digits, (count) => value.toExponential(count)).split("e");
  const size = exponent.slice(1);
  return `${mantissa}e${exponent[0]}${size.length < 2 ? `0${size}` : size}`;
}

/** `%.{digits}f` of a finite number. */
export function formatFixed(value: number, digits: number): string {
  if (Math.abs(value) >= 1e21) return BigInt(value).toString() + (digits === 0 ? "" : `.${"0".repeat(digits)}`);
  if (digits > digitsMax) return formatFixed(value, digitsMax) + "0".repeat(digits - digitsMax);
  const text = roundedToEven(digits, (count) => value.toFixed(count));
  return Object.is(value, -0) || (value < 0 && !text.startsWith("-")) ? `-${text}` : text;
}

/** `%.{digits}g` of a finite or infinite number. `keepsZeros`: the flag `#`. */
export function formatGeneral(value: number, digits: number, keepsZeros: boolean): string {
  const special = textOfSpecial(value);
  if (special !== undefined) return special;
  const significant = digits === 0 ? 1 : digits;
  const exponential = formatExponent(value, significant - 1);
  const exponent = Number(exponential.slice(exponential.indexOf("e") + 1));
  if (exponent >= -4 && exponent < significant) {
    const text = formatFixed(value, significant - 1 - exponent);
    return keepsZeros ? text : withoutZeros(text);
  }
  const at = exponential.indexOf("e");
  const mantissa = exponential.slice(0, at);
  return (keepsZeros ? mantissa : withoutZeros(mantissa)) + exponential.slice(at);
}

function withoutZeros(text: string): string {
  return text.includes(".") ? text.replace(/\.?0+$/, "") : text;
}

/** JavaScript writes at most this many digits after the point. */
const digitsMax = 100;

/**
 * Formats a number with ties rounded to the even digit, as in C; JavaScript rounds them up. `write` formats the number
 * with a given count of digits after the point.
 */
function roundedToEven(digits: number, write: (digits: number) => string): string {
  const text = write(digits);
  if (digits + 1 > digitsMax) return text;
  const [longer = ""] = write(digits + 1).split("e");
  if (!longer.endsWith("5")) return text;
  const [longest = ""] = write(digitsMax).split("e");
  const isBetween = /^50*$/.test(longest.slice(longer.length - 1));
  const lower = longer.slice(0, -1).replace(/\.$/, "");
  if (!isBetween || Number(lower.at(-1)) % 2 !== 0) return text;
  const [, exponent] = text.split("e");
  return exponent === undefined ? lower : `${lower}e${write(digitsMax).split("e")[1] ?? ""}`;
}
