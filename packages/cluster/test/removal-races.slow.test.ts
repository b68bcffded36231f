/** Drains and removals that meet a restart, a new leader or a move. When they answer, the node can be switched off. */
import { submit } from "@quipu/shard";
import { OperatedCluster } from "@quipu/simulator/testing";
import type { Command } from "@quipu/state";
import { describe, expect, test, vi } from "vitest";
import { count, isMember, move, remove, restart, stallLog, started } from "./operators.ts";

const stateOf = (cluster: OperatedCluster, node: number, number = 1): string | undefined =>
  cluster.host(number).node?.topology?.registry?.nodes.find((each) => each.node === node)?.state;

/** Waits for the point of no return of a removal, and then keeps the log of shard 1 from dropping the node. */
async function stallLeaving(cluster: OperatedCluster, node: number): Promise<{ release(): void }> {
  const held = cluster.holdFrames({ log: 1, where: () => stateOf(cluster, node) === "leaving" });
  await cluster.until(() => stateOf(cluster, node) === "leaving");
  return held;
}

/** Starts another machine in the place of a node, and waits until it serves. */
async function startEmpty(cluster: OperatedCluster, node: number): Promise<void> {
  cluster.crash(node);
  cluster.host(node).wipe();
  await cluster.result(cluster.start(node));
}

describe("a node that is being removed", () => {
  test("stays connected until no log needs its vote, also after a restart", async () => {
    const cluster = await started({ nodes: 2 });
    const removal = remove(cluster, 2);
    const log = await stallLeaving(cluster, 2);
    restart(cluster, 2);
    await cluster.run(2_000);
    expect([cluster.members(1).voters, isMember(cluster, 2)]).toEqual([[1, 2], true]);
    log.release();
    await cluster.result(removal);
    expect(await count(cluster, 1)).toBe("1:2");
  });

  test("is taken out by the next leader, without another request", async () => {
    const cluster = await started({ nodes: 3, joined: 1 });
    void cluster.request(1, { type: "remove", name: "n4" });
    const log = await stallLeaving(cluster, 4);
    cluster.crash(1);
    await cluster.elect("metadata", 2);
    log.release();
    await cluster.until(() => stateOf(cluster, 4, 2) === undefined);
    expect(cluster.members("metadata", 2).all).toEqual([1, 2, 3]);
    expect(cluster.members(1, 2).all).toEqual([1, 2, 3]);
  });

  test("does not return to the cluster with a new disk or after a restart", async () => {
    const cluster = await started({ nodes: 3, joined: 1 });
    const removal = remove(cluster, 4);
    const log = await stallLeaving(cluster, 4);
    const { metadataGroup } = cluster.host(1).up;
    await cluster.result(metadataGroup?.changeMembers(metadataGroup.configuration.voters, []));
    const requests = cluster.holdFrames({ from: 4, log: "metadata", type: "join" });
    restart(cluster, 4);
    await cluster.until(() => requests.messages.length > 0);
    requests.release();
    await cluster.run(100);
    expect(isMember(cluster, 4)).toBe(false);
    log.release();
    await cluster.result(removal);
  });

  test("stays if the removal is cancelled before its point of no return, and not afterwards", async () => {
    const cluster = await started({ nodes: 4 });
    const cancel = () => cluster.operate(1, { type: "drain", name: "n4", isCancelled: true });
    const log = await stallLog(cluster);
    const first = cluster.request(1, { type: "remove", name: "n4" });
    await cluster.run(1_000);
    expect(stateOf(cluster, 4)).toBe("decommissioning");
    expect(await cancel()).toContain("can receive replicas");
    expect(await cluster.result(first)).toContain("the removal of n4 was canceled");
    log.release();
    expect(await count(cluster, 4)).toBe("1:3");
    const second = remove(cluster, 4);
    const stalled = await stallLeaving(cluster, 4);
    expect(await cancel()).toContain("too late");
    stalled.release();
    await cluster.result(second);
  });

  test("stays after a cancellation, although a drain was waiting for its removal", async () => {
    const cluster = await started({ nodes: 4 });
    const log = await stallLog(cluster);
    void cluster.request(1, { type: "remove", name: "n4" });
    await cluster.until(() => stateOf(cluster, 4) === "decommissioning");
    const drain = cluster.request(1, { type: "drain", name: "n4", isCancelled: false });
    await cluster.run(100);
    await cluster.operate(1, { type: "drain", name: "n4", isCancelled: true });
    log.release();
    expect(await cluster.result(drain)).toContain("the removal of n4 was canceled");
    expect(stateOf(cluster, 4)).toBe("active");
  });

  test("is not said to stay when the command is repeated while too few voters run", async () => {
    const cluster = await started({ nodes: 3 });
    await stallLog(cluster);
    expect(await cluster.operate(1, { type: "remove", name: "n3" })).toMatch(/^INDOUBT/);
    cluster.crash(2);
    // The first request wakes the metadata group, whose leader then notices the loss.
    await cluster.operate(1, { type: "remove", name: "n3" });
    expect(await cluster.operate(1, { type: "remove", name: "n3" })).toMatch(
      /^INDOUBT.*only 1 of the 2 remaining voters/,
    );
  });
});

describe.each(["raft", "multi-paxos"])(
  "a node that leads a log and never hears of its removal (%s)",
  (initialEngine) => {
    test.each([
      ["busy", 0],
      ["quiesced", 8_000],
    ])("is replaced if the log is %s, and new nodes get in", async (_, idleMs) => {
      const cluster = await started({ nodes: 3, initialEngine });
      // Node 2 is the preferred leader of shard 1, so it does not hand over.
      await cluster.elect(1, 2);
      await cluster.run(idleMs);
      const removal = remove(cluster, 2);
      const isReleased = (): boolean => [0, 1].every((shard) => cluster.placement(shard).leaving.length === 0);
      await cluster.until(() => stateOf(cluster, 2) === "decommissioning" && isReleased());
      cluster.holdFrames({ to: 2, log: "metadata" });
      // It knows that it is being drained, and would hand over at its next check.
      vi.spyOn(cluster.host(2).up.logOf(1).group ?? expect.fail(), "transferLeadership").mockImplementation(
        () => undefined,
      );
      await cluster.elect(1, 2);
      await cluster.until(() => stateOf(cluster, 2) === "leaving");
      expect([cluster.leads(1, 2), stateOf(cluster, 2, 2)]).toEqual([true, "decommissioning"]);
      await cluster.result(removal);
      await cluster.result(cluster.start(4));
      expect(await count(cluster, 4)).toBe("1:2");
    });
  },
);

test("a removal waits for a log that is placed for the first time while it still needs the leaving node", async () => {
  const cluster = await started({ nodes: 4 });
  // Node 1 would begin to change the members of the log before its frames are held.
  await cluster.elect(1, 2);
  // Three nodes remain, so one of them may fail.
  const removal = remove(cluster, 4, [2]);
  const log = await stallLeaving(cluster, 4);
  await expect(cluster.place(1, [1, 2, 4])).rejects.toThrow("n4 is being drained");
  await cluster.place(1, [1, 2, 3]);
  await cluster.run(1_000);
  expect(cluster.members(1).voters).toEqual([1, 2, 3, 4]);
  log.release();
  await cluster.result(removal);
  expect(await count(cluster, 1)).toBe("1:2");
});

test.each(["raft", "multi-paxos"])(
  "a lost machine is replaced, and its node keeps its shards (%s)",
  async (initialEngine) => {
    const cluster = await started({ nodes: 4, initialEngine });
    await move(cluster, [1, 2, 4]);
    cluster.crash(4);
    const address = { host: "elsewhere", port: 1 };
    expect(await cluster.operate(1, { type: "replace", name: "n4", address, force: true })).toContain(
      "start n4 at elsewhere:1",
    );
    expect([cluster.members("metadata").all, cluster.members(0).all]).toEqual([
      [1, 2, 3],
      [1, 2, 3],
    ]);
    expect(cluster.host(1).up.topology?.registry?.nodes[3]).toMatchObject({ state: "active", address });
    expect([cluster.placement(1).nodes, await count(cluster, 3)]).toEqual([[1, 2, 4], "1:2"]);
  },
);

test.each([[[3]], [[1, 3]]])("a running machine that a shard on %j needs is drained first", async (nodes) => {
  const cluster = await started({ nodes: 3 });
  await move(cluster, nodes);
  const replace = () => cluster.operate(1, { type: "replace", name: "n3", force: true });
  expect(await replace()).toMatch(/shard 1 needs n3.*drain it first/);
  expect(await cluster.operate(1, { type: "drain", name: "n3", isCancelled: false })).toContain(
    "is drained, but it still votes",
  );
  expect(await replace()).toContain("start n3 with an empty data directory");
  await startEmpty(cluster, 3);
  expect(await count(cluster, 3)).toBe("1:2");
});

describe("a machine that is down with the only copy of a shard", () => {
  async function afterRefusal(): Promise<OperatedCluster> {
    const cluster = await started({ nodes: 3 });
    await cluster.count(1, cluster.keyOf(0));
    await move(cluster, [3]);
    cluster.crash(3);
    await cluster.run(5_000);
    expect(await cluster.operate(1, { type: "replace", name: "n3", force: false })).toContain(
      "start it, or add --force if its data is permanently lost",
    );
    return cluster;
  }

  test("is not replaced, and brings the shard back when it is started", async () => {
    const cluster = await afterRefusal();
    await cluster.result(cluster.start(3));
    expect(await count(cluster, 1)).toBe("1:2");
  });

  test("is replaced by force; its successor serves the other shard, and does not invent the lost one", async () => {
    const cluster = await afterRefusal();
    expect(await cluster.operate(1, { type: "replace", name: "n3", force: true })).toContain(
      "start n3 with an empty data directory",
    );
    await startEmpty(cluster, 3);
    expect(await cluster.count(3, cluster.keyOf(0))).toBe("1:2");
    expect(await count(cluster, 3)).toMatch(/^1:!/);
  });
});

test("a machine is not replaced if it gets the only copy of a shard just before the replacement is stored", async () => {
  const cluster = await started({ nodes: 3 });
  await move(cluster, [1, 2, 3]);
  const topology = cluster.host(1).up.topology ?? expect.fail();
  const change = topology.change.bind(topology);
  topology.change = async (next) => {
    if (next.type === "decommissionNode")
      await change({ type: "moveShard", shard: 1, nodes: [3], reason: "", nowMs: 0 });
    return await change(next);
  };
  expect(await cluster.operate(1, { type: "replace", name: "n3", force: true })).toContain("shard 1 needs n3");
});

test("a request that was repeated during a replacement does not replace the next machine too", async () => {
  const cluster = await started({ nodes: 4 });
  cluster.crash(4);
  const replace = () => cluster.request(1, { type: "replace", name: "n4", force: true });
  const answers = await cluster.result(Promise.all([replace(), replace()]));
  expect(answers).toEqual([expect.stringContaining("start n4"), expect.stringContaining("start n4")]);
  expect(cluster.host(1).up.topology?.registry?.nodes[3]).toMatchObject({ state: "active", replacements: 1 });
});

test("the logs keep a leaving node while they need it, because another one has died meanwhile", async () => {
  const cluster = await started({ nodes: 3 });
  const topology = cluster.host(1).up.topology ?? expect.fail();
  cluster.crash(2);
  await cluster.run(5_000);
  // These steps were chosen while node 2 still ran, and arrive late.
  await cluster.result(topology.change({ type: "decommissionNode", node: 3 }));
  for (const shard of [0, 1])
    await cluster.result(topology.change({ type: "releaseNode", shard, node: 3, revision: 1, chainVersion: 1 }));
  await cluster.result(topology.change({ type: "beginLeaving", node: 3 }));
  await cluster.run(5_000);
  expect([stateOf(cluster, 3), await count(cluster, 1)]).toEqual(["leaving", "1:2"]);
  await cluster.result(cluster.start(2));
  await cluster.until(() => stateOf(cluster, 3) === undefined);
});

test("a machine does not get the only copy of a shard while it is being replaced", async () => {
  const cluster = await started({ nodes: 3 });
  cluster.holdFrames({ log: 0 });
  await cluster.until(() => cluster.hosts.every(({ number }) => !cluster.leads(0, number)));
  void cluster.request(1, { type: "replace", name: "n3", force: true });
  await cluster.until(() => stateOf(cluster, 3) === "decommissioning");
  expect(await cluster.operate(1, { type: "moveShard", shard: 1, to: ["n3"] })).toContain("n3 is being replaced");
});

test("a cancelled replacement is reported as such, also for a node that has never joined", async () => {
  const cluster = await started({ nodes: 3 });
  await cluster.operate(1, { type: "add", name: "n4", address: { host: "here", port: 1 } });
  await stallLog(cluster);
  const address = { host: "elsewhere", port: 1 };
  const replacement = cluster.request(1, { type: "replace", name: "n4", address, force: false });
  await cluster.until(() => stateOf(cluster, 4) === "decommissioning");
  await cluster.operate(1, { type: "drain", name: "n4", isCancelled: true });
  expect(await cluster.result(replacement)).toContain("the replacement of n4 was canceled");
});

test("a repeated drain does not begin again with the logs that have released the node", async () => {
  const cluster = await started({ nodes: 4 });
  const drain = () => cluster.request(1, { type: "drain", name: "n4", isCancelled: false });
  const log = await stallLog(cluster);
  void drain();
  await cluster.until(() => stateOf(cluster, 4) === "draining" && cluster.placement(0).leaving.length === 0);
  const { revision } = cluster.placement(0);
  const repeated = drain();
  log.release();
  expect(await cluster.result(repeated)).toMatch(/^n4 /);
  expect(cluster.placement(0).revision).toBe(revision);
});

test.each(["raft", "multi-paxos"])(
  "a lost node is removed while a bug has stopped all replicas (%s)",
  async (initialEngine) => {
    const beforeApply = (command: Command): void => {
      if (command.type === "rename") throw new Error("a bug");
    };
    const cluster = new OperatedCluster(3, {
      initialEngine,
      settings: { machine: { beforeApply } },
      onApplyFailure: () => undefined,
    });
    await cluster.startAll();
    await cluster.elect("metadata", 1);
    const key = Uint8Array.of(1);
    void submit(cluster.host(1).up.handler, { type: "rename", database: 0, key, target: key, ifAbsent: false }).catch(
      () => undefined,
    );
    await cluster.until(() => cluster.hosts.every(({ up }) => up.shard.failure !== undefined));
    cluster.crash(3);
    await cluster.result(remove(cluster, 3));
  },
);

describe("a learner of a log with fixed members", () => {
  test("can be removed", async () => {
    const cluster = await started({ nodes: 3, joined: 1, initialEngine: "multi-paxos" });
    expect(cluster.members(1)).toEqual({ voters: [1, 2, 3], all: [1, 2, 3, 4] });
    await cluster.result(remove(cluster, 4));
    expect(cluster.members(1).all).toEqual([1, 2, 3]);
  });

  test("gets a vote when the shard is placed on it", async () => {
    const cluster = await started({ nodes: 3, joined: 1, initialEngine: "multi-paxos" });
    expect(cluster.members(1)).toEqual({ voters: [1, 2, 3], all: [1, 2, 3, 4] });
    await move(cluster, [4, 1, 2, 3]);
    await cluster.until(() => cluster.leads(1, 4));
    expect(await count(cluster, 4)).toBe("1:2");
  });
});

test("a drain does not wait for a successor in a log where all nodes vote", async () => {
  const cluster = await started({ nodes: 3, joined: 1 });
  // Nodes 4 and 5 become voters of the logs, but the cluster does not promote a learner that seems to be down.
  cluster.holdFrames({ from: 4, log: "metadata" });
  await cluster.run(2_000);
  await cluster.result(cluster.start(5));
  await cluster.until(() => [0, 1].every((shard) => cluster.members(shard).voters.length === 5));
  expect(cluster.members("metadata").voters).toEqual([1, 2, 3]);
  expect(await cluster.operate(1, { type: "drain", name: "n4", isCancelled: false })).toContain(
    "it still votes because no other node can take its place",
  );
});

test.each([
  { through: 2, removed: 1, who: "the leader through a follower" },
  { through: 1, removed: 1, who: "the leader through itself" },
  { through: 2, removed: 2, who: "a follower through itself" },
])("the removal of $who is answered, even if the answer is late", async (each) => {
  const cluster = await started({ nodes: 3 });
  const answer = cluster.request(each.through, { type: "remove", name: `n${each.removed}` });
  // The answer has to pass the removed node, whose messages are lost for a second.
  await cluster.until(() => [1, 2, 3].some((number) => stateOf(cluster, each.removed, number) === undefined));
  cluster.host(each.removed).isCut = true;
  await cluster.run(1_000);
  cluster.host(each.removed).isCut = false;
  expect(await cluster.result(answer)).toContain("you can stop its process");
  await cluster.until(() => cluster.control(3).peers?.peers.length === 1);
});

describe("the removal of the only node through which the others reach each other", () => {
  const cuts = { "both ways": [12, 21], "one way": [12] };

  async function waiting(cut: readonly number[], leader: number): Promise<OperatedCluster> {
    const cluster = await started({ nodes: 3 });
    await cluster.elect("metadata", leader);
    cluster.passes = (from, to) => !cut.includes(10 * from + to);
    await cluster.run(3_000);
    expect(await cluster.operate(1, { type: "remove", name: "n3" })).toMatch(
      /n3 is being removed; do not stop it yet: other nodes can't reach each other without it/,
    );
    expect([stateOf(cluster, 3), await count(cluster, 1)]).toEqual(["decommissioning", "1:2"]);
    return cluster;
  }

  for (const [ways, cut] of Object.entries(cuts)) {
    test.each([1, 2, 3])(`waits until their link is repaired: cut ${ways}, n%i leads`, async (leader) => {
      const cluster = await waiting(cut, leader);
      cluster.passes = () => true;
      await cluster.until(() => stateOf(cluster, 3) === undefined);
      cluster.crash(3);
      expect(await count(cluster, 1)).toBe("1:3");
    });
  }

  test("keeps waiting while a voter is briefly out of reach altogether", async () => {
    const cluster = await waiting(cuts["both ways"], 1);
    const { passes } = cluster;
    for (let outageMs = 400; outageMs <= 1_200; outageMs += 50) {
      cluster.passes = (from, to) => from !== 2 && to !== 2;
      await cluster.run(outageMs);
      cluster.passes = passes;
      await cluster.run(1_500);
      expect(stateOf(cluster, 3), `after ${outageMs} ms`).toBe("decommissioning");
    }
  });

  test("continues at once if another node can relay", async () => {
    const cluster = await started({ nodes: 3, joined: 1 });
    cluster.passes = (from, to) => from + to !== 3;
    await cluster.run(3_000);
    await cluster.result(remove(cluster, 3));
    expect(await count(cluster, 1)).toBe("1:2");
  });

  test("continues once a node has joined that can relay", async () => {
    const cluster = await waiting(cuts["both ways"], 1);
    await cluster.result(cluster.start(4));
    await cluster.until(() => stateOf(cluster, 3) === undefined);
    cluster.crash(3);
    expect(await count(cluster, 1)).toBe("1:3");
  });
});

test("a replacement ends although the voters reach each other only through the new machine", async () => {
  const cluster = await started({ nodes: 3 });
  cluster.crash(3);
  const held = await stallLog(cluster);
  const answer = cluster.request(1, { type: "replace", name: "n3", force: false });
  await cluster.until(() => stateOf(cluster, 3) === "decommissioning");
  cluster.host(3).wipe();
  const serving = cluster.start(3);
  await cluster.until(() => cluster.host(1).up.reachable.length === 2);
  cluster.passes = (from, to) => from + to !== 3;
  await cluster.run(3_000);
  held.release();
  await cluster.result(Promise.all([answer, serving]));
  expect(await count(cluster, 3)).toBe("1:3");
});

describe("the only relay of a node that the metadata group can do without", () => {
  test.each([
    [{ type: "remove", name: "n3" }, "you can stop its process"],
    [{ type: "drain", name: "n3", isCancelled: false }, "n3 is drained"],
  ] as const)("is not given up by %j until the network is repaired", async (request, done) => {
    const cluster = await started({ nodes: 3, joined: 1 });
    cluster.passes = (from, to) => (from !== 4 && to !== 4) || from === 3 || to === 3;
    await cluster.run(3_000);
    expect(await cluster.operate(1, request)).toMatch(/^INDOUBT.*can't reach each other without it/);
    expect(await count(cluster, 4)).toBe("1:2");
    cluster.passes = () => true;
    expect(await cluster.operate(1, request)).toContain(done);
  });

  test("is needed too if the leader can reach that node, but another one cannot", async () => {
    const cluster = await started({ nodes: 5 });
    const cuts = [15, 25, 24];
    cluster.passes = (from, to) => !cuts.includes(10 * from + to) && !cuts.includes(10 * to + from);
    await cluster.run(3_000);
    expect(await cluster.operate(1, { type: "remove", name: "n3" })).toMatch(/^INDOUBT.*can't reach each other/);
  });
});

test("a removed node stays out, even if its name and address are added again", async () => {
  const cluster = await started({ nodes: 3, joined: 1 });
  const { address } = cluster.host(1).up.topology?.registry?.nodes[3] ?? expect.fail();
  expect(await cluster.operate(1, { type: "remove", name: "n4" })).toContain("was removed");
  expect(await cluster.operate(1, { type: "add", name: "n4", address })).toContain("can join as node 5");
  await cluster.run(5_000);
  restart(cluster, 4);
  await cluster.run(10_000);
  expect(cluster.members("metadata").all).toEqual([1, 2, 3]);
});

test("a drained node does not count as a relay, because it may be shut down at any moment", async () => {
  const cluster = await started({ nodes: 5, joined: 3 });
  cluster.passes = (from, to) => (from !== 8 && to !== 8) || Math.min(from, to) >= 6;
  await cluster.run(3_000);
  const drain = (name: string, isCancelled = false) => cluster.operate(1, { type: "drain", name, isCancelled });
  expect(await drain("n6")).toContain("You can shut it down");
  expect(await drain("n7")).toMatch(/^INDOUBT.*can't reach each other without it/);
  await drain("n6", true);
  expect(await drain("n7")).toContain("You can shut it down");
});
