/** Operators' requests between two nodes that reach each other only through a third. */
import { memberOf } from "@quipu/consensus";
import { expect, test, vi } from "vitest";
import { started } from "./operators.ts";

test("the leader's answer is relayed to a node whose former member it still lists", async () => {
  const cluster = await started({ nodes: 3 });
  await cluster.elect("metadata", 1);
  cluster.connects = cluster.passes = (from, to) => from + to !== 3;
  await cluster.run(10_000);
  const leader = cluster.host(1).up;
  vi.spyOn(leader, "reachable", "get").mockReturnValue([memberOf(2, 7), ...leader.reachable]);
  expect(await cluster.operate(2, { type: "upgrade", isFinish: true })).not.toMatch(/^INDOUBT/);
});
