/**
 * A majority is lost for good: the data of one remaining node becomes a new cluster, and stays as it is, even if the power
 * fails during the recovery.
 */
import { type ClusterNode, prepareCluster, readKnownDirectory } from "@quipu/cluster";
import { memberOf } from "@quipu/consensus";
import { SeededRandom } from "@quipu/core";
import { fileMetadataStore, WriteAheadLog } from "@quipu/log";
import { stride } from "@quipu/processes/testing";
import { keySlot } from "@quipu/routing";
import { RecordingCaller } from "@quipu/shard/testing";
import { type SimulatedDisk, storeOn } from "@quipu/simulator";
import { TestCluster } from "@quipu/simulator/testing";
import type { Command, KeyName } from "@quipu/state";
import { describe, expect, test, vi } from "vitest";
import { planRecovery, recoverInto } from "../src/mod.ts";
import { backUp, during, restoreInto } from "./memory-backup.ts";
import {
  emptyDisk,
  type Left,
  planOf,
  recover,
  type Recovered,
  startRecovered,
  watchBytes,
  writeTo,
} from "./recovering.ts";

const wal = { segmentBytes: 256 * 1024, frameBytesMax: 64 * 1024, groupsMax: 8 };
const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);

/** Returns a copy of the remaining data; can be called several times. */
function copyOf({ disk }: Left): Left {
  return { disk: disk.clone() };
}

function once(caller: RecordingCaller, handler: ClusterNode["handler"]): void {
  const id = bytes("order 17");
  handler.submit(caller, 1, {
    type: "onceAdd",
    id: { bytes: id, start: 0, end: id.length },
    retentionMs: 60_000,
    bornAtMs: null,
    add: { type: "add", database: 0, bytes: bytes("stock"), start: 0, end: 5, delta: -3 },
  });
}

/**
 * Prepares the leader of three nodes: a checkpoint in the middle of its records, and one more record that only the
 * leader has and did not acknowledge. Then the power of all nodes fails.
 */
async function lostQuorum(): Promise<{ readonly number: number; readonly left: Left; readonly stored: number }> {
  const cluster = new TestCluster(3);
  await cluster.startAll();
  await cluster.until(() => cluster.leader > 0);
  const number = cluster.leader;
  for (let i = 0; i < 10; i++) await cluster.add(number, `key ${i % 3}`);
  const caller = new RecordingCaller();
  once(caller, cluster.host(number).up.handler);
  await cluster.until(() => caller.replies.length > 0);
  expect(caller.replies).toEqual(["1:-3"]);
  await cluster.host(number).up.checkpoint();
  await cluster.result(cluster.host(number).up.remember({ name: "n", nodes: [] }));
  const stored = cluster.host(number).up.machine.appliedLsn;
  for (let i = 0; i < 4; i++) await cluster.add(number, "key 0");
  for (const host of cluster.hosts) host.isCut = host.number !== number;
  const unheard = new RecordingCaller();
  cluster
    .host(number)
    .up.handler.submit(unheard, 1, { type: "add", database: 0, bytes: bytes("key 1"), start: 0, end: 5, delta: 1 });
  await cluster.run(100);
  expect(unheard.replies).toEqual([]);
  cluster.crash(number);
  const { disk } = cluster.host(number);
  return { number, left: { disk }, stored };
}

/**
 * Cuts the power of the new directory after every `step`th operation of a recovery, and at last after none. Calls `check` for
 * each directory that has an identity then.
 */
async function withPowerCuts(left: Left, step: number, check: (recovered: Recovered) => Promise<void>): Promise<void> {
  const [world, expectUnchanged] = [new TestCluster(3), watchBytes(left)];
  let incomplete = 0;
  for (let survives = 0, isOver = false; !isOver; survives += step) {
    // The jumps come before the first write of a shard. They would only make each round slow.
    const [first, plan] = [emptyDisk(), { ...(await planOf(world, left)), isComplete: true }];
    const disk = await during(
      world,
      new Promise<SimulatedDisk>((resolve, reject) => {
        first.fault = ({ number }) => void (number === survives && resolve(first.crash("random")));
        const end = (): void => {
          isOver = true;
          resolve(first.crash("none"));
        };
        writeTo(first, plan).then(end, reject);
      }),
    );
    expectUnchanged();
    const { identity } = await during(world, readKnownDirectory(disk));
    if (identity !== undefined) await check({ disk, plan, node: identity.node, id: identity.cluster });
    else incomplete += 1;
    expect(isOver && identity === undefined).toBe(false);
  }
  expect(incomplete).toBeGreaterThan(0);
}

/** Adds what a power cut may leave, and what a start removes: a part of a frame, and an unfinished file of the store. */
async function tear({ disk }: Left): Promise<void> {
  const segment = disk.paths().find((path) => path.startsWith("wal/")) as string;
  disk.overwrite(segment, disk.bytes(segment).findLastIndex((byte) => byte !== 0) + 2_048, bytes("torn"));
  await (await disk.open("store/unfinished-1", { create: "new" })).write(bytes("unfinished"), 0);
  const [{ clock }, onTornTail] = [new TestCluster(1), vi.fn()];
  const ports = { disk: disk.clone(), clock, random: new SeededRandom(1), onFatal: vi.fn() };
  await (await WriteAheadLog.open({ ...ports, directory: "wal", limits: wal, onTornTail })).close();
  expect(onTornTail).toHaveBeenCalledOnce();
}

/** Returns the result of a start of the node. */
async function prepared(cluster: TestCluster, { disk }: Left): Promise<unknown> {
  let outcome: unknown;
  const link = { name: "n", names: ["n", "o", "p"], send: () => undefined, onMessage: () => undefined };
  const options = {
    disk,
    store: storeOn(disk),
    clock: cluster.clock,
    random: new SeededRandom(5),
    wal,
    onFatal: () => undefined,
  };
  prepareCluster({ ...options, link }).then(
    (membership) => (outcome = membership),
    (error: unknown) => (outcome = error),
  );
  await cluster.until(() => outcome !== undefined, 5_000);
  return outcome;
}

/** The recovered node and two empty ones form a complete cluster with every counter. */
async function goesOn({ node: number, disk, id: newCluster }: Recovered, initialEngine = "raft"): Promise<void> {
  const cluster = new TestCluster(3);
  cluster.host(number).disk = disk;
  void cluster.start(number, false, { cluster: newCluster, initialEngine });
  await cluster.until(() => cluster.host(number).node?.isServing === true);
  const { identity, member } = cluster.host(number).up.status;
  expect(identity).toMatchObject({ cluster: newCluster, state: "member", initialMembers: [number] });
  expect(member).not.toBe(memberOf(number, 0));
  for (const other of cluster.hosts)
    if (other.number !== number) void cluster.start(other.number, true, { cluster: newCluster });
  await cluster.until(() => cluster.hosts.every(({ node }) => node?.isServing === true));
  await cluster.until(() => cluster.host(number).up.logGroup?.inspect().configuration.voters.length === 3);
  const asked = cluster.host((number % 3) + 1);
  const caller = new RecordingCaller();
  once(caller, asked.up.handler);
  await cluster.until(() => caller.replies.length > 0);
  // A retry gets its first reply.
  expect(caller.replies).toEqual(["1:-3"]);
  expect(await cluster.read(asked.number, "stock")).toBe("1:-3");
  expect(await cluster.add(asked.number, "key 0")).toBe("1:9");
  // Includes the unacknowledged change.
  expect(await cluster.add(number, "key 1")).toBe("1:5");
  expect(await cluster.add(number, "key 2")).toBe("1:4");
  expect(new Set(await cluster.hashes()).size).toBe(1);
  for (const { fatal } of cluster.hosts) expect(fatal).toEqual([]);
}

describe("recovery", () => {
  test("writes the directory of a new cluster that empty nodes can join, and leaves the old node as it was", async () => {
    const { number, left, stored } = await lostQuorum();
    const [world, expectUnchanged] = [new TestCluster(3), watchBytes(left)];
    const recovered = await recover(world, left);
    expectUnchanged();
    const { plan, id, disk } = recovered;
    expect(plan.shards.map(({ storedPosition, keptRecords }) => [storedPosition, keptRecords])).toEqual([[stored, 5]]);
    expect(plan.first.voters).toHaveLength(3);
    expect(id).not.toBe(7);
    expect(await prepared(world, left)).toMatchObject({ cluster: 7, node: number, origin: "member" });
    expect(await prepared(world, copyOf(recovered))).toMatchObject({ cluster: id, node: number });
    expect((await during(world, readKnownDirectory(disk))).name).toBe("n");
    await expect(during(world, writeTo(disk, await planOf(world, left)))).rejects.toThrow("not empty");
    await goesOn(recovered);
  });

  test("whenever the power fails, no byte of a torn source changes, and the new directory is complete or has no identity", async () => {
    const { left } = await lostQuorum();
    await tear(left);
    await withPowerCuts(left, 1, goesOn);
  });

  test("whichever read of the source fails, no byte of it changes", async () => {
    const { left } = await lostQuorum();
    await tear(left);
    const [world, expectUnchanged] = [new TestCluster(3), watchBytes(left)];
    const types = new Set<string>();
    for (let survives = 0, remaining = -1; remaining < 0; survives += 1) {
      remaining = survives;
      left.disk.fault = ({ type }) => {
        types.add(type);
        return remaining-- === 0 ? { type: "error", code: "EIO" } : undefined;
      };
      const isRecovered = await recover(world, left).then(Boolean, () => false);
      if (remaining >= 0) expect(isRecovered).toBe(true);
      expectUnchanged();
    }
    expect([...types].sort()).toEqual(["list", "open", "read"]);
  });

  test("a log on one node's disk can be recovered only from that node, and the others join empty", async () => {
    const cluster = new TestCluster(3, { initialEngine: "local" }, 1);
    void cluster.start(1);
    await cluster.until(() => cluster.host(1).node?.isServing === true);
    for (const joining of [2, 3]) void cluster.start(joining, true);
    const votersOf = (): number => cluster.host(1).up.metadataGroup?.inspect().configuration.voters.length ?? 0;
    // The other nodes have no log to write to before the switch.
    await cluster.until(() => votersOf() === 3);
    for (let i = 0; i < 5; i++) await cluster.add(1, "alone");
    const { appliedLsn } = cluster.host(1).up.machine;
    for (const { number } of cluster.hosts) cluster.crash(number);
    const world = new TestCluster(3);
    const [alone] = (await planOf(world, cluster.host(1))).shards;
    expect([alone?.lacksRest, alone?.position]).toEqual([false, appliedLsn]);
    expect(alone?.keptRecords).toBeGreaterThanOrEqual(5);
    expect(alone?.machine.read({ type: "get", database: 0, key: bytes("alone") })).toMatchObject({ value: 5 });
    await expect(planOf(world, cluster.host(2))).rejects.toThrow(
      "contains no records: recover from another node's directory, and let this node join with an empty",
    );
    const recovered = await recover(world, cluster.host(1));
    await startRecovered(world, recovered);
    await world.result(world.start(2, true, { cluster: recovered.id }));
    expect(await world.add(2, "alone")).toBe("1:6");
  });

  test("a node without a vote can be recovered if the only voter has lost data", async () => {
    const cluster = new TestCluster(2, { settings: { raft: { promoteLearners: false } } }, 1);
    for (const number of [1, 2]) await cluster.result(cluster.start(number, number === 2));
    for (let i = 0; i < 5; i++) await cluster.add(2, "a");
    await cluster.run(100);
    for (const { number } of cluster.hosts) cluster.crash(number);
    const world = new TestCluster(2);
    await startRecovered(world, await recover(world, cluster.host(2)));
    expect(await world.add(2, "a")).toBe("1:6");
  });

  test("refuses the directory of the only voter, which starts as usual", async () => {
    const cluster = new TestCluster(1);
    await cluster.startAll();
    await cluster.add(1, "a");
    cluster.crash(1);
    const message = expect.stringMatching(/only voter.*start it as usual/) as unknown;
    await expect(recover(cluster, cluster.host(1))).rejects.toMatchObject({ code: "INVALID_CONFIGURATION", message });
    await cluster.startAll();
    expect(await cluster.add(1, "a")).toBe("1:2");
  });

  test("refuses directories that belong to no cluster, or are damaged", async () => {
    const empty = new TestCluster(1);
    const refused = {
      code: "INVALID_CONFIGURATION",
      message: expect.stringContaining("nothing to recover") as unknown,
    };
    await expect(recover(empty, empty.host(1))).rejects.toMatchObject(refused);
    const { disk } = empty.host(1);
    await disk.makeDirectory("metadata");
    const metadata = await fileMetadataStore(disk, "metadata");
    await metadata.compareAndSet("datastore", 0, bytes("{}"));
    const noCluster = { ...refused, message: expect.stringContaining("does not belong to a cluster") as unknown };
    await expect(recover(empty, empty.host(1))).rejects.toMatchObject(noCluster);

    // The directory after a start that moved a damaged log aside: a new member that does not know its cluster.
    const { number, left } = await lostQuorum();
    const apart = new TestCluster(3);
    Object.assign(apart.host(number), copyOf(left));
    flipInLog(apart.host(number).disk);
    void apart.start(number);
    await apart.until(() => apart.host(number).node?.metadataGroup !== undefined);
    await apart.run(100);
    apart.crash(number);
    const notAMember = { code: "INVALID_CONFIGURATION", message: expect.stringContaining("wal.damaged-") as unknown };
    await expect(recover(apart, apart.host(number))).rejects.toMatchObject(notAMember);

    const gone = copyOf(left);
    for (const path of gone.disk.paths()) if (path.startsWith("wal/")) await gone.disk.remove(path);
    await expect(recover(empty, gone)).rejects.toMatchObject({ code: "LOG_CORRUPT" });
    const flipped = copyOf(left);
    flipInLog(flipped.disk);
    const expectUnchanged = watchBytes(flipped);
    await expect(recover(empty, flipped)).rejects.toMatchObject({ code: "LOG_CORRUPT" });
    expectUnchanged();
  });
});

describe("changes are missing, because the log went on on a lost node alone", () => {
  function hasCopied(cluster: TestCluster, number: number): boolean {
    const { shard } = cluster.host(number).up;
    return shard.status.snapshotsInstalled > 0 && shard.isServing;
  }

  /** The only voter counts once on the engine `local`, and is lost after node 3 has copied its state, but not node 2. */
  async function lackingRest(): Promise<TestCluster> {
    const cluster = new TestCluster(3, { settings: { raft: { promoteLearners: false } } }, 1);
    for (const number of [1, 2, 3]) await cluster.result(cluster.start(number, number > 1));
    expect(await cluster.add(2, "a")).toBe("1:1");
    await cluster.result(cluster.host(2).up.checkpoint());
    const held = cluster.holdFrames({ to: 2, type: "snapshotChunk" });
    await cluster.result(cluster.host(1).up.log.reconfigure("local"));
    expect(await cluster.add(1, "a")).toBe("1:2");
    await cluster.until(() => held.messages.length > 0 && hasCopied(cluster, 3));
    expect(await cluster.add(3, "a")).toBe("1:3");
    cluster.crash(1);
    const [copy] = (await planOf(cluster, { disk: cluster.host(2).disk.clone().crash("none") })).shards;
    expect(copy?.lacksRest).toBe(true);
    expect(copy?.machine.read({ type: "get", database: 0, key: bytes("a") })).toMatchObject({ value: 1 });
    held.drop();
    return cluster;
  }

  test("they return with that node", async () => {
    const cluster = await lackingRest();
    await cluster.result(cluster.start(1));
    await cluster.until(() => hasCopied(cluster, 2));
    expect(await cluster.add(2, "a")).toBe("1:4");
  });

  test("they are recovered if the remaining nodes are stopped, and all their directories are used", async () => {
    const [cluster, world] = [await lackingRest(), new TestCluster(3)];
    for (const number of [2, 3]) await cluster.stop(number);
    const recovered = await recover(cluster, cluster.host(2), cluster.host(3));
    expect(recovered.plan.shards).toMatchObject([{ node: 3, lacksRest: false }]);
    await startRecovered(world, recovered);
    expect(await world.add(2, "a")).toBe("1:4");
  });
});

test("if the log of the only voter is damaged, a backup is restored, as the refusal says", async () => {
  const cluster = new TestCluster(2, { settings: { raft: { promoteLearners: false } } }, 1);
  for (const number of [1, 2]) await cluster.result(cluster.start(number, number === 2));
  for (let i = 0; i < 5; i++) await cluster.add(2, "a");
  const backup = await backUp(cluster, 1);
  await cluster.add(2, "a");
  cluster.crash(1);
  flipInLog(cluster.host(1).disk);
  await expect(cluster.result(cluster.start(1))).rejects.toThrow(/No other node has .*Restore a backup/);
  const world = new TestCluster(1);
  world.isAlone = true;
  await restoreInto(world, backup);
  expect(await world.add(1, "a")).toBe("1:6");
});

describe("all logs are damaged", () => {
  test("after a clean stop, the nodes keep their votes and lose nothing", async () => {
    const cluster = new TestCluster(3);
    await cluster.startAll();
    for (let i = 0; i < 10; i++) await cluster.add(1, "a");
    for (const { number } of cluster.hosts) await cluster.stop(number);
    for (const { disk, number } of cluster.hosts) disk.flipBit("wal/wal-000000000001", 8 * (1_024 * number + 64));
    await cluster.startAll();
    expect(await cluster.add(2, "a")).toBe("1:11");
    for (const { up } of cluster.hosts)
      expect(up.status).toMatchObject({ damage: undefined, identity: { generation: 0 } });
  });

  test.each([0, 1, 2])("after a crash and %i starts, the newest checkpoint is recovered on request", async (starts) => {
    const cluster = new TestCluster(3);
    await cluster.startAll();
    for (const { number, up } of cluster.hosts) {
      for (let i = 0; i < 3; i++) await cluster.add(number, "a");
      await cluster.result(up.checkpoint());
    }
    await cluster.add(1, "a");
    for (const { number } of cluster.hosts) cluster.crash(number);
    for (const { disk } of cluster.hosts) flipInLog(disk);
    for (let start = 0; start < starts; start++) {
      for (const { number } of cluster.hosts) void cluster.start(number);
      await cluster.run(1_000);
      for (const { number } of cluster.hosts) cluster.crash(number);
    }
    await expect(recover(cluster, ...cluster.hosts)).rejects.toThrow("add --accept-log-loss");
    const [sources, warn] = [cluster.hosts.map(({ disk, number }) => ({ name: `n${number}`, disk })), vi.fn()];
    const plan = await during(cluster, planRecovery(sources, { acceptsLogLoss: true, warn }));
    expect(warn.mock.calls).toEqual(sources.map(() => [expect.stringContaining("checkpoint are LOST") as unknown]));
    expect(plan).toMatchObject({ isMajority: false, shards: [{ node: 3, keptRecords: 0 }] });
    const [disk, world] = [emptyDisk(), new TestCluster(3)];
    await startRecovered(world, { disk, plan, node: 1, id: await during(cluster, writeTo(disk, plan)) });
    expect(await world.add(1, "a")).toBe("1:10");
  });
});

describe("what the old cluster has given out", () => {
  const [invoice, plain] = ["invoice", "plain"].map((key) => ({ database: 0, key: bytes(key) })) as [KeyName, KeyName];
  const lock = { type: "lock", ...plain, leaseMs: 600_000, waitMs: 0, permits: 1, delayMs: 0, owner: null } as const;

  async function ask(cluster: TestCluster, command: Command): Promise<string> {
    const caller = new RecordingCaller();
    cluster.host(3).up.handler.submit(caller, 1, { type: "write", command });
    await cluster.until(() => caller.replies.length > 0);
    return caller.replies.join().slice("1:".length);
  }

  /** Node 3 stores a session and an ONLYUP counter at 7, and then misses 500 numbers, a lock and a batch of the session. */
  async function givenOut() {
    const cluster = new TestCluster(3);
    await cluster.startAll();
    const list = { version: 1, rules: [{ database: 0, prefix: invoice.key, onlyUp: true }] };
    await ask(cluster, { type: "adoptRules", database: null, list });
    await ask(cluster, { type: "add", ...invoice, delta: 7 });
    const [expiresAtMs, operations] = [
      cluster.clock.wallMs() + 300_000,
      [{ type: "add", ...plain, delta: 1 }] as const,
    ];
    const batch = { type: "session", session: bytes("s"), expiresAtMs, lowestOpen: 1, operations } as const;
    await ask(cluster, { ...batch, number: 1 });
    await cluster.run(100);
    for (const { up } of cluster.hosts) await cluster.result(up.checkpoint());
    const behind = { disk: cluster.host(3).disk.clone().crash("none") };
    expect(await ask(cluster, { type: "add", ...invoice, delta: 500 })).toBe("507");
    const token = Number(/\d+/.exec(await ask(cluster, lock))?.[0]);
    await ask(cluster, { ...batch, number: 2 });
    const version = cluster.host(3).up.machine.lastChangeOf(plain).position.lsn;
    for (const { number } of cluster.hosts) cluster.crash(number);
    return { cluster, behind, batch, token, version, all: [3, 1, 2].map((number) => cluster.host(number)) };
  }

  test.each(["all logs", "the majority"])("is not given out again after the loss of %s", async (what) => {
    const { cluster, behind, batch, token, version, all } = await givenOut();
    for (const { disk } of all) flipInLog(disk);
    const sources = (what === "all logs" ? all : [behind]).map(({ disk }) => ({ name: "source", disk }));
    const [plan, disk] = [await during(cluster, planRecovery(sources, { acceptsLogLoss: true })), emptyDisk()];
    const world = new TestCluster(3);
    await startRecovered(world, { disk, plan, node: 3, id: await during(cluster, writeTo(disk, plan)) });
    const { value, position } = world.host(3).up.machine.lastChangeOf(plain);
    expect(value).toBe(1);
    expect.soft(position.lsn).toBeGreaterThan(version);
    expect.soft(await ask(world, { type: "add", ...invoice, delta: 1 })).toBe("1008");
    expect.soft(Number(/\d+/.exec(await ask(world, lock))?.[0])).toBeGreaterThan(token + 1_000_000_000_000);
    expect.soft(await ask(world, { ...batch, number: 2 })).toBe("!SESSION_EXPIRED");
  });

  test.each([
    { mayRaiseLevel: true, level: 3, first: "1001" },
    { mayRaiseLevel: false, level: 2, first: "1" },
  ])("from before the upgrade, a missing counter starts at $first at level $level", async (expected) => {
    const cluster = new TestCluster(3, { featureLevelMax: 2 });
    await cluster.startAll();
    const list = { version: 1, rules: [{ database: 0, prefix: invoice.key, onlyUp: true }] };
    await ask(cluster, { type: "adoptRules", database: null, list });
    await cluster.run(100);
    for (const { number } of cluster.hosts) cluster.crash(number);
    const [plan, disk] = [await planOf(cluster, cluster.host(3)), emptyDisk()];
    const ports = { disk, store: storeOn(disk), random: new SeededRandom(77) };
    const jumps = { skip: 1_000, nowMs: cluster.clock.wallMs(), mayRaiseLevel: expected.mayRaiseLevel };
    const id = await during(cluster, recoverInto(plan, ports, jumps));
    const world = new TestCluster(3, { featureLevelMax: expected.level });
    await startRecovered(world, { disk, plan, node: 3, id });
    expect(await ask(world, { type: "add", ...invoice, delta: 1 })).toBe(expected.first);
    expect(world.host(3).up.status.identity.featureLevel).toBe(expected.level);
  });

  test("needs no jump if every replica is there", async () => {
    const { cluster, batch, all } = await givenOut();
    const world = new TestCluster(3);
    await startRecovered(world, await recover(cluster, ...all));
    expect(await ask(world, { type: "add", ...invoice, delta: 1 })).toBe("508");
    expect(await ask(world, { ...batch, number: 3 })).toMatch(/\[3\]\]$/);
  });
});

describe("recovery of several shards", () => {
  const [shardCount, settings] = [3, { wal: { segmentBytes: 512 * 1024, frameBytesMax: 64 * 1024, groupsMax: 24 } }];
  const keys = Array.from({ length: 12 }, (_, index) => `key ${index}`);

  async function addAll({
    cluster,
    number,
  }: {
    readonly cluster: TestCluster;
    readonly number: number;
  }): Promise<string[]> {
    const { shards } = cluster.host(number).up;
    const callers = keys.map((text) => {
      const [key, caller] = [bytes(text), new RecordingCaller()];
      shards
        .handler(shards.map.shardOf(keySlot(key)))
        .submit(caller, 1, { type: "add", database: 0, bytes: key, start: 0, end: key.length, delta: 1 });
      return caller;
    });
    await cluster.until(() => callers.every(({ replies }) => replies.length > 0));
    return callers.map(({ replies }) => replies[0] as string);
  }

  /** All nodes have all records; one has half of them in its store. */
  async function lost(): Promise<Left> {
    const cluster = new TestCluster(3, { shards: shardCount, settings });
    await cluster.startAll();
    await addAll({ cluster, number: 1 });
    await cluster.host(2).up.checkpoint();
    await addAll({ cluster, number: 2 });
    cluster.crash(2);
    const { disk } = cluster.host(2);
    return { disk };
  }

  test("a shard whose copy lacks an ONLYUP rule of another shard jumps too", async () => {
    const cluster = new TestCluster(3, { shards: shardCount, settings });
    await cluster.startAll();
    await addAll({ cluster, number: 2 });
    const list = { version: 1, rules: [{ database: 0, prefix: bytes("key"), onlyUp: true }] };
    const command = { type: "adoptRules", database: null, list } as const;
    cluster.host(2).up.shards.handler(0).submit(new RecordingCaller(), 1, { type: "write", command });
    await cluster.run(100);
    cluster.crash(2);
    const [plan, disk] = [await planOf(cluster, cluster.host(2)), emptyDisk()];
    expect(plan.shards.map(({ machine }) => machine.rules.list.version)).toEqual([1, 0, 0]);
    const ports = { disk, store: storeOn(disk), random: new SeededRandom(77) };
    const id = await during(cluster, recoverInto(plan, ports, { skip: 1_000, nowMs: cluster.clock.wallMs() }));
    const world = new TestCluster(3, { shards: shardCount, settings, cluster: id });
    world.host(2).disk = disk;
    void world.start(2, false, { bootstrap: { type: "create", initialMembers: [2] } });
    await world.until(() => world.host(2).node?.isServing === true);
    expect(await addAll({ cluster: world, number: 2 })).toEqual(keys.map(() => "1:1002"));
  });

  test("each shard continues from the node's data, even if the power fails during the recovery", async () => {
    const base = await lost();
    const { shards } = await planOf(new TestCluster(3), base);
    expect(shards.map(({ shard, lacksRest }) => [shard, lacksRest])).toEqual([
      [0, false],
      [1, false],
      [2, false],
    ]);
    for (const { storedPosition, position } of shards) expect(position).toBeGreaterThan(storedPosition);
    await withPowerCuts(base, stride(), async ({ disk, id }) => {
      const cluster = new TestCluster(3, { shards: shardCount, settings, cluster: id });
      cluster.host(2).disk = disk;
      void cluster.start(2, false, { bootstrap: { type: "create", initialMembers: [2] } });
      await cluster.until(() => cluster.host(2).node?.isServing === true);
      expect(await addAll({ cluster, number: 2 })).toEqual(keys.map(() => "1:3"));
      for (const number of [1, 3]) void cluster.start(number, true);
      await cluster.until(() => cluster.hosts.every(({ node }) => node?.isServing === true));
      expect(await addAll({ cluster, number: 3 })).toEqual(keys.map(() => "1:4"));
      for (const { fatal } of cluster.hosts) expect(fatal).toEqual([]);
    });
  });
});

/** Damages the middle of data that was synced long ago, which no torn tail can explain. */
function flipInLog(disk: SimulatedDisk): void {
  const segment = disk.paths().find((path) => path.startsWith("wal/")) as string;
  disk.flipBit(segment, 8 * (4096 + 64));
}
