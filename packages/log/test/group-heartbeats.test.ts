/** In a busy group, the records replace the heartbeats of the group. Those of the nodes keep their beat. */
import { decodePeerFrame } from "@quipu/protocol";
import { expect, test } from "vitest";
import { bytesOf, TestCluster } from "./group-harness.ts";

test("a busy leader sends no heartbeats and few link reports, and begins again when the records end", async () => {
  const cluster = await TestCluster.open();
  const leader = await cluster.untilLeader();
  const { term } = cluster.group(leader).inspect();
  const appendFor = async (ms: number): Promise<void> => {
    for (const endMs = cluster.nowMs + ms; cluster.nowMs < endMs; await cluster.forMs(1))
      await cluster.until(cluster.node(leader).log.append([bytesOf("x")]));
  };
  await appendFor(1_000);
  const types: string[] = [];
  cluster.onSent = (bytes) => {
    const { from, message } = decodePeerFrame(bytes) ?? expect.unreachable();
    if (from === leader) types.push(message.type === "raft" ? message.message.type : message.type);
  };
  const countOf = (type: string): number => types.filter((each) => each === type).length;

  await appendFor(4_000);
  expect(countOf("heartbeat")).toBe(0);
  // Four beats in a second, to two peers. Every fourth has a link report.
  expect([countOf("nodeHeartbeat"), countOf("links")]).toEqual([32, 8]);

  await cluster.forMs(2_000);
  expect(countOf("heartbeat")).toBeGreaterThanOrEqual(2 * 18);
  expect(cluster.group(leader).inspect()).toMatchObject({ role: "leader", term });
});
