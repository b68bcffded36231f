/** Nothing depends on a node any more once its removal from the cluster is reported as done. */
import { nodeOf } from "@quipu/consensus";
import { decodePeerFrame } from "@quipu/protocol";
import { PlacedCluster } from "@quipu/simulator/testing";
import { describe, expect, test } from "vitest";
import { leaderAdmin, operate, register, request } from "./leader-admin.ts";

class ShrinkingCluster extends PlacedCluster {
  override get leader(): number {
    return this.hosts.find(({ node }) => node?.metadataGroup?.inspect().role === "leader")?.number ?? 0;
  }

  get memberNodes(): readonly number[] {
    const { configuration } = this.host(this.leader).up.metadataGroup ?? {};
    return configuration?.voters.map(nodeOf).toSorted((left, right) => left - right) ?? [];
  }

  override async startAll(): Promise<void> {
    await super.startAll();
    await register(this);
  }

  /** Returns "true" if the node is drained or removed, and otherwise the error. */
  async ask(what: "drain" | "remove", node: number): Promise<string | undefined> {
    const answer = await operate(this, { type: what, name: `n${node}`, isCancelled: false });
    return answer?.startsWith(`n${node} `) === true ? "true" : answer;
  }

  async cancelDrain(node: number): Promise<void> {
    expect(await operate(this, { type: "drain", name: `n${node}`, isCancelled: true })).toContain(
      "can receive replicas",
    );
  }
}

const moveOf = (shard: number, nodes: readonly number[]) =>
  ({ type: "moveShard", shard, to: nodes.map((node) => `n${node}`) }) as const;

function isOfMetadata(frame: Uint8Array): boolean {
  const message = decodePeerFrame(frame)?.message;
  return message !== undefined && "group" in message && message.group === 1;
}

async function clusterOfFour(): Promise<ShrinkingCluster> {
  const cluster = new ShrinkingCluster(4);
  await cluster.startAll();
  await cluster.place(1, [4, 2, 3]);
  await cluster.place(2, [1, 4, 2]);
  await cluster.untilMoved(1, [2, 3, 4]);
  await cluster.untilMoved(2, [1, 2, 4]);
  return cluster;
}

describe("a node that leaves", () => {
  test("may be switched off at once, also if it led the cluster and has led a shard", async () => {
    const cluster = await clusterOfFour();
    const key = cluster.keyOf(1);
    expect(await cluster.count(1, key)).toBe("1:1");
    await cluster.until(() => {
      if (cluster.leader === 0) return false;
      const { metadataGroup } = cluster.host(cluster.leader).up;
      if (cluster.leader !== 4) metadataGroup?.transferLeadership(cluster.host(4).up.member);
      return cluster.leader === 4;
    });
    expect(await cluster.ask("drain", 4)).toBe("true");
    expect(cluster.leader).not.toBe(4);
    expect(await cluster.ask("remove", 4)).toBe("true");
    expect(leaderAdmin(cluster).topology.registry?.nodes.map(({ node }) => node)).toEqual([1, 2, 3]);
    cluster.crash(4);
    expect(cluster.memberNodes).toEqual([1, 2, 3]);
    expect([cluster.placement(1)?.nodes, cluster.placement(2)?.nodes].flat()).not.toContain(4);
    expect(cluster.host(cluster.leader).up.topology?.draining).toEqual([]);
    expect(await cluster.count(1, key)).toBe("1:2");
    cluster.allFine();
  });

  test.each(["remove", "drain"] as const)(
    "does not go on leading a log, though it is told nothing any more: %s",
    async (what) => {
      const cluster = new ShrinkingCluster(4, { shards: 1 });
      await cluster.startAll();
      const leaving = [1, 2, 3].find((number) => number !== cluster.leader) as number;
      const { metadataGroup } = cluster.host(cluster.leader).up;
      const voters = metadataGroup?.configuration.voters ?? [];
      const others = voters.filter((member) => nodeOf(member) !== leaving);
      // Remove the node at a moment when it leads the log, or is about to.
      cluster.host(leaving).up.logGroup?.transferLeadership(cluster.host(leaving).up.member);
      await cluster.until(() => cluster.host(leaving).up.logGroup?.leadership.role === "leader");
      cluster.passes = (_, to, frame) => to !== leaving || !isOfMetadata(frame);
      await cluster.result(metadataGroup?.changeMembers(others, []));
      expect(cluster.host(leaving).up.logGroup?.leadership.role).toBe("leader");
      expect(await cluster.ask(what, leaving)).toBe("true");
      const { logGroup } = cluster.host(cluster.leader).up;
      expect(logGroup?.leadership.leader).not.toBe(cluster.host(leaving).up.member);
      // A drained node keeps a vote that no other node can take, until the log notices that it is no member.
      await cluster.until(
        () => logGroup?.configuration.voters.map(nodeOf).includes(leaving) === false,
        what === "drain" ? 5_000 : 0,
      );
    },
  );

  test("gives up the only log, also if another node leads the cluster, as after a switch of the engine", async () => {
    const cluster = new ShrinkingCluster(3, { shards: 1 });
    await cluster.startAll();
    await cluster.run(3_000);
    const { leader } = cluster;
    const leaving = [1, 2, 3].find((number) => number !== leader) as number;
    const leadsLog = (): boolean => cluster.host(leaving).up.logGroup?.leadership.role === "leader";
    cluster.host(leader).up.logGroup?.transferLeadership(cluster.host(leaving).up.member);
    await cluster.until(leadsLog);
    expect(cluster.leader).toBe(leader);
    expect(await cluster.ask("drain", leaving)).toBe("true");
    await cluster.run(5_000);
    expect(leadsLog()).toBe(false);
    expect(cluster.leader).not.toBe(leaving);
  });

  test("gives its votes away before it counts as empty", async () => {
    const cluster = new ShrinkingCluster(4, { shards: 1 }, 3);
    for (const number of [1, 2, 3]) void cluster.start(number);
    await cluster.until(() => cluster.leader !== 0);
    await register(cluster);
    void cluster.start(4, true);
    await cluster.until(
      () => cluster.leader !== 0 && cluster.host(cluster.leader).up.metadataGroup?.configuration.learners.length === 1,
    );
    const leaving = cluster.memberNodes.find((number) => number !== cluster.leader) as number;
    expect(await cluster.ask("drain", leaving)).toBe("true");
    const staying = [1, 2, 3, 4].filter((number) => number !== leaving);
    expect(cluster.memberNodes).toEqual(staying);
    const votersOfLog = cluster.host(cluster.leader).up.logGroup?.configuration.voters.map(nodeOf);
    expect(votersOfLog?.toSorted((left, right) => left - right)).toEqual(staying);
    // The other nodes must now survive another failure.
    cluster.crash(leaving);
    cluster.crash(staying.find((number) => number !== cluster.leader) as number);
    expect(await cluster.count(cluster.leader, cluster.keyOf(0))).toBe("1:1");
  });

  test("gets no vote back when another one joins", async () => {
    const cluster = new ShrinkingCluster(3, { shards: 1 }, 1);
    void cluster.start(1);
    await cluster.until(() => cluster.leader === 1);
    await register(cluster);
    void cluster.start(2, true);
    await cluster.until(() => cluster.host(1).up.metadataGroup?.configuration.learners.length === 1);
    expect(await cluster.ask("drain", 2)).toBe("true");
    void cluster.start(3, true);
    await cluster.until(() => cluster.host(1).up.metadataGroup?.configuration.learners.length === 2);
    await cluster.run(10_000);
    expect(cluster.memberNodes).toEqual([1]);
    await cluster.cancelDrain(2);
    await cluster.until(() => cluster.memberNodes.length === 3);
  });

  test("has to be drained first", async () => {
    const cluster = await clusterOfFour();
    const leaving = cluster.leader === 4 ? 2 : 4;
    expect(await cluster.ask("remove", leaving)).toContain(
      `n${leaving} has a replica of 2 shards; first run: quipu cluster drain`,
    );
    expect(cluster.memberNodes).toEqual([1, 2, 3, 4]);
  });

  test("is not the last one: some node has to lead", async () => {
    const cluster = new ShrinkingCluster(3, { shards: 1 });
    await cluster.startAll();
    const drain = (node: number): Promise<string | undefined> => cluster.ask("drain", node);
    expect(await drain(1)).toBe("true");
    expect(await drain(2)).toBe("true");
    expect(await drain(3)).toContain("n1 and n2 are drained, so no node is left to lead");
    await cluster.cancelDrain(1);
    expect(await drain(3)).toBe("true");
  });

  test("stays if it is given a shard in the same moment", async () => {
    const cluster = await clusterOfFour();
    const leaving = [1, 3].find((number) => number !== cluster.leader) as number;
    await cluster.ask("drain", leaving);
    await cluster.cancelDrain(leaving);
    const move = request(cluster, moveOf(1, [leaving]));
    const removal = request(cluster, { type: "remove", name: `n${leaving}` });
    expect(await cluster.result(removal)).toContain(
      `n${leaving} has a replica of shard 1; first run: quipu cluster drain`,
    );
    expect(await cluster.result(move)).toContain("has its replicas on");
    expect(cluster.memberNodes).toContain(leaving);
  });
});

test("a move says that it waits for a node that has died, and the shard can be moved elsewhere", async () => {
  const cluster = await clusterOfFour();
  const [shard, target, before] = cluster.leader === 1 ? [2, 3, [1, 2, 4]] : [1, 1, [2, 3, 4]];
  const move = (nodes: readonly number[]): Promise<string | undefined> => operate(cluster, moveOf(shard, nodes));
  cluster.crash(target);
  // The cluster has not noticed yet.
  expect(await move([target, 2, 4])).toContain(
    `n${target} cannot receive it; start or repair it (see quipu status), or move the shard`,
  );
  expect(await move(before)).toContain("has its replicas on");
});

test("no shard moves to a draining node, even through a node that has not heard of the drain", async () => {
  const cluster = await clusterOfFour();
  const through = cluster.leader === 2 ? 3 : 2;
  const held = cluster.holdFrames({ to: through, log: "metadata" });
  await cluster.result(leaderAdmin(cluster).topology.change({ type: "drainNode", node: 1 }));
  const { topology } = cluster.host(through).up;
  const move = topology?.change({ type: "moveShard", shard: 1, nodes: [1], reason: "a planner", nowMs: 1 });
  expect(topology?.draining).toEqual([]);
  held.release();
  await expect(cluster.result(move)).rejects.toThrow("n1 is being drained");
});
