/** Tests the commands that the web page suggests when something is wrong. */
import type { NodeStatus } from "@quipu/cluster";
import { expect, test } from "vitest";
import { healthSection } from "../src/page/overviews.ts";

function commandsFor(away: readonly string[]): readonly string[] {
  const nodes = ["n1", "n2", "n3"].map((name) => {
    const isThere = !away.includes(name);
    return { name, isReachable: isThere, isReady: isThere, membership: "voter", through: null };
  });
  const cluster = { name: "n1", nodes, shards: [{ shard: 0, leader: "n1", replicas: [], move: null }] };
  const status = { ready: true, engine: "raft", shards: [], cluster } as unknown as NodeStatus;
  return healthSection(status).remedies.map(({ command, asksNode }) => `${command}${asksNode ? " @" : ""}`);
}

test("a lost node can be replaced while there is a majority; without one, only a recovery helps", () => {
  expect(commandsFor([])).toEqual([]);
  expect(commandsFor(["n2"])).toEqual(["quipu start --data DIR", "quipu cluster replace n2 @"]);
  expect(commandsFor(["n2", "n3"])).toEqual([
    "quipu start --data DIR",
    "quipu start --data DIR",
    "quipu cluster recover --from DIR",
  ]);
});
