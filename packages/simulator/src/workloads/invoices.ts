/**
 * Clients draw numbers from ONLYUP counters, most of which begin during the run. A restored cluster must issue none of
 * these numbers again, even if its backup lacks the counter.
 */
import type { Rule } from "@quipu/state";
import { check } from "../failure.ts";
import { bytesOf, outcomeText } from "../text.ts";
import { type AskCopy, named, numberOf, type WorkloadOptions } from "./workload.ts";

const prefix = "invoice ";
/** Enough that every shard has some, and that a copy lacks some. */
const seriesCount = 6;

export const invoiceRule: Rule = { database: 0, prefix: bytesOf(prefix), onlyUp: true };

/** The jump of a restore: more numbers than a run issues. */
export const invoiceSkip = 1_000_000;

export class Invoices {
  readonly #options: WorkloadOptions;
  /** The highest acknowledged number of each counter. */
  readonly #issued = Array.from({ length: seriesCount }, () => 0);
  #requests = 0;

  constructor(options: WorkloadOptions) {
    this.#options = options;
  }

  async issue(): Promise<void> {
    const { asker, random } = this.#options;
    const series = random.below(seriesCount);
    const addition = { type: "add", ...named(`${prefix}${series}`), delta: 1 } as const;
    const number = numberOf(await asker.askUntilKnown(`invoice${this.#requests++}`, addition));
    this.#issued[series] = Math.max(this.#issued[series] ?? 0, number);
  }

  async checkRestored(ask: AskCopy): Promise<void> {
    for (const [series, issued] of this.#issued.entries()) {
      const name = named(`${prefix}${series}`);
      const isMissing = (await ask({ type: "get", ...name })).type === "nil";
      // Only a copy from before the rule allows this.
      if ((await ask({ type: "add", ...name, delta: -1 })).type === "integer") continue;
      const next = await ask({ type: "add", ...name, delta: 1 });
      const text = (): string => `a restored ${prefix}${series} answered ${outcomeText(next)} after ${issued} numbers`;
      check(numberOf(next) > Math.max(issued, invoiceSkip), "number-repeated", text);
      if (isMissing) this.#options.effects.count("missing counter began at a floor");
    }
  }
}
