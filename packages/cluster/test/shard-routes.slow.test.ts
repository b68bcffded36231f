/**
 * Every order of events for the shards of a node. The numbers of states change with the step function or the model. If one
 * falls sharply, check that the model still reaches what it should.
 */
import { describe, expect, test } from "vitest";
import { type ShardEffect, step } from "../src/shards/shard-routes.ts";
import { explore, type Scenario, type StepFunction } from "./node-model.ts";
import { scenarios } from "./node-scenarios.ts";

test.each([
  ["a split and any fault", 9_473],
  ["a split and two faults", 3_354],
  ["two splits of a shard and a snapshot", 2_884],
  ["a single server that splits a child", 3_403],
  ["a split and a merge on other nodes", 1_916],
  ["a merge whose target moves", 8_472],
])("%s: all %i states are safe, and can come to rest", (name, states) => {
  expect(explore(scenarios[name] as Scenario)).toBe(states);
});

/** Returns a step function whose effects of one type are replaced. */
function replacing<Type extends ShardEffect["type"]>(
  type: Type,
  by: (effect: ShardEffect & { type: Type }, ...input: Parameters<StepFunction>) => readonly ShardEffect[],
): StepFunction {
  return (node, event) =>
    step(node, event).flatMap((effect) =>
      effect.type === type ? by(effect as ShardEffect & { type: Type }, node, event) : [effect],
    );
}

const bugs: readonly (readonly [bug: string, scenario: string, found: RegExp, StepFunction])[] = [
  [
    "a snapshot counts as a state of the map's epoch",
    "two splits of a shard and a snapshot",
    /^S1/,
    (node, event) => step(node, event.type === "loaded" ? { ...event, epoch: node.map.epochOf(event.shard) } : event),
  ],
  [
    "the map changes before the remote shard is drained",
    "a split and a merge on other nodes",
    /^S[13]/,
    replacing("drain", ({ shard }, node) => step(node, { type: "drained", shard, returned: [] })),
  ],
  [
    "clients leave a replica that has writes in flight",
    "a merge whose target moves",
    /^S3/,
    replacing("leave", ({ shard }, node) => step(node, { type: "flushed", shard })),
  ],
  [
    "clients come to a replica while forwarded writes are in flight",
    "a merge whose target moves",
    /^S3/,
    replacing("handOver", ({ shard }, node) => step(node, { type: "idle", shard })),
  ],
  [
    "waiting requests stay with their shard when it is split",
    "a split and any fault",
    /^S1/,
    replacing("reroute", ({ buffers }) => buffers.map(({ shard }) => ({ type: "release", shard }))),
  ],
  [
    "a parent no longer waits for a child whose state is divided",
    "a single server that splits a child",
    /^S5/,
    (node, event) => [
      ...step(node, event),
      ...(event.type === "divided" ? [{ type: "declareUnneeded", shard: event.child } as const] : []),
    ],
  ],
  [
    "a child stops waiting for a parent that is down",
    "a single server that splits a child",
    /^S6/,
    (node, event) => [
      ...step(node, event),
      ...(event.type === "down" ? step(node, { type: "departing", shard: event.shard }) : []),
    ],
  ],
  [
    "a parent waits for a child that is on other nodes",
    "a split and two faults",
    /^no way to rest/,
    replacing("declareUnneeded", () => []),
  ],
  [
    "refused reads are forgotten in the buffer",
    "a split and a merge on other nodes",
    /^no way to rest/,
    replacing("sendAgain", ({ returned }) => [{ type: "buffer", shard: 1, returned }]),
  ],
];

describe("the search finds a deliberate bug", () => {
  test.each(bugs)("%s", (_, scenario, found, faulty) => {
    expect(() => explore(scenarios[scenario] as Scenario, faulty)).toThrow(found);
  });
});
