/** Checks a plans file by itself, without the plans that it replaces (docs/reference/plans.md). */
import { type LimitDefinition, type PlanDefinition, type PlanPeriod, type PlansFile, suggestion } from "@quipu/core";
import { bookLimits } from "@quipu/tables/common/limits";
import { textOutcome } from "@quipu/tables/common/outcome";
import { type Limit, planLimits, type PlanTerms } from "@quipu/tables/rules/plans";
import type { Rate } from "@quipu/tables/rules/rate";
import { dayMs, lengthMsOf } from "@quipu/tables/rules/window";
import { parseRate, parseWindowWords, rateText, type WindowMeaning, type Zones } from "@quipu/tables/rules/words";
import {
  amountAt,
  badPlans,
  entriesAt,
  fieldsAt,
  flagAt,
  nameAt,
  pathOf,
  prefixAt,
  sizeAt,
  textAt,
} from "./file-values.ts";

/** One limit, as one plan or `shared` has it. */
export interface CheckedLimit extends Omit<Limit, "number"> {
  readonly path: string;
  readonly window: WindowMeaning | null;
  readonly keep: number | null;
  readonly terms: Omit<PlanTerms, "limit">;
  /** As it was written, with numbers for its amounts. */
  readonly definition: LimitDefinition;
}

export interface CheckedPlans {
  readonly prefix: Uint8Array;
  /** The file with its prefix, and with one spelling of each amount. */
  readonly file: PlansFile & { readonly prefix: string };
  /** That file in JSON, in ASCII. */
  readonly source: Uint8Array;
  readonly plans: ReadonlyMap<string, readonly CheckedLimit[]>;
  readonly shared: readonly CheckedLimit[];
}

/** The size of a file in JSON. Each change of any rule writes the plans of all prefixes. */
const plansFileBytesMax = 256 * 1024;

/** An allowance keeps this many periods by default: a year of months, and the one that is being billed. */
const keepDefault = 13;
/** Shorter periods are kept at least this long, so that a month can be billed during the next. */
const keptMsMin = 62 * dayMs;

const fileFields = ["prefix", "default", "period", "plans", "shared"] as const;
const windowFields = ["every", "zone", "from"] as const;

/** By kind: the field that makes a limit one of that kind, and the others that it may have. */
const kindFields = {
  rate: ["rate", "meter", "per", "burst", "enforce"],
  quota: ["max", "meter", "per", ...windowFields, "keep", "enforce"],
  allowance: ["included", "meter", "per", "then", "paidMax", ...windowFields, "keep", "enforce"],
  slots: ["concurrent", "per", "enforce"],
} as const;

const kinds = Object.keys(kindFields) as Limit["kind"][];
/** In the order in which they are shown. */
const limitFields = [
  "meter",
  "per",
  "rate",
  "burst",
  "max",
  "included",
  "then",
  "paidMax",
  "concurrent",
  ...windowFields,
  "keep",
  "enforce",
] as const;

type LimitFields = Readonly<Partial<Record<(typeof limitFields)[number], unknown>>>;

/** Returns the prefix of a file that is not checked yet. Throws INVALID_ARGUMENT. */
function prefixOfPlans(file: unknown): string {
  const { prefix = "api:" } = fieldsAt("", file, fileFields);
  prefixAt("prefix", prefix);
  return prefix as string;
}

/** Throws INVALID_ARGUMENT, whose message begins with the path of the first mistake. */
export function checkPlans(given: unknown, zones: Zones): CheckedPlans {
  const fields = fieldsAt("", given, fileFields);
  const prefix = prefixOfPlans(given);
  const period = fields.period === undefined ? undefined : periodAt(fields.period);
  const billing = windowAt("period", period ?? { every: "month" }, zones);
  if (billing.start === "first-use")
    throw badPlans("period.from", "a billing period begins on a date, not at first use");
  const limitsAt = (path: string, value: unknown): readonly CheckedLimit[] =>
    namedAt(path, value, planLimits.limitsOfPlanMax, "limits").map(([name, each]) =>
      limitAt(pathOf(path, name), name, each, billing, zones),
    );
  if (fields.plans === undefined) throw badPlans("plans", "missing; list each plan with its limits");
  const listed = namedAt("plans", fields.plans, planLimits.plansMax, "plans");
  const plans = new Map(listed.map(([name, value]) => [name, limitsAt(pathOf("plans", name), value)]));
  const shared = fields.shared === undefined ? [] : limitsAt("shared", fields.shared);
  for (const [name, limits] of plans) checkPlan(name, limits, shared);
  checkShared(shared);
  checkNames([...plans.values()].flat(), shared);
  const file = {
    prefix,
    default: fields.default === undefined ? undefined : defaultAt(fields.default, [...plans.keys()]),
    period,
    plans: Object.fromEntries([...plans].map(([name, limits]) => [name, definitionOf(limits)])),
    shared: shared.length === 0 ? undefined : definitionOf(shared),
  };
  return { prefix: prefixAt("prefix", prefix), file, source: sourceOf(file), plans, shared };
}

function sourceOf(file: PlansFile): Uint8Array {
  const escaped = (character: string): string => `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`;
  const json = JSON.stringify(file).replaceAll(/[^ -~]/g, escaped);
  if (json.length <= plansFileBytesMax) return textOutcome(json).value;
  throw badPlans("", `it has ${json.length} bytes in JSON, and the limit is ${plansFileBytesMax}; use fewer plans`);
}

const definitionOf = (limits: readonly CheckedLimit[]): PlanDefinition =>
  Object.fromEntries(limits.map(({ name, definition }) => [name, definition]));

function namedAt(path: string, value: unknown, most: number, what: string): readonly (readonly [string, unknown])[] {
  const entries = entriesAt(path, value);
  if (entries.length > most) throw badPlans(path, `${entries.length} ${what} are too many; the most is ${most}`);
  for (const [name] of entries) nameAt(path, name);
  return entries;
}

function defaultAt(value: unknown, plans: readonly string[]): string {
  const name = nameAt("default", value);
  if (plans.includes(name)) return name;
  throw badPlans("default", `there is no plan ${name}${suggestion(name, plans)}`);
}

const periodAt = (value: unknown): PlanPeriod => wordsAt("period", fieldsAt("period", value, windowFields));

function wordsAt(path: string, { every, zone, from }: LimitFields): PlanPeriod {
  return {
    every: textAt(`${path}.every`, every, "month, day or 5h").toLowerCase(),
    zone: zone === undefined ? undefined : textAt(`${path}.zone`, zone, "Europe/Berlin"),
    from: from === undefined ? undefined : textAt(`${path}.from`, from, "2027-01-17"),
  };
}

function windowAt(path: string, words: PlanPeriod, zones: Zones): WindowMeaning {
  const meaning = parseWindowWords(words, zones);
  if (typeof meaning !== "string") return meaning;
  const { every, zone } = words;
  const isWrong = (part: PlanPeriod): boolean => typeof parseWindowWords(part, zones) === "string";
  throw badPlans(`${path}.${isWrong({ every }) ? "every" : isWrong({ every, zone }) ? "zone" : "from"}`, meaning);
}

function rateAt(path: string, value: unknown): Rate {
  const [, amount, interval] = /^([^/]+)\/\s*([^/]+)$/.exec(textAt(path, value, "600/minute")) ?? [];
  if (amount === undefined) throw badPlans(path, "expected an amount and an interval, such as 600/minute or 5/10s");
  const rate = parseRate(`${amountAt(path, amount, 1)}/${interval}`);
  if (typeof rate === "string") throw badPlans(path, rate);
  return rate;
}

function kindAt(path: string, fields: LimitFields): Limit["kind"] {
  const [kind, other] = kinds.filter((each) => fields[kindFields[each][0]] !== undefined);
  if (kind === undefined || other !== undefined)
    throw badPlans(path, "a limit needs exactly one of rate, max, included and concurrent");
  const allowed: readonly string[] = kindFields[kind];
  const extra = Object.keys(fields).find((name) => !allowed.includes(name));
  if (extra === undefined) return kind;
  throw badPlans(`${path}.${extra}`, `a limit with ${allowed[0]} takes only ${allowed.slice(1).join(", ")}`);
}

/** Reads each field by itself. */
function definitionAt(path: string, fields: LimitFields): LimitDefinition {
  const words = windowFields.some((name) => name in fields) ? wordsAt(path, fields) : undefined;
  const valueOf = (name: keyof LimitFields): LimitDefinition[keyof LimitDefinition] => {
    const [at, value] = [`${path}.${name}`, fields[name]];
    if (name === "meter" || name === "per" || name === "then") return nameAt(at, value);
    if (name === "every" || name === "zone" || name === "from") return words?.[name];
    if (name === "rate") return rateText(rateAt(at, value));
    if (name === "burst") return amountAt(at, value, 1);
    if (name === "keep") return amountAt(at, value, 1, bookLimits.keepMax);
    return name === "enforce" ? flagAt(at, value) : (sizeAt(at, value) ?? "unlimited");
  };
  return Object.fromEntries(limitFields.filter((name) => name in fields).map((name) => [name, valueOf(name)]));
}

function limitAt(path: string, name: string, value: unknown, billing: WindowMeaning, zones: Zones): CheckedLimit {
  const fields = fieldsAt(path, value, limitFields);
  const kind = kindAt(path, fields);
  const definition = definitionAt(path, fields);
  const { meter = "", per = "", then: credit = "", every, zone, from, enforce: isEnforced = true } = definition;
  const refuse = (field: string, problem: string): never => {
    throw badPlans(`${path}.${field}`, problem);
  };
  const followsPeriod = every === "period";
  if (kind !== "slots" && meter === "") refuse("meter", "missing; name what the limit counts, such as requests");
  if (followsPeriod && (zone ?? from) !== undefined)
    refuse(zone === undefined ? "from" : "zone", "with every: period, set this under period, or for a customer");
  const window = every === undefined ? null : followsPeriod ? billing : windowAt(path, { every, zone, from }, zones);
  if (window === null && kind === "allowance")
    refuse("every", "missing; an allowance needs one, such as every: period");
  if (window === null && "keep" in fields) refuse("keep", "there are no windows to keep; add every");
  // Its included part, paid part and debt would each begin a window at a different time.
  if (kind === "allowance" && window?.start === "first-use")
    refuse("from", "an allowance cannot begin at first use; use max, or give the customer a billing period");
  if ("paidMax" in fields && credit === "") refuse("paidMax", "nothing is paid without then, such as then: credit");
  if (!isEnforced && credit !== "") refuse("then", "a limit with enforce: false cannot spend credit");
  const rate = kind === "rate" ? rateAt(path, definition.rate) : null;
  const size = numberOf(definition.burst ?? rate?.amount ?? definition[kindFields[kind][0]]);
  const terms = { size, paidMax: numberOf(definition.paidMax), usesCredit: credit !== "", isEnforced, rate };
  const keep = numberOf(definition.keep) ?? (kind === "allowance" && window !== null ? usualKeep(window) : null);
  return { path, name, kind, meter, per, credit, followsPeriod, window, keep, terms, definition };
}

const numberOf = (value: unknown): number | null => (typeof value === "number" ? value : null);

const usualKeep = (window: WindowMeaning): number =>
  Math.min(bookLimits.keepMax, Math.max(keepDefault, Math.ceil(keptMsMin / lengthMsOf(window))));

function checkPlan(name: string, limits: readonly CheckedLimit[], shared: readonly CheckedLimit[]): void {
  const path = pathOf("plans", name);
  if (name.toUpperCase() === "DEFAULT")
    throw badPlans(path, "no plan can have this name; to choose the default, write default: NAME beside plans");
  const allowances = limits.filter(({ kind }) => kind === "allowance");
  for (const limit of allowances) {
    const first = allowances.find(({ meter }) => meter === limit.meter) as CheckedLimit;
    if (first !== limit)
      throw badPlans(
        limit.path,
        `${first.name} is already this plan's allowance of ${limit.meter}; use max for another limit`,
      );
  }
  for (const field of ["meter", "per"] as const) {
    const { size } = new Set([...limits, ...shared].flatMap((limit) => limit[field] || []));
    if (size > planLimits.metersMax)
      throw badPlans(
        path,
        `with shared, it has ${size} different values of ${field}; the most is ${planLimits.metersMax}`,
      );
  }
}

function checkShared(shared: readonly CheckedLimit[]): void {
  for (const { path, kind, followsPeriod } of shared) {
    if (kind === "allowance") throw badPlans(`${path}.included`, "a shared limit has no customer to bill; use max");
    if (followsPeriod)
      throw badPlans(`${path}.every`, "a shared limit has no billing period; use a window such as month");
  }
}

/** The properties in which all plans must agree, by the field that an error names. */
const commonProperties: Readonly<Record<string, (limit: CheckedLimit) => string>> = {
  kind: ({ kind }) => kindFields[kind][0],
  meter: ({ meter }) => meter,
  per: ({ per }) => per,
  window: ({ window, followsPeriod }) => JSON.stringify([window, followsPeriod]),
  keep: ({ keep }) => String(keep),
};

/** A customer keeps its counters when it moves to another plan, so a name must mean the same in all of them. */
function checkNames(ofPlans: readonly CheckedLimit[], shared: readonly CheckedLimit[]): void {
  const byName = new Map<string, CheckedLimit>();
  for (const limit of [...ofPlans, ...shared]) {
    const first = byName.get(limit.name) ?? limit;
    byName.set(limit.name, first);
    if (first === limit) continue;
    if (shared.includes(limit)) throw badPlans(limit.path, `${first.path} has this name too; use another one`);
    const [different] = Object.entries(commonProperties).find(([, of]) => of(first) !== of(limit)) ?? [];
    if (different !== undefined)
      throw badPlans(
        limit.path,
        `its ${different} differs from that of ${first.path}; make them equal, or use another name`,
      );
  }
  if (byName.size > planLimits.limitsMax)
    throw badPlans("plans", `${byName.size} names of limits are too many; the most is ${planLimits.limitsMax}`);
  const paying: CheckedLimit[] = [];
  for (const limit of ofPlans.filter(({ credit }) => credit !== "")) {
    const { path, name, credit } = limit;
    if (byName.has(credit)) throw badPlans(`${path}.then`, `${credit} is a limit; give the credit another name`);
    const other = paying.find((each) => each.name === name || each.credit === credit);
    if (other === undefined) paying.push(limit);
    else if (other.name !== name)
      throw badPlans(`${path}.then`, `${credit} already pays for ${other.path}; use another name`);
    else if (other.credit !== credit)
      throw badPlans(`${path}.then`, `${other.path} has then: ${other.credit}; make them equal`);
  }
}
