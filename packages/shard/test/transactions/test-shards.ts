/** Shards for tests of coordinators: real state machines whose content the test can read. */
import { keySlot, ShardMap } from "@quipu/routing";
import type { TransactionInProgress } from "@quipu/state";
import type { ShardSet } from "../../src/mod.ts";
import { ManualClock } from "../../src/testing/manual-clock.ts";
import { describe } from "../../src/testing/recording-caller.ts";
import { MachineHandler } from "./machine-handler.ts";
import { bytes } from "./random-commands.ts";

export interface TestShards extends ShardSet {
  readonly clock: ManualClock;
  readonly machines: readonly MachineHandler[];
  read(key: string): string;
  /** Sum over all shards. */
  inProgress(): readonly TransactionInProgress[];
}

export function testShards(count: number): TestShards {
  const clock = new ManualClock();
  const map = ShardMap.even(count);
  const machines = Array.from({ length: count }, () => new MachineHandler(clock));
  const tick = (): void => {
    for (const machine of machines) machine.tick();
    clock.setTimer(50, tick);
  };
  tick();
  const at = (shard: number): MachineHandler => machines[shard] as MachineHandler;
  return {
    clock,
    map,
    machines,
    handler: (shard) => at(shard).handler,
    read: (name) =>
      describe(at(map.shardOf(keySlot(bytes(name)))).machine.read({ type: "get", database: 0, key: bytes(name) })),
    inProgress: () => machines.flatMap(({ machine }) => [...machine.transactions]),
  };
}
