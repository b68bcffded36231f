/** Backups, the archive, histories, standbys and recoveries across merges of shards. */
import { requestMerge } from "@quipu/cluster";
import { lsn, QuipuError, SeededRandom } from "@quipu/core";
import { keySlot, SlotSet } from "@quipu/routing";
import { submit } from "@quipu/shard";
import { RecordingCaller } from "@quipu/shard/testing";
import { locationOn } from "@quipu/simulator";
import { announceSplit, PlacedCluster, skipShardNumbers } from "@quipu/simulator/testing";
import { collectionsWith } from "@quipu/testkit/fixtures/heap";
import { expect, test, vi } from "vitest";
import {
  ArchiveFiles,
  BackupFiles,
  createBackup,
  readHistory,
  RestoreChoice,
  type RestoreSelector,
  StandbyFollower,
  verifyBackup,
} from "../src/mod.ts";
import { during, restoreInto, sourceOf } from "./memory-backup.ts";
import { type Left, recover, startRecovered } from "./recovering.ts";

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);
const random = (): SeededRandom => new SeededRandom(5);

/** Adds 1 to the key, and resolves to its value. */
async function count(cluster: PlacedCluster, key: string, node = 1): Promise<number> {
  const { shards } = cluster.host(node).up;
  const handler = shards.handler(shards.map.shardOf(keySlot(bytes(key))));
  const caller = new RecordingCaller();
  handler.submit(caller, 1, { type: "write", command: { type: "add", database: 0, key: bytes(key), delta: 1 } });
  await cluster.until(() => caller.replies.length > 0);
  return Number(caller.replies[0]?.slice(2));
}

/** Starts a cluster of two shards. `key` is on shard 1, and is 1 in the first backup. */
async function start(nodes = 1) {
  const cluster = new PlacedCluster(nodes, { shards: 2 });
  await cluster.startAll();
  const [{ clock }, { up: node }, key] = [cluster, cluster.host(1), cluster.keyOf(1)];
  const location = locationOn(new Map(), { clock, random: random() });
  const [files, archive] = [new BackupFiles(location), new ArchiveFiles({ ...location, cluster: "7" })];
  const source = sourceOf(cluster, 1);
  const backUp = async (): Promise<string> => {
    const writer = files.create();
    await during(cluster, createBackup(source, writer));
    return writer.id;
  };
  await count(cluster, key);
  const first = await backUp();

  /** Lets a merge run until its source is frozen. The returned function completes it. */
  const freeze = async (shard: number, into: number): Promise<() => Promise<void>> => {
    const handler = node.shards.handler(into);
    const pass = handler.submit.bind(handler);
    let takeOver: (() => void) | undefined;
    const spy = vi.spyOn(handler, "submit").mockImplementation((caller, tag, request) => {
      const step = request.type === "write" && request.command.type === "merge" ? request.command.step : undefined;
      if (step?.type === "import" && step.isLast) takeOver = (): void => pass(caller, tag, request);
      else pass(caller, tag, request);
    });
    await during(cluster, requestMerge(node, shard, into));
    await cluster.until(() => takeOver !== undefined);
    return async () => {
      spy.mockRestore();
      takeOver?.();
      await cluster.until(() => node.topology?.map?.endOf(shard) !== undefined);
    };
  };

  return {
    ...{ cluster, node, key, location, files, first, source, backUp, freeze },
    /** Adds 1 to the key, and resolves to a moment before any later change. */
    add: async (): Promise<number> => {
      await count(cluster, key);
      const momentMs = Math.ceil(clock.wallMs()) + 5;
      await cluster.run(10);
      return momentMs;
    },
    merge: async (shard: number, into: number): Promise<void> => {
      await during(cluster, requestMerge(node, shard, into));
      await cluster.until(() => [node.shards, node.topology].every((each) => each?.map?.endOf(shard) !== undefined));
    },
    split: async (shard: number, slot: number, isPlanned = false): Promise<void> => {
      const child = node.topology?.map?.nextShard ?? 0;
      await during(cluster, announceSplit(node, shard, SlotSet.of([[slot, slot]]), isPlanned));
      await cluster.until(() => node.topology?.map?.shards.includes(child) === true);
    },
    /** Starts to archive all shards but `lost`. The returned function makes the present moment restorable. */
    archive: (lost?: number): (() => Promise<void>) => {
      const sink = archive.sink(1);
      const archiver = source.archive({
        sink: {
          ...sink,
          write: (shard, ...piece) => (shard === lost ? Promise.resolve() : sink.write(shard, ...piece)),
          reaches: (reaches) => sink.reaches(reaches.filter(({ shard }) => shard !== lost)),
        },
        onFailure: (error) => expect.unreachable(String(error)),
        onGap: () => expect.unreachable("a gap"),
      });
      return async () => {
        await cluster.run(1_100);
        await during(cluster, archiver.archiveNow());
        expect(archiver.lagMs).toBeLessThan(1_000);
      };
    },
    /** Restores into a new cluster, and adds 1 to the key there. */
    restore: async (selector: Omit<RestoreSelector, "from"> = {}) => {
      const other = new PlacedCluster(1, { shards: 2 });
      other.isAlone = true;
      const choice = new RestoreChoice(location, { from: "the location", ...selector });
      const { keys } = await choice.use(({ backup, later }) => restoreInto(other, backup, { later, keepsLocks: true }));
      const { shards, merges, isUndivided, past } = other.host(1).up.shards.map;
      expect([keys, merges]).toEqual([1, []]);
      const planned = past.filter(({ isPlanned }) => isPlanned).map(({ child }) => child);
      return { shards, isUndivided, ...(planned.length > 0 && { planned }), next: await count(other, key) };
    },
    /** Loads a standby from the location. It fetches records only when it is asked for something. */
    follow: async () => {
      const backup = await files.open(first);
      const [onStopped, sink] = [vi.fn(), archive.sink(1)];
      const reaches = vi.spyOn(sink, "reaches");
      const follower = await StandbyFollower.load((await archive.since(backup, Infinity)).later ?? backup, {
        ...{ source, clock, sink, random: random() },
        ...{ onHandler: vi.fn(), onAway: vi.fn(), onStopped },
        readOnly: () => new QuipuError("READ_ONLY", "a standby"),
      });
      const read = async (type: "read" | "readAfter"): Promise<string | undefined> => {
        const [caller, operation] = [new RecordingCaller(), { type: "get", database: 0, key: bytes(key) } as const];
        follower.clientsHandler.submit(
          caller,
          1,
          type === "read" ? { type, operation } : { type, operation, position: lsn(0) },
        );
        await cluster.until(() => caller.replies.length > 0);
        return caller.replies[0]?.slice(2);
      };
      return { follower, onStopped, reaches, read, finish: () => during(cluster, follower.finish()) };
    },
  };
}

test("a restore takes back a merge before its takeover, and has only the target after it", async () => {
  const { add, archive, backUp, files, freeze, restore } = await start();
  const settle = archive();
  await add();
  const complete = await freeze(1, 0);
  const ofFrozen = await backUp();
  expect(await verifyBackup(await files.open(ofFrozen))).toEqual({ keys: 1, shards: 2 });
  await complete();
  await add();
  await settle();
  expect(await restore({ backup: ofFrozen })).toMatchObject({ shards: [0, 1], next: 3 });
  expect(await restore()).toEqual({ shards: [0], isUndivided: false, next: 4 });
});

test("a restored cluster knows which of the shards since its backup the planner has made, and may merge", async () => {
  const { archive, restore, split } = await start();
  const settle = archive();
  await split(0, 7, true);
  await split(0, 8);
  await settle();
  expect(await restore()).toMatchObject({ shards: [0, 1, 2, 3], planned: [2] });
});

test("restores and histories follow a key through splits and merges in any order", async () => {
  const { add, archive, backUp, files, first, key, merge, location, restore, split } = await start();
  const settle = archive();
  await split(0, 7);
  await merge(1, 2);
  const inChild = await add();
  await split(2, keySlot(bytes(key)));
  await add();
  await merge(2, 0);
  await merge(3, 0);
  await add();
  await settle();
  expect(await restore({ at: inChild })).toMatchObject({ shards: [0, 2], next: 3 });
  expect(await restore()).toMatchObject({ shards: [0], next: 5 });
  const query = { database: 0, key: bytes(key), sinceMs: 0, untilMs: Infinity, limit: 10 };
  const { changes } = await readHistory({ ...location, name: "the location" }, query);
  expect(changes.map(({ cause, after }) => `${cause.type} ${String(after)}`)).toEqual(["add 2", "add 3", "add 4"]);
  // The sum of the positions is lower after this merge.
  await split(0, 7);
  const before = await backUp();
  await merge(4, 0);
  const after = await backUp();
  expect((await files.catalog()).clusters.get("7")?.map(({ id }) => id)).toEqual([first, before, after]);
});

test("the archive follows shards with high numbers, and drops those that its oldest backup has forgotten", async () => {
  const { add, archive, backUp, cluster, files, merge, node, location, restore, split } = await start();
  const [settle, high] = [archive(), 2_000_000_000];
  await cluster.result(skipShardNumbers(node, high));
  await split(0, 7);
  await merge(1, high);
  await settle();
  await cluster.result(node.topology?.change({ type: "forgetShard", shard: 1 }));
  const { description } = await files.open(await backUp());
  await add();
  await settle();
  expect(await restore()).toMatchObject({ shards: [0, high], next: 3 });
  const archived = new ArchiveFiles({ ...location, cluster: "7" });
  await archived.trim(description);
  await split(0, 8);
  await settle();
  expect(await location.blobs.list("log/7/shard-1/")).toEqual([]);
  expect(JSON.stringify(await archived.sink(1).readReaches())).not.toContain('"shard":1,');
  expect(await restore()).toMatchObject({ shards: [0, high, high + 1], next: 3 });
});

test("an archiver and a standby drop their notes about a shard that the cluster has forgotten", async () => {
  const { add, archive, backUp, cluster, files, follow, location, merge, node, restore, split } = await start();
  const [settle, standby, high] = [archive(), await follow(), 1_900_000_000];
  await cluster.result(skipShardNumbers(node, high));
  await split(0, 7);
  await settle();
  await standby.finish();
  await merge(high, 0);
  await settle();
  await standby.finish();
  await cluster.until(() => cluster.remains(high).length === 0);
  await cluster.result(node.topology?.change({ type: "forgetShard", shard: high }));
  const { description } = await files.open(await backUp());
  await new ArchiveFiles({ ...location, cluster: "7" }).trim(description);
  await merge(1, 0);
  await add();
  await settle();
  await standby.finish();
  expect(standby.follower.map.merged.map(({ source }) => source)).toEqual([1]);
  expect(await collectionsWith(high)).toEqual([]);
  expect(await standby.read("read")).toBe("2");
  expect(await restore()).toMatchObject({ shards: [0], next: 3 });
});

test("a standby reports the end of a shard once, and writes nothing after it has stopped", async () => {
  const { cluster, follow, merge } = await start();
  const { follower, finish, reaches } = await follow();
  await merge(1, 0);
  await finish();
  const reports = reaches.mock.calls.length;
  await during(cluster, follower.stop());
  expect(reaches.mock.calls).toHaveLength(reports);
  expect(reaches.mock.calls.flat(2).filter(({ merged }) => merged !== undefined)).toHaveLength(1);
});

test("backups, standbys and histories cross a time in which shard 0 has no slots", async () => {
  const { add, archive, backUp, cluster, follow, key, merge, node, location, restore } = await start();
  const [settle, standby] = [archive(), await follow()];
  await during(cluster, announceSplit(node, 0, node.shards.map.slotsOf(0)));
  await cluster.until(() => node.topology?.map?.shards.length === 3);
  expect(await restore({ backup: await backUp() })).toMatchObject({ shards: [0, 1, 2], next: 2 });
  await merge(1, 0);
  await add();
  await settle();
  expect(await standby.read("read")).toBe("2");
  expect(await restore()).toMatchObject({ shards: [0, 2], next: 3 });
  const query = { database: 0, key: bytes(key), sinceMs: 0, untilMs: Infinity, limit: 10 };
  expect(await readHistory({ ...location, name: "the location" }, query)).toMatchObject({ value: 2 });
});

test("an ONLYUP counter jumps above the numbers that the target of a later merge has given out", async () => {
  const { add, archive, cluster, key, merge, node, restore } = await start();
  const settle = archive();
  const list = { version: 1, rules: [{ database: 0, prefix: bytes(key), onlyUp: true }] };
  for (const shard of [0, 1]) {
    await during(cluster, submit(node.shards.handler(shard), { type: "adoptRules", database: null, list }));
    await during(cluster, submit(node.shards.handler(shard), { type: "settleWindows", database: null, version: 1 }));
  }
  const at = await add();
  await merge(1, 0);
  await add();
  await settle();
  expect(await restore({ at })).toMatchObject({ shards: [0, 1], next: 1_004 });
});

test("without the end of a source's log, only the moments before the takeover are lost", async () => {
  const { add, archive, merge, restore } = await start();
  const settle = archive(1);
  const at = await add();
  await merge(1, 0);
  await settle();
  await settle();
  expect(await restore()).toMatchObject({ shards: [0], next: 3 });
  await expect(restore({ at })).rejects.toThrow(/last changes of shard 1 before its merge are missing; restores to/);
});

test("if the lost end of a source's log has a split, the archive has a gap, and a standby needs a new copy", async () => {
  const { archive, follow, merge, restore, split } = await start();
  const [settle, standby] = [archive(1), await follow()];
  await split(1, 16_000);
  await merge(1, 0);
  await settle();
  await expect(restore()).rejects.toThrow("last changes of shard 1 before its merge are missing");
  await expect(standby.finish()).rejects.toMatchObject({ code: "NOT_FOUND" });
});

test("a standby answers no read from a frozen source, and can be promoted meanwhile", async () => {
  const { add, follow, freeze, restore } = await start();
  const standby = await follow();
  await add();
  await freeze(1, 0);
  await standby.finish();
  expect(await standby.read("readAfter")).toBe("!NOT_READY/definite");
  expect(await restore()).toMatchObject({ shards: [0, 1], next: 3 });
});

test("a standby that has missed the end of the source's log goes on with the target, also after a restart", async () => {
  const { add, follow, merge, restore } = await start();
  const standby = await follow();
  await add();
  await merge(1, 0);
  expect(await standby.read("read")).toBe("2");
  await standby.finish();
  await add();
  const restarted = await follow();
  expect(await restarted.read("readAfter")).toBe("2");
  await restarted.finish();
  expect(await restore()).toEqual({ shards: [0], isUndivided: false, next: 4 });
});

test("a standby follows a merge that the node at its endpoint has not heard of yet", async () => {
  const { add, follow, merge, source } = await start();
  const standby = await follow();
  vi.spyOn(source, "cluster").mockResolvedValue(await source.cluster());
  await add();
  await merge(1, 0);
  expect(await standby.read("read")).toBe("2");
});

test("a standby whose logs are all trimmed asks for a new copy, and does not wait for a takeover", async () => {
  const { cluster, follow, source } = await start();
  const { follower, onStopped } = await follow();
  const failing = (code: "NOT_FOUND" | "OVERLOADED") => () => {
    throw new QuipuError(code, "the log was trimmed");
  };
  vi.spyOn(source, "readApplied").mockImplementation(failing("NOT_FOUND"));
  vi.spyOn(source, "readLog").mockImplementation(failing("OVERLOADED"));
  follower.start();
  await cluster.run(1_000);
  expect(onStopped.mock.calls).toMatchObject([[{ code: "NOT_FOUND" }]]);
});

test("a recovery combines directories from before and after a merge", async () => {
  const { add, cluster, key, merge, node: first } = await start(3);
  await cluster.result(skipShardNumbers(first, 2_000_000_000));
  const copyOf = (node: number): Left => ({ disk: cluster.host(node).disk.crash("all") });
  const goOn = async (...sources: readonly Left[]) => {
    const [recovered, next] = [await recover(cluster, ...sources), new PlacedCluster(3, { shards: 2 })];
    await startRecovered(next, recovered);
    return [next.host(recovered.node).up.shards.map.shards, await count(next, key, recovered.node)];
  };
  await during(cluster, announceSplit(first, 0, first.shards.map.slotsOf(0)));
  await cluster.run(2_000);
  const old = copyOf(3);
  expect(await goOn(old)).toEqual([[0, 1, 2_000_000_000], 2]);
  cluster.crash(3);
  await cluster.run(3_000);
  await merge(1, 0);
  await add();
  expect(await goOn(old, copyOf(2))).toEqual([[0, 2_000_000_000], 3]);
});
