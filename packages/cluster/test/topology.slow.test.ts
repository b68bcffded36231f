/** The topology is in the metadata group, in one order with the changes of the cluster's members. */
import { membersOf, nodeOf } from "@quipu/consensus";
import { type ConsensusGroup, memoryMetadataStore, type MetadataStore } from "@quipu/log";
import { decodePeerFrame } from "@quipu/protocol";
import { ControllerMonitor } from "@quipu/shard";
import { PlacedCluster, TestCluster, type TestHost } from "@quipu/simulator/testing";
import { expect, test } from "vitest";
import { IdentityRegister } from "../src/metadata/identity.ts";
import type { Topology } from "../src/topology/topology.ts";
import { registryOf } from "./leader-admin.ts";

/** Starts three nodes whose registry also lists a fourth one. */
async function started() {
  const cluster = new TestCluster(4, {}, 3);
  await cluster.result(Promise.all([1, 2, 3].map((number) => cluster.start(number))));
  const topologyOf = (number: number): Topology => cluster.host(number).up.topology as Topology;
  await cluster.result(topologyOf(1).initialize({ registry: registryOf([1, 2, 3, 4]) }));
  await cluster.until(() => cluster.host(cluster.leader).up.metadataGroup?.leadership.role === "leader");
  return { cluster, topologyOf };
}

test.each([true, false])(
  "a node is admitted unless its removal is in the leader's log (removed: %s)",
  async (isRemoved) => {
    const { cluster } = await started();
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
      const removed = new TextEncoder().encode(JSON.stringify({ ...registryOf([1, 2, 3]), nextNode: 5 }));
      void leader.up.metadata?.compareAndSet("nodes", 1, removed);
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
  const drain = (node: number): Promise<unknown> => topologyOf(node).change({ type: "drainNode", node });
  await cluster.result(Promise.all([1, 2, 3].map(drain)).then(() => topologyOf(1).sync()));
  expect(new Set(topologyOf(1).draining)).toEqual(new Set([1, 2, 3]));
});

test("a change that would break an invariant is refused, and raises an alarm", async () => {
  const alarms: (string | null)[] = [];
  const monitor = new ControllerMonitor({ monotonicMs: () => 0 }, ({ lastError }) => alarms.push(lastError));
  const cluster = new TestCluster(1, { monitor });
  await cluster.startAll();
  const { topology } = cluster.host(1).up;
  const created = topology?.change({ type: "createRegistry", registry: registryOf([1, 1]) });
  await expect(cluster.result(created)).rejects.toMatchObject({ code: "INTERNAL", outcome: "definite" });
  expect([topology?.registry, alarms]).toEqual([undefined, [expect.stringContaining("the nodes: T1")]]);
});

test("labels cannot take the room that the shards need in the metadata", async () => {
  const { cluster, topologyOf } = await started();
  const labels = ["x".repeat(100_000)];
  const changed = topologyOf(1).change({
    type: "admitNode",
    name: null,
    address: { host: "h", port: 5 },
    labels,
  });
  await expect(cluster.result(changed)).rejects.toThrow("are limited to 96 KiB in total");
});

function leaderOf({ hosts }: TestCluster): { host: TestHost; group: ConsensusGroup; metadata: MetadataStore } {
  const host = hosts.find(({ node }) => node?.metadataGroup?.leadership.role === "leader") as TestHost;
  return { host, group: host.up.metadataGroup as ConsensusGroup, metadata: host.up.metadata as MetadataStore };
}

test("a node is admitted while other registers change all the time", async () => {
  const { cluster } = await started();
  const { group, metadata } = leaderOf(cluster);
  const isIn = (): boolean => membersOf(group.configuration).length === 4;
  const write = async (key: string): Promise<void> => {
    while (!isIn()) await metadata.compareAndSet(key, (await metadata.get(key))?.version ?? 0, Uint8Array.of(1));
  };
  for (const writer of [1, 2, 3]) {
    void write(`other ${writer}`);
    await cluster.run(5 * writer);
  }
  void cluster.start(4, true);
  await cluster.until(isIn, 3_000);
});

test("equal and invalid values are not written, and a full store is tried only once", async () => {
  const { cluster, topologyOf } = await started();
  const { host, group, metadata } = leaderOf(cluster);
  for (let [key, bytes] = [0, 32_000]; bytes > 0; key++) {
    if ((await cluster.result(metadata.compareAndSet(`${key}`, 0, new Uint8Array(bytes)))) !== true) bytes >>= 1;
  }
  const [{ last }, topology] = [group.inspect(), topologyOf(host.number)];
  await cluster.result(topology.change({ type: "moveNode", name: "n1", address: { host: "h", port: 1 } }));
  const add = (port: number) =>
    cluster.result(topology.change({ type: "addNode", name: "n5", address: { host: "h", port } }));
  await expect(add(5.5)).rejects.toThrow("invalid");
  await expect(add(5)).rejects.toThrow("is full");
  await expect(cluster.result(topology.setReplicas(5))).rejects.toThrow("is full");
  expect(group.inspect().last).toBe(last + 2);
});

test.each(["the cluster", "a shard"])(
  "a leader of %s that cannot store the metadata does not hold up a removal",
  async (led) => {
    const cluster = new PlacedCluster(5, { initialEngine: "multi-paxos" });
    await cluster.startAll();
    await cluster.run(7_000);
    const { host, group } = leaderOf(cluster);
    const others = cluster.hosts.filter((each) => each !== host);
    const [full, healthy, lost] = [led === "a shard" ? others[0] : host, others[1], others[3]] as [
      TestHost,
      TestHost,
      TestHost,
    ];
    full.disk.capacityBytes = 0;
    cluster.crash(lost.number);
    await cluster.result(
      group.changeMembers(
        group.configuration.voters.filter((member) => member !== lost.member),
        [],
      ),
    );
    await cluster.until(() => [0, 1, 2].every((shard) => healthy.up.logOf(shard).members?.length === 4), 15_000);
    await cluster.until(() => full.up.metadataGroup?.leadership.role !== "leader", 5_000);
  },
);

test("a node refuses a data directory of another format", async () => {
  const file = memoryMetadataStore();
  const numbers = { cluster: 7, node: 1, generation: 0, incarnation: 1, startsAfter: 0 };
  const identity = { ...numbers, state: "member", initialMembers: [1] };
  await file.compareAndSet("identity", 0, new TextEncoder().encode(JSON.stringify(identity)));
  await expect(new IdentityRegister(file).load()).rejects.toMatchObject({ code: "VERSION_TOO_NEW" });
});
