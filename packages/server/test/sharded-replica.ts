/** The replicas of a cell with several shards, in memory, behind one router. */
import { type Clock, SeededRandom } from "@quipu/core";
import { ShardMap } from "@quipu/routing";
import { Coordinator, KeyEvents, type Replica, Router, type ShardSet, type TransactionRunner } from "@quipu/shard";
import { type CommitProtocol, featureLevelMax } from "@quipu/state";
import { NodeClock } from "../src/ports/node-clock.ts";
import { memoryReplica } from "./memory-replica.ts";

const shardCount = 5;

export interface ShardedReplica {
  readonly router: Router;
  readonly clock: Clock;
  readonly events: KeyEvents;
  /** The requests of all transactions over several shards so far. */
  readonly protocols: (CommitProtocol | undefined)[];
  close(): void;
}

export async function shardedReplica(clock: Clock = new NodeClock()): Promise<ShardedReplica> {
  const replicas = await Promise.all(Array.from({ length: shardCount }, () => memoryReplica(clock)));
  for (const replica of replicas) replica.raiseFeatureLevel(featureLevelMax);
  const shards: ShardSet = { map: ShardMap.even(shardCount), door: (shard) => replicas[shard] as Replica };
  const random = new SeededRandom(1);
  const identity = { node: 1, incarnation: 1 };
  const transactions = new Coordinator({ shards, clock, random, identity, protocol: "two" });
  const protocols: (CommitProtocol | undefined)[] = [];
  const runner: TransactionRunner = {
    run(command, answer, fail) {
      const inner = command.type === "once" ? command.command : command;
      protocols.push(inner.type === "transaction" ? inner.protocol : undefined);
      transactions.run(command, answer, fail);
    },
  };
  const machineOf = (shard: number) => (replicas[shard] as Replica).machine;
  const watched = { map: shards.map, cell: "7c1f09aa2be4", machineOf };
  return {
    router: new Router({ shards, transactions: runner, clock }),
    clock,
    events: new KeyEvents({ shards: () => watched, clock }),
    protocols,
    close() {
      transactions.close();
      for (const replica of replicas) replica.close();
    },
  };
}
