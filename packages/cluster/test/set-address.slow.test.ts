/** The cluster stores the address that a running node reports, so an operator can change only that of a stopped one. */
import type { OperatedCluster } from "@quipu/simulator/testing";
import { expect, test } from "vitest";
import { started } from "./operators.ts";

const elsewhere = { host: "elsewhere", port: 1 };

function addressOf(cluster: OperatedCluster, name: string) {
  const nodes = cluster.host(1).up.topology?.registry?.nodes;
  return nodes?.find((node) => node.name === name)?.address ?? expect.unreachable();
}

test.each(["n1", "n3"])("set-address rejects a new address for %s, which is running", async (name) => {
  const cluster = await started({ nodes: 3 });
  await cluster.run(2_000);
  const address = addressOf(cluster, name);
  const answer = await cluster.operate(1, { type: "move", name, address: elsewhere });
  await cluster.run(5_000);
  expect(addressOf(cluster, name)).toEqual(address);
  expect(answer).toMatch(new RegExp(`^INVALID_ARGUMENT: ${name} is running at .* Stop it first`));
  expect(await cluster.operate(1, { type: "move", name, address })).toContain(`the address of ${name} is now`);
});

test("the new address of a stopped node holds", async () => {
  const cluster = await started({ nodes: 3 });
  cluster.crash(3);
  await cluster.run(5_000);
  expect(await cluster.operate(1, { type: "move", name: "n3", address: elsewhere })).toContain("is now elsewhere:1");
  await cluster.run(5_000);
  expect(addressOf(cluster, "n3")).toEqual(elsewhere);
});
