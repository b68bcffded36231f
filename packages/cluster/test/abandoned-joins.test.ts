/** A node that joined and never served does not stay in the cluster forever. */
import { QuipuError } from "@quipu/core";
import { expect, test } from "vitest";
import type { LeaderRequest } from "../src/admin/execute.ts";
import type { NodeChange } from "../src/topology/node-life.ts";
import type { NodeRegistry } from "../src/topology/node-registry.ts";
import { AbandonedJoins, abandonedMs } from "../src/runtime/abandoned-joins.ts";
import { after, newTopology } from "./topology-states.ts";

const address = { host: "10.0.0.1", port: 7381 };
const nodeRegistry: NodeRegistry = {
  nodes: [
    { name: "n1", node: 1, address, state: "active" },
    { name: "n2", node: 2, address, state: "joining" },
    { name: "n3", node: 3, address, state: "joining" },
  ],
  nextNode: 4,
};

class Leader {
  nowMs = 0;
  readonly reachable: Set<string> = new Set(["n1", "n3"]);
  readonly asked: string[] = [];
  isBusy = false;
  failures = 0;
  readonly joins = new AbandonedJoins({
    clock: { monotonicMs: () => this.nowMs },
    log: { info: () => undefined, warn: () => undefined, error: () => undefined },
    operate: (request: LeaderRequest) => {
      this.asked.push(`${request.type} ${"name" in request ? request.name : ""}`);
      return this.isBusy ? Promise.reject(new QuipuError("OVERLOADED", "busy")) : Promise.resolve({ text: "" });
    },
  });

  async run(ms: number, present: NodeRegistry | null = nodeRegistry): Promise<void> {
    for (const endMs = this.nowMs + ms; this.nowMs < endMs; this.nowMs += 500) {
      await this.joins.reconcile(present ?? undefined, (name) => this.reachable.has(name)).catch(() => this.failures++);
    }
  }
}

test("it is drained and removed after some time in which it could not be reached", async () => {
  const leader = new Leader();
  await leader.run(abandonedMs);
  expect(leader.asked).toEqual([]);
  await leader.run(500);
  expect(leader.asked).toEqual(["drain n2", "remove n2"]);
});

test("it stays if it comes back meanwhile, and where another node leads", async () => {
  const leader = new Leader();
  await leader.run(abandonedMs);
  leader.reachable.add("n2");
  await leader.run(500);
  leader.reachable.delete("n2");
  await leader.run(abandonedMs);
  await leader.run(10_000, null);
  await leader.run(abandonedMs);
  expect(leader.asked).toEqual([]);
});

test("a removal that fails is tried again later", async () => {
  const leader = new Leader();
  leader.isBusy = true;
  await leader.run(abandonedMs + 10_000);
  expect(leader.asked).toEqual(["drain n2"]);
  expect(leader.failures).toBe(1);
  leader.isBusy = false;
  await leader.run(abandonedMs);
  expect(leader.asked).toEqual(["drain n2", "drain n2", "remove n2"]);
});

const drain = { type: "drainNode", node: 2 } as const;
const cancel = { type: "cancelDrain", node: 2 } as const;
const serve = { type: "updateNode", node: 2, from: address, address, labels: [], hasServed: true } as const;

test.each<readonly [string, readonly NodeChange[], string, boolean]>([
  ["it has served", [serve], "active", false],
  ["it is draining", [drain], "draining", true],
  ["its drain was cancelled", [drain, cancel], "joining", true],
  ["its removal was cancelled", [{ type: "decommissionNode", node: 2 }, cancel], "joining", true],
  ["it has served during a drain", [drain, serve, cancel], "active", false],
])("this leader and the next one know if it has ever served: %s", async (_, changes, state, isRemoved) => {
  const { registry } = after(newTopology(nodeRegistry), ...changes);
  expect(registry?.nodes[1]?.state).toBe(state);
  for (const knownForMs of [1_000, 0]) {
    const leader = new Leader();
    await leader.run(knownForMs);
    await leader.run(abandonedMs + 500, registry);
    expect(leader.asked).toEqual(isRemoved ? ["drain n2", "remove n2"] : []);
  }
});
