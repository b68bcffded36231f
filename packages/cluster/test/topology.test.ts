/** The topology is in the metadata group, in one order with the changes of the cluster's members. */
import { membersOf, nodeOf } from "@quipu/consensus";
import { decodePeerFrame } from "@quipu/protocol";
import { TestCluster } from "@quipu/simulator/testing";
import { expect, test } from "vitest";
import type { Topology } from "../src/topology/topology.ts";

/** Starts three nodes whose registry also lists a fourth one. */
async function started() {
  const cluster = new TestCluster(4, {}, 3);
  await cluster.result(Promise.all([1, 2, 3].map((number) => cluster.start(number))));
  const nodes = [1, 2, 3, 4].map((node) => ({ name: `n${node}`, node, address: { host: "h", port: node } }));
  const topologyOf = (number: number): Topology => cluster.host(number).up.topology as Topology;
  await cluster.result(topologyOf(1).initialize({ registry: { nodes, nextNode: 5 } }));
  await cluster.until(() => cluster.host(cluster.leader).up.metadataGroup?.leadership.role === "leader");
  return { cluster, topologyOf };
}

test.each([true, false])(
  "a node is admitted unless its removal is in the leader's log (removed: %s)",
  async (isRemoved) => {
    const { cluster, topologyOf } = await started();
    const leader = cluster.host(cluster.leader);
    const group = leader.up.metadataGroup as NonNullable<typeof leader.up.metadataGroup>;
    let join: Uint8Array | undefined;
    cluster.passes = (_from, to, frame) => {
      if (decodePeerFrame(frame)?.message.type !== "join") return true;
      if (to === leader.number) join = frame;
      return false;
    };
    void cluster.start(4, true);
    await cluster.until(() => join !== undefined);
    const { last } = group.inspect();
    // The leader hears nothing after its next entry, so it cannot commit that.
    cluster.passes = (from, to) => from !== 4 && (to !== leader.number || group.inspect().last === last);
    if (isRemoved) {
      void topologyOf(leader.number).changeRegistry((present) => ({ ...present, nodes: present.nodes.slice(0, 3) }));
      await cluster.until(() => group.inspect().last > last);
    }
    leader.onFrame?.(cluster.host(4).member, join as Uint8Array);
    await cluster.run(10);
    expect(membersOf(group.configuration).map(nodeOf).includes(4)).toBe(!isRemoved);
    cluster.passes = () => true;
    await cluster.run(5_000);
    expect(membersOf(group.configuration).map(nodeOf).includes(4)).toBe(!isRemoved);
  },
);

test("changes of one register through several nodes at once are all made", async () => {
  const { cluster, topologyOf } = await started();
  const drain = (node: number): Promise<void> => topologyOf(node).changeDraining((all) => [...new Set([...all, node])]);
  await cluster.result(Promise.all([1, 2, 3].map(drain)).then(() => topologyOf(1).sync()));
  expect(new Set(topologyOf(1).draining)).toEqual(new Set([1, 2, 3]));
});

test("labels cannot take the room that the shards need in the metadata", async () => {
  const { cluster, topologyOf } = await started();
  const labels = ["x".repeat(30_000)];
  const changed = topologyOf(1).changeRegistry((all) => ({
    ...all,
    nodes: all.nodes.map((node) => ({ ...node, labels })),
  }));
  await expect(cluster.result(changed)).rejects.toThrow("may have 96 KiB together");
});
