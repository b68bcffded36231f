/**
 * The last steps of a transaction that has finished on all shards: the primary shard stores the reply and deletes its
 * decision, then the others delete the outcomes that they remember. No client waits for this, so one command carries
 * these steps for many transactions. If a step is lost, recovery finds the transaction after its deadline
 * (`recovery.ts`).
 */
import type { Clock } from "@quipu/core";
import { outcomeBytes, type OutcomeValue, type TransactionId } from "@quipu/state";
import type { CoordinatorLimits } from "./limits.ts";
import { isTooLong, type Steps } from "./steps.ts";

export interface Finished {
  readonly transaction: TransactionId;
  /** The outcomes by index, if an idempotency key needs them. */
  readonly outcomes: readonly OutcomeValue[] | null;
  /** Slots whose shards remember outcomes until the primary shard has the reply. */
  readonly remembering: readonly number[];
}

export class Tidying {
  readonly #steps: Steps;
  readonly #clock: Pick<Clock, "setTimer">;
  readonly #limits: Pick<CoordinatorLimits, "tidyMs" | "tidyMax">;
  #finished: Finished[] = [];
  #outcomes = 0;
  #cancelTimer: (() => void) | undefined;

  constructor(steps: Steps, clock: Pick<Clock, "setTimer">, limits: Pick<CoordinatorLimits, "tidyMs" | "tidyMax">) {
    this.#steps = steps;
    this.#clock = clock;
    this.#limits = limits;
  }

  add(finished: Finished): void {
    this.#finished.push(finished);
    this.#outcomes += finished.outcomes === null ? 1 : weightOf(finished.outcomes);
    // A shard freezes for a merge only when all its transactions are complete.
    const delayMs = this.#steps.map.merges.length > 0 ? 1 : this.#limits.tidyMs;
    if (this.#outcomes >= this.#limits.tidyMax) this.flush();
    else this.#cancelTimer ??= this.#clock.setTimer(delayMs, () => this.flush());
  }

  /** Sends the collected steps now. */
  flush(): void {
    this.#cancelTimer?.();
    this.#cancelTimer = undefined;
    const all = this.#finished;
    this.#finished = [];
    this.#outcomes = 0;
    for (const ofPrimary of this.#steps.byShardOf(all, ({ transaction }) => transaction.primarySlot)) {
      void this.#complete(ofPrimary);
    }
  }

  async #complete(all: readonly Finished[]): Promise<void> {
    const [first] = all;
    if (first === undefined) return;
    const transactions = all.map(({ transaction, outcomes }) => ({ transaction, outcomes }));
    const result = await this.#steps.send(first.transaction.primarySlot, { type: "complete", transactions });
    if (isTooLong(result)) {
      if (all.length > 1) for (const each of all) void this.#complete([each]);
      else if (first.outcomes !== null) void this.#complete([{ ...first, outcomes: null }]);
      return;
    }
    if (result.type !== "done") return;
    const remembered = all.flatMap(({ transaction, remembering }) =>
      remembering.map((slot) => ({ slot, transaction })),
    );
    const primary = this.#steps.shardOf(first.transaction.primarySlot);
    for (const ofShard of this.#steps.byShardOf(remembered, ({ slot }) => slot)) {
      const [{ slot }] = ofShard;
      if (this.#steps.shardOf(slot) === primary) continue;
      const transactions = [...new Set(ofShard.map(({ transaction }) => transaction))];
      void this.#steps.send(slot, { type: "forget", transactions });
    }
  }
}

/** Counts the outcomes. A KiB counts as one too, so that long replies do not pile up in one command. */
function weightOf(items: readonly OutcomeValue[]): number {
  return items.length + (outcomeBytes({ type: "array", items }) >> 10);
}
