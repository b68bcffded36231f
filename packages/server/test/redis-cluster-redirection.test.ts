/** Tests where the Redis Cluster port redirects a client whose slot has no replica on this node, while shards move. */
import type { Clock } from "@quipu/core";
import { slotCount } from "@quipu/routing";
import { expect, test } from "vitest";
import { ClusterPort, type RedisClusterNode, type RedisClusterView } from "../src/resp/base/cluster-view.ts";

const nodes: readonly RedisClusterNode[] = ["a", "b", "c"].map((name, port) => {
  return { name, id: name, host: "127.0.0.1", port, isOnline: true, position: 1 };
});

/** Returns the Redis Cluster port of the node `self`. Its view changes with `servedBy`. */
function portOf(self: string, servedBy: () => readonly string[], clock: { nowMs: number }): ClusterPort {
  const view = (): RedisClusterView => ({
    self,
    nodes,
    shards: [
      {
        ranges: [{ first: 0, last: slotCount - 1 }],
        leader: servedBy()[0],
        term: 1,
        servedBy: servedBy(),
        isForwarded: !servedBy().includes(self),
      },
    ],
  });
  return new ClusterPort(view, { monotonicMs: () => clock.nowMs } as Clock);
}

test("a node forwards until another one has been the master for a while, and then sends clients there", () => {
  const clock = { nowMs: 0 };
  let servedBy = ["a"];
  const port = portOf("c", () => servedBy, clock);
  const after = (ms: number): unknown => {
    clock.nowMs += ms;
    const owner = port.ownerOf(5);
    return typeof owner === "object" ? owner.name : owner;
  };
  expect([after(0), after(4_900), after(200)]).toEqual(["here", "here", "a"]);
  servedBy = ["b"];
  expect([after(100), after(4_900), after(200)]).toEqual(["here", "here", "b"]);
  servedBy = ["c"];
  expect(after(100)).toBe("here");
  // No node serves it: the next one may come at any moment, so the node waits for it.
  servedBy = [];
  expect(after(100)).toBe("here");
});

test("nodes that disagree about a move do not send a client back and forth", () => {
  const clock = { nowMs: 0 };
  // The shard moves from a to b and back every two seconds, and each node hears of it a second later.
  const owner = (nowMs: number): string => (Math.floor(nowMs / 2_000) % 2 === 0 ? "a" : "b");
  const views = { a: owner, b: owner, c: (nowMs: number) => owner(nowMs - 1_000) };
  const ports = new Map(
    Object.entries(views).map(([name, ownerOf]) => {
      const servedBy = (): readonly string[] => [name === "a" ? ownerOf(clock.nowMs) : ownerOf(clock.nowMs - 900)];
      return [name, portOf(name, servedBy, clock)];
    }),
  );
  for (; clock.nowMs < 60_000; clock.nowMs += 100) {
    let [redirections, at] = [0, "c"];
    for (let node = ports.get(at)?.ownerOf(5); typeof node === "object"; node = ports.get(at)?.ownerOf(5)) {
      at = node.name;
      redirections += 1;
      expect(redirections).toBeLessThan(3);
    }
  }
});
