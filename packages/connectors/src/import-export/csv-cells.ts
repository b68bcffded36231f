/**
 * Converts between text and the cells of a CSV file, which spreadsheets read and write. Text that a spreadsheet would run
 * as a formula, or that could be a spreadsheet's slip, is marked with an apostrophe.
 */
import { formulaStart } from "@quipu/core";
import { encodeUtf8 } from "@quipu/protocol";
import { integerOf, shownText } from "./entry.ts";
import { LineProblem } from "./file-record.ts";

/** Matches `1,200`, `50.000`, `007`, `1.2E+11`, `(12)`, `$12`, `EUR 12`, `12 pcs`, a dash for zero, and `#N/A`. */
const formattedNumber =
  /^(?:[(+\-−\p{Sc}\s]*(?:[A-Z]{3}\s)?[.,]?\p{Nd}[\p{Nd}.,'’_\s]*(?:[eE][+-]?\d+|\p{L}{1,3}\.?)?[)%\-\p{Sc}]*|[-–—\p{Sc}\s]+|#[A-Z/0#]+[!?]?)$/u;
/** Matches what databases and data frames write for a number that they lack. */
const missingNumber = /^(?:null|nan|n\/a|\\N|-?inf(?:inity)?)$/i;
/** No number is written with more characters. The limit keeps the pattern quick. */
const numberCharactersMax = 64;

export const isInteger = (text: string): boolean => integerOf(encodeUtf8(text)) !== undefined;
const isDoubtfulName = (text: string): boolean => text === "" || text !== text.trim();

function isDoubtfulValue(text: string): boolean {
  const trimmed = text.trim();
  if (trimmed.length > numberCharactersMax) return false;
  return trimmed === "" || formattedNumber.test(trimmed) || missingNumber.test(trimmed);
}

/** True if the text needs a mark. Apostrophes before such a text need one too, so that it can always be removed. */
function needsMark(text: string, isDoubtful: (text: string) => boolean): boolean {
  const bare = text.replace(/^'+/, "");
  return formulaStart.test(bare) || isDoubtful(bare);
}

export function nameCell(name: string): string {
  return cellOf(name, isDoubtfulName);
}

export function valueCell(value: string): string {
  return isInteger(value) ? value : cellOf(value, isDoubtfulValue);
}

/** Some spreadsheets also split at semicolons and tabs. Quotes tell a mark from an apostrophe in an export of 1.0.0. */
function cellOf(text: string, isDoubtful: (text: string) => boolean): string {
  if (needsMark(text, isDoubtful)) return quoted(`'${text}`);
  return /[",;\t\r\n]/.test(text) ? quoted(text) : text;
}

export function quoted(text: string): string {
  return `"${text.replaceAll('"', '""')}"`;
}

export const orVerbatim = "--verbatim takes all cells as they are";
const asText = `or put an apostrophe before it to keep it as text (${orVerbatim})`;

/** Reads a key, a field or a member. */
export function nameIn(cell: string, what: string): string {
  if (cell.startsWith("'") && needsMark(cell, isDoubtfulName)) return cell.slice(1);
  if (cell === "") throw new LineProblem(`the ${what} is missing (${orVerbatim})`);
  if (!isDoubtfulName(cell)) return cell;
  throw new LineProblem(`the ${what} "${shownText(encodeUtf8(cell))}" is padded; remove the spaces, ${asText}`);
}

export function valueIn(cell: string): string {
  const trimmed = cell.trim();
  if (isInteger(trimmed)) return trimmed;
  if (cell.startsWith("'") && needsMark(cell, isDoubtfulValue)) return cell.slice(1);
  if (trimmed === "") throw new LineProblem(`the value is missing (${orVerbatim})`);
  if (!isDoubtfulValue(cell)) return cell;
  throw new LineProblem(`the value "${trimmed}" is not a plain 64-bit integer; write one such as 1200, ${asText}`);
}
