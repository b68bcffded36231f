/** The types of the values of settings. Each checks a value from a flag, a variable or the YAML file, and converts it. */
import { invalidConfiguration } from "@quipu/core";
import type { z } from "zod";
import { refuseLoginIn } from "./secret-text.ts";

/**
 * Converts a value, or throws INVALID_CONFIGURATION. `where` is its source as the user wrote it: `--resp-port`,
 * `QUIPU_RESP_PORT` or `resp-port in quipu.yaml, line 2`. The type of a shared setting must also accept its own result, which the
 * cluster stores as JSON.
 */
export type ValueType<T> = (value: unknown, where: string) => T;
type TextParser<T> = (text: string, where: string) => T;

/** Shorter tokens could be guessed by brute force. */
const tokenCharactersMin = 16;

export function checked<T>(schema: z.ZodType<T>): ValueType<T> {
  return (value, where) => {
    const result = schema.safeParse(value);
    if (result.success) return result.data;
    const problem = result.error.issues.map((issue) => issue.message).join("; ");
    throw invalidConfiguration(`${where}: ${JSON.stringify(value)} is not valid: ${problem}`, result.error);
  };
}

/** Helm writes a large number with an exponent. */
const numberPattern = /^\s*\+?(?:\d+\.?\d*|\.\d+)(?:e[+-]?\d+)?\s*$/i;
/** Digits in groups of three. Where a comma is the decimal sign, 10.000 is ten thousand. */
const groupedPattern = /^\s*[1-9]\d{0,2}(?:[.,' \u00A0\u202F]\d{3})+\s*$/;

/** The type of the numbers for which `isValid` holds. `expected` describes them. */
export function number(isValid: (value: number) => boolean, expected: string): ValueType<number> {
  return (value, where) => {
    const word = typeof value === "string" || typeof value === "number" ? String(value) : "";
    const isGrouped = typeof value === "string" && groupedPattern.test(word);
    if (numberPattern.test(word) && !isGrouped && isValid(Number(word))) return Number(word);
    const how = isGrouped ? ", without a separator of thousands" : "";
    throw invalidConfiguration(`${where}: ${JSON.stringify(value)} is not valid: expected ${expected}${how}`);
  };
}

export function integer(min: number, max: number): ValueType<number> {
  const isValid = (value: number): boolean => Number.isInteger(value) && value >= min && value <= max;
  return number(isValid, `an integer from ${min} to ${max}`);
}

/** Its errors do not show the value, which may be a secret. */
export const text: ValueType<string> = (value, where) => {
  if (typeof value !== "string") throw invalidConfiguration(`${where} is not a text: put its value in quotes`);
  if (value.trim() === "") throw invalidConfiguration(`${where} is empty: give it a value or omit it`);
  return value;
};
export const port: ValueType<number> = integer(0, 65_535);
/** Flags and variables are text; YAML has real booleans. */
export const flag: ValueType<boolean> = (value, where) => {
  if (value === true || value === "true") return true;
  if (value === false || value === "false") return false;
  throw invalidConfiguration(`${where}: ${JSON.stringify(value)} is not valid: expected true or false`);
};
export const replicaCount: ValueType<number> = number(
  (count) => [1, 3, 5, 7].includes(count),
  "1, 3, 5 or 7 replicas, to avoid tied votes",
);

/** The type of a text that `parse` converts. */
export function parsed<T>(parse: TextParser<T>): ValueType<T> {
  return (value, where) => parse(text(value, where), where);
}

/** The type of an array, or of a text whose items are separated by commas. It has at least one item. */
export function listOf<T>(parse: TextParser<T>): ValueType<readonly T[]> {
  return (value, where) => {
    const parts = Array.isArray(value) ? value.map((part) => text(part, where)) : text(value, where).split(",");
    const items = parts.map((part) => part.trim()).filter((part) => part !== "");
    if (items.length === 0) throw invalidConfiguration(`${where} is empty: expected comma-separated values`);
    return items.map((item) => parse(item, where));
  };
}

/** Host names in lower case, sorted and without repetitions, so that equal sets are equal lists. */
export const hostNames: ValueType<readonly string[]> = (value, where) =>
  [...new Set(listOf(hostName)(value, where))].toSorted();

function hostName(word: string, where: string): string {
  if (/^[a-z0-9_-]+(\.[a-z0-9_-]+)*$/i.test(word)) return word.toLowerCase();
  throw invalidConfiguration(
    `${where}: ${JSON.stringify(word)} is not a host name; expected names without scheme or port, for example app.example.com`,
  );
}

export function httpAddress(address: string, where: string): string {
  refuseLoginIn(address, where);
  if (/^https?:\/\/[^/]/.test(address) && URL.canParse(address)) return address;
  throw invalidConfiguration(
    `${where}: ${address} is not an HTTP address such as http://10.0.0.1:7380; use the node's HTTP port`,
  );
}

export function webhookUrl(address: string, where: string): string {
  const url = /^https?:/.test(address) && URL.canParse(address) ? new URL(address) : undefined;
  if (url?.username === "" && url.password === "") return address;
  throw invalidConfiguration(`${where}: expected a URL without a user name, such as https://shop.example.com/warnings`);
}

/** Checks a token of the user admin, and removes the white space around it. */
export function parseToken(word: string, where: string): string {
  const token = word.trim();
  // A token in an Authorization header cannot contain such characters (RFC 6750 §2.1).
  if (/[^!-~]/.test(token)) throw invalidConfiguration(`${where}: a secret must be ASCII without spaces`);
  if (token.length >= tokenCharactersMin) return token;
  throw invalidConfiguration(
    `${where}: the secret has ${token.length} characters, but needs at least ${tokenCharactersMin}; generate one with openssl rand -hex 32`,
  );
}

/**
 * Parses the secrets that sign warnings, in the format of Standard Webhooks: `whsec_` and 24 to 64 bytes in Base64.
 * White space separates several: while a secret is being replaced, receivers accept a signature with either.
 */
export function parseWebhookSecrets(list: string, where: string): readonly Uint8Array[] {
  const words = list.split(/\s+/).filter((word) => word !== "");
  if (words.length === 0) throw invalidConfiguration(`${where}: the secret is empty`);
  const secrets = words.map((word) => Buffer.from(/^whsec_(.*)/.exec(word)?.[1] ?? "", "base64"));
  if (secrets.every(({ length }) => length >= 24 && length <= 64)) return secrets;
  throw invalidConfiguration(
    `${where}: a secret must be whsec_ followed by 24 to 64 random bytes in Base64: echo "whsec_$(openssl rand -base64 32)"`,
  );
}
