/** One customer of plans: its plan, billing period, spend caps and credit. All but the plan are ordinary counters and rules. */
import { checkOptions, type PlansFile } from "@quipu/core";
import { checkRecord } from "./arguments.ts";
import { type ChangeOptions, type GrantOptions, type RevokeOptions, sendAlone } from "./commands.ts";
import type { Counter } from "./counter.ts";
import { Customer, type CustomerChangeOptions, type Period } from "./customer.ts";
import { type CallOptions, callOptions, countDown } from "./deadline.ts";
import { invalidReply, itemsOf, type Operation, operation, readInteger, readOnly, textOf } from "./operations.ts";
import { customerKey, limitStateOf } from "./pass-commands.ts";
import type { Attributes, LimitState } from "./passes/decision.ts";
import { attributePairs, checkedAmount, checkName, entriesOf, invalid, namesOf } from "./passes/input.ts";
import { type GrantResult, type PeriodResult, type RevokeResult, withJson } from "./results.ts";
import type { Transport } from "./transport.ts";

/** What {@link PlanCustomer.set} changes. An omitted property stays as it is. */
export interface CustomerSettings {
  /** The name of a plan, or null for the default plan. */
  readonly plan?: string | null;
  /** The billing period, which limits with `every: period` follow. */
  readonly period?: Period;
  /** By the name of an allowance, the most that credit pays in each period. Null returns to the plan's `paidMax`. */
  readonly paidMax?: Readonly<Record<string, bigint | number | null>>;
}

export interface CreditOptions extends ChangeOptions {
  /** The name of the credit, which an allowance has in `then`. Default `credit`. */
  readonly credit?: string;
}

/** The result of {@link PlanCustomer.limits}. */
export interface CustomerLimits {
  readonly plan: string | null;
  /** False if it has the default plan because it has none of its own. */
  readonly isOwnPlan: boolean;
  /** `wouldHaveRefused` counts the requests that a limit with `enforce: false` would have refused. */
  readonly limits: readonly (LimitState & { readonly wouldHaveRefused: bigint })[];
}

/** What the customer needs of its plans. */
export interface PlansAccess {
  readonly prefix: string;
  readonly transport: Transport;
  counter(key: string): Counter;
  get(options: CallOptions): Promise<PlansFile | null>;
}

const planCommand: Operation = operation("Q.PLAN", () => undefined);

const limitsCommand: Operation = readOnly("Q.LIMITS", (reply) => {
  const [plan, isOwnPlan, ...rows] = itemsOf(reply);
  if (isOwnPlan === undefined) return invalidReply;
  const limits = rows.map((row) => ({
    ...limitStateOf(row),
    wouldHaveRefused: readInteger(itemsOf(row).at(-1)) ?? 0n,
  }));
  return withJson({ plan: textOf(plan), isOwnPlan: isOwnPlan === 1, limits });
});

/** A handle for one customer of plans. */
export class PlanCustomer {
  readonly name: string;
  readonly #plans: PlansAccess;
  readonly #key: string;

  /** Use {@link Plans.customer}. */
  constructor(name: string, plans: PlansAccess) {
    this.name = name;
    this.#plans = plans;
    this.#key = customerKey(plans.prefix, name);
  }

  /**
   * Changes the plan, then the period, then the spend caps. Usage carries over. These are separate writes, so repeat the
   * call if it fails. It needs the permission to set rules.
   * @throws QuipuError INVALID_ARGUMENT (an unknown plan, allowance, length or zone)
   */
  async set(settings: CustomerSettings, options: CallOptions = {}): Promise<void> {
    checkOptions(settings, { plan: true, period: true, paidMax: true });
    checkOptions(options, callOptions);
    const { transport } = this.#plans;
    const { plan, period, paidMax = {} } = settings;
    const left = countDown(transport.clock, options);
    if (plan !== undefined && plan !== null) checkName(plan, "plan");
    if (period !== undefined) checkOptions(period, { every: true, zone: true, from: true });
    const caps = namesOf(paidMax, "paidMax").map((name) => {
      const given = paidMax[name];
      checkName(name, "paidMax");
      return { name, max: given === null ? ("rule" as const) : checkedAmount(given, "paidMax", name) };
    });
    if (caps.length > 0) checkCaps(Object.keys(paidMax), await this.#plans.get(left()));
    if (plan !== undefined)
      await sendAlone(transport, planCommand, this.#key, ["Q.PLAN", this.#key, plan ?? "DEFAULT"], left());
    if (period !== undefined) await new Customer(this.#key, transport).setPeriod(period, left());
    for (const { name, max } of caps) await this.#counter(`${name}.paid`).setRule({ max, ...left() });
  }

  /** Reads the plan, and what is left of each limit. A limit with `per` is listed only if `per` has its attribute. */
  async limits(options: { readonly per?: Attributes } & CallOptions = {}): Promise<CustomerLimits> {
    checkOptions(options, { per: true, ...callOptions });
    const per = entriesOf<string>(attributePairs(options.per)).flatMap((pair) => ["PER", ...pair]);
    return await sendAlone(this.#plans.transport, limitsCommand, this.#key, ["Q.LIMITS", this.#key, ...per], options);
  }

  /**
   * Adds credit, once for each `id`, such as the id of a payment. It pays any debt first. See {@link Counter.grant}.
   * @throws QuipuError INVALID_ARGUMENT if no allowance names this credit, so that nothing could spend it
   */
  async grant(id: string, amount: bigint | number, options: GrantOptions & CreditOptions = {}): Promise<GrantResult> {
    const [counter, rest] = await this.#credit(options);
    return await counter.grant(id, amount, rest);
  }

  /** Takes back what is left of a grant. See {@link Counter.revoke}. */
  async revoke(id: string, options: RevokeOptions & CreditOptions = {}): Promise<RevokeResult> {
    checkRecord(options, "the options");
    const { credit = "credit", ...rest } = options;
    checkName(credit, "credit");
    return await this.#counter(credit).revoke(id, rest);
  }

  /** Ends the billing period and starts a full one now, once for each `id`. See {@link Customer.newPeriod}. */
  newPeriod(id: string, options: CustomerChangeOptions = {}): Promise<PeriodResult> {
    return new Customer(this.#key, this.#plans.transport).newPeriod(id, options);
  }

  async #credit<Options extends CreditOptions>(options: Options): Promise<[Counter, Omit<Options, "credit">]> {
    checkRecord(options, "the options");
    const { credit = "credit", ...rest } = options;
    checkName(credit, "credit");
    const left = countDown(this.#plans.transport.clock, rest as CallOptions);
    const { timeoutMs, signal } = left();
    const file = await this.#plans.get({ ...(timeoutMs !== undefined && { timeoutMs }), ...(signal && { signal }) });
    if (!limitsOf(file).some(([, { then }]) => then === credit))
      throw invalid(`credit: no allowance under ${this.#plans.prefix} has "then: ${credit}"`);
    return [this.#counter(credit), { ...rest, ...left() }];
  }

  #counter(name: string): Counter {
    return this.#plans.counter(customerKey(`${this.#plans.prefix}${name}:`, this.name));
  }
}

function limitsOf(file: PlansFile | null): readonly [string, PlansFile["plans"][string][string]][] {
  return Object.values(file?.plans ?? {}).flatMap((plan) => Object.entries(plan));
}

/** A rule on a key that no limit uses would be accepted, and cap nothing. */
function checkCaps(names: readonly string[], file: PlansFile | null): void {
  for (const name of names) {
    const limit = limitsOf(file).find(([each, { then }]) => each === name && then !== undefined)?.[1];
    if (limit === undefined) throw invalid(`paidMax.${name}: no plan has an allowance with this name and with "then"`);
    if (limit.per !== undefined) throw invalid(`paidMax.${name}: the allowance has a cap for each ${limit.per}`);
  }
}
