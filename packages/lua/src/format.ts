/** `string.format`: the conversions of C's printf, and `%q`. */
import type { Arguments } from "./arguments.ts";
import { formatExponent, formatFixed, formatGeneral, textOfSpecial } from "./number.ts";
import { fractionSteps, type Runtime } from "./runtime.ts";
import type { Value } from "./table.ts";
import { textOfC } from "./value.ts";

interface Conversion {
  readonly flags: string;
  readonly width: number;
  readonly precision: number | undefined;
  readonly letter: string;
}

/** The steps charged for each `%`. */
const conversionSteps = 10;
/** The steps charged for a number with many digits. */
const longNumberSteps = 200;

/** Lua passes strings shorter than this to C, where they end at the first NUL. */
const longText = 100;

/** Matches a conversion. Width and precision have at most two digits, as in Lua. */
const conversionPattern = /([-+ #0]*)(\d{0,2})(?:\.(\d{0,2}))?([\s\S]?)/y;

export function format(args: readonly Value[], read: Arguments): string {
  const template = read.string(args, 1);
  let text = "";
  let next = 2;
  read.runtime.makeString(template.length);
  for (let at = 0; at < template.length;) {
    const percent = template.indexOf("%", at);
    const end = percent < 0 ? template.length : percent;
    text += template.slice(at, end);
    if (percent < 0) break;
    read.runtime.spend(conversionSteps);
    if (template[percent + 1] === "%") {
      text += "%";
      at = percent + 2;
      continue;
    }
    conversionPattern.lastIndex = percent + 1;
    const [all = "", flags = "", width = "", precision, letter = ""] = conversionPattern.exec(template) ?? [];
    if (flags.length > 5) throw read.runtime.error("invalid format (repeated flags)");
    if (/\d/.test(letter)) throw read.runtime.error("invalid format (width or precision too long)");
    const digits = precision === undefined ? undefined : Number(precision);
    const part = convert({ flags, width: Number(width), precision: digits, letter }, args, next++, read);
    read.runtime.makeString(part.length);
    text += part;
    at = percent + 1 + all.length;
  }
  return text;
}

function convert(conversion: Conversion, args: readonly Value[], number: number, read: Arguments): string {
  const { letter, precision } = conversion;
  if (number > args.length) throw read.error(number, "no value");
  switch (letter) {
    case "c":
      return textOfC(padded(String.fromCharCode(byteOf(read.number(args, number))), conversion));
    case "d":
    case "i":
      return signedText(BigInt(read.integer(args, number)), conversion);
    case "o":
    case "u":
    case "x":
    case "X":
      return unsignedText(unsignedOf(read, args, number), conversion);
    case "e":
    case "E":
    case "f":
    case "g":
    case "G":
      return decimalText(read.number(args, number), conversion, read.runtime);
    case "q":
      return quoted(read.string(args, number), read.runtime);
    case "s": {
      const text = read.string(args, number);
      if (precision === undefined && text.length >= longText) return text;
      return padded(textOfC(text).slice(0, precision), conversion);
    }
    default:
      throw read.runtime.error(`invalid option '%${letter}' to 'format'`);
  }
}

/** Converts a number to a byte. C converts numbers that do not fit into an `int` to the lowest `int`. */
function byteOf(value: number): number {
  return Math.abs(value) < 2 ** 31 ? value & 0xff : 0;
}

/**
 * Reads an argument as an unsigned 64-bit integer. Numbers from 2^63 to 2^64 keep their value, and C converts higher
 * ones to 0.
 */
export function unsignedOf(read: Arguments, args: readonly Value[], number: number): bigint {
  const value = read.number(args, number);
  if (value < 2 ** 63 || Number.isNaN(value)) return BigInt.asUintN(64, BigInt(read.integer(args, number)));
  return value < 2 ** 64 ? BigInt(value) : 0n;
}

/** Pads `sign` and `body` with spaces or zeros to the conversion's width. */
function padded(body: string, { flags, width }: Conversion, sign: string = "", takesZeros: boolean = false): string {
  const missing = width - sign.length - body.length;
  if (missing <= 0) return sign + body;
  if (flags.includes("-")) return sign + body + " ".repeat(missing);
  return takesZeros && flags.includes("0") ? sign + "0".repeat(missing) + body : " ".repeat(missing) + sign + body;
}

function signOf(isNegative: boolean, flags: string): string {
  return isNegative ? "-" : flags.includes("+") ? "+" : flags.includes(" ") ? " " : "";
}

function signedText(value: bigint, conversion: Conversion): string {
  const { flags, precision } = conversion;
  const digits = value === 0n && precision === 0 ? "" : (value < 0n ? -value : value).toString();
  return padded(digits.padStart(precision ?? 0, "0"), conversion, signOf(value < 0n, flags), precision === undefined);
}

function unsignedText(value: bigint, conversion: Conversion): string {
  const { flags, precision, letter } = conversion;
  const base = letter === "o" ? 8 : letter === "u" ? 10 : 16;
  const lower = value === 0n && precision === 0 ? "" : value.toString(base).padStart(precision ?? 0, "0");
  const digits = letter === "X" ? lower.toUpperCase() : lower;
  const isMarked = flags.includes("#") && value !== 0n;
  if (isMarked && letter === "o")
    return padded(digits.startsWith("0") ? digits : `0${digits}`, conversion, "", precision === undefined);
  return padded(digits, conversion, isMarked && base === 16 ? `0${letter}` : "", precision === undefined);
}

function decimalText(value: number, conversion: Conversion, runtime: Runtime): string {
  const { flags, precision = 6, letter } = conversion;
  runtime.spend(precision > 20 || Math.abs(value) > 1e21 ? longNumberSteps : fractionSteps);
  const special = textOfSpecial(value);
  const text = special ?? digitsOf(value, letter.toLowerCase(), precision, flags.includes("#"));
  const isNegative = text.startsWith("-");
  const body = isNegative ? text.slice(1) : text;
  const written = letter === "E" || letter === "G" ? body.toUpperCase() : body;
  return padded(written, conversion, signOf(isNegative, flags), special === undefined);
}

function digitsOf(value: number, letter: string, precision: number, isMarked: boolean): string {
  if (letter === "g") return formatGeneral(value, precision, isMarked);
  const text = letter === "f" ? formatFixed(value, precision) : formatExponent(value, precision);
  return isMarked && precision === 0 ? text.replace(/^-?\d+/, "$&.") : text;
}

function quoted(text: string, runtime: Runtime): string {
  runtime.spend(2 * text.length);
  const escaped = text
    .replace(/["\\\n]/g, "\\$&")
    .replaceAll("\r", "\\r")
    .replaceAll("\0", "\\000");
  return `"${escaped}"`;
}
