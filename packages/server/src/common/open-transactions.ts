/** The interface through which operators list and end transactions over several shards. */
import type { ListedTransaction } from "@quipu/shard";

/** The operations that the node's transaction coordinator offers to operators. */
export interface OpenTransactions {
  list(countMax: number): readonly ListedTransaction[];
  resolve(id: string): Promise<void>;
}
