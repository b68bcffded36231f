/** A node that joined and never served does not stay in the cluster forever. */
import { QuipuError } from "@quipu/core";
import { expect, test } from "vitest";
import type { LeaderRequest } from "../src/admin/execute.ts";
import type { NodeRegistry } from "../src/topology/node-registry.ts";
import { AbandonedJoins, abandonedMs } from "../src/runtime/abandoned-joins.ts";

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

test.each([
  ["active", []],
  ["draining", ["drain n2", "remove n2"]],
] as const)("if it becomes %s while it is away, the leader asks for %j", async (state, asked) => {
  const leader = new Leader();
  await leader.run(1_000);
  const nodes = nodeRegistry.nodes.map((node) => (node.name === "n2" ? { ...node, state } : node));
  await leader.run(abandonedMs, { ...nodeRegistry, nodes });
  expect(leader.asked).toEqual(asked);
});
