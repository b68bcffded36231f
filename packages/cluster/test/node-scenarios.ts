/** What the exhaustive tests of a node's shards let happen. */
import { SlotSet } from "@quipu/routing";
import type { Scenario } from "./node-model.ts";

const split = (shard: number, first: number, last: number) => ({ split: shard, leaving: SlotSet.of([[first, last]]) });
const requests = ["write", "write"] as const;
/** A slot of shard 1, if there are two or three shards. */
const slot = 9_000;
const chain = [split(0, 0, 99), split(1, 0, 9)];
const merge = [{ merge: 1, into: 0 }];

export const scenarios: Record<string, Scenario> = {
  "a split and any fault": {
    ...{ shards: 1, changes: [split(0, 0, 99)], placed: [0, 1], requests },
    faults: [["crash", "stop", "gap", "failure", "move"]],
  },
  "a split and two faults": {
    ...{ shards: 1, changes: [split(0, 0, 99)], placed: [0, 1] },
    faults: [["crash"], ["gap", "failure", "move"]],
  },
  "two splits of a shard and a snapshot": {
    ...{ shards: 1, changes: [split(0, 0, 99), split(0, 100, 199)], placed: [0, 1] },
    faults: [["gap"]],
  },
  "a single server that splits a child": {
    ...{ shards: 1, changes: chain, placed: [0, 1, 2], isAlone: true },
    faults: [["crash", "stop", "failure"]],
  },
  "a split and a merge on other nodes": {
    ...{ shards: 2, changes: [split(1, slot, slot + 99), { merge: 2, into: 0 }], placed: [0], slot, faults: [] },
    requests: ["read", "write", "write"],
  },
  "a merge whose target moves": {
    ...{ shards: 3, changes: [{ merge: 2, into: 1 }], placed: [0, 1], requests, slot },
    faults: [["move"]],
  },
  "a split of a child": { shards: 1, changes: chain, placed: [0, 1, 2], requests, faults: [] },
  "a split of a child and a crash or a snapshot": {
    ...{ shards: 1, changes: chain, placed: [0, 1, 2] },
    faults: [["crash", "gap"]],
  },
  "a merge and any fault": {
    ...{ shards: 2, changes: merge, placed: [0, 1], requests, slot },
    faults: [["crash", "stop", "gap", "failure", "move"]],
  },
  "a child that is merged back": {
    ...{ shards: 1, changes: [split(0, 0, 99), ...merge], placed: [0, 1] },
    faults: [["crash", "gap"]],
  },
  "a split whose parent or child moves": {
    ...{ shards: 2, changes: [split(1, slot, slot + 99)], placed: [0, 1, 2], requests, slot },
    faults: [["move"]],
  },
};
