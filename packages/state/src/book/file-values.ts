/** Reads the single values of a plans file. Each error begins with the path of the value. */
import { isRecord, QuipuError, suggestion } from "@quipu/core";
import { planLimits, planNamePattern } from "@quipu/tables/rules/plans";

/** The longest text of a field, and the most of a wrong value that an error repeats. */
const textLengthMax = 100;

export function badPlans(path: string, problem: string): QuipuError {
  return new QuipuError("INVALID_ARGUMENT", `${path === "" ? "the plans file" : path}: ${problem}`);
}

function shown(value: unknown): string {
  if (value === null || value === undefined) return "an empty value";
  if (typeof value === "number" || typeof value === "bigint" || typeof value === "boolean") return String(value);
  if (typeof value !== "string") return Array.isArray(value) ? "a list" : "a mapping";
  return JSON.stringify(value.length > textLengthMax ? `${value.slice(0, textLengthMax)}…` : value);
}

export const pathOf = (path: string, name: string): string =>
  (path === "" ? "" : `${path}.`) + (planNamePattern.test(name) ? name : shown(name));

/** Returns the entries of a mapping. In code, a property that is undefined counts as absent. */
export function entriesAt(path: string, value: unknown): readonly (readonly [string, unknown])[] {
  if (!isRecord(value)) throw badPlans(path, `expected a mapping such as { name: value }, not ${shown(value)}`);
  return Object.entries(value as object).filter(([, each]) => each !== undefined);
}

export function fieldsAt<Name extends string>(
  path: string,
  value: unknown,
  names: readonly Name[],
): Readonly<Partial<Record<Name, unknown>>> {
  const entries = entriesAt(path, value);
  const [unknown] = entries.find(([name]) => !names.includes(name as Name)) ?? [];
  if (unknown === undefined) return Object.fromEntries(entries) as Partial<Record<Name, unknown>>;
  const advice = suggestion(unknown.slice(0, textLengthMax), names) || `; the fields here are ${names.join(", ")}`;
  throw badPlans(pathOf(path, unknown), `unknown field${advice}`);
}

export function textAt(path: string, value: unknown, example: string): string {
  if (typeof value === "string" && value.length <= textLengthMax && /^[ -~]+$/.test(value)) return value.trim();
  throw badPlans(path, `expected a value such as ${example}, not ${shown(value)}`);
}

export function nameAt(path: string, value: unknown): string {
  if (typeof value === "string" && planNamePattern.test(value)) return value;
  throw badPlans(path, `${shown(value)} is not a name; use a letter, followed by up to 31 letters, digits, _ or -`);
}

export function flagAt(path: string, value: unknown): boolean {
  if (typeof value === "boolean") return value;
  throw badPlans(path, `expected true or false, not ${shown(value)}`);
}

/** Returns the number that a text such as `1_000` or `2.5e6` means exactly. NaN if it is none, or has a fraction. */
function wholeNumberOf(text: string): number {
  const match = /^(\d+(?:_\d+)*)(?:(?:\.(\d+))?e\+?(\d\d?))?$/i.exec(text.slice(0, textLengthMax + 1).trim());
  const [, whole, fraction = "", exponent = "0"] = match ?? [];
  if (whole === undefined || text.length > textLengthMax || fraction.length > Number(exponent)) return Number.NaN;
  return Number(whole.replaceAll("_", "") + fraction.padEnd(Number(exponent), "0"));
}

export function amountAt(path: string, value: unknown, least = 0, most: number = planLimits.amountMax): number {
  const isNumber = typeof value === "number" || typeof value === "bigint";
  const amount = isNumber ? Number(value) : typeof value === "string" ? wholeNumberOf(value) : Number.NaN;
  if (Number.isInteger(amount) && amount >= least && amount <= most) return Math.abs(amount);
  const range = most === planLimits.amountMax ? "10^15, such as 50000 or 50_000" : most;
  throw badPlans(path, `expected a whole number from ${least} to ${range}, not ${shown(value)}`);
}

/** Null for `unlimited`. */
export function sizeAt(path: string, value: unknown): number | null {
  return typeof value === "string" && value.toLowerCase() === "unlimited" ? null : amountAt(path, value);
}

/** Returns the UTF-8 of a prefix. Throws if it cannot have plans. */
export function prefixAt(path: string, value: unknown): Uint8Array {
  const { prefixBytesMax } = planLimits;
  const isText = typeof value === "string" && value.length <= prefixBytesMax && /^[^{}\p{Cc}\p{Cs}]+$/u.test(value);
  const units = isText ? (encodeURIComponent(value).match(/%..|./g) ?? []) : [];
  if (!isText || units.length > prefixBytesMax)
    throw badPlans(path, `expected 1 to ${prefixBytesMax} bytes without braces, such as "api:", not ${shown(value)}`);
  if (value.endsWith("*")) throw badPlans(path, `${value} is not a prefix: write it without *`);
  return Uint8Array.from(units, (unit) => (unit.length > 1 ? Number.parseInt(unit.slice(1), 16) : unit.charCodeAt(0)));
}
