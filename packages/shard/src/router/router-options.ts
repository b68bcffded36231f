/** What a router stands on. */
import type { Clock } from "@quipu/core";
import type { Operation, ReadOperation } from "@quipu/state";
import type { Caller } from "../requests/caller.ts";
import type { ShardSet } from "../requests/shard-set.ts";
import type { TransactionRunner } from "../transactions/runner.ts";

/** How to ask a shard: after the caller's earlier commands, or as one of several reads without an order. */
export type Submit = (shard: number, caller: Caller, operation: Operation) => void;
export type SubmitRead = (shard: number, caller: Caller, tag: number, operation: ReadOperation) => void;

export interface RouterOptions {
  readonly shards: ShardSet;
  readonly transactions: TransactionRunner;
  readonly clock: Pick<Clock, "endOfTurn">;
  /** The shards whose keys DBSIZE, KEYS, SCAN and RANDOMKEY cover. All, if it is missing or returns none. */
  readonly asked?: () => ReadonlySet<number>;
}
