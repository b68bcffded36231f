/** Generates the life of two customers under plans. Each seed draws the kinds of events that it has, and then the events. */
import { invariant, type LimitDefinition, type PlansFile, type Random, SeededRandom } from "@quipu/core";
import { resourceBits } from "@quipu/tables/common/owners";
import type { OutcomeValue } from "@quipu/tables/common/outcome";
import { planHoldOf } from "@quipu/tables/holds/pass";
import { lapseOf } from "../../src/plans/shared-steps.ts";
import type { Operation } from "../../src/operations/operations.ts";
import { senderOf } from "../../src/record/record-users.ts";
import { bytes, type Plain, plain } from "../bench.ts";
import { add } from "../transactions/shard-bench.ts";
import { erase, newPeriod, setPeriod } from "./book-bench.ts";
import { periodOf } from "./book-operations.ts";
import { textOf } from "./fields.ts";
import { grant, hold, release, revoke, settleWith } from "./hold-commands.ts";
import { dayMs, hourMs } from "./plan-bench.ts";
import { admit, type AdmitWords, adoptPlans, answerOf, report, setPlan } from "./plan-commands.ts";
import { customers, PlanWorld } from "./plan-world.ts";

const features = [
  ...["shared", "crashes", "backlog", "doubt", "users", "moves", "removals", "periods"],
  ...["endingGrants", "raises", "changes", "byHand", "holdsOnAllowance", "largeAmounts", "leases"],
] as const;
type Feature = (typeof features)[number];

const planNames = ["small", "medium", "large"];
/** Closed windows are kept for longer than a run lasts. */
const [keep, daysMax] = [450, 200];

interface Job {
  readonly customer: string;
  readonly words: AdmitWords & { readonly id: string };
  readonly sentAtMs: number;
  total: number;
}

export class PlanGenerator {
  readonly #random: Random;
  readonly #note: (event: string) => void;
  readonly #features: ReadonlySet<Feature>;
  readonly world: PlanWorld;
  /** The limits that the plans of this run can have. */
  readonly #names: readonly string[];
  readonly #shared: PlansFile["shared"];
  readonly #jobs: Job[] = [];
  /** The jobs that mostly go on. */
  #recent: Job[] = [];
  #needsCredit = false;
  readonly #holds: (readonly [id: string, key: string])[] = [];
  readonly #endMs: number;
  #file: PlansFile = { plans: {} };
  #count = 0;
  #mayMove: boolean;
  #hasLostSteps = false;

  constructor(seed: number, note: (event: string) => void) {
    this.#random = new SeededRandom(seed);
    this.#note = note;
    this.#features = new Set(
      features.filter((each) => this.#chance(["crashes", "endingGrants", "leases"].includes(each) ? 50 : 25)),
    );
    const hasCrashes = this.#has("shared") && this.#has("crashes");
    const hasModel = !this.#has("backlog") && !hasCrashes && !(this.#has("byHand") && this.#has("holdsOnAllowance"));
    this.world = new PlanWorld({ hasBacklog: this.#has("backlog"), hasModel, note });
    this.#names = Object.keys(this.#limits(0)).filter((name) => name === "monthly" || this.#chance(30));
    this.#shared = this.#has("shared") ? this.#sharedLimits() : undefined;
    this.#endMs = this.world.timeMs + daysMax * dayMs;
    this.#mayMove = this.#has("moves") && !this.#has("backlog");
    this.world.trace.push(`features: ${[...this.#features].join()}`);
    for (const ledger of this.world.ledgers.values()) {
      if (this.#has("changes")) ledger.boundsDebt = false;
      if (this.#has("changes") || this.#has("endingGrants")) ledger.granted = undefined;
    }
  }

  #has(feature: Feature): boolean {
    return this.#features.has(feature);
  }

  #chance(percent: number): boolean {
    return this.#random.chance(percent, 100);
  }

  #pick<Item>(...items: readonly Item[]): Item {
    return items[this.#random.below(items.length)] as Item;
  }

  /** Returns a number of tokens. */
  #tokens(least: number, most: number = least): number {
    return (least + this.#random.below(most - least + 1)) * (this.#has("largeAmounts") ? 1e12 : 1);
  }

  /** Returns all limits that a plan can have. A higher rank has the higher `monthly`. */
  #limits(rank: number): Record<string, LimitDefinition> {
    const meter = "tokens";
    const orUnlimited = (size: number): number | string => (this.#chance(10) ? "unlimited" : size);
    // oxlint-disable-next-line unicorn/no-thenable -- The plans file has this field.
    const credit = { then: "credit", ...(rank === 0 && this.#chance(50) && { paidMax: this.#tokens(5, 30) }) };
    const included = rank === 2 ? orUnlimited(this.#tokens(40, 60)) : this.#tokens(rank * 20, rank * 20 + 19);
    return {
      monthly: { meter, included, every: "period", keep, ...(!(this.#has("changes") && this.#chance(25)) && credit) },
      requests: {
        meter: "requests",
        per: "key",
        rate: `${this.#pick(1, 3, 7)}/${this.#pick("second", "minute")}`,
        burst: this.#pick(1, 2, 5),
      },
      speed: { meter, rate: `${this.#tokens(10, 60)}/${this.#pick("7s", "minute", "day")}` },
      running: { concurrent: orUnlimited(this.#pick(1, 2, 4)) },
      session: { meter, max: orUnlimited(this.#tokens(20, 80)), every: "5h", from: "first-use" },
      hourly: { meter, per: "key", max: this.#tokens(15, 60), every: "hour", keep: 1_000 },
      total: { meter, max: this.#tokens(100, 400) },
      trial: { meter, max: this.#tokens(5, 20), every: "day", enforce: false },
      // oxlint-disable-next-line unicorn/no-thenable -- The plans file has this field.
      pack: { meter: "requests", per: "key", included: this.#pick(0, 2, 6), then: "coins", every: "2d", keep },
    };
  }

  #sharedLimits(): PlansFile["shared"] {
    const others = {
      "all-speed": { meter: "tokens", rate: `${this.#tokens(20, 80)}/minute` },
      "all-running": { concurrent: this.#pick(2, 5) },
      "all-trial": { meter: "tokens", max: this.#tokens(10, 30), every: "day", enforce: false },
    };
    const pool = { meter: "tokens", max: this.#tokens(100, 900) };
    return { "all-pool": pool, ...Object.fromEntries(Object.entries(others).filter(() => this.#chance(50))) };
  }

  #applyPlans(): void {
    const { world } = this;
    const isWild = this.#has("changes");
    // One name changes its kind, its meter and its window.
    const flexible = this.#pick<LimitDefinition>(
      { meter: "tokens", max: this.#tokens(30, 60), every: this.#pick("hour", "day") },
      { meter: "requests", max: 9, every: "hour" },
      { meter: "tokens", rate: `${this.#tokens(20, 60)}/minute` },
    );
    const planOf = (rank: number): Record<string, LimitDefinition> => {
      const all = Object.entries(this.#limits(rank)).filter(([name]) => this.#names.includes(name));
      const own = all.filter(([name]) => this.#chance(name === "monthly" ? (isWild ? 90 : 100) : 80));
      // The name of a meter must be known, and no plan is empty.
      const calls = { meter: "requests", max: "unlimited" };
      return {
        ...Object.fromEntries(own),
        calls,
        all: { ...calls, meter: "tokens" },
        ...(isWild && this.#chance(50) && { flexible }),
      };
    };
    const listed = planNames.map((name, rank) => [name, planOf(rank)] as const);
    const plans = Object.fromEntries(listed.filter(([name]) => name !== "large" || !isWild || this.#chance(80)));
    const first = isWild ? this.#pick("small", "small", "medium", "small", "medium", undefined) : "small";
    const file = { default: first, period: { every: "day" }, plans, shared: this.#shared };
    const { rules, version } = world.machine.rules.list;
    if (plain(world.run([adoptPlans(rules, version + 1, file)])[0] as OutcomeValue) !== "1") return;
    if (version > 0) this.#note("a change of the plans");
    this.#file = file;
    world.trace.push(JSON.stringify(file));
    const kept = Object.keys(Object.assign({}, ...Object.values(plans)) as object).filter(
      (name) => name !== "flexible",
    );
    for (const ledger of world.ledgers.values())
      for (const name of [...this.#names, "flexible"])
        if (name !== "monthly" && !kept.includes(name)) ledger.forget(name);
    const keys = plain(world.machine.read({ type: "keys", database: 0, pattern: bytes("*") })) as string[];
    if (keys.length > 0) world.run([{ type: "enterWindows", database: 0, keys: keys.map(bytes) }]);
    world.run([{ type: "settleWindows", database: null, version: version + 1 }]);
  }

  #newJob(customer: string): Job {
    const [sentAtMs, tokens] = [this.world.timeMs, this.#tokens(0, 15)];
    const lease = { isLease: true, estimate: { tokens: this.#tokens(1, this.#pick(1, 3)) } } as const;
    const amounts =
      this.#has("leases") && this.#chance(40)
        ? lease
        : this.#pick<AdmitWords>(
            ...Array.from({ length: 5 }, () => ({ use: { requests: 1 }, estimate: { tokens } })),
            { use: { requests: 1, tokens } },
            { estimate: { requests: 2, tokens } },
            { use: { tokens: this.#tokens(0, 6) }, estimate: { tokens } },
            { use: { requests: this.#pick(0, 1, 3) } },
            { estimate: { tokens: this.#tokens(30, 90) } },
          );
    const atMs = this.#chance(15) ? null : sentAtMs + this.#pick(0, 0, 0, -500, 2 * hourMs);
    const forMs = this.#pick(40, 5_000, 60_000, 3 * hourMs, dayMs, dayMs);
    const words = { id: `job-${++this.#count}`, ...amounts, per: { key: this.#pick("k1", "k1", "k2") }, atMs, forMs };
    const job = { customer, words, sentAtMs, total: 0 };
    this.#jobs.push(job);
    this.#recent.push(job);
    return job;
  }

  #reportOf(job: Job): Operation {
    const { id, estimate, ...words } = job.words;
    const step = this.#pick("renew", "renew", "renew", "renew", "finish", "finish", "finish", "cancel");
    if (step !== "cancel" || this.#chance(20))
      job.total += this.#chance(10) ? this.#tokens(10, 40) : this.#tokens(0, 5);
    // Some reports arrive after later ones.
    const tokens = this.#chance(10) ? Math.max(0, job.total - this.#tokens(1, 5)) : job.total;
    const grown = this.#chance(40) ? { tokens: job.total + this.#tokens(0, 20) } : this.#chance(50) ? estimate : {};
    const total = { tokens, ...(tokens > 0 && this.#chance(20) && { requests: this.#pick(1, 3) }) };
    const isLocal = this.#has("leases") && this.#chance(20) ? true : undefined;
    return report(job.customer, id, { ...words, isLocal, step, total, estimate: grown ?? {} });
  }

  #decision(customer: string): Operation {
    const job = (this.#chance(85) ? this.#recent : this.#jobs).at(-1 - this.#random.below(4));
    const choice = this.#random.below(20);
    if (job === undefined || choice < 6) return admit(customer, this.#newJob(customer).words);
    if (choice === 6) return admit(customer, { use: { requests: 1, tokens: this.#tokens(0, 9) }, per: { key: "k1" } });
    if (choice === 7) return this.#reportOf(this.#newJob(customer));
    // Without a time, an id that is forgotten would be admitted again.
    const mayRepeat = job.words.atMs !== null || this.world.timeMs < job.sentAtMs + hourMs;
    return choice === 8 && mayRepeat ? admit(job.customer, job.words) : this.#reportOf(job);
  }

  #badDecision(customer: string): Operation {
    const good = { use: { requests: 1 }, per: { key: "k1" } };
    const job = this.#jobs.at(-1);
    return this.#pick<Operation>(
      admit(this.#pick("a:b", "x".repeat(129), "", "a}{b", ":shared"), good),
      admit(customer, { ...good, use: { images: 1 } }),
      admit(customer, { ...good, estimate: { tokens: 1 } }),
      admit(customer, { ...good, id: this.#pick("", "x".repeat(65)) }),
      admit(customer, { ...good, per: { key: this.#pick("", "k:1", "{b}", "x".repeat(129)) } }),
      admit(customer, { ...good, id: "old", atMs: this.world.timeMs + this.#pick(-hourMs, 2 * dayMs) }),
      admit(customer, { ...good, forMs: this.#pick(0, dayMs + 1) }),
      admit(customer, { ...good, total: { tokens: 1 } }),
      { ...admit(customer, good), key: bytes(`other:{${customer}}`) },
      report(customer, "unknown", { total: { tokens: 1 } }),
      setPlan(customer, "gold"),
      ...(job?.words.atMs ? [admit(job.customer, { ...job.words, use: { requests: 2 } })] : []),
    );
  }

  #onCredit(customer: string): Operation {
    if (this.#names.includes("pack") && this.#chance(50))
      return grant(`api:coins:{${customer}}`, `grant-${++this.#count}`, 5, this.world.timeMs + dayMs);
    const key = `api:credit:{${customer}}`;
    if (!this.#has("endingGrants")) return grant(key, `grant-${++this.#count}`, this.#tokens(5, 60), null);
    // The model does not know when a grant is forgotten, which is 180 days after its end at the earliest.
    const id = `grant-${this.#random.below(25)}-${Math.floor(this.world.timeMs / (150 * dayMs))}`;
    if (this.#chance(25)) {
      const isChargeback = this.#has("changes") && this.#chance(50);
      return revoke(key, id, isChargeback);
    }
    const inMs = (): number => this.world.timeMs + this.#pick(30, 2_000, hourMs, dayMs);
    return grant(key, id, this.#tokens(20), this.#chance(70) ? inMs() : null, this.#chance(15) ? inMs() : undefined);
  }

  #onTerms(customer: string): Operation {
    if (!this.#has("changes")) {
      const present = plain(
        this.world.machine.read({ type: "limits", database: 0, key: bytes(`api:{${customer}}`), attributes: [] }),
      );
      return setPlan(customer, present?.[0] === "small" ? "medium" : "large");
    }
    if (this.#chance(50)) return setPlan(customer, this.#pick(...planNames, null));
    const [name, change] = this.#pick<readonly [string, object]>(
      ["monthly.paid", { maximum: this.#tokens(0, 30) }],
      ["monthly", { maximum: this.#tokens(0, 60) }],
      ["credit", { minimum: -this.#tokens(1, 20) }],
    );
    const key = bytes(`api:${name}:{${customer}}`);
    return this.#chance(70)
      ? { type: "setKeyRule", database: 0, key, change }
      : { type: "deleteKeyRule", database: 0, key };
  }

  #byHand(customer: string): Operation {
    const name = this.#pick("credit", "monthly", "total", "session", "speed");
    const [key, amount] = [`api:${name}:{${customer}}`, (name === "credit" ? -1 : 1) * this.#tokens(1, 9)];
    const isKnown = this.world.machine.rules.list.rules.some(({ prefix }) => textOf(prefix) === `api:${name}:`);
    if (!isKnown) return this.#decision(customer);
    if (this.#chance(40) || (name === "monthly" && !this.#has("holdsOnAllowance"))) return add(key, amount);
    const open = this.#chance(50) ? this.#holds.pop() : undefined;
    if (open !== undefined) return settleWith(open[0], { [open[1]]: open[1].includes("credit") ? -1 : 1 });
    const id = `hold-${++this.#count}{${customer}}`;
    this.#holds.push([id, key]);
    const ledger = this.world.ledgers.get(customer);
    if (ledger !== undefined) ledger.boundsDebt = false;
    return hold(id, this.#pick(5_000, hourMs), { [key]: amount });
  }

  #operation(): Operation {
    const customer = this.#pick("a", "a", "a", ...customers);
    const name = `api:{${customer}}`;
    const choice = this.#random.below(100);
    if (choice < 5 || (this.#needsCredit && this.#chance(60))) return this.#onCredit(customer);
    if (choice < 8) return this.#badDecision(customer);
    if (choice >= 13 && choice < 20 && (this.#has("changes") || (this.#has("raises") && choice === 13)))
      return this.#onTerms(customer);
    if (choice >= 20 && choice < 28 && this.#has("byHand")) return this.#byHand(customer);
    if (choice >= 28 && choice < 30 && this.#has("periods")) return newPeriod(name, `period-${++this.#count}`);
    if (choice >= 30 && choice < 32 && this.#has("periods"))
      return setPeriod(name, periodOf(this.#pick(12, 24, 48) * hourMs, this.#random.below(24) * hourMs));
    // After a flush, an open part holds its amounts again when it next asks its pass. The model doesn't know that time.
    const hasOpenParts = this.#has("shared") && this.world.machine["state"].holds.ownParts > 0;
    if (choice >= 32 && choice < 35 && this.#has("removals"))
      return this.#chance(80) || hasOpenParts ? erase(name) : { type: "flush", database: 0 };
    return this.#decision(customer);
  }

  #advance(ms: number): void {
    const { world } = this;
    // Nodes end lost steps within minutes, while the customer's shard remembers the pass.
    if (this.#hasLostSteps && ms > 60_000) {
      this.#hasLostSteps = false;
      this.#settle(11 * 60_000);
    }
    world.timeMs += ms;
    // A lease may also stay overdue for a while.
    if ((this.#has("shared") && ms > 0) || (this.#has("leases") && this.#chance(70))) this.#settle(0);
  }

  /** Lets time pass, and ends all that is due. */
  #settle(ms: number): void {
    const { world } = this;
    world.timeMs += ms;
    do world.run([]);
    while (world.machine.nextDueMs <= world.timeMs);
    for (const { name } of [...world.machine.overdueHoldParts])
      if (planHoldOf(name.key) === "pass") world.run([lapseOf(0, name.key)]);
    if (world.node.recover() > 0) this.#note("an overdue ticket or part");
  }

  #step(): void {
    const { world } = this;
    const isLong = this.#chance(10) && world.timeMs < this.#endMs;
    const untilMidnightMs = dayMs - (world.timeMs % dayMs);
    const longMs = this.#pick(
      hourMs,
      5 * hourMs,
      13 * hourMs,
      untilMidnightMs,
      untilMidnightMs,
      untilMidnightMs - 1,
      dayMs,
    );
    this.#advance(
      isLong
        ? this.#chance(3) && !this.#names.includes("hourly")
          ? 70 * dayMs
          : longMs
        : this.#pick(0, 0, 1, 1, 40, 700, 5_000, 60_000),
    );
    if (this.#has("changes") && this.#chance(6)) this.#applyPlans();
    const operations = Array.from({ length: this.#has("shared") ? 1 : this.#pick(1, 1, 2, 4) }, () =>
      this.#operation(),
    );
    const isDecision = operations.every(({ type }) => type === "admit" || type === "report");
    if (this.#has("doubt") && !this.#has("shared") && this.#chance(15)) world.aheadMs = this.#pick(500, 1_500, hourMs);
    if (this.#has("users") && isDecision && this.#chance(20))
      world.sender = senderOf("shop", this.#pick(...Object.values(resourceBits)));
    const dies = this.#has("shared") && this.#has("crashes") && this.#chance(20);
    const outcomes = world.run(operations, dies ? this.#random.below(3) : undefined);
    [world.aheadMs, world.sender] = [0, undefined];
    for (const [at, outcome] of outcomes.entries()) this.#noteOutcome(operations[at] as Operation, outcome);
    if (this.#chance(20)) world.compareReads();
    if (this.#chance(4)) world.reload();
    if (this.#mayMove && this.#chance(4)) {
      const how = this.#pick("split", "merge", world.machine.rules.areWindowsSettled ? "export" : "split");
      if (world.machine.statistics.holdEntries > 0) this.#note(`${how} with open passes`);
      this.#mayMove = false;
      world.move(how);
    }
  }

  #noteOutcome(operation: Operation, outcome: OutcomeValue | undefined): void {
    const { type } = operation;
    this.#needsCredit = false;
    // The merge names the flushes that it expects: none.
    if (type === "flush") this.#mayMove = false;
    this.#hasLostSteps ||= outcome === undefined || this.#has("users");
    if (outcome === undefined) return this.#note("a node that dies between its steps");
    if (type !== "admit" && type !== "report")
      return this.#note(`${type}: ${outcome.type === "error" ? outcome.code : "done"}`);
    const { verdict, isOpen, rows } = answerOf(outcome);
    const id = textOf(operation.id ?? bytes(""));
    this.#needsCredit = verdict === "PAY";
    if (!isOpen) this.#recent = this.#recent.filter(({ words }) => words.id !== id);
    const detail = outcome.type === "error" && outcome.detail?.type === "timeInDoubt" ? " in doubt" : "";
    this.#note(`${type === "report" ? operation.step : type}: ${verdict as string}${detail}`);
    if (type === "admit" && operation.isLease) this.#note(`lease: ${verdict as string}`);
    for (const [name, { refusal }] of Object.entries(rows))
      if (refusal !== null) this.#note(`${name}: ${refusal as string}`);
  }

  run(steps: number): void {
    const { world } = this;
    while (Object.keys(this.#file.plans).length === 0) this.#applyPlans();
    for (let step = 0; step < steps; step++) this.#step();
    this.#checkOrder();
    this.#end();
    world.compareReads();
  }

  /** While plans and grants stay the same, the order in which the open jobs end changes no total. */
  #checkOrder(): void {
    if ((["shared", "backlog", "changes", "raises", "endingGrants"] as const).some((each) => this.#has(each))) return;
    const jobs = this.#recent.filter(({ customer }) => customer === "a");
    const ends = jobs.map(({ words, total }) =>
      report("a", words.id, { step: "finish", total: { tokens: total + this.#tokens(0, 30) } }),
    );
    const [one, other] = [ends, ends.toReversed()].map((order) => this.world.totalsAfter("a", order));
    invariant(one === other, `the order of finishes gives ${one} or ${other}`);
    if (ends.length > 1) this.#note("jobs that end in another order");
  }

  /** Ends all passes, and checks that nothing stays behind. */
  #end(): void {
    const { world } = this;
    for (const { customer, words } of this.#jobs) world.run([report(customer, words.id, { step: "finish" })]);
    for (const [id] of this.#holds) world.run([release(id)]);
    this.#settle(this.#has("shared") ? 11 * 60_000 : 0);
    // A reserve whose allowance is gone, or was last held by an ordinary hold, ends by itself.
    if (this.#has("removals") || this.#has("byHand")) this.#settle(4 * dayMs);
    const left = plain(
      world.machine.read({ type: "holdsList", database: 0, counter: null, owner: null, olderThanMs: 0, count: 9 }),
    );
    invariant(
      world.machine.statistics.holdEntries === 0 && (left as Plain[]).length === 0,
      `holds are left: ${JSON.stringify(left)}`,
    );
    if (!this.#has("shared") || world.wasFlushed) return;
    const pool = Number(plain(world.machine.read({ type: "get", database: 0, key: bytes("api:all-pool:{:shared}") })));
    const reported = [...world.ledgers.values()].reduce((sum, ledger) => sum + ledger.reported + ledger.charged, 0);
    invariant(pool === reported, `the shared quota has ${pool} of ${reported} reported tokens`);
  }
}
