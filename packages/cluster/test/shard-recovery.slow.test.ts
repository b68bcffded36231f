/** A shard without a majority waits while the others serve, until an operator recovers it. */
import { keySlot } from "@quipu/routing";
import { RecordingCaller } from "@quipu/shard/testing";
import { DatastoreCluster, OperatedCluster } from "@quipu/simulator/testing";
import type { Command, OutcomeValue } from "@quipu/state";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { lostShards } from "../src/peers/node-report.ts";
import { bytesOf } from "./counting.ts";
import { askToRecover, fiveNodes, lose, placeShard, recover, write } from "./lost-shards.ts";

/** Counts once on all replicas, and twice more without n3. The old leader then writes a checkpoint. */
async function countWithoutSurvivor(cluster: OperatedCluster): Promise<string> {
  const key = cluster.keyOf(1);
  expect(await cluster.count(1, key)).toBe("1:1");
  await cluster.run(100);
  const held = cluster.holdFrames({ log: 1, to: 3 });
  expect([await cluster.count(4, key), await cluster.count(1, key)]).toEqual(["1:2", "1:3"]);
  await cluster.result(cluster.host(4).up.checkpoint());
  await lose(cluster, 4, 5);
  held.drop();
  return key;
}

describe.each(["raft", "multi-paxos"])("%s", (initialEngine) => {
  test("the operator is told first, and old replicas return without their longer log", async () => {
    const cluster = await fiveNodes({ initialEngine });
    expect(await askToRecover(cluster, 1, true)).toContain("shard 1 has a majority, so it needs no recovery");
    const key = await countWithoutSurvivor(cluster);
    const before = cluster.placement(1);
    const told = await askToRecover(cluster, 1, false);
    expect(told).toMatch(
      /^INVALID_ARGUMENT: shard 1 has no majority\. Its best copy is on n3 and ends at position \d+, at /,
    );
    expect(told).toMatch(/Lost: .*Partly applied: .*Nothing was changed\. If you can start n4, n5 with their data/s);
    expect(cluster.placement(1)).toBe(before);
    await recover(cluster);
    // Node 1 has forwarded a record that is lost now.
    expect([await cluster.count(1, key), await cluster.count(3, key)]).toEqual(["1:2", "1:3"]);
    expect(cluster.host(3).up.logOf(1).segment?.engine).toBe(initialEngine);

    // Together they are a majority of the old log, and the topology is slow to reach them.
    const topology = cluster.holdFrames({ log: "metadata", to: [4, 5] });
    let started = 0;
    for (const node of [4, 5]) void cluster.start(node).then(() => (started += 1));
    await cluster.until(() => cluster.serving(1).length === 3);
    await cluster.run(3_000);
    expect(started).toBe(0);
    topology.release();
    await cluster.until(() => started === 2);
    expect(await cluster.count(4, key)).toBe("1:4");
    await cluster.untilMoved(1, [3]);
    await cluster.place(1, [4, 5, 3]);
    await cluster.untilMoved(1, [3, 4, 5]);
    expect(await cluster.count(5, key)).toBe("1:5");
  });

  test("nothing is lost if the other replicas are started instead, as the operator is told", async () => {
    const cluster = await fiveNodes({ initialEngine });
    const key = await countWithoutSurvivor(cluster);
    expect(await askToRecover(cluster, 1, false)).toContain("If you can start n4, n5 with their data, do that instead");
    await cluster.result(Promise.all([4, 5].map((node) => cluster.start(node))));
    await cluster.until(() => cluster.serving(1).length === 3);
    expect(await cluster.count(3, key)).toBe("1:4");
  });

  test("replicas that were only cut off give up what they have acknowledged, even if they get the shard again", async () => {
    const cluster = await fiveNodes({ initialEngine });
    const key = cluster.keyOf(1);
    expect(await cluster.count(1, key)).toBe("1:1");
    await cluster.run(100);
    cluster.passes = (from, to) => from >= 4 === to >= 4;
    await cluster.run(5_000);
    await recover(cluster);
    for (const value of [2, 3, 4]) expect(await cluster.count(4, key)).toBe(`1:${value}`);
    await cluster.result(cluster.host(4).up.checkpoint());
    await cluster.place(1, [3, 4]);
    cluster.passes = () => true;
    await cluster.until(
      () => cluster.placement(1, 4).recoveredAt !== undefined && cluster.placement(1).phase === "placed",
    );
    await cluster.untilMoved(1, [3, 4]);
    expect([await cluster.count(4, key), await cluster.count(5, key)]).toEqual(["1:2", "1:3"]);
  });

  test("a survivor starts, serves the other shards, and has what it had not applied", async () => {
    const cluster = await fiveNodes({ initialEngine });
    const key = cluster.keyOf(1);
    for (const value of [1, 2]) expect(await cluster.count(1, key)).toBe(`1:${value}`);
    await cluster.run(100);
    await lose(cluster, 3, 4, 5);
    await cluster.result(cluster.start(3));
    await cluster.until(() => cluster.control(3).isServing);
    expect(await cluster.count(3, cluster.keyOf(0))).toBe("1:1");
    expect(await cluster.count(3, key)).toMatch(/^1:!\w+\/definite$/);
    await cluster.run(1_000);
    await recover(cluster);
    expect(await cluster.count(3, key)).toBe("1:3");
  });

  test("nodes that return with empty disks serve the other shards, and are no majority", async () => {
    const cluster = await fiveNodes({ initialEngine });
    const key = cluster.keyOf(1);
    expect(await cluster.count(1, key)).toBe("1:1");
    await cluster.run(100);
    await lose(cluster, 4, 5);
    expect(lostShards(cluster.host(3).up)).toEqual([]);
    for (const node of [4, 5]) {
      cluster.host(node).wipe();
      await cluster.result(cluster.start(node));
    }
    expect(await cluster.count(5, cluster.keyOf(0))).toBe("1:1");
    expect(lostShards(cluster.host(3).up)).toEqual([1]);
    await recover(cluster);
    await cluster.until(() => cluster.placement(1, 5).recoveredAt !== undefined, 1_000);
    await cluster.untilMoved(1, [3]);
    expect(await cluster.count(5, key)).toBe("1:2");
  });
});

test("nodes join and leave while a shard is lost, and afterwards the planner repairs it and the lost nodes go", async () => {
  const cluster = await fiveNodes();
  const key = await countWithoutSurvivor(cluster);
  await cluster.result(cluster.start(6));
  expect(await cluster.count(6, cluster.keyOf(0))).toBe("1:1");
  expect(await cluster.operate(1, { type: "remove", name: "n6" })).toContain("n6 was removed from the cluster");
  cluster.crash(6);
  // A drain of a lost node starts a move that cannot go on.
  expect(await cluster.operate(1, { type: "drain", name: "n4", isCancelled: false })).toMatch(/^INDOUBT/);
  expect(cluster.placement(1).phase).toBe("copying");
  await recover(cluster);
  cluster.plans = true;
  for (const node of [1, 2, 3]) {
    await cluster.stop(node);
    await cluster.result(cluster.start(node));
  }
  await cluster.untilMoved(1, [1, 2, 3]);
  for (const name of ["n4", "n5"]) {
    expect(await cluster.operate(1, { type: "drain", name, isCancelled: false })).toContain(
      `quipu cluster remove ${name}`,
    );
    expect(await cluster.operate(1, { type: "remove", name })).toContain("was removed from the cluster");
  }
  await lose(cluster, 3);
  expect(await cluster.count(1, key)).toBe("1:2");
});

test("an ONLYUP counter jumps in the window that most clocks show, even if the survivor's is a year ahead", async () => {
  const cluster = await fiveNodes();
  const { clock } = cluster;
  const key = cluster.keyOf(1);
  const [offsets, anchorMs] = [[{ fromMs: 0, offsetMs: 0 }], clock.wallMs() + 5_000];
  const window = { unit: "day", count: 1, anchorMs, zone: "UTC", offsets, knownUntilMs: 0 } as const;
  const list = { version: 1, rules: [{ database: 0, prefix: bytesOf(key), onlyUp: true, window }] };
  await write(cluster, 4, 1, { type: "adoptRules", database: null, list });
  expect(await cluster.count(1, key)).toBe("1:1");
  await cluster.run(100);
  await lose(cluster, 4, 5);
  cluster.crash(3);
  cluster.aheadMsByHost.set(3, 365 * 86_400_000);
  await cluster.result(cluster.start(3));
  await cluster.run(6_000);
  await recover(cluster);
  expect(await cluster.count(1, key)).toBe("1:1001");
  expect(cluster.host(3).up.openShards?.of(1).machine.logTimeMs).toBeLessThan(clock.wallMs() + 1_000);
});

test("tokens, ONLYUP counters and versions jump, and sessions and locks end", async () => {
  const cluster = await fiveNodes();
  const nameOf = (prefix: string) => ({ database: 0, key: bytesOf(cluster.keyOf(1, prefix)) });
  const [invoice, reserved, plain] = [nameOf("invoice"), nameOf("invoice in a transaction"), nameOf("plain")];
  const ask = async (command: Command, through = 4): Promise<string> => {
    const caller = new RecordingCaller();
    caller.deliver(1, (await write(cluster, through, 1, command)) as OutcomeValue);
    return caller.replies.join().slice("1:".length);
  };
  const list = { version: 1, rules: [{ database: 0, prefix: bytesOf("invoice"), onlyUp: true }] };
  await ask({ type: "adoptRules", database: null, list });
  await write(cluster, 1, 0, { type: "adoptRules", database: null, list });
  for (const name of [invoice, reserved, plain]) await ask({ type: "add", ...name, delta: 7 });
  const lock = { type: "lock", ...plain, leaseMs: 600_000, waitMs: 0, permits: 1, delayMs: 0, owner: null } as const;
  const tokenOf = async (through: number): Promise<number> => Number(/\d+/.exec(await ask(lock, through))?.[0]);
  const token = await tokenOf(4);
  const [expiresAtMs, operations] = [cluster.clock.wallMs() + 300_000, [{ type: "add", ...plain, delta: 1 }] as const];
  const batch = { type: "session", session: bytesOf("s"), expiresAtMs, lowestOpen: 1, operations } as const;
  expect(await ask({ ...batch, number: 1 })).toMatch(/\[8\]\]$/);
  const step = { transaction: { primarySlot: 0, node: 9, incarnation: 1, number: 1 }, deadlineMs: expiresAtMs };
  await ask({
    ...{ type: "prepare", ...step, startedAtMs: 1, protocol: "two", remembers: false, once: null },
    participants: [0, keySlot(reserved.key)],
    work: {
      watches: [],
      conditions: [],
      atomicity: "all",
      operations: [0, 1].map((at) =>
        at === 0 ? { type: "get", ...reserved } : { type: "add", ...reserved, delta: 1 },
      ),
      indexes: [0, 1],
    },
  });
  await cluster.run(100);
  const held = cluster.holdFrames({ log: 1, to: 3 });
  expect(await ask({ type: "add", ...invoice, delta: 500 })).toBe("507");
  await ask({ type: "add", ...plain, delta: 1 });
  const lostVersion = cluster.host(4).up.openShards?.of(1).machine.lastChangeOf(plain).position.lsn ?? Infinity;
  await lose(cluster, 4, 5);
  held.drop();
  await cluster.run(5_000);
  expect(await askToRecover(cluster, 1, false)).toContain("The copy has 1 open");
  const request = { type: "recoverShard", shard: 1, acceptDataLoss: true } as const;
  expect(await cluster.operate(2, request)).toContain('ONLYUP counters under "invoice" may have');
  expect(await cluster.operate(2, { ...request, skip: { invoice: 1_000 } })).toContain("was recovered");

  const { value, position } = cluster.host(3).up.openShards?.of(1).machine.lastChangeOf(plain) ?? {};
  expect(value).toBe(8);
  expect(position?.lsn).toBeGreaterThan(lostVersion);
  expect(await ask({ type: "add", ...invoice, delta: 1 }, 1)).toBe("1008");
  expect(await tokenOf(1)).toBeGreaterThan(token + 1_000_000_000_000);
  expect(await ask({ ...batch, number: 2 }, 1)).toBe("!SESSION_EXPIRED");
  expect(await ask({ ...batch, session: bytesOf("new"), number: 1 }, 1)).toMatch(/\[9\]\]$/);
  // The jump of a reserved counter waits for its transaction, however long that takes.
  await ask({ type: "finish", ...step, commit: true, decidedAtMs: 1 }, 1);
  expect(await ask({ type: "add", ...reserved, delta: 1 }, 1)).toBe("1009");
});

test.each([
  { name: "needs the operator's consent", isFinished: false, first: 1 },
  { name: "gets floors once the cluster's upgrade is finished", isFinished: true, first: 1_001 },
])("a copy without floors $name", async ({ isFinished, first }) => {
  const cluster = new OperatedCluster(5);
  onTestFinished(() => cluster.allFine());
  for (const host of [1, 2, 3, 4, 5]) cluster.featureLevelsByHost.set(host, 2);
  await placeShard(cluster);
  for (const host of [3, 2, 1]) {
    await cluster.stop(host);
    cluster.featureLevelsByHost.delete(host);
    await cluster.result(cluster.start(host));
    await cluster.run(2_000);
  }
  const list = { version: 1, rules: [{ database: 0, prefix: bytesOf(""), onlyUp: true }] };
  for (const shard of [0, 1]) await write(cluster, 4, shard, { type: "adoptRules", database: null, list });
  await cluster.run(100);
  await lose(cluster, 4, 5);
  const request = { type: "recoverShard", shard: 1, skip: 1_000, acceptDataLoss: true } as const;
  expect(await cluster.operate(2, request)).toContain("--accept-repeated-numbers");
  if (isFinished) await cluster.result(cluster.host(1).up.topology?.change({ type: "raiseFeatureLevel", level: 3 }));
  expect(await cluster.operate(2, { ...request, acceptRepeatedNumbers: !isFinished })).toContain("was recovered");
  await cluster.until(() => cluster.serving(1).includes(3));
  expect(await cluster.count(3, cluster.keyOf(1))).toBe(`1:${first}`);
});

test("a copy that ends before an ONLYUP rule jumps by that rule", async () => {
  const cluster = await fiveNodes();
  const key = cluster.keyOf(1);
  expect(await cluster.count(4, key)).toBe("1:1");
  await cluster.run(100);
  const held = cluster.holdFrames({ log: 1, to: 3 });
  const list = { version: 1, rules: [{ database: 0, prefix: bytesOf(""), onlyUp: true }] };
  for (const shard of [0, 1]) await write(cluster, 4, shard, { type: "adoptRules", database: null, list });
  expect(await cluster.count(4, key)).toBe("1:2");
  await lose(cluster, 4, 5);
  held.drop();
  const request = { type: "recoverShard", shard: 1, skip: 1_000, acceptDataLoss: true } as const;
  expect(await cluster.operate(2, request)).toContain("was recovered");
  await cluster.until(() => cluster.serving(1).includes(3));
  expect(await cluster.count(3, key)).toBe("1:1002");
});

test("the latest copy is chosen, and another one if its node is lost too", async () => {
  const cluster = await fiveNodes();
  await cluster.result(cluster.start(6));
  await cluster.place(1, [4, 5, 3, 6]);
  await cluster.untilMoved(1, [3, 4, 5, 6]);
  await cluster.until(() => cluster.members(1, 4).voters.length === 4);
  const key = cluster.keyOf(1);
  expect(await cluster.count(4, key)).toBe("1:1");
  await cluster.run(100);
  const held = cluster.holdFrames({ log: 1, to: 3 });
  expect(await cluster.count(4, key)).toBe("1:2");
  await lose(cluster, 4, 5);
  held.drop();
  expect(await askToRecover(cluster, 1, false)).toContain("Its best copy is on n6");
  // It stores the new state, and dies before it can say so.
  const finish = cluster.holdFrames({ from: 6, type: "forward" });
  void cluster.request(1, { type: "recoverShard", shard: 1, skip: 0, acceptDataLoss: true });
  await cluster.until(() => finish.messages.length > 0 && cluster.placement(1).recovery !== undefined);
  await cluster.run(1_000);
  expect((await cluster.host(6).store.manifest(1))?.position).toBe(cluster.placement(1).recovery?.jumpsTo);
  await lose(cluster, 6);
  finish.drop();
  expect(await cluster.operate(1, { type: "moveShard", shard: 1, to: ["n1"] })).toContain("is being recovered");
  expect(await askToRecover(cluster, 1, false)).toContain("Its best copy is on n3");
  await recover(cluster);
  await cluster.place(1, [3, 6]);
  await cluster.result(cluster.start(6));
  await cluster.untilMoved(1, [3, 6]);
  expect(await cluster.count(6, key)).toBe("1:2");
});

test("a recovery is refused while a replica does not answer, and a retry succeeds", async () => {
  const cluster = await fiveNodes();
  const key = await countWithoutSurvivor(cluster);
  vi.spyOn(cluster.host(3).up, "copyOf").mockReturnValueOnce(new Promise(() => undefined));
  const request = { type: "recoverShard", shard: 1, skip: 1_000, acceptDataLoss: true } as const;
  expect(await cluster.operate(1, request)).toMatch(/^OVERLOADED: n3 is running .* but is not responding; retry/);
  await recover(cluster);
  expect(await cluster.count(3, key)).toBe("1:2");
});

test("a recovery goes on after crashes of the survivor, and counters jump once", async () => {
  const cluster = await fiveNodes();
  const key = cluster.keyOf(1);
  const list = { version: 1, rules: [{ database: 0, prefix: bytesOf(key), onlyUp: true }] };
  await write(cluster, 4, 1, { type: "adoptRules", database: null, list });
  expect(await cluster.count(1, key)).toBe("1:1");
  await cluster.run(100);
  await lose(cluster, 4, 5);
  const host = cluster.host(3);
  const { complete } = host;
  void cluster.request(1, { type: "recoverShard", shard: 1, skip: 1_000, acceptDataLoss: true });
  // Each process gets a little further with its disk, from the moment at which it knows of the recovery.
  let crashes = 0;
  for (let isDone = false; !isDone; crashes++) {
    let left = 3 * crashes;
    host.complete = (action) => {
      const isCounted = host.node?.openShards !== undefined && cluster.placement(1, 3).recovery !== undefined;
      if (!isCounted || left-- > 0) complete(action);
    };
    await cluster.until(() => left < 0 || (isDone = cluster.placement(1).recoveredAt !== undefined));
    cluster.crash(3);
    host.complete = complete;
    void cluster.start(3);
  }
  expect(crashes).toBeGreaterThan(4);
  await cluster.until(() => cluster.serving(1).includes(3));
  expect(await cluster.count(1, key)).toBe("1:1002");
});

test("without a copy, or in a datastore, the answer says what to do", async () => {
  const cluster = await fiveNodes();
  await cluster.place(1, [4, 5]);
  await cluster.untilMoved(1, [4, 5]);
  const key = cluster.keyOf(1);
  expect(await cluster.count(1, key)).toBe("1:1");
  await lose(cluster, 4, 5);
  expect(await askToRecover(cluster, 1, true)).toMatch(
    /no running node has a copy of shard 1\. Start n4, n5 if any of them still has its data, or restore a backup/,
  );
  expect(await askToRecover(cluster, 7, true)).toContain("the cluster has no shard 7");
  await cluster.result(cluster.start(5));
  await cluster.run(1_000);
  expect(await askToRecover(cluster, 1, true)).toContain("has one replica, on n5");
  await cluster.until(() => cluster.serving(1).includes(5));
  expect(await cluster.count(1, key)).toBe("1:2");

  const inDatastore = new DatastoreCluster(2);
  for (const node of [1, 2]) await inDatastore.result(inDatastore.start(node));
  expect(await askToRecover(inDatastore, 1, true)).toContain("its shards need no majority and no recovery");
});

describe("a node that has dropped out", () => {
  /** n5 has a count that n3 lacks, and too little memory to return to the shard. */
  async function withFullNode(...lost: readonly number[]) {
    const cluster = new OperatedCluster(5, {}, 5);
    onTestFinished(() => cluster.allFine());
    const use = { memory: 10 };
    Object.assign(cluster, { hasGates: true, useOf: (host: number) => (host === 5 ? use : {}) });
    await placeShard(cluster);
    await cluster.run(3_000);
    const key = cluster.keyOf(1);
    expect(await cluster.count(1, key)).toBe("1:1");
    await cluster.run(100);
    const held = cluster.holdFrames({ log: 1, to: 3 });
    expect(await cluster.count(4, key)).toBe("1:2");
    use.memory = 95;
    await cluster.until(() => cluster.control(5).report?.shortage?.effect === "droppedOut");
    await lose(cluster, ...lost);
    held.drop();
    await cluster.run(5_000);
    return { cluster, key, use };
  }

  test.each(["cured", "switched off"])("counts for the majority until it is %s", async (remedy) => {
    const { cluster, key, use } = await withFullNode(4);
    expect(await askToRecover(cluster, 1, true)).toMatch(/has a majority only with n5, .*more memory.*shut it down/);
    if (remedy === "cured") {
      use.memory = 10;
      await cluster.run(5_000);
    } else {
      await lose(cluster, 5);
      await recover(cluster);
    }
    expect(await cluster.count(3, key)).toBe(remedy === "cured" ? "1:3" : "1:2");
  });

  test("is the survivor if it has the best copy", async () => {
    const { cluster, key, use } = await withFullNode(3, 4);
    expect(await askToRecover(cluster, 1, true)).toContain("has one replica, on n5");
    use.memory = 10;
    await cluster.run(5_000);
    expect(await cluster.count(1, key)).toBe("1:3");
  });
});

/** Adds 1 to a counter of shard 1, under an idempotency key. */
function addOnce(cluster: OperatedCluster, through: number, id: string): Promise<OutcomeValue | undefined> {
  const command = { type: "add", database: 0, key: bytesOf(cluster.keyOf(1)), delta: 1 } as const;
  return write(cluster, through, 1, { type: "once", id: bytesOf(id), retentionMs: 3_600_000, bornAtMs: null, command });
}

test("the survivor replays retries without blocking on its disk", async () => {
  const cluster = await fiveNodes();
  await addOnce(cluster, 3, "first");
  await cluster.result(cluster.host(3).up.checkpoint());
  for (const id of ["first", "second"]) await addOnce(cluster, 3, id);
  await lose(cluster, 3, 4, 5);
  const { disk } = cluster.host(3);
  const open = disk.open.bind(disk);
  let blockingReads = 0;
  disk.open = async (...parameters) => {
    const file = await open(...parameters);
    const readNow = file.readNow.bind(file);
    file.readNow = (into, position) => {
      blockingReads += 1;
      return readNow(into, position);
    };
    return file;
  };
  await cluster.result(cluster.start(3));
  await cluster.run(1_000);
  await recover(cluster);
  expect(blockingReads).toBe(0);
  expect(await cluster.count(3, cluster.keyOf(1))).toBe("1:3");
});

/** Leaves n3 as the only replica of shard 1, with one counter in `file`. */
async function survivorWithCheckpoint() {
  const cluster = await fiveNodes();
  const [key, host] = [cluster.keyOf(1), cluster.host(3)];
  expect(await cluster.count(3, key)).toBe("1:1");
  await cluster.result(host.up.checkpoint());
  await lose(cluster, 4, 5);
  const [file] = (await host.store.manifest(1))?.files ?? [];
  return { cluster, key, host, file };
}

test("a survivor with unnoticed damage in a file of counters is recovered from its memory", async () => {
  const { cluster, key, host, file } = await survivorWithCheckpoint();
  host.disk.flipBit(`store/${file?.name}`, 8 * 20);
  await recover(cluster);
  expect(await cluster.count(3, key)).toBe("1:2");
});

test("if the survivor cannot load its files, the operator is told how to use another copy", async () => {
  const { cluster, key, host, file } = await survivorWithCheckpoint();
  // The damage arises after the replica has checked its files for the last time.
  const { checkpointer = expect.fail() } = host.up.openShards?.of(1).parts ?? {};
  vi.spyOn(checkpointer, "verifyCounters").mockResolvedValue(undefined);
  host.disk.flipBit(`store/${file?.name}`, 8 * 20);
  expect(await askToRecover(cluster, 1, true)).toContain("To use another copy, stop n3 and run this command");
  void cluster.start(4);
  await cluster.run(3_000);
  await lose(cluster, 3);
  expect(await askToRecover(cluster, 1, true)).toContain("has one replica, on n4");
  await cluster.until(() => cluster.serving(1).includes(4));
  expect(await cluster.count(1, key)).toBe("1:2");
});
