/** Nothing depends on a node any more once its removal from the cluster is reported as done. */
import { nodeOf } from "@quipu/consensus";
import { decodePeerFrame } from "@quipu/protocol";
import { PlacedCluster } from "@quipu/simulator/testing";
import { describe, expect, test } from "vitest";
import { beginDrain, decommission, drainFully, endDrain } from "../src/admin/member-changes.ts";
import { place } from "../src/topology/placement.ts";
import { moveTo } from "../src/admin/shard-moves.ts";
import { leaderAdmin, register } from "./leader-admin.ts";

class ShrinkingCluster extends PlacedCluster {
  override get leader(): number {
    return this.hosts.find(({ node }) => node?.metadataGroup?.inspect().role === "leader")?.number ?? 0;
  }

  get members(): readonly number[] {
    const { configuration } = this.host(this.leader).up.metadataGroup ?? {};
    return configuration?.voters.map(nodeOf).toSorted((left, right) => left - right) ?? [];
  }

  override async startAll(): Promise<void> {
    await super.startAll();
    await register(this);
  }

  /** Runs the cluster until the request has ended. */
  async ended(request: Promise<unknown>): Promise<string> {
    let outcome: string | undefined;
    request.then(
      (result) => (outcome = String(result)),
      (error: unknown) => (outcome = String(error)),
    );
    await this.until(() => outcome !== undefined);
    return outcome ?? "";
  }

  async ask(what: "drain" | "remove", node: number): Promise<string> {
    const outcome = await this.ended(
      (what === "drain" ? drainFully : decommission)(leaderAdmin(this), node, this.clock.monotonicMs() + 30_000),
    );
    if (!outcome.includes("does not lead any more")) return outcome;
    // A server passes the request on to the next leader.
    await this.until(() => this.leader !== 0);
    return await this.ask(what, node);
  }
}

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
    expect(await cluster.ask("drain", 4)).toBe("false");
    await cluster.until(() => cluster.leader !== 0);
    expect(cluster.leader).not.toBe(4);
    expect(await cluster.ask("drain", 4)).toBe("true");
    expect(await cluster.ask("remove", 4)).toBe("true");
    expect(leaderAdmin(cluster).topology.registry?.nodes.map(({ node }) => node)).toEqual([1, 2, 3]);
    cluster.crash(4);
    expect(cluster.members).toEqual([1, 2, 3]);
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
      await cluster.ended(metadataGroup?.changeMembers(others, []) ?? Promise.resolve());
      expect(cluster.host(leaving).up.logGroup?.leadership.role).toBe("leader");
      expect(await cluster.ask(what, leaving)).toBe("true");
      expect(cluster.host(cluster.leader).up.logGroup?.configuration.voters.map(nodeOf)).not.toContain(leaving);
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
    void cluster.start(4, true);
    await cluster.until(() => cluster.host(cluster.leader).up.metadataGroup?.configuration.learners.length === 1);
    const leaving = cluster.members.find((number) => number !== cluster.leader) as number;
    expect(await cluster.ask("drain", leaving)).toBe("true");
    const staying = [1, 2, 3, 4].filter((number) => number !== leaving);
    expect(cluster.members).toEqual(staying);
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
    void cluster.start(2, true);
    await cluster.until(() => cluster.host(1).up.metadataGroup?.configuration.learners.length === 1);
    expect(await cluster.ask("drain", 2)).toBe("true");
    void cluster.start(3, true);
    await cluster.until(() => cluster.host(1).up.metadataGroup?.configuration.learners.length === 2);
    await cluster.run(10_000);
    expect(cluster.members).toEqual([1]);
    expect(await cluster.ended(endDrain(leaderAdmin(cluster), 2))).toBe("undefined");
    await cluster.until(() => cluster.members.length === 3);
  });

  test("has to be drained first", async () => {
    const cluster = await clusterOfFour();
    const leaving = cluster.leader === 4 ? 2 : 4;
    expect(await cluster.ask("remove", leaving)).toContain(
      `n${leaving} has a replica of 2 shards; first: quipu cluster drain`,
    );
    expect(cluster.members).toEqual([1, 2, 3, 4]);
  });

  test("is not the last one: some node has to lead", async () => {
    const cluster = new ShrinkingCluster(3, { shards: 1 });
    await cluster.startAll();
    /** Drain like an operator, who repeats the request at the new leader. */
    const drain = async (node: number): Promise<string> => {
      for (;;) {
        const answer = await cluster.ask("drain", node);
        if (!/^false|does not lead/.test(answer)) return answer;
        await cluster.until(() => cluster.leader !== 0);
      }
    };
    expect(await drain(1)).toBe("true");
    expect(await drain(2)).toBe("true");
    expect(await drain(3)).toContain("n1 and n2 are drained, so no node is left to lead");
    expect(await cluster.ended(endDrain(leaderAdmin(cluster), 1))).toBe("undefined");
    expect(await drain(3)).toBe("true");
  });

  test("stays if it is given a shard in the same moment", async () => {
    const cluster = await clusterOfFour();
    const leaving = [1, 3].find((number) => number !== cluster.leader) as number;
    await cluster.ask("drain", leaving);
    const admin = leaderAdmin(cluster);
    await cluster.ended(endDrain(admin, leaving));
    const untilMs = cluster.clock.monotonicMs() + 30_000;
    const move = moveTo(admin, 1, [leaving], untilMs);
    const removal = decommission(admin, leaving, untilMs);
    expect(await cluster.ended(removal)).toContain(`n${leaving} has a replica of shard 1; first: quipu cluster drain`);
    expect(await cluster.ended(move)).toBe("undefined");
    expect(cluster.members).toContain(leaving);
  });
});

test("a move says that it waits for a node that has died, and the shard can be moved elsewhere", async () => {
  const cluster = await clusterOfFour();
  const [shard, target, before] = cluster.leader === 1 ? [2, 3, [1, 2, 4]] : [1, 1, [2, 3, 4]];
  const move = (nodes: readonly number[]): Promise<string> =>
    cluster.ended(moveTo(leaderAdmin(cluster), shard, nodes, cluster.clock.monotonicMs() + 20_000));
  cluster.crash(target);
  // The cluster has not noticed yet.
  expect(await move([target, 2, 4])).toContain(`n${target} cannot be reached; start it, or move the shard`);
  expect(await move(before)).toBe("undefined");
});

test("no shard moves to a node that is marked to leave, whoever has placed it there", async () => {
  const cluster = await clusterOfFour();
  const key = cluster.keyOf(1);
  await cluster.count(1, key);
  const marked = beginDrain(leaderAdmin(cluster), 1);
  expect(await cluster.ended(marked)).toBe("undefined");
  const request = { nodes: [1], reason: "a planner that has not heard of it", nowMs: 1 };
  const topology = cluster.host(2).up.topology;
  await cluster.ended(topology?.changePlacement(1, (present) => place(present, request)) ?? Promise.resolve());
  await cluster.run(20_000);
  expect(cluster.placement(1)).toMatchObject({ nodes: [1], isCopied: false, leaving: [2, 3, 4] });
  cluster.crash(1);
  expect(await cluster.count(2, key)).toBe("1:2");
});
