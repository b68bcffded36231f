/** The requests of operators about transactions over several shards, and their answers. */
import type { ListedTransaction } from "@quipu/shard";

/** The operations that the node's transaction coordinator offers to operators. */
export interface OpenTransactions {
  list(countMax: number): readonly ListedTransaction[];
  resolve(id: string): Promise<void>;
}

export interface TransactionList {
  readonly transactions: readonly ListedTransaction[];
}

export interface ResolveAnswer {
  readonly text: string;
}
