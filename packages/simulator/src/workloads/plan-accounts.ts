/** The plans of the workload "passes", what its clients know of their passes, and what must follow from that. */
import { namedResult, type PlanDefinition, type PlansFile } from "@quipu/core";
import type { OutcomeValue } from "@quipu/state";
import { check } from "../failure.ts";
import { outcomeText, textOf } from "../text.ts";
import { itemsOf, numberOf } from "./workload.ts";

/** Only the first has shared limits. */
export const planPrefixes = ["api:", "api2:"] as const;

/** Those of the workload "leases". */
export const leasePrefixes = ["hot:", "hot2:"] as const;

export const grantAmount = 25;
const sessionMs = 1_000;
const periodMs = 1_000;
const keep = 1_000;

/** The sizes of the limits. No window resets `calls`, `budget` and `pool`. */
interface Sizes {
  readonly burst: number;
  readonly perSecond: number;
  readonly running: number;
  readonly session: number;
  readonly budget: number;
  readonly included: number;
}

const small: Sizes = { burst: 2, perSecond: 5, running: 2, session: 2, budget: 45, included: 10 };
const largeIn = (version: number): Sizes => ({
  burst: 3,
  perSecond: 10,
  running: 3,
  session: 3,
  budget: 60 + version,
  included: 15,
});
/** The shared limits of each team of customers. */
const teamSizes = { burst: 4, perSecond: 8, seats: 3, pool: 70 } as const;

function planOf({ burst, perSecond, running, session, budget, included }: Sizes): PlanDefinition {
  return {
    pace: { meter: "requests", per: "team", rate: `${perSecond}/second`, burst },
    running: { concurrent: running },
    session: { meter: "requests", max: session, every: `${sessionMs}ms`, from: "first-use" },
    calls: { meter: "requests", max: "unlimited" },
    budget: { meter: "tokens", max: budget },
    // oxlint-disable-next-line unicorn/no-thenable -- The plans file has this field.
    monthly: { meter: "tokens", included, then: "credit", every: `${periodMs}ms`, keep },
    trial: { meter: "tokens", max: 5, enforce: false },
  };
}

const shared: PlanDefinition = {
  provider: { meter: "requests", per: "team", rate: `${teamSizes.perSecond}/second`, burst: teamSizes.burst },
  seats: { concurrent: teamSizes.seats, per: "team" },
  pool: { meter: "tokens", per: "team", max: teamSizes.pool },
  traffic: { meter: "requests", max: "unlimited" },
};

export function plansFile(prefix: string, version: number): PlansFile {
  const plans = { small: planOf(small), large: planOf(largeIn(version)) };
  return { prefix, default: "small", plans, ...(prefix === planPrefixes[0] && { shared }) };
}

/** An amount that was acknowledged up to `least`, and sent up to `most`. */
export interface Range {
  least: number;
  most: number;
}

export interface KnownPass {
  readonly id: string;
  readonly customer: Customer;
  readonly bornAtMs: number;
  readonly requests: Range;
  readonly tokens: Range;
  /** The acknowledged estimate. 0 unless it was admitted under all limits, and is never canceled. */
  granted: number;
  /** The least that it has held or used of the tokens, at each moment since they were granted. */
  kept: number;
  /** It holds its slots and estimate until this log time at least. 0 once it may have ended. */
  openUntilMs: number;
}

export interface Team {
  readonly name: string;
  readonly prefix: string;
  /** No shard had an earlier log time when it began. */
  readonly sinceMs: number;
  readonly customers: Customer[];
}

export interface Customer {
  readonly tag: string;
  readonly team: Team;
  readonly passes: KnownPass[];
  readonly granted: Range;
  mayBeLarge: boolean;
  /** The text of each period that was seen as final, by its end. */
  readonly finals: Map<number, string>;
}

export function rangeOf(passes: readonly KnownPass[], meter: "requests" | "tokens"): Range {
  return { least: sum(passes, (pass) => pass[meter].least), most: sum(passes, (pass) => pass[meter].most) };
}

export function sum<Item>(items: readonly Item[], amountOf: (item: Item) => number): number {
  return items.reduce((total, item) => total + amountOf(item), 0);
}

export function checkRange(what: string, value: number, { least, most }: Range): void {
  check(value <= most, "applied-too-often", () => `${what} is ${value}, but at most ${most} were reported`);
  check(value >= least, "acknowledged-lost", () => `${what} is ${value}, but ${least} were acknowledged`);
}

/**
 * Checks that the admissions of a team have passed no limit. Whichever of them came last has found all the others, so
 * what they have kept must fit together. `nowMs` is the latest log time, and `version` that of the latest plans.
 */
export function checkAdmissions(team: Team, nowMs: number, version: number): void {
  const elapsedMs = nowMs - team.sinceMs;
  const fits = (owner: string, passes: readonly KnownPass[], sizes: Readonly<Record<string, number>>): void => {
    const admitted = passes.filter(({ granted }) => granted > 0);
    const isOpen = ({ openUntilMs }: KnownPass): boolean => nowMs < openUntilMs;
    const taken = {
      requests: admitted.length,
      slots: admitted.filter(isOpen).length,
      tokens: sum(admitted, (pass) => (isOpen(pass) ? pass.granted : pass.kept)),
    };
    for (const [what, amount] of Object.entries(taken)) {
      const size = sizes[what] as number;
      check(
        amount <= size,
        "plan-limit",
        () => `${owner} got ${amount} ${what} in ${elapsedMs} ms, but may have ${size}`,
      );
    }
  };
  const inRate = ({ burst, perSecond }: Pick<Sizes, "burst" | "perSecond">): number =>
    burst + (perSecond * elapsedMs) / 1_000;
  for (const { tag, passes, mayBeLarge } of team.customers) {
    const sizes = mayBeLarge ? largeIn(version) : small;
    const inSessions = sizes.session * (Math.floor(elapsedMs / sessionMs) + 1);
    fits(tag, passes, { requests: Math.min(inRate(sizes), inSessions), slots: sizes.running, tokens: sizes.budget });
  }
  if (team.prefix !== planPrefixes[0]) return;
  const all = team.customers.flatMap(({ passes }) => passes);
  fits(team.name, all, { requests: inRate(teamSizes), slots: teamSizes.seats, tokens: teamSizes.pool });
}

/** The counters of a customer at one moment. */
export interface Statement {
  readonly pace: number;
  readonly session: number;
  readonly calls: number;
  readonly budget: number;
  readonly credit: number;
  /** By their ends. */
  readonly periods: ReadonlyMap<number, Period>;
}

interface Period {
  included: number;
  paid: number;
  debt: number;
  unconfirmed: number;
  isFinal: boolean;
}

const partsByName: Readonly<Record<string, Exclude<keyof Period, "isFinal">>> = {
  monthly: "included",
  "monthly.paid": "paid",
  "monthly.debt": "debt",
  "monthly.unconfirmed": "unconfirmed",
};

export const wordOf = (outcome: OutcomeValue | undefined): string =>
  outcome?.type === "bytes" ? textOf(outcome.value) : "";

const listOf = (outcome: OutcomeValue | undefined): readonly OutcomeValue[] =>
  outcome === undefined ? [] : itemsOf(outcome);

/** Reads the outcome of the operation `customer`. */
export function statementOf(outcome: OutcomeValue): Statement {
  check(outcome.type === "array", "reply-differs", () => `a customer was read as ${outcomeText(outcome)}`);
  const values = new Map<string, number>();
  const periods = new Map<number, Period>();
  for (const each of listOf(namedResult("customer", outcome.items).keys)) {
    const { key, windows, info } = namedResult("customerKey", itemsOf(each));
    const name = wordOf(key).split(":")[1] as string;
    values.set(name, numberOf(namedResult("info", listOf(info)).value));
    const part = partsByName[name];
    if (part === undefined) continue;
    for (const window of listOf(windows)) {
      const { endMs, used, state } = namedResult("listedWindow", itemsOf(window));
      const period = periods.get(numberOf(endMs)) ?? { included: 0, paid: 0, debt: 0, unconfirmed: 0, isFinal: true };
      periods.set(numberOf(endMs), {
        ...period,
        [part]: numberOf(used),
        isFinal: period.isFinal && wordOf(state) === "final",
      });
    }
  }
  const valueOf = (name: string): number => values.get(name) ?? 0;
  const [pace, session] = [valueOf("pace"), valueOf("session")];
  return { pace, session, calls: valueOf("calls"), budget: valueOf("budget"), credit: valueOf("credit"), periods };
}

/**
 * Notes what is known before a customer is read. Returns the function that checks the statement, given the latest log
 * time. A copy of the cluster may be from any moment, so it need not have anything.
 */
export function expectStatement(customer: Customer, isCopy: boolean): (statement: Statement, nowMs: number) => void {
  const { tag, team, passes, granted } = customer;
  const [requests, tokens] = [rangeOf(passes, "requests"), rangeOf(passes, "tokens")];
  const [grantedBefore, finals] = [granted.least, isCopy ? [] : [...customer.finals]];
  const since = (before: number, now: Range): Range => ({ least: isCopy ? 0 : before, most: now.most });
  return ({ calls, budget, credit, periods }, nowMs) => {
    // Any request may be counted until it is canceled.
    checkRange(`calls of ${tag}`, calls, { least: isCopy ? 0 : requests.least, most: passes.length });
    checkRange(`budget of ${tag}`, budget, since(tokens.least, rangeOf(passes, "tokens")));
    // Later, periods are dropped.
    if (nowMs - team.sinceMs >= (keep - 1) * periodMs) return;
    const all = [...periods.values()];
    const text = (problem: string) => (): string => `${tag} ${problem}: ${JSON.stringify([...periods])}`;
    const beyond = sum(all, ({ paid, debt }) => paid + debt);
    check(
      sum(all, ({ included }) => included) + beyond === budget,
      "books",
      text(`has used ${budget}, but is billed for`),
    );
    checkRange(`credit + paid + debt of ${tag}`, credit + beyond, since(grantedBefore, granted));
    const { included: includedMax } = customer.mayBeLarge ? largeIn(0) : small;
    check(
      all.every(({ included }) => included <= includedMax),
      "plan-limit",
      text(`has more than ${includedMax} included`),
    );
    for (const [endMs, final] of finals)
      check(JSON.stringify(periods.get(endMs)) === final, "books", text(`had the final period ${final}, and now has`));
    for (const [endMs, period] of isCopy ? [] : periods)
      if (period.isFinal) customer.finals.set(endMs, JSON.stringify(period));
  };
}
