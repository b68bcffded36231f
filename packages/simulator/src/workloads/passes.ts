/**
 * Plans: each turn is a new team of two customers, who run jobs at the same time under their own limits and those that
 * the team shares. Jobs stream, overrun, cancel, die, and report without an admission, while plans change and credit comes.
 * `plan-accounts.ts` has the checks.
 */
import { namedResult, QuipuError } from "@quipu/core";
import {
  type Admit,
  allWindows,
  type CounterMachine,
  type Demand,
  type OutcomeValue,
  type ReadOperation,
  type Report,
  sharedTag,
} from "@quipu/state";
import { WallClock } from "../clock.ts";
import type { LoadOptions } from "../cluster/load.ts";
import { check } from "../failure.ts";
import { bytesOf, commandText, outcomeText } from "../text.ts";
import {
  checkAdmissions,
  checkRange,
  type Customer,
  expectStatement,
  grantAmount,
  type KnownPass,
  planPrefixes,
  plansFile,
  rangeOf,
  statementOf,
  sum,
  type Team,
  wordOf,
} from "./plan-accounts.ts";
import { applyPlans, canHavePlans, logTimesOf, readUntilAnswered } from "./plan-steps.ts";
import {
  type AskCopy,
  itemsOf,
  type MixedWorkload,
  named,
  numberOf,
  type ReadState,
  type WorkloadOptions,
} from "./workload.ts";

const jobsOfCustomer = 3;
const estimate = 12;
const lifetimeMs = 5_000;
const briefLifetimeMs = 200;
const pauseUsMax = 250_000;
const retryUsMax = 50_000;
/** Ids are remembered for an hour. If log time leaps further, the shared limits cannot ask for what they have missed. */
const rememberedMs = 50 * 60_000;
/**
 * Many runs have only one team, so two of its jobs have a fixed kind. The first, for which the limits have room, dies. The
 * last reports without an admission.
 */
const firstKinds: Readonly<Record<number, number>> = { 0: 3, [2 * jobsOfCustomer - 1]: 1 };
const sharedLimits: readonly string[] = ["provider", "seats", "pool"];

type Amounts = Partial<Omit<Demand, "name">>;

export class PassWorkload implements MixedWorkload {
  readonly #options: WorkloadOptions;
  readonly #load: LoadOptions;
  readonly #teams: Team[] = [];
  /** The version of the plans that was sent last. 0 until the first is on every shard. */
  #version = 0;
  #jobs = 0;

  constructor(options: WorkloadOptions, load: LoadOptions) {
    this.#options = options;
    this.#load = load;
  }

  get #earliestMs(): number {
    return Math.min(...logTimesOf(this.#load));
  }

  get #latestMs(): number {
    return Math.max(...logTimesOf(this.#load));
  }

  get #customers(): readonly Customer[] {
    return this.#teams.flatMap(({ customers }) => customers);
  }

  async open(): Promise<void> {
    if (!(await canHavePlans(this.#options, this.#load))) return;
    await this.#apply(1);
    this.#version = 1;
  }

  #apply(version: number): Promise<void> {
    return applyPlans(
      this.#options,
      planPrefixes.map((prefix) => plansFile(prefix, version)),
    );
  }

  async step(): Promise<void> {
    if (this.#version === 0) return;
    const { random, effects } = this.#options;
    const name = `team${this.#teams.length}`;
    const team: Team = {
      name,
      // Many runs have only one team, so the first has shared limits.
      prefix: planPrefixes[this.#teams.length === 0 || random.chance(2, 3) ? 0 : 1],
      sinceMs: this.#earliestMs,
      customers: [],
    };
    this.#teams.push(team);
    for (const tag of [`{${name}a}`, `{${name}b}`])
      team.customers.push({
        tag,
        team,
        passes: [],
        granted: { least: 0, most: 0 },
        mayBeLarge: false,
        finals: new Map(),
      });
    await Promise.all([
      ...team.customers.map((customer) => this.#serve(customer)),
      random.chance(1, this.#teams.length === 1 ? 3 : 8) &&
        this.#apply(++this.#version).then(() => effects.count("plans changed under passes")),
    ]);
  }

  async #serve(customer: Customer): Promise<void> {
    const { asker, random } = this.#options;
    const later = (action: () => Promise<void>): Promise<void> => asker.pause(2 * pauseUsMax).then(action);
    // Without credit no job is admitted, so the first team has some.
    if (customer.team === this.#teams[0] || random.chance(2, 3)) await this.#grant(customer, "first");
    await Promise.all([
      ...Array.from({ length: jobsOfCustomer }, (_, at) =>
        at < jobsOfCustomer - 1 ? this.#job(customer) : later(() => this.#job(customer)),
      ),
      random.chance(1, 3) && later(() => this.#grant(customer, "second")),
      random.chance(1, 2) && later(() => this.#changePlan(customer)),
      random.chance(1, 2) && later(() => this.#read(customer)),
    ]);
    await this.#read(customer);
  }

  async #grant({ tag, team, granted }: Customer, id: string): Promise<void> {
    granted.most += grantAmount;
    const credit = named(`${team.prefix}credit:${tag}`);
    await this.#options.asker.insist({
      type: "grant",
      ...credit,
      id: bytesOf(id),
      amount: grantAmount,
      expiresAtMs: null,
    });
    granted.least += grantAmount;
  }

  async #changePlan(customer: Customer): Promise<void> {
    const { asker, random, effects } = this.#options;
    customer.mayBeLarge = true;
    await asker.insist({ type: "setPlan", ...nameOf(customer), plan: bytesOf("large") });
    if (random.chance(1, 3)) await asker.insist({ type: "setPlan", ...nameOf(customer), plan: null });
    effects.count("customer changed its plan");
  }

  // Jobs

  async #job(customer: Customer): Promise<void> {
    const { asker, random, effects } = this.#options;
    const pass: KnownPass = {
      id: `job${customer.passes.length}`,
      customer,
      bornAtMs: this.#earliestMs,
      requests: { least: 0, most: 1 },
      tokens: { least: 0, most: 0 },
      granted: 0,
      kept: 0,
      openUntilMs: 0,
    };
    customer.passes.push(pass);
    const kind = firstKinds[this.#jobs++] ?? random.below(10);
    if (kind === 0) return await this.#admitWithoutId(pass);
    if (kind === 1) return await this.#useWithoutAdmission(pass);
    const [isCanceled, dies] = [kind === 2, kind === 3 || kind === 4];
    const forMs = dies ? briefLifetimeMs : lifetimeMs;
    if (!(await this.#admit(pass, forMs, !isCanceled))) return;
    await asker.pause(pauseUsMax);
    if (isCanceled) return await this.#cancel(pass);
    for (let round = random.below(3); round > 0; round--) await this.#stream(pass, forMs);
    if (dies) {
      // A lapsed pass stays for a day, so another process finishes it.
      await (random.chance(1, 2) ? this.#untilIdle(customer) : asker.pause(3 * pauseUsMax));
      if (this.#earliestMs > pass.openUntilMs) effects.count("lapsed pass reported");
    }
    await this.#finish(pass, pass.tokens.most + random.below(random.chance(1, 3) ? 3 * estimate : estimate / 2));
  }

  #admission(pass: KnownPass, forMs: number): Admit {
    return { type: "admit", ...fieldsOf(pass, { known: 1 }, { estimate }), lifetimeMs: forMs };
  }

  /** Resolves to true if the pass is admitted. Otherwise nothing is left of it. */
  async #admit(pass: KnownPass, forMs: number, isKept: boolean): Promise<boolean> {
    const { asker, effects } = this.#options;
    const { team } = pass.customer;
    const sinceMs = this.#earliestMs;
    const { outcome, isInDoubt } = await this.#decide(this.#admission(pass, forMs), "HOLD_ENDED");
    const { verdict, rest } = namedResult("decision", itemsOf(outcome));
    if (wordOf(verdict) !== "ALLOWED") {
      for (const row of rest) {
        const { name, refusal, isEnforced } = namedResult("decidedLimit", itemsOf(row));
        if (wordOf(refusal) === "" || numberOf(isEnforced) === 0) continue;
        effects.count(sharedLimits.includes(wordOf(name)) ? "refused by a shared limit" : "refused by a plan");
      }
      check(
        outcome.type === "array" || isInDoubt || isForgotten(outcome),
        "reply-differs",
        () => `a new id got ${outcomeText(outcome)}`,
      );
      if (isInDoubt) await this.#cancel(pass);
      else pass.requests.most = 0;
      return false;
    }
    if (!isKept) return true;
    Object.assign(pass, { granted: estimate, openUntilMs: sinceMs + forMs });
    pass.requests.least = 1;
    checkAdmissions(team, this.#latestMs, this.#version);
    effects.count("pass admitted");
    const isApart = asker.shardOf(nameOf(pass.customer).key) !== asker.shardOf(bytesOf(sharedTag));
    if (isApart && team.prefix === planPrefixes[0]) effects.count("limit shared over shards");
    return true;
  }

  /** Without an id, a request cannot be repeated. */
  async #admitWithoutId(pass: KnownPass): Promise<void> {
    const answer = await this.#options.asker.ask({
      type: "admit",
      ...fieldsOf(pass, { known: 1 }, undefined),
      id: null,
      bornAtMs: null,
    });
    if (isUnknown(answer)) return;
    const count = Number(!(answer instanceof QuipuError) && wordOf(itemsOf(answer)[0]) === "ALLOWED");
    Object.assign(pass.requests, { least: count, most: count });
  }

  /** The client has not waited for its admission, which may come before its report, after it, or never. */
  async #useWithoutAdmission(pass: KnownPass): Promise<void> {
    const { asker, random, effects } = this.#options;
    const admitted = random.chance(2, 3) && asker.ask(this.#admission(pass, lifetimeMs));
    await asker.pause(retryUsMax / 10);
    await this.#finish(pass, 1 + random.below(estimate));
    await admitted;
    effects.count("usage reported without an admission");
  }

  /** Reports a part, and asks for more. */
  async #stream(pass: KnownPass, forMs: number): Promise<void> {
    const { asker, random, effects } = this.#options;
    const used = Math.min(pass.granted, pass.tokens.most + random.below(estimate));
    const wanted = pass.granted + estimate;
    const outcome = await this.#report(pass, "renew", { used, estimate: wanted }, forMs);
    // A pass that may have lapsed has given back its estimate for a while.
    if (wordOf(itemsOf(outcome)[0]) === "ALLOWED" && this.#latestMs < pass.openUntilMs) {
      pass.granted = wanted;
      checkAdmissions(pass.customer.team, this.#latestMs, this.#version);
      effects.count("pass grown");
    }
    await asker.pause(pauseUsMax);
  }

  async #finish(pass: KnownPass, used: number): Promise<void> {
    const { openUntilMs, granted } = pass;
    pass.openUntilMs = 0;
    const outcome = await this.#report(pass, "finish", { used }, lifetimeMs);
    if (outcome.type !== "array") return;
    pass.requests.least = 1;
    if (this.#latestMs < openUntilMs) pass.kept = Math.min(used, granted);
    checkAdmissions(pass.customer.team, this.#latestMs, this.#version);
  }

  async #cancel(pass: KnownPass): Promise<void> {
    const { outcome } = await this.#decide({ type: "report", ...fieldsOf(pass, undefined, undefined), step: "cancel" });
    if (outcome.type !== "array") return;
    pass.requests.most = 0;
    this.#options.effects.count("pass canceled");
  }

  async #report(
    pass: KnownPass,
    step: Report["step"],
    tokens: Amounts & { readonly used: number },
    forMs: number,
  ): Promise<OutcomeValue> {
    pass.tokens.most = tokens.used;
    const { outcome } = await this.#decide({
      type: "report",
      ...fieldsOf(pass, { known: 1 }, tokens),
      step,
      lifetimeMs: forMs,
    });
    if (outcome.type !== "array") return outcome;
    pass.tokens.least = tokens.used;
    if (this.#latestMs < pass.openUntilMs) pass.kept = Math.min(tokens.used, pass.granted);
    return outcome;
  }

  /** Sends a decision until it has an answer. It `isInDoubt` if an earlier attempt may have been applied, or still may be. */
  async #decide(operation: Admit | Report, allowed?: string): Promise<{ outcome: OutcomeValue; isInDoubt: boolean }> {
    const { asker } = this.#options;
    for (let isInDoubt = false; ; await asker.pause(retryUsMax)) {
      const outcome = await asker.ask(operation);
      isInDoubt ||= isUnknown(outcome);
      if (outcome instanceof QuipuError || isUnknown(outcome)) continue;
      if (outcome.type !== "error" || outcome.code === allowed || isForgotten(outcome)) return { outcome, isInDoubt };
      // The time of the id is too far ahead for a node whose clock is behind.
      const isAhead =
        outcome.code === "INVALID_ARGUMENT" && outcome.detail === undefined && this.#load.swarm.wallJumps > 0;
      const isTemporary = outcome.code === "ABORTED" || outcome.code === "OVERLOADED" || isAhead;
      check(isTemporary, "reply-differs", () => `${commandText(operation)} answered ${outcomeText(outcome)}`);
    }
  }

  // Reads

  async #read(customer: Customer): Promise<void> {
    const { effects } = this.#options;
    const hadFinals = customer.finals.size > 0;
    const admitted = customer.passes.filter(({ granted }) => granted > 0).length;
    const verify = expectStatement(customer, false);
    const statement = statementOf(await readUntilAnswered(this.#options, readOf(customer)));
    verify(statement, this.#latestMs);
    const periods = [...statement.periods.values()];
    if (statement.pace < admitted) effects.count("counter drained");
    if (statement.session < admitted) effects.count("first-use window ended");
    if (hadFinals) effects.count("final period read");
    if (periods.some(({ paid }) => paid > 0)) effects.count("credit paid beyond an allowance");
    if (periods.some(({ debt }) => debt > 0)) effects.count("debt booked");
  }

  /** Waits until the jobs of a team have ended. The slots of dead workers must come back by themselves. */
  async #untilIdle(customer: Customer): Promise<void> {
    const { team } = customer;
    for (const name of [nameOf(customer), named(team.prefix + sharedTag)]) {
      const isTaken = (row: OutcomeValue): boolean => {
        const { name: limit, size, left } = namedResult("decidedLimit", itemsOf(row));
        return ["running", "seats"].includes(wordOf(limit)) && numberOf(left) < numberOf(size);
      };
      const read = { type: "limits", ...name, attributes: attributesOf(team) } as const;
      while (itemsOf(await readUntilAnswered(this.#options, read)).some(isTaken))
        await this.#options.asker.pause(4 * pauseUsMax);
    }
  }

  async finish(): Promise<void> {
    await Promise.all(this.#customers.slice(0, 4).map((customer) => this.#read(customer)));
  }

  async checkCopy(ask: AskCopy): Promise<void> {
    for (const customer of this.#customers.slice(-4)) {
      const outcome = await ask(readOf(customer));
      // The copy has the right time, which the cluster's may be an hour behind.
      const nowMs = Math.max(this.#latestMs, new WallClock(this.#load.scheduler).nowMs());
      if (outcome.type !== "error") expectStatement(customer, true)(statementOf(outcome), nowMs);
    }
  }

  checkState(read: ReadState, machines: readonly CounterMachine[]): void {
    const nowMs = Math.max(...machines.map(({ logTimeMs }) => logTimeMs));
    const valueOf = (key: string): number => numberOf(read({ type: "get", ...named(key) }));
    const totalOf = (customers: readonly Customer[], limit: string): number =>
      sum(customers, ({ tag, team }) => valueOf(`${team.prefix}${limit}:${tag}`));
    for (const customer of this.#customers) {
      const outcome = read(readOf(customer));
      if (outcome.type !== "error") expectStatement(customer, false)(statementOf(outcome), nowMs);
      checkRange(`calls of ${customer.tag}`, totalOf([customer], "calls"), rangeOf(customer.passes, "requests"));
    }
    const [prefix] = planPrefixes;
    const teams = this.#teams.filter((team) => team.prefix === prefix);
    if (teams.some(({ sinceMs }) => nowMs - sinceMs > rememberedMs)) return;
    const checkShared = (key: string, total: number): void =>
      check(
        valueOf(key) === total,
        "shared-limit",
        () => `${key} is ${valueOf(key)}, but its customers have used ${total}`,
      );
    for (const { name, customers } of teams)
      checkShared(`${prefix}pool:${sharedTag}:${name}`, totalOf(customers, "budget"));
    checkShared(
      `${prefix}traffic:${sharedTag}`,
      sum(teams, ({ customers }) => totalOf(customers, "calls")),
    );
  }
}

const nameOf = ({ team, tag }: Customer): ReturnType<typeof named> => named(team.prefix + tag);

const readOf = (customer: Customer): Extract<ReadOperation, { readonly type: "customer" }> => ({
  type: "customer",
  ...nameOf(customer),
  range: allWindows,
});

const attributesOf = ({ name }: Team): Admit["attributes"] => [{ name: bytesOf("team"), value: bytesOf(name) }];

function fieldsOf(
  { id, customer, bornAtMs }: KnownPass,
  requests: Amounts | undefined,
  tokens: Amounts | undefined,
): Omit<Report, "type" | "step"> {
  const meters = Object.entries({ requests, tokens }).flatMap(([name, amounts]): Demand[] =>
    amounts === undefined ? [] : [{ name: bytesOf(name), known: null, estimate: null, used: null, ...amounts }],
  );
  return {
    ...nameOf(customer),
    id: bytesOf(id),
    meters,
    attributes: attributesOf(customer.team),
    bornAtMs,
    lifetimeMs,
  };
}

function isUnknown(answer: OutcomeValue | QuipuError): boolean {
  return answer instanceof QuipuError
    ? answer.outcome === "unknown"
    : answer.type === "error" && answer.code === "INDOUBT";
}

/** True if log time has leapt so far that the id may have been forgotten. */
const isForgotten = (outcome: OutcomeValue): boolean =>
  outcome.type === "error" && outcome.code === "IDEMPOTENCY_EXPIRED";
