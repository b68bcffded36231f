/** Applies, reads and deletes the plans of a prefix (docs/reference/plans.md#change-plans). The caller checks the user's rights. */
import { type PlanChanges, type PlansFile, QuipuError } from "@quipu/core";
import { decodeUtf8, encodeUtf8 } from "@quipu/protocol";
import {
  changeRules,
  presentMsOf,
  readNow,
  readRules,
  type RequestHandler,
  type RulesPort,
  searchEveryShard,
  submit,
  summariesOf,
} from "@quipu/shard";
import {
  bookAt,
  type CensusRequest,
  type CheckedPlans,
  checkPlans,
  compilePlans,
  decodeRules,
  hasPlans,
  type Head,
  headsOf,
  type LoweredLimit,
  type PlanBook,
  planNumber,
  type Rule,
  systemDatabase,
  version2Level,
  withoutPlans,
} from "@quipu/state";
import { errorOf, unexpected } from "../common/outcome-values.ts";
import { zones } from "../rules/zones.ts";
import { keyText } from "../users/authorizing-handler.ts";
import { type CustomerCounts, planChanges } from "./plan-changes.ts";

/** The number of attempts while others apply plans to the same prefix. */
const attemptsMax = 8;

const fileOf = ({ source }: PlanBook): PlansFile => JSON.parse(decodeUtf8(source)) as PlansFile;

/** Reads the rules under a prefix, with the rights of the handler's user. */
export async function rulesUnder(
  handler: RequestHandler,
  database: number,
  prefix: Uint8Array,
): Promise<readonly Rule[]> {
  const { outcome } = await readNow(handler, { type: "listRules", database, prefix });
  if (outcome.type === "error") throw errorOf(outcome);
  if (outcome.type !== "bytes") throw unexpected(outcome);
  return decodeRules(outcome.value).rules;
}

export async function readPlans(
  { replica }: Pick<RulesPort, "replica">,
  database: number,
  prefix: string,
): Promise<PlansFile | null> {
  const bytes = encodeUtf8(prefix);
  const book = bookAt(await rulesUnder(replica, database, bytes), bytes);
  return book === undefined ? null : fileOf(book);
}

export async function listPlans({ replica }: Pick<RulesPort, "replica">, database: number): Promise<string[]> {
  const rules = await rulesUnder(replica, database, new Uint8Array(0));
  return rules
    .filter(hasPlans)
    .map(({ prefix }) => decodeUtf8(prefix))
    .toSorted();
}

/** Makes the file the plans of its prefix, in one change of the rules. Rejects with INVALID_ARGUMENT if it is not acceptable. */
export async function applyPlans(
  port: RulesPort,
  database: number,
  file: unknown,
  { preview = false }: { readonly preview?: boolean | undefined } = {},
): Promise<PlanChanges> {
  const checked = checkPlans(file, zones);
  for (let attempt = 0; attempt < attemptsMax; attempt++) {
    const changes = await tryToApply(port, database, checked, preview);
    if (changes !== undefined) return changes;
  }
  throw new QuipuError("OVERLOADED", `other requests are changing the plans of ${checked.file.prefix}; retry`);
}

/** Resolves to undefined if the plans were changed while their customers were counted. */
async function tryToApply(
  port: RulesPort,
  database: number,
  checked: CheckedPlans,
  isPreview: boolean,
): Promise<PlanChanges | undefined> {
  const { prefix, file } = checked;
  const { version, rules: all } = await readRules(port.replica);
  const present = all.filter((rule) => rule.database === database);
  const book = bookAt(present, prefix);
  const old = book === undefined ? null : fileOf(book);
  const retired = (book?.plans ?? []).filter(({ isRetired }) => isRetired).map(({ name }) => name);
  const options = { database, nowMs: presentMsOf(port.replica), zones, emptyPlans: retired };
  const draft = compilePlans(present, checked, options);
  await requireLevel(port, draft.rules);
  const isChanged = draft.rules !== present;
  const addedOrRemoved = planChanges(old, file, null).filter(({ before, after }) => before === null || after === null);
  const removed = addedOrRemoved.flatMap(({ subject, before }) => (subject === "plan" ? (before ?? []) : []));
  const losesDefault = old?.default !== undefined && file.default === undefined;
  const claimed = draft.claimed.map((head) => head.prefix);
  const readsCounters = losesDefault || (isPreview && isChanged && book !== undefined);
  const mayForget = retired.length > 0 && addedOrRemoved.length > 0;
  const lowered =
    isPreview && book !== undefined ? loweredLimits(book, bookAt(draft.rules, prefix) as PlanBook) : undefined;
  const needsCount = readsCounters || mayForget || removed.length > 0 || claimed.length > 0;
  const counts = needsCount ? await count(port, { database, prefix, claimed, readsCounters }, lowered) : null;
  if (counts !== null) refuseLoss(counts, removed, losesDefault, checked, draft.claimed);
  // Only a shard that knows of a plan's retirement gives it no more customers.
  const emptyPlans =
    counts !== null && counts.rulesVersion >= version ? retired.filter((plan) => counts.ofPlan(plan) === 0) : [];
  let isOvertaken = false;
  const change = (rules: readonly Rule[]): readonly Rule[] => {
    isOvertaken = !isSameBook(bookAt(rules, prefix), book);
    return isOvertaken ? rules : compilePlans(rules, checked, { ...options, emptyPlans }).rules;
  };
  // A limit may be lowered below what customers have used, so no counter needs to be checked against it.
  await changeRules(port, { database, change, force: true, dryRun: isPreview });
  if (isOvertaken) return undefined;
  const shown = isPreview && book === undefined && counts !== null ? { ...counts, unplanned: 0 } : counts;
  return { prefix: file.prefix, isChanged, changes: planChanges(old, file, shown) };
}

/**
 * Rejects if the cluster's feature level is too low for plans, before any older node is asked to count customers. Shards learn
 * of a new level with their next record, so if none has it, this sends one: rules of version 0, which no shard adopts.
 */
async function requireLevel({ replica }: RulesPort, rules: readonly Rule[]): Promise<void> {
  if (summariesOf(replica).some(({ featureLevel }) => featureLevel >= version2Level)) return;
  await submit(replica, {
    type: "adoptRules",
    database: systemDatabase,
    list: { version: 0, rules: rules.filter(hasPlans) },
  });
}

function isSameBook(left: PlanBook | undefined, right: PlanBook | undefined): boolean {
  if (left === undefined || right === undefined) return left === right;
  const names = ({ plans, limits }: PlanBook): string => JSON.stringify([plans.map(({ name }) => name), limits]);
  return Buffer.compare(left.source, right.source) === 0 && names(left) === names(right);
}

const nameOfLowered = (plan: string, limit: string): string => `${plan}.${limit}`;

/** Returns the limits that are smaller than before, or new to their plan. Rates are left out, because they drain at once. */
function loweredLimits(old: PlanBook, next: PlanBook): ReadonlyMap<string, LoweredLimit> {
  const limits = new Map(old.limits.map((limit) => [limit.number, limit]));
  const lowered = new Map<string, LoweredLimit>();
  for (const { name, terms } of next.plans) {
    const before = old.plans.find((plan) => plan.name === name)?.terms;
    for (const { limit: number, size } of before === undefined ? [] : terms) {
      const [limit, oldSize] = [limits.get(number), before?.find((each) => each.limit === number)?.size ?? Infinity];
      if (limit === undefined || limit.kind === "rate" || size === null || size >= oldSize) continue;
      lowered.set(nameOfLowered(name, limit.name), { plan: planNumber(name), limit: number, size });
    }
  }
  return lowered;
}

interface Counts extends CustomerCounts {
  /** The oldest version of the rules that a shard had. */
  readonly rulesVersion: number;
  /** The customers who were given any plan. */
  readonly planned: number;
  readonly obstacle: Uint8Array | undefined;
}

async function count(
  port: RulesPort,
  request: Omit<CensusRequest, "lowered">,
  lowered: ReadonlyMap<string, LoweredLimit> = new Map(),
): Promise<Counts> {
  const results = await searchEveryShard(port, { type: "customers", ...request, lowered: [...lowered.values()] });
  const all = results.flatMap(({ census }) => census ?? []);
  const sum = (numbers: readonly number[]): number => numbers.reduce((total, each) => total + each, 0);
  const plans = all.flatMap((census) => census.plans);
  const above = new Map([...lowered.keys()].map((name, at) => [name, sum(all.map((census) => census.above[at] ?? 0))]));
  return {
    rulesVersion: Math.min(...all.map(({ rulesVersion }) => rulesVersion)),
    planned: sum(plans.map(({ customers }) => customers)),
    ofPlan(name) {
      const number = planNumber(name);
      return sum(plans.filter(({ plan }) => plan === number).map(({ customers }) => customers));
    },
    unplanned: request.readsCounters ? sum(all.map(({ unplanned }) => unplanned)) : null,
    above: (plan, limit) => above.get(nameOfLowered(plan, limit)) ?? null,
    obstacle: all.flatMap(({ obstacle }) => obstacle ?? []).sort((left, right) => Buffer.compare(left, right))[0],
  };
}

const refusal = (text: string): QuipuError => new QuipuError("INVALID_ARGUMENT", text);

const customersHave = (count: number): string => (count === 1 ? "1 customer has" : `${count} customers have`);

/** Throws if customers would be left without a plan, or existing keys would be taken for counters of a limit. */
function refuseLoss(
  counts: Counts,
  removed: readonly string[],
  losesDefault: boolean,
  { plans, shared }: CheckedPlans,
  claimed: readonly Head[],
): void {
  const used = removed.find((plan) => counts.ofPlan(plan) > 0);
  if (used !== undefined) {
    const advice = "keep it in the file, or first move them with quipu plans set";
    throw refusal(`plans.${used}: ${customersHave(counts.ofPlan(used))} this plan; ${advice}`);
  }
  if (losesDefault && counts.unplanned !== null && counts.unplanned > 0) {
    const advice = "name a default, which may be a plan with max: 0, or first give each a plan";
    throw refusal(`default: ${customersHave(counts.unplanned)} no other plan; ${advice}`);
  }
  const { obstacle } = counts;
  const head = claimed.find(
    ({ prefix }) => obstacle && Buffer.compare(obstacle.subarray(0, prefix.length), prefix) === 0,
  );
  if (obstacle === undefined || head === undefined) return;
  const { path = "plans" } = [...plans.values(), shared].flat().find(({ name }) => name === head.limit.name) ?? {};
  throw refusal(
    `${path}: this limit would take over the keys that start with ${decodeUtf8(head.prefix)}, and ${keyText(obstacle)} already exists or has closed windows; use another name or prefix`,
  );
}

/**
 * Removes the plans of a prefix with all their rules, and resolves to false if it has none. Rejects while a customer has one
 * of them. Unless `force` is set, it also rejects while there are counters, whose invoices and limits would be lost.
 */
export async function deletePlans(
  port: RulesPort,
  database: number,
  name: string,
  { force = false }: { readonly force?: boolean | undefined } = {},
): Promise<boolean> {
  const prefix = encodeUtf8(name);
  const book = bookAt(await rulesUnder(port.replica, database, prefix), prefix);
  if (book !== undefined) {
    const claimed = force ? [] : headsOf(prefix, book.limits).map((head) => head.prefix);
    const { planned, obstacle } = await count(port, { database, prefix, claimed, readsCounters: false });
    if (planned > 0)
      throw refusal(`${customersHave(planned)} a plan under ${name}; first erase them, or move them to the default`);
    if (obstacle !== undefined) {
      const advice =
        "erase their customers first, or add FORCE, which keeps the counters but ends their limits and invoices";
      throw refusal(
        `the plans of ${name} still have counters or closed windows, such as ${keyText(obstacle)}; ${advice}`,
      );
    }
  }
  const change = (rules: readonly Rule[]): readonly Rule[] =>
    book === undefined ? rules : withoutPlans(rules, prefix);
  return await changeRules(port, { database, change, force: true, removesPlans: true });
}
