import { ShardMap, SlotSet } from "@quipu/routing";
import { ManualClock } from "@quipu/shard/testing";
import { CounterMachine } from "@quipu/state";
import { expect, test } from "vitest";
import { NodeMap } from "../src/shards/node-map.ts";

test("a split child that is not stored blocks the checkpoint of its parent, also when the node stops", async () => {
  const map = ShardMap.even(1);
  const nodeMap = new NodeMap({
    map,
    clock: new ManualClock(),
    remoteShards: { of: () => expect.unreachable(), find: () => undefined },
    shardOf: () => undefined,
    elsewhere: new Set(),
    hasState: () => Promise.resolve(false),
    takesPart: () => true,
    serveHere: () => undefined,
    ended: () => undefined,
    failpoint: undefined,
  });
  const parent = nodeMap.ofShard(0);
  const leaving = SlotSet.of([[100, 199]]);
  const staying = map.slotsOf(0).without(leaving);
  const child = Promise.resolve(new CounterMachine());
  expect(parent.isHeld()).toBe(false);
  parent.applied({ split: { type: "split", child: 1, epoch: 2, base: 100, leaving, staying }, returned: [], child });
  await child;
  nodeMap.stop();
  expect(parent.isHeld()).toBe(true);
});
