/** External-log nodes share a log, a chain, node numbers and snapshots, and know nothing of each other. */
import { QuipuError, sleep } from "@quipu/core";
import { afterEach, beforeEach, describe, expect, test } from "vitest";
import { ExternalLogRegister } from "../src/backends/service-directory.ts";
import { type ClusterNode, requireExternalLog } from "../src/mod.ts";
import { add, ExternalLogWorld, read } from "./external-log-world.ts";

let world: ExternalLogWorld;

beforeEach(() => {
  world = new ExternalLogWorld();
});

afterEach(async () => {
  await world.stop();
  expect(world.fatal).toEqual([]);
});

async function addMany(node: ClusterNode, key: string, count: number): Promise<unknown> {
  let last: unknown;
  for (let i = 0; i < count; i++) last = await add(node, key);
  return last;
}

async function eventuallyAdded(node: ClusterNode): Promise<unknown> {
  for (let attempt = 0; attempt < 1_000; attempt++) {
    const reply = await add(node, "x");
    if (!(reply instanceof QuipuError)) return reply;
    expect(reply.outcome).toBe("definite");
    await new Promise((resolve) => world.clock.setTimer(10, () => resolve(undefined)));
  }
  return undefined;
}

function manifests(): readonly string[] {
  return [...world.cluster.blobs.keys()].filter((name) => name.endsWith("/manifest")).sort();
}

/** Position of the newest snapshot in the service. */
function publishedUpTo(cluster = world.cluster): number {
  const positions = [...cluster.blobs.keys()].flatMap((name) => /(\d{16})-[0-9a-f]+\/manifest$/.exec(name)?.[1] ?? []);
  return Math.max(0, ...positions.map(Number));
}

function isTrimmed(): boolean {
  return publishedUpTo() > 0 && [...world.cluster.logs.values()].some((log) => log.head().trimmedUpTo > 0);
}

describe("numbers", () => {
  test("each directory has its own, and keeps it; incarnations rise in the service, too", async () => {
    const [left, right] = [world.disk(), world.disk()];
    const nodes = await Promise.all([world.start(left), world.start(right)]);
    const first = nodes.map((node) => node.openShard?.status.identity);
    expect(new Set(first.map((identity) => identity?.node))).toEqual(new Set([1, 2]));
    await nodes[0]?.stop();
    const again = await world.start(left);
    expect(again.openShard?.status.identity).toEqual({ node: first[0]?.node, incarnation: 2 });
  });

  test("of a directory and its copy one goes on: they never write under the same id", async () => {
    const disk = world.disk();
    let original = await world.start(disk);
    const identity = await new ExternalLogRegister(disk.metadata).load();
    const copy = world.disk();
    const file = await disk.metadata.get("external-log");
    await copy.metadata.compareAndSet("external-log", 0, file?.value ?? new Uint8Array());
    await add(original, "x");
    await original.stop();
    original = await world.start(disk);
    // The copy knows nothing of the second start.
    const twin = await world.start(copy);
    expect(twin.openShard?.status.identity).toEqual({ node: identity?.node, incarnation: 3 });
    await world.until("the end of the original", () => world.fatal.length > 0);
    expect(String(world.fatal.pop())).toContain("another process writes as node");
    expect(await add(twin, "x")).toBe(2);
  });

  test("a node whose register is damaged ends, because it cannot know whether it was retired", async () => {
    await world.start(world.disk());
    const { registers } = world.cluster;
    await registers.compareAndSet("node/1", (await registers.get("node/1"))?.version ?? 0, Uint8Array.of(0xff));
    const untilMs = world.clock.monotonicMs() + 10_000;
    await world.until("some checks", () => world.fatal.length > 0 || world.clock.monotonicMs() > untilMs);
    expect(world.fatal[0]).toMatchObject({ code: "LOG_CORRUPT", message: expect.stringContaining("node/1") });
    await world.stop();
    world.fatal.length = 0;
  });

  test("a directory of another log is refused", async () => {
    const disk = world.disk();
    await (await world.start(disk)).stop();
    await expect(requireExternalLog(disk.metadata)).resolves.toBeUndefined();
    const elsewhere = new ExternalLogWorld();
    await expect(elsewhere.start(disk)).rejects.toMatchObject({ code: "INVALID_CONFIGURATION" });
    await (await elsewhere.start(elsewhere.disk())).stop();
    await expect(elsewhere.start(disk)).rejects.toThrow("another log");
  });
});

describe("snapshots", () => {
  test("a new node starts from one where the log is trimmed; nothing is trimmed above the newest", async () => {
    const one = await world.start(world.disk());
    await addMany(one, "early", 60);
    await world.until("a trimmed log", isTrimmed);
    for (const log of world.cluster.logs.values()) {
      expect(log.head().trimmedUpTo).toBeLessThanOrEqual(publishedUpTo());
    }
    const two = await world.start(world.disk());
    expect(two.openShard?.status.snapshotsInstalled).toBe(1);
    expect(await add(two, "early")).toBe(61);
    await world.until(
      "both at one position",
      () => one.openShard?.machine.appliedLsn === two.openShard?.machine.appliedLsn,
    );
    expect(two.openShard?.machine.stateHash()).toBe(one.openShard?.machine.stateHash());
  });

  test("without a published snapshot nothing is trimmed, whatever the disks have", async () => {
    world.settings = { ...world.settings, publisher: { logRecordsMin: 1_000_000 } };
    const one = await world.start(world.disk());
    await addMany(one, "x", 30);
    await one.openShard?.checkpoint();
    for (const log of world.cluster.logs.values()) expect(log.head().trimmedUpTo).toBe(0);
    const two = await world.start(world.disk());
    expect(two.openShard?.status.snapshotsInstalled).toBe(0);
    expect(await add(two, "x")).toBe(31);
  });

  test("the newest two are kept, whoever made them, and fewer are made than there are nodes", async () => {
    const nodes = await Promise.all([world.start(world.disk()), world.start(world.disk()), world.start(world.disk())]);
    const [one] = nodes;
    for (let round = 0; round < 6; round++) {
      const before = publishedUpTo();
      await addMany(one, "x", 30);
      await world.until("the next snapshot", () => publishedUpTo() > before);
    }
    const blobs = (): readonly string[] =>
      [...world.cluster.blobs.keys()].filter((name) => name.startsWith("snapshot/"));
    await world.until("two, with a chunk each", () => manifests().length === 2 && blobs().length === 4);
  });

  test("one whose publisher does not hear that it was stored stays, because others may have trimmed the log", async () => {
    const { blobs } = world.cluster;
    const set = blobs.set.bind(blobs);
    const stored: string[] = [];
    blobs.set = (name, bytes) => {
      set(name, bytes);
      if (!name.endsWith("/manifest")) return blobs;
      stored.push(name);
      throw new QuipuError("LOG_APPEND_UNKNOWN", "no answer");
    };
    await addMany(await world.start(world.disk()), "x", 30);
    await world.until("a manifest", () => stored.length > 0);
    await sleep(world.clock, 50);
    expect(manifests()).toContain(stored[0]);
    expect(await add(await world.start(world.disk()), "x")).toBe(31);
  });

  test("what was left half-made is removed once nobody adds to it", async () => {
    const left = "snapshot/0/0000000000000007-00000000/000000";
    world.cluster.blobs.set(left, new Uint8Array(10));
    const one = await world.start(world.disk());
    await addMany(one, "x", 30);
    // Another node may still be working on it, so no other node begins meanwhile.
    const sinceMs = world.clock.monotonicMs();
    await world.until("a snapshot", () => manifests().length === 1);
    expect(world.clock.monotonicMs() - sinceMs).toBeGreaterThan(50_000);
    await world.until("its end", () => !world.cluster.blobs.has(left));
  });

  test("one of the last position of a segment outlives the segment", async () => {
    world.settings = { ...world.settings, publisher: { logRecordsMin: 1, checkIntervalMs: 20 } };
    const one = await world.start(world.disk());
    await addMany(one, "x", 10);
    await world.until("a snapshot of everything", () => publishedUpTo() === one.openShard?.machine.appliedLsn);
    await one.log.reconfigure("other");
    await world.until("a dropped segment", () => one.log.chain().segments.length === 1);
    // The snapshot is at the end of the dropped segment, and is the last one.
    expect(one.log.chain().segments[0]?.base).toBe(publishedUpTo() + 1);
    const two = await world.start(world.disk());
    expect(two.openShard?.status).toMatchObject({ snapshotsInstalled: 1, snapshotsRejected: 0 });
    expect(await add(two, "x")).toBe(11);
  });

  test("a segment that another node dropped is not trimmed to death", async () => {
    const [one, two] = [await world.start(world.disk()), await world.start(world.disk())];
    await addMany(one, "x", 30);
    await one.log.reconfigure("other");
    // Write right after the switch, before the other node has read the chain again.
    await addMany(one, "x", 60);
    await world.until("a dropped segment", () => one.log.chain().segments.length === 1);
    await two.openShard?.checkpoint();
    // It may have to fetch the state, if it was behind.
    await world.until(
      "the same state",
      () => two.isServing && two.openShard?.machine.appliedLsn === one.openShard?.machine.appliedLsn,
    );
    await world.until("the chain without it", () => two.log.chain().segments.length === 1);
    expect(await add(two, "x")).toBe(91);
  });
});

describe("a service that is away", () => {
  test("is waited for at the start, and the node says so", async () => {
    world.cluster.isDown = true;
    const node = world.make(world.disk());
    const started = node.start();
    await world.until("a word", () => world.waiting.length > 0);
    expect(node.isServing).toBe(false);
    world.cluster.isDown = false;
    await started;
    expect(node.isServing).toBe(true);
    expect(await add(node, "x")).toBe(1);
  });

  test("while nodes run: what surely was not done is told so, and nothing ends", async () => {
    const node = await world.start(world.disk());
    await addMany(node, "x", 30);
    world.cluster.isDown = true;
    const reply = await add(node, "x");
    expect(reply).toBeInstanceOf(QuipuError);
    await node.openShard?.checkpoint();
    world.cluster.isDown = false;
    const value = await add(node, "x");
    expect(value).toBe((reply as QuipuError).outcome === "definite" ? 31 : value);
  });

  test("that is full refuses writes, definitely; reads go on, and writes when a snapshot has made room", async () => {
    const full = new ExternalLogWorld(4_000);
    const publisher = { logRecordsMin: 1_000_000, checkIntervalMs: 100 };
    full.settings = { ...full.settings, publisher };
    const node = await full.start(full.disk());
    let reply: unknown = 0;
    let acknowledged = 0;
    for (; typeof reply === "number"; reply = await add(node, "x")) acknowledged = reply;
    expect(reply).toMatchObject({ code: "LOG_FULL", outcome: "definite" });
    expect(await read(node, "x")).toEqual({ type: "integer", value: acknowledged });
    // As large as it is, the log has fewer records than are worth a snapshot; then they are.
    await node.stop();
    full.settings = { ...full.settings, publisher: { ...publisher, logRecordsMin: 5 } };
    const again = await full.start(full.disk());
    await full.until("room", () => publishedUpTo(full.cluster) > 0);
    expect(await eventuallyAdded(again)).toBe(acknowledged + 1);
    await full.stop();
    expect(full.fatal).toEqual([]);
  });

  test("a start can be given up while it waits", async () => {
    world.cluster.isDown = true;
    const node = world.make(world.disk());
    const started = node.start();
    started.catch(() => undefined);
    await world.until("a word", () => world.waiting.length > 0);
    await node.stop();
    await expect(started).rejects.toMatchObject({ code: "SHUTTING_DOWN" });
  });
});

test("a damaged state file is not published, so a new node can start after the log is trimmed", async () => {
  world.settings = { ...world.settings, checkpoints: { intervalMs: 5_000 } };
  const disk = world.disk();
  const first = await world.start(disk);
  await add(first, "x");
  await first.checkpoint();
  disk.files.flipBit(disk.files.paths()[0] as string, 100);
  await addMany(first, "x", 20);
  await world.until("a trim", isTrimmed);
  await first.stop();
  const second = world.make(world.disk());
  second.start().catch(() => undefined);
  await world.until("a snapshot", () => second.isServing || (second.openShard?.status.fetching.damaged ?? 0) > 0);
  expect(second.openShard?.status).toMatchObject({ snapshotsInstalled: 1, fetching: { damaged: 0 } });
  expect(await add(second, "x")).toBe(22);
});
