/**
 * Clients add to counters on all shards whose maximum comes from a rule, and an operator raises that maximum now and
 * then. No counter may pass the highest maximum so far, and no addition may be refused below the one that every shard
 * has.
 */
import { QuipuError } from "@quipu/core";
import type { Operation, Rule } from "@quipu/state";
import { check } from "../failure.ts";
import { bytesOf, outcomeText } from "../text.ts";
import { Tally } from "./tallies.ts";
import { type MixedWorkload, named, numberOf, type ReadState, transaction, type WorkloadOptions } from "./workload.ts";

const prefix = "quota ";
const quotasCount = 3;
const retryUsMax = 50_000;

export class QuotaWorkload implements MixedWorkload {
  readonly #options: WorkloadOptions;
  readonly #otherRules: readonly Rule[];
  readonly #quotas = Array.from({ length: quotasCount }, (_, number) => new Tally(`${prefix}${number}`));
  /** The version of the rules that was sent last; `#adoptedVersion` is on every shard. Version n sets the maximum n. */
  #sentVersion = 0;
  #adoptedVersion = 0;
  #requests = 0;

  constructor(options: WorkloadOptions, otherRules: readonly Rule[]) {
    this.#otherRules = otherRules;
    this.#options = options;
  }

  open(): Promise<void> {
    return this.#raise();
  }

  step(): Promise<void> {
    const mayRaise = this.#sentVersion === this.#adoptedVersion;
    return mayRaise && this.#options.random.chance(1, 4) ? this.#raise() : this.#add();
  }

  /** Raises the maximum by one. */
  async #raise(): Promise<void> {
    const version = ++this.#sentVersion;
    const list = { version, rules: [{ database: 0, prefix: bytesOf(prefix), maximum: version }, ...this.#otherRules] };
    await this.#sendToAll({ type: "adoptRules", database: null, list });
    // No counter is older than the first rules, so all have their windows.
    if (version === 1 && this.#otherRules.length > 0)
      await this.#sendToAll({ type: "settleWindows", database: null, version });
    this.#adoptedVersion = version;
    this.#options.effects.count("rules changed");
  }

  /** Like a server, it sends the operation again if a shard was split meanwhile. */
  async #sendToAll(operation: Operation): Promise<void> {
    const { asker, effects } = this.#options;
    for (;;) {
      const splits = effects.get("shard split");
      const answer = await asker.ask(operation);
      if (!(answer instanceof QuipuError) && answer.type !== "error" && effects.get("shard split") === splits) return;
      await asker.pause(retryUsMax);
    }
  }

  /** Adds one to one counter, or to two in a transaction. */
  async #add(): Promise<void> {
    const { asker, random, effects } = this.#options;
    const quotas = [...new Set([0, 1].map(() => this.#quotas[random.below(quotasCount)] as Tally))];
    const maximum = this.#adoptedVersion;
    for (const quota of quotas) quota.begun += 1;
    const additions = quotas.map(({ key }) => ({ type: "add", ...named(key), delta: 1 }) as const);
    const outcome = await asker.askUntilKnown(`quota${this.#requests++}`, transaction("all", additions));
    if (outcome.type === "array") {
      for (const [at, quota] of quotas.entries()) {
        quota.raisedTo(numberOf(outcome.items[at]));
        const isWithin = quota.acknowledged <= this.#sentVersion;
        check(
          isWithin,
          "bounds",
          () => `${quota.key} took ${quota.acknowledged}; its rule allows ${this.#sentVersion}`,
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

  checkState(read: ReadState): void {
    for (const quota of this.#quotas) quota.checkState(read);
  }
}
