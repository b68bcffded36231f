/** Models one limit of one customer: what it has left, whether an amount fits, and its row in an answer. */
import type { Limit } from "@quipu/tables/rules/plans";
import { lengthMsOf } from "@quipu/tables/rules/window";
import { heldOf, type ModelHold, type ModelPortion } from "./model-held.ts";
import type { ModelTerms } from "./model-pass.ts";
import { type Customer, limitOf, sharedTag } from "./model-plans.ts";
import { drainedToAtMs, rateFor } from "./model-rates.ts";
import { ruled } from "./model-rules.ts";
import type { ModelState, ModelWindow } from "./model-state.ts";
import { type Expected, integer, nil, text } from "./replies.ts";

/** Stands for a size without a limit. No sum of amounts comes near it. */
export const unlimited: bigint = 10n ** 30n;
export const least = (...all: bigint[]): bigint => all.reduce((left, right) => (left < right ? left : right));
export const most = (...all: bigint[]): bigint => all.reduce((left, right) => (left > right ? left : right));
export const sumOf = (all: readonly { readonly delta: bigint }[]): bigint =>
  all.reduce((sum, { delta }) => sum + delta, 0n);

export const reserveIdOf = (key: string, born: number | undefined): string => `\0R{}${key}@${born}`;

export type Refusal = { readonly verdict: "WAIT"; readonly retryMs: number } | { readonly verdict: "PAY" | "NEVER" };

/** The advice to wait while only running requests are in the way. */
const soonMs = 1_000;

function waitFor(ms: number): Refusal {
  return ms === Infinity ? { verdict: "NEVER" } : { verdict: "WAIT", retryMs: Math.max(1, ms) };
}

/** Stores nothing that changes: each amount is looked up, or summed over all holds, when it is needed. */
export class ModelLimit {
  readonly state: ModelState;
  readonly customer: Customer;
  readonly limit: Limit;
  readonly terms: ModelTerms;
  readonly #suffix: string;
  /** For an allowance whose pass was admitted in a period that has ended: the `born` of that period's counter. */
  readonly pastBorn: number | undefined;
  /** The size of the allowance for its period, which may be less than that for this pass. */
  readonly periodSize: bigint;

  /** For a pass, `admitted` has the terms that have admitted it, and `hold` what it holds. */
  constructor(
    state: ModelState,
    customer: Customer,
    number: number,
    attributes: ReadonlyMap<string, string>,
    admitted?: ModelTerms,
    hold?: ModelHold,
  ) {
    this.state = state;
    this.customer = customer;
    this.limit = limitOf(customer, number);
    this.#suffix = customer.tag + (this.limit.per === "" ? "" : `:${attributes.get(this.limit.per)}`);
    const born = this.limit.kind === "allowance" ? this.portionIn(hold)?.born : undefined;
    this.pastBorn = this.windowsOf("").find((each) => each.born !== undefined && each.born === born)?.born;

    const present = customer.plan?.terms.find(({ limit }) => limit === number);
    const maximumOf = (part: string): bigint =>
      most(0n, state.boundsOf(customer.database, this.keyOf(part)).maximum ?? unlimited);
    const planned = present && maximumOf("");
    // A window without a limit may also be of a time at which the customer's plan lacked the allowance.
    const size = this.past === undefined ? planned : (this.past.limit ?? (planned === unlimited ? planned : undefined));
    this.terms = {
      limit: number,
      size: most(admitted?.size ?? 0n, size ?? 0n),
      paidMax: most(admitted?.paidMax ?? 0n, present?.usesCredit === true ? maximumOf(".paid") : 0n),
      usesCredit: admitted?.usesCredit === true || present?.usesCredit === true,
      isEnforced: (admitted ?? present)?.isEnforced === true,
    };
    this.periodSize = size ?? this.terms.size;
  }

  /** `part` is empty, ".paid", ".debt" or ".unconfirmed". */
  keyOf(part: string = ""): string {
    return `${this.customer.prefix}${this.limit.name}${part}:${this.#suffix}`;
  }

  get creditKey(): string {
    return `${this.customer.prefix}${this.limit.credit}:${this.customer.tag}`;
  }

  portionIn(hold: ModelHold | undefined): ModelPortion | undefined {
    return hold?.amounts.find(({ key }) => key === this.keyOf())?.portions[0];
  }

  windowsOf(part: string): readonly ModelWindow[] {
    return this.state.booksOf(this.customer.database, this.keyOf(part)).windows;
  }

  get past(): ModelWindow | undefined {
    return this.pastBorn === undefined ? undefined : this.windowsOf("").find(({ born }) => born === this.pastBorn);
  }

  /** Returns the counter of a part in the pass's period, if there is one. */
  part(
    part: string = "",
  ): { readonly value: bigint; readonly born: number | undefined; readonly endMs: number } | undefined {
    const { past } = this;
    if (past !== undefined) {
      const window = this.windowsOf(part).findLast(({ endMs }) => endMs === past.endMs);
      return window && { value: window.used, born: window.born, endMs: window.endMs };
    }
    const counter = this.state.get(this.customer.database, this.keyOf(part));
    const endMs = this.limit.kind === "rate" ? 0 : (counter?.expiresAtMs ?? 0);
    return counter && { value: counter.value as bigint, born: counter.born, endMs };
  }

  used(part: string = ""): bigint {
    return this.part(part)?.value ?? 0n;
  }

  get held(): bigint {
    return heldOf(this.state, { database: this.customer.database, key: this.keyOf(), born: this.part()?.born ?? -2 })
      .up;
  }

  /** The id of the hold that reserves credit for the period. */
  get reserveId(): string {
    return reserveIdOf(this.keyOf(), this.part()?.born);
  }

  /** The portions of the credit that the period has reserved, the oldest first. */
  get reserved(): readonly ModelPortion[] {
    const hold = this.state.holds.get(`${this.customer.database}/${this.reserveId}`);
    return hold?.amounts.find(({ key }) => key === this.creditKey)?.portions ?? [];
  }

  /** The credit above its minimum. Negative for a customer in debt. */
  get balance(): bigint {
    if (this.limit.credit === "") return 0n;
    const { database } = this.customer;
    const { minimum = -unlimited } = this.state.boundsOf(database, this.creditKey);
    return (this.state.valueOrFirst(database, this.creditKey) as bigint) - minimum;
  }

  /** What the period can spend beyond its allowance, including what it has reserved. */
  get #spendable(): bigint {
    const name = { database: this.customer.database, key: this.creditKey };
    const byOthers = most(
      0n,
      sumOf(this.reserved) - heldOf(this.state, this.state.get(name.database, name.key) ?? name).down,
    );
    return least(this.balance - byOthers, this.terms.paidMax - this.used(".paid"));
  }

  /** Returns the part of an amount that exceeds the rest of an allowance. */
  beyond(amount: bigint, size: bigint = this.terms.size): bigint {
    return most(0n, amount - most(0n, size - this.used()));
  }

  /** Returns the reason why an amount does not fit, if any. Without an amount, only an overdrawn limit refuses. */
  refusalOf(amount: bigint | undefined): Refusal | undefined {
    if (this.limit.kind === "allowance") return this.#refusalOfAllowance(amount ?? least(1n, this.used(".debt")));
    const { size } = this.terms;
    const [needed, held] = amount === undefined ? [0n, 0n] : [amount, this.held];
    if (this.used() + held + needed <= size) return undefined;
    if (needed > size) return { verdict: "NEVER" };
    if (this.limit.kind === "rate")
      return waitFor(
        held + needed <= size ? this.#drainMs(size - held - needed) : Math.max(soonMs, this.#drainMs(size - needed)),
      );
    const resetMs = this.resetMs ?? Infinity;
    return waitFor(this.used() + needed <= size ? Math.min(soonMs, resetMs) : resetMs);
  }

  #refusalOfAllowance(needed: bigint): Refusal | undefined {
    const { size, paidMax } = this.terms;
    if (this.balance < 0n) return { verdict: "PAY" };
    if (needed <= 0n || this.beyond(this.held + needed) <= most(0n, this.#spendable)) return undefined;
    const lost = most(0n, least(this.held, this.used(".unconfirmed")));
    const [alone, belowCap] = [this.beyond(lost + needed), most(0n, paidMax - this.used(".paid"))];
    if (alone > belowCap) return waitFor(needed > size + paidMax ? Infinity : (this.resetMs ?? Infinity));
    return alone > this.balance ? { verdict: "PAY" } : waitFor(Math.min(soonMs, this.resetMs ?? soonMs));
  }

  /** Returns the time until a rate has drained to this value. */
  #drainMs(value: bigint): number {
    const { state, customer } = this;
    const [drain, rate] = [
      state.get(customer.database, this.keyOf())?.drain,
      rateFor(state, customer.database, this.keyOf()),
    ];
    return drain && rate && this.used() > value ? drainedToAtMs(drain, rate, value) - state.logTimeMs : 0;
  }

  get resetMs(): number | undefined {
    const { state, customer } = this;
    if (this.limit.kind === "rate") return this.#drainMs(0n);
    const endMs = this.part()?.endMs || state.windowEndMs(customer.database, this.keyOf());
    return endMs && Math.max(0, endMs - state.logTimeMs);
  }

  get #windowMs(): bigint | number | undefined {
    const { state, customer, terms } = this;
    const rate = rateFor(state, customer.database, this.keyOf());
    if (rate !== undefined && terms.size === unlimited) return undefined;
    if (rate !== undefined)
      return (terms.size * BigInt(rate.intervalMs) + BigInt(rate.amount - 1)) / BigInt(rate.amount);
    const window = ruled(state.rules, customer.database, this.keyOf(), "window");
    return !window || window.unit === "month" || this.limit.followsPeriod ? undefined : lengthMsOf(window);
  }

  /** Returns the items of `decidedLimit`. */
  row(refusal: Refusal | undefined, hasEnded: boolean = false): Expected[] {
    const { limit, terms } = this;
    const shown = (amount: bigint | number | undefined): Expected =>
      amount === undefined || amount > unlimited / 2n ? nil : integer(amount);
    return [
      text(limit.name),
      shown(terms.size),
      shown(most(0n, terms.size - this.used() - this.held)),
      shown(hasEnded ? 0 : this.resetMs),
      shown(this.#windowMs),
      shown(terms.usesCredit ? most(0n, this.#spendable - this.beyond(this.held)) : undefined),
      refusal === undefined ? nil : text(refusal.verdict),
      integer(Number(terms.isEnforced)),
      integer(Number(this.customer.tag === sharedTag)),
    ];
  }
}

/** Returns the limits of the customer's plan, without those whose attribute is not given. */
export function limitsOfPlan(
  state: ModelState,
  customer: Customer,
  attributes: ReadonlyMap<string, string>,
): ModelLimit[] {
  return (customer.plan?.terms ?? [])
    .filter(({ limit }) => limitOf(customer, limit).per === "" || attributes.has(limitOf(customer, limit).per))
    .map(({ limit }) => new ModelLimit(state, customer, limit, attributes));
}
