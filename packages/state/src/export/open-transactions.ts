/**
 * Ends the transactions over shards that are open at the moment of an export, as a restored cluster would: one is committed
 * if any shard knows that (docs/design/export.md#one-moment). The shards are in memory one at a time, so each is visited
 * twice: first with `note`, then with `finish`.
 */
import { type TransactionId, type TransactionOnce, transactionText } from "@quipu/tables/common/transaction-id";
import type { OutcomeValue } from "@quipu/tables/common/outcome";
import type { State } from "@quipu/tables/state";
import type { IndexedOutcome } from "@quipu/tables/transactions/answers";
import { applyFinish } from "../transactions/finish.ts";
import { storeReply } from "../transactions/replies.ts";

interface Committed {
  readonly transaction: TransactionId;
  readonly decidedAtMs: number;
  /** Set if its primary shard has yet to store the reply. */
  once: TransactionOnce | null;
  readonly outcomes: OutcomeValue[];
}

export class OpenTransactions {
  readonly #committed = new Map<string, Committed>();

  note({ branches, decisions }: State): void {
    const note = (transaction: TransactionId, decidedAtMs: number): void =>
      void this.#committed.set(transactionText(transaction), { transaction, decidedAtMs, once: null, outcomes: [] });
    for (const { transaction, decidedAtMs } of decisions.commitments.values()) note(transaction, decidedAtMs);
    for (const { transaction, state, decidedAtMs } of branches.all())
      if (state === "committed") note(transaction, decidedAtMs);
  }

  /** Applies the shard's part of the committed transactions, and drops its part of the others. */
  finish(state: State): void {
    const known = [...state.decisions.commitments.values()];
    for (const branch of [...state.branches.all()]) {
      const { transaction, deadlineMs, once } = branch.head;
      const { decidedAtMs = 0 } = this.#committed.get(transactionText(transaction)) ?? {};
      const commit = this.#committed.has(transactionText(transaction));
      state.budget.begin();
      const answer = applyFinish(state, { type: "finish", transaction, commit, decidedAtMs, deadlineMs });
      state.holds.moveClosed();
      if (answer.type === "committed") this.#collect({ transaction, once, outcomes: answer.outcomes });
    }
    for (const commitment of known) this.#collect(commitment);
  }

  #collect(part: Pick<Committed, "transaction" | "once"> & { readonly outcomes: readonly IndexedOutcome[] }): void {
    const committed = this.#committed.get(transactionText(part.transaction)) as Committed;
    committed.once ??= part.once;
    for (const { index, outcome } of part.outcomes) committed.outcomes[index] = outcome;
  }

  /** Stores the replies that no shard has stored yet in `state`. Call it when all shards are finished. */
  storeReplies(state: State): void {
    for (const { transaction, once, outcomes } of this.#committed.values()) {
      const isWhole = Object.keys(outcomes).length === outcomes.length;
      if (once !== null) storeReply(state, transaction, once, isWhole ? outcomes : null);
    }
  }
}
