/**
 * Checks what an application gives to a pass. The server checks it too, but while it is away, bad input must still be
 * an error and not a free request.
 */
import { isRecord, QuipuError } from "@quipu/core";
import type { Attributes, MeterAmounts, Pairs } from "./decision.ts";

/** The server's limits. */
export const amountMax = 1e15;
export const metersMax = 32;
const prefixBytesMax = 48;
const valueBytesMax = 128;
const idBytesMax = 64;

const namePattern = /^[A-Za-z][\w-]{0,31}$/;

export const noPairs: Pairs = [];

export function invalid(text: string): QuipuError {
  return new QuipuError("INVALID_ARGUMENT", text);
}

export function checkPrefix(prefix: string): void {
  if (!fits(prefix, prefixBytesMax) || /[{}]/.test(prefix))
    throw invalid(`the prefix of plans must be a text of 1 to ${prefixBytesMax} bytes, without { or }`);
}

export function checkCustomer(customer: string): void {
  if (!isValue(customer)) throw notAValue("the customer");
}

export function checkId(id: string): void {
  if (!fits(id, idBytesMax)) throw invalid(`the id of a pass must be a text of 1 to ${idBytesMax} bytes`);
}

/** `place` names the object that has the name. */
export function checkName(name: string, place: string): void {
  if (typeof name === "string" && namePattern.test(name)) return;
  const shown = JSON.stringify(String(name).slice(0, 40));
  throw invalid(`${place}: ${shown} is not a name: use a letter, and up to 31 letters, digits, _ or -`);
}

/** Returns the names of `record`, or throws if it is not one. */
export function namesOf(record: object, place: string): readonly string[] {
  if (!isRecord(record)) throw invalid(`${place} must be an object, as in { name: value }`);
  return Object.keys(record);
}

export function checkedAmount(given: bigint | number | undefined, place: string, name: string): number {
  const amount = typeof given === "bigint" ? Number(given) : given;
  if (amount !== undefined && Number.isInteger(amount) && amount >= 0 && amount <= amountMax) return amount;
  const shown = typeof amount === "number" ? amount : typeof amount;
  throw invalid(`${place}.${name} must be an integer from 0 to 10^15, not ${shown}`);
}

export function amountPairs(amounts: MeterAmounts | undefined, place: string): Pairs {
  if (amounts === undefined) return noPairs;
  const pairs: (string | number)[] = [];
  for (const name of fewNamesOf(amounts, place)) pairs.push(name, checkedAmount(amounts[name], place, name));
  return pairs;
}

export function attributePairs(attributes: Attributes | undefined): Pairs {
  if (attributes === undefined) return noPairs;
  const pairs: string[] = [];
  for (const name of fewNamesOf(attributes, "per")) {
    const value = attributes[name] as string;
    if (!isValue(value)) throw notAValue(`per.${name}`);
    pairs.push(name, value);
  }
  return pairs;
}

/** The reverse of {@link amountPairs} and {@link attributePairs}. */
export function entriesOf<Value>(pairs: Pairs): (readonly [string, Value])[] {
  const entries: (readonly [string, Value])[] = [];
  for (let at = 0; at < pairs.length; at += 2) entries.push([pairs[at] as string, pairs[at + 1] as Value]);
  return entries;
}

function fewNamesOf(record: object, place: string): readonly string[] {
  const names = namesOf(record, place);
  if (names.length > metersMax) throw invalid(`${place} can have at most ${metersMax} names`);
  for (const name of names) checkName(name, place);
  return names;
}

/** Printable ASCII without braces and colons: nearly all values, in one pass. */
const plainValue = /^[ -9;-z|~]{1,128}$/;

export function isValue(value: string): boolean {
  return typeof value === "string" && (plainValue.test(value) || (fits(value, valueBytesMax) && !/[{}:]/.test(value)));
}

export const valueRule: string = `a text of 1 to ${valueBytesMax} bytes, without {, } or :`;

function notAValue(place: string): QuipuError {
  return invalid(`${place} must be ${valueRule}`);
}

/** UTF-8 would turn all lone surrogates into one character, and so two customers into one. */
function fits(text: string, bytesMax: number): boolean {
  if (typeof text !== "string" || text === "" || text.length > bytesMax || /\p{Cs}/u.test(text)) return false;
  return text.length * 3 <= bytesMax || new TextEncoder().encode(text).length <= bytesMax;
}
