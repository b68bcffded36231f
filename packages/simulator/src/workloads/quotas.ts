/**
 * Clients add to counters on all shards whose maximum comes from a rule, and an operator raises that maximum now and
 * then. No counter may pass the highest maximum so far, and no addition may be refused below the one that every shard
 * has. A maximum below a counter must be refused. The rules also cover {@link Invoices}.
 */
import type { QuipuError } from "@quipu/core";
import { decodeUtf8 } from "@quipu/protocol";
import { changeRules } from "@quipu/shard";
import type { Rule } from "@quipu/state";
import { check } from "../failure.ts";
import { bytesOf, outcomeText } from "../text.ts";
import { invoiceRule, Invoices } from "./invoices.ts";
import { leasePrefixes, planPrefixes } from "./plan-accounts.ts";
import { Tally } from "./tallies.ts";
import {
  type AskCopy,
  type MixedWorkload,
  named,
  numberOf,
  type ReadState,
  transaction,
  type WorkloadOptions,
} from "./workload.ts";

const prefix = "quota ";
const quotasCount = 3;

export class QuotaWorkload implements MixedWorkload {
  readonly #options: WorkloadOptions;
  readonly #otherRules: (change: number) => readonly Rule[];
  readonly #quotas = Array.from({ length: quotasCount }, (_, number) => new Tally(`${prefix}${number}`));
  readonly #invoices: Invoices;
  /** Counters that exist before the rule that gives them a window. */
  readonly #olderKeys: readonly string[];
  /** The highest maximum that was asked for; `#adoptedMaximum` is on every shard. */
  #sentMaximum = 0;
  #adoptedMaximum = 0;
  #requests = 0;

  /** `otherRules` returns the rules of other workloads, for the change with this number. */
  constructor(options: WorkloadOptions, otherRules: (change: number) => readonly Rule[]) {
    this.#otherRules = otherRules;
    this.#options = options;
    this.#invoices = new Invoices(options);
    this.#olderKeys = otherRules(0)
      .filter(({ window }) => window !== undefined)
      .flatMap((rule) => [0, 1, 2].map((number) => `${decodeUtf8(rule.prefix)}older ${number}`));
  }

  async open(): Promise<void> {
    const { asker } = this.#options;
    await Promise.all(this.#olderKeys.map((key) => asker.askUntilKnown(key, { type: "add", ...named(key), delta: 1 })));
    await this.#raise();
  }

  step(): Promise<void> {
    const { random } = this.#options;
    if (random.chance(1, 6)) return this.#lower();
    if (random.chance(1, 6)) return this.#invoices.issue();
    const mayRaise = this.#sentMaximum === this.#adoptedMaximum;
    return mayRaise && random.chance(1, 4) ? this.#raise() : this.#add();
  }

  /** Fills a quota, if the faults have left no time for that. */
  async finish(): Promise<void> {
    while (this.#options.effects.get("addition refused by a rule") === 0) await this.#add();
    await this.#lower();
  }

  /** Raises the maximum by one. */
  async #raise(): Promise<void> {
    const maximum = ++this.#sentMaximum;
    // An attempt that the operator has given up may still be running, and must not lower the maximum later.
    const refusal = await this.#change((rules) =>
      maximumOf(rules) >= maximum ? rules : this.#rulesWith(rules, maximum),
    );
    check(refusal === undefined, "reply-differs", () => `a maximum of ${maximum} was refused: ${refusal?.message}`);
    this.#adoptedMaximum = maximum;
    this.#options.effects.count("rules changed");
  }

  /** Asks for a maximum that a counter has passed. The search must find that counter, on whichever shard and node it is. */
  async #lower(): Promise<void> {
    const value = Math.max(...this.#quotas.map(({ acknowledged }) => acknowledged));
    if (value === 0) return await this.#add();
    const refusal = await this.#change((rules) => this.#rulesWith(rules, value - 1));
    check(refusal !== undefined, "bounds", () => `a maximum of ${value - 1} was accepted, but a quota is at ${value}`);
    this.#options.effects.count("rule refused for a counter");
  }

  #rulesWith(present: readonly Rule[], maximum: number): readonly Rule[] {
    const ofPlans = present.filter((rule) =>
      [...planPrefixes, ...leasePrefixes].some((each) => decodeUtf8(rule.prefix)?.startsWith(each)),
    );
    return [{ database: 0, prefix: bytesOf(prefix), maximum }, invoiceRule, ...this.#otherRules(maximum), ...ofPlans];
  }

  /** Tries a change at one node after another, until it is complete. Returns the error if counters would break it. */
  async #change(change: (rules: readonly Rule[]) => readonly Rule[]): Promise<QuipuError | undefined> {
    for (;;) {
      const error = await this.#options.asker.administer((port) =>
        changeRules(port, { database: 0, change, force: false }),
      );
      if (error === undefined || error.code === "BOUND_EXCLUDES_VALUE") return error;
    }
  }

  /** Adds one to one counter, or to two in a transaction. */
  async #add(): Promise<void> {
    const { asker, random, effects } = this.#options;
    const quotas = [...new Set([0, 1].map(() => this.#quotas[random.below(quotasCount)] as Tally))];
    const maximum = this.#adoptedMaximum;
    for (const quota of quotas) quota.begun += 1;
    const additions = quotas.map(({ key }) => ({ type: "add", ...named(key), delta: 1 }) as const);
    const outcome = await asker.askUntilKnown(`quota${this.#requests++}`, transaction("all", additions));
    if (outcome.type === "array") {
      for (const [at, quota] of quotas.entries()) {
        quota.raisedTo(numberOf(outcome.items[at]));
        const isWithin = quota.acknowledged <= this.#sentMaximum;
        check(
          isWithin,
          "bounds",
          () => `${quota.key} took ${quota.acknowledged}; its rule allows ${this.#sentMaximum}`,
        );
      }
      return;
    }
    const mayBeFull = quotas.some(({ begun }) => begun > maximum);
    check(
      outcome.type === "error" && outcome.code === "OUT_OF_BOUNDS" && mayBeFull,
      "reply-differs",
      () => `an addition under a maximum of ${maximum} answered ${outcomeText(outcome)}`,
    );
    for (const quota of quotas) quota.begun -= 1;
    effects.count("addition refused by a rule");
  }

  async checkCopy(ask: AskCopy, copy: "restore" | "standby" | "export"): Promise<void> {
    if (copy === "restore") await this.#invoices.checkRestored(ask);
  }

  checkState(read: ReadState): void {
    for (const quota of this.#quotas) quota.checkState(read);
    for (const key of this.#olderKeys) {
      const left = numberOf(read({ type: "timeToLive", ...named(key), unit: "ms", absolute: false }));
      check(left !== -1, "expiry", () => `${key} is older than its rule, and never got its window`);
    }
  }
}

function maximumOf(rules: readonly Rule[]): number {
  return Number(rules.find((rule) => decodeUtf8(rule.prefix) === prefix)?.maximum ?? 0);
}
