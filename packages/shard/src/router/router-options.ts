/** The dependencies of a router. */
import type { Clock } from "@quipu/core";
import type { Operation, ReadOperation } from "@quipu/state";
import type { Caller } from "../requests/caller.ts";
import type { ShardSet } from "../requests/shard-set.ts";
import type { TransactionRunner } from "../transactions/runner.ts";

/**
 * Submits an operation to a shard, after the caller's earlier commands. `SubmitRead` does so for a read without an
 * order.
 */
export type Submit = (shard: number, caller: Caller, operation: Operation) => void;
export type SubmitRead = (shard: number, caller: Caller, tag: number, operation: ReadOperation) => void;

export interface RouterOptions {
  readonly shards: ShardSet;
  readonly transactions: TransactionRunner;
  readonly clock: Pick<Clock, "endOfTurn">;
  /**
   * Returns the shards whose keys DBSIZE, KEYS, SCAN and RANDOMKEY cover. If it is absent or returns none, they cover
   * all shards.
   */
  readonly asked?: () => ReadonlySet<number>;
}
