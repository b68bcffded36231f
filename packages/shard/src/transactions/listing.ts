/** Lists transactions over several shards that are in progress, as far as the replicas of this node know them. */
import type { CommitProtocol, TransactionId, TransactionInProgress } from "@quipu/state";
import type { Steps } from "./steps.ts";

export interface ListedTransaction {
  /** `slot-node-incarnation-number`. It never changes, and is the same on every node. */
  readonly id: string;
  readonly protocol: CommitProtocol;
  /** `prepared`: this node knows no decision. `committed`: decided, but not complete on all shards. */
  readonly state: "prepared" | "committed";
  /** Log time since the first attempt. */
  readonly ageMs: number;
  /** Time until other nodes may complete the transaction. Negative if they may already. */
  readonly remainingMs: number;
  readonly participants: readonly ListedParticipant[];
}

export interface ListedParticipant {
  readonly shard: number;
  readonly isPrimary: boolean;
  /** The state on this shard. Null if the shard does not know the transaction yet, or not any more. */
  readonly state: TransactionInProgress["state"] | null;
}

export function transactionText({ primarySlot, node, incarnation, number }: TransactionId): string {
  return `${primarySlot}-${node}-${incarnation}-${number}`;
}

/** Finds a transaction by its id as text. */
export function findInProgress(steps: Steps, id: string): TransactionInProgress | undefined {
  for (const shard of steps.map.shards) {
    for (const entry of steps.handlerOfShard(shard).machine?.transactions ?? []) {
      if (transactionText(entry.transaction) === id) return entry;
    }
  }
  return undefined;
}

/** Lists at most `countMax` transactions, the oldest first. */
export function listInProgress(steps: Steps, countMax: number): readonly ListedTransaction[] {
  const found = new Map<
    string,
    { readonly first: TransactionInProgress; readonly states: Map<number, TransactionInProgress["state"]> }
  >();
  for (const shard of steps.map.shards) {
    for (const entry of steps.handlerOfShard(shard).machine?.transactions ?? []) {
      const id = transactionText(entry.transaction);
      const known = found.get(id) ?? { first: entry, states: new Map() };
      known.states.set(shard, entry.state);
      found.set(id, known);
    }
  }
  return [...found]
    .sort(([, left], [, right]) => left.first.startedAtMs - right.first.startedAtMs)
    .slice(0, countMax)
    .map(([id, { first, states }]) => {
      const { protocol, startedAtMs, deadlineMs, transaction, participants } = first;
      const nowMs = steps.stampNowMs([transaction.primarySlot]);
      const primary = steps.shardOf(transaction.primarySlot);
      return {
        id,
        protocol,
        state: [...states.values()].some((state) => state !== "prepared") ? "committed" : "prepared",
        ageMs: nowMs - startedAtMs,
        remainingMs: deadlineMs - nowMs,
        participants: steps.byShard(participants).map(([slot]) => {
          const shard = steps.shardOf(slot);
          return { shard, isPrimary: shard === primary, state: states.get(shard) ?? null };
        }),
      };
    });
}
