/**
 * Checks the promises of plans after every command, without the model: it knows only what was asked and answered, and
 * what a client can read. The allowance `monthly` counts tokens.
 */
import type { OutcomeValue } from "@quipu/tables/common/outcome";
import type { Limit } from "@quipu/tables/rules/plans";
import { invariant } from "@quipu/core";
import type { CounterMachine } from "../../src/machine/machine.ts";
import type { Operation } from "../../src/operations/operations.ts";
import { headOf, questionOf } from "../../src/plans/head.ts";
import type { Admit, Report } from "../../src/plans/request.ts";
import { bytes, plain } from "../bench.ts";
import { textOf } from "./fields.ts";
import { type Answer, answerOf } from "./plan-commands.ts";
import { type BilledPeriod, periodsOf, totalsOf, unconfirmedOf } from "./plan-periods.ts";

/** What the ledger knows of a pass. All amounts are tokens. */
interface Entry {
  readonly key: string | undefined;
  readonly admittedAtMs: number;
  /** The names of the limits that it has had all the time. */
  limits: readonly string[];
  readonly isLate: boolean;
  readonly isLease: boolean;
  /** What a lease was charged when it lapsed, and has not been corrected. */
  charge: number;
  readonly known: number;
  readonly periods: number;
  estimate: number;
  /** The estimate whose amounts a flush has removed. Only a higher one is held again. */
  flushed: number;
  used: number;
  /** It is certainly open until then. 0 if it has no hold. */
  untilMs: number;
  hasEnded: boolean;
  isCanceled: boolean;
}

interface Picture {
  readonly nowMs: number;
  readonly periods: readonly BilledPeriod[];
  readonly credit: number;
}

const sum = (amounts: readonly number[]): number => amounts.reduce((all, each) => all + each, 0);

export class Ledger {
  readonly #customer: string;
  readonly #note: (event: string) => void;
  readonly #entries = new Map<string, Entry>();
  #last: Picture = { nowMs: 0, periods: [], credit: 0 };
  /** Counts what may have put the customer into another period. */
  #periods = 0;
  #overruns = 0;
  #withoutId = 0;
  /** False after anything that may cause debt by itself: a chargeback, a lower limit, a change by hand. */
  boundsDebt = true;
  /** All that was granted, while no grant has an end and credit pays under every plan. */
  granted: number | undefined = 0;

  constructor(customer: string, note: (event: string) => void) {
    this.#customer = customer;
    this.#note = note;
  }

  /** False once a change by hand may have removed a charge. */
  #knowsCharges = true;

  /** The tokens that lapsed leases were charged. */
  get charged(): number {
    return sum([...this.#entries.values()].map(({ charge }) => charge));
  }

  /** The tokens of all passes that were not canceled. */
  get reported(): number {
    return sum([...this.#entries.values()].map(({ known, used, isCanceled }) => (isCanceled ? 0 : known + used)));
  }

  #valueOf(machine: CounterMachine, limit: string, suffix: string = ""): number {
    const key = bytes(`api:${limit}:{${this.#customer}}${suffix}`);
    return Number(plain(machine.read({ type: "get", database: 0, key })));
  }

  /** Returns the credit with its credit line. */
  #balanceOf(machine: CounterMachine, name: string): number {
    const key = bytes(`api:${name}:{${this.#customer}}`);
    return this.#valueOf(machine, name) - Number(machine["state"].counters.rules.find(0, key).minimum);
  }

  #picture(machine: CounterMachine): Picture {
    return {
      nowMs: machine.logTimeMs,
      periods: periodsOf(machine, this.#customer),
      credit: this.#valueOf(machine, "credit"),
    };
  }

  /** Accepts a change that no decision has made. */
  accept(machine: CounterMachine, { type }: Operation): void {
    [this.#last, this.boundsDebt, this.granted] = [this.#picture(machine), false, undefined];
    this.#periods++;
    if (type === "erase" || type === "flush") this.#knowsCharges = false;
    for (const [id, entry] of type === "flush" ? this.#entries : []) {
      // A flush forgets the passes that hold nothing, and the others lose their amounts.
      if (entry.untilMs === 0) this.#entries.delete(id);
      entry.untilMs = 1;
      entry.flushed = Math.max(entry.flushed, entry.estimate);
    }
  }

  /** A limit that the plans have dropped, or defined anew, no longer counts the passes that are open. */
  forget(limit: string): void {
    for (const entry of this.#entries.values()) entry.limits = entry.limits.filter((each) => each !== limit);
  }

  /** Checks the state after an operation, or after time has passed. */
  check(machine: CounterMachine, operation?: Operation, outcome?: OutcomeValue): void {
    const [before, after] = [this.#last, this.#picture(machine)];
    this.#last = after;
    const endsOf = ({ periods }: Picture): string => periods.map(({ endMs }) => endMs).join();
    if (operation?.type === "setPeriod" || operation?.type === "newPeriod") this.#periods++;
    else if (before.periods.some(({ endMs }) => endMs > before.nowMs && endMs <= after.nowMs)) this.#periods++;
    if (operation?.type === "report" && operation.step === "lapse" && outcome?.type === "ok") this.#lapse(operation);
    const isDecision = (operation?.type === "admit" || operation?.type === "report") && outcome?.type === "array";
    const amounts = isDecision && questionOf(outcome) === undefined ? this.#enter(machine, operation, outcome) : [0];

    const [old, { included, paid, debt }] = [totalsOf(before.periods), totalsOf(after.periods)];
    const added = included + paid + debt - old.included - old.paid - old.debt;
    invariant(
      amounts.includes(added),
      `included + paid + debt has grown by ${added}, not ${amounts.join(" or ")} (${endsOf(after)})`,
    );
    if (added > 0) {
      invariant(after.credit <= before.credit - (paid - old.paid), `credit has not paid ${paid - old.paid}`);
      invariant(included >= old.included && paid >= old.paid && debt >= old.debt, "usage was moved");
    }
    if (this.granted !== undefined)
      invariant(
        after.credit === this.granted - paid - debt,
        `credit ${after.credit} ≠ ${this.granted} − ${paid} − ${debt}`,
      );
    if (this.boundsDebt) invariant(debt <= this.#overruns, `debt ${debt} exceeds the overruns ${this.#overruns}`);
    if (this.boundsDebt && debt > old.debt) this.#note("debt within the overruns");
    this.#checkPeriods(before, after);
    const charged = [...this.#entries.values()].filter(({ limits }) => limits.includes("monthly"));
    const [shown, wanted] = [unconfirmedOf(machine, this.#customer), sum(charged.map(({ charge }) => charge))];
    invariant(!this.#knowsCharges || shown === wanted, `${shown} are unconfirmed, not ${wanted}`);
  }

  #lapse({ id }: Report): void {
    const entry = this.#entries.get(textOf(id));
    // A flush has removed it.
    if (entry === undefined) return;
    if (entry.untilMs > 0) entry.charge = Math.max(0, entry.estimate - entry.used);
    entry.untilMs = 0;
    if (entry.charge > 0) this.#note("a lease is charged");
  }

  #checkPeriods(before: Picture, after: Picture): void {
    for (const period of after.periods) {
      const { endMs, included, paid, debt } = period;
      const old = before.periods.find((each) => each.endMs === endMs);
      const isSame = old?.included === included && old.paid === paid && old.debt === debt;
      if (old?.isFinal ?? endMs < before.nowMs)
        invariant(isSame && period.isFinal, `the final period until ${endMs} has changed`);
      if (old === undefined || endMs > before.nowMs) continue;
      if (paid > old.paid)
        this.#note(old.paid === 0 ? "the first payment of a closed period" : "a payment in a closed period");
      if (debt > old.debt) this.#note("debt in a closed period");
      if (period.isFinal && !old.isFinal) this.#note("a closed period becomes final");
    }
  }

  /** Enters a decision, and returns the amounts that it may have booked. */
  #enter(machine: CounterMachine, request: Admit | Report, outcome: OutcomeValue): readonly number[] {
    const answer = answerOf(headOf(outcome).decision);
    const isAllowed = answer.verdict === "ALLOWED" && request.shared?.isRefused !== true;
    const id = request.id === null ? `#${++this.#withoutId}` : textOf(request.id);
    const known = this.#entries.get(id);
    if (request.type === "admit" && (known !== undefined || !isAllowed)) return [0];
    const tokens = request.meters.find(({ name }) => textOf(name) === "tokens");
    const entry = known ?? {
      key: request.attributes.filter(({ name }) => textOf(name) === "key").map(({ value }) => textOf(value))[0],
      admittedAtMs: machine.logTimeMs,
      limits: Object.keys(answer.rows),
      isLate: request.type === "report",
      isLease: request.type === "admit" && request.isLease === true,
      charge: 0,
      known: tokens?.known ?? 0,
      periods: this.#periods,
      ...{ estimate: 0, flushed: 0, used: 0, untilMs: 0, hasEnded: false, isCanceled: false },
    };
    this.#entries.set(id, entry);
    if (entry.untilMs <= machine.logTimeMs && !entry.isLease) entry.estimate = 0;
    const more = Math.max(0, (tokens?.used ?? 0) - entry.used);
    const first = known === undefined ? entry.known : 0;
    this.#overruns += Math.max(0, more - Math.max(0, entry.estimate - entry.used)) + (entry.isLate ? first : 0);
    entry.used += more;
    const allowed = Math.max(entry.estimate, entry.flushed, entry.used);
    const grows = isAllowed && answer.isOpen && !(entry.isLease && known) && (tokens?.estimate ?? 0) > allowed;
    if (grows) entry.estimate = tokens?.estimate ?? 0;
    entry.untilMs = !answer.isOpen ? 0 : entry.isLease ? Infinity : machine.logTimeMs + request.lifetimeMs;
    // A lease that was closed has no limits in its answer.
    if (entry.charge > 0 && request.type === "report" && Object.keys(answer.rows).length > 0) {
      entry.charge = request.step === "renew" ? Math.max(0, entry.charge - more) : 0;
      this.#note("a charge is corrected");
    }
    if (request.type === "admit") this.#checkAdmission(machine, request, entry, answer);
    const isUndone = request.type === "report" && request.step === "cancel" && entry.used === 0 && !entry.hasEnded;
    entry.isCanceled ||= isUndone;
    entry.hasEnded ||= request.type === "report" && request.step !== "renew";
    if (!entry.limits.includes("monthly")) return [0];
    if (!isUndone) return [first + more];
    return entry.periods === this.#periods ? [-entry.known] : [0, -entry.known];
  }

  /** Checks that the usage of each limit, and all that open passes may still use, is within the limit. */
  #checkAdmission(machine: CounterMachine, request: Admit, own: Entry, { rows }: Answer): void {
    const nowMs = machine.logTimeMs;
    const all = machine.rules.list.rules.flatMap(({ plans }) => plans?.limits ?? []);
    for (const [name, { size, isEnforced, resetAfterMs, windowMs }] of Object.entries(rows)) {
      const { kind, meter, per } = all.findLast((each) => each.name === name) as Limit;
      const { known, estimate = null } = request.meters.find((each) => textOf(each.name) === meter) ?? {};
      if (size === null || !isEnforced || (kind !== "slots" && !known && estimate === null)) continue;
      const period = this.#last.periods.find(({ endMs }) => endMs > nowMs);
      const ofQuota = resetAfterMs === null ? 0 : nowMs + resetAfterMs - (windowMs ?? 0);
      const startMs = name === "monthly" ? (period?.startMs ?? nowMs) : ofQuota;
      const open = [...this.#entries.values()].filter(
        (each) =>
          each.untilMs > nowMs &&
          each.limits.includes(name) &&
          (per === "" || each.key === own.key) &&
          (each === own || each.admittedAtMs > startMs),
      );
      const estimates = meter === "tokens" ? sum(open.map((each) => Math.max(0, each.estimate - each.used))) : 0;
      const held = kind === "slots" ? open.filter(({ isLate }) => !isLate).length : kind === "rate" ? 0 : estimates;
      const used = this.#valueOf(machine, name, per === "" ? "" : `:${own.key}`);
      const room =
        kind === "allowance"
          ? Math.max(0, size - used) + this.#balanceOf(machine, name === "monthly" ? "credit" : "coins")
          : size - used;
      invariant(held <= room, `an admission has passed ${name}: ${used} used and ${held} held of ${size}`);
      if (held === room) this.#note(`an admission that fills a limit: ${kind}`);
    }
  }
}
