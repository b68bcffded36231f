/**
 * Tests how a restore reads an archive: overlapping pieces, gaps, and the moment up to which all shards are complete.
 */
import { randomBytes } from "node:crypto";
import path from "node:path";
import {
  ArchiveFiles,
  type ArchiveReach,
  type BackupDescription,
  ChunkBuilder,
  recordsOf,
  type StoredBackup,
} from "../src/mod.ts";
import { lsn } from "@quipu/core";
import type { BlobStore } from "@quipu/log";
import { isFullEffort } from "@quipu/processes/testing";
import { RecordBuilder } from "@quipu/state";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { noState } from "@quipu/testkit/fixtures/written-cluster";
import { expect, test } from "vitest";
import { DirectoryStore, locationOf } from "@quipu/testkit/fixtures/real-ports";

const root = temporaryDirectory();
const cutMs = Date.parse("2026-12-24T18:00:00Z");

const descriptionOf = (...positions: readonly number[]): BackupDescription => ({
  cluster: "7",
  cutMs,
  map: {
    epoch: 1,
    ranges: positions.map((_, shard) => [shard, shard, shard === positions.length - 1 ? 16_383 : shard]),
  },
  shards: positions.map((position, shard) => ({ shard, position, ...noState })),
});

async function* nothing(): AsyncGenerator<Uint8Array, void> {}

const backupOf = (...positions: readonly number[]): StoredBackup => ({
  description: descriptionOf(...positions),
  read: nothing,
});

/** An archive with these pieces of shard 0; the only record of each is its name. */
async function archive(
  name: string,
  pieces: readonly (readonly [after: number, end: number])[],
  reaches: readonly ArchiveReach[],
): Promise<ArchiveFiles> {
  const files = new ArchiveFiles({ ...locationOf(path.join(root, name)), cluster: "7" });
  for (const [after, end] of pieces) {
    const chunk = new ChunkBuilder();
    chunk.record(lsn(end), Buffer.from(`${after}-${end}`));
    await files.sink(1).write(0, { after, end }, [chunk.take()]);
  }
  await files.sink(1).reaches(reaches);
  return files;
}

async function logOf(backup: StoredBackup | undefined): Promise<string> {
  const names: string[] = [];
  for await (const chunk of backup?.read("shard-0/log-1") ?? nothing()) {
    for (const [, record] of recordsOf(chunk)) names.push(Buffer.from(record).toString());
  }
  return names.join(" ");
}

test("the fewest pieces that have everything after the backup are read", async () => {
  const pieces = [
    ...([
      [0, 5],
      [5, 9],
      [7, 30],
      [9, 12],
      [12, 20],
      [20, 33],
      [30, 40],
    ] as const),
  ];
  const files = await archive("overlap", pieces, [{ shard: 0, position: 40, untilMs: cutMs + 60_000 }]);
  const { later } = await files.since(backupOf(8), Infinity);
  expect(await logOf(later)).toBe("7-30 30-40");
  expect(later?.description.cutMs).toBe(cutMs + 60_000);
  expect((await files.since(backupOf(8), cutMs + 5_000)).later?.description.cutMs).toBe(cutMs + 5_000);
});

test("small pieces are asked for together, in order, large ones a few at a time", async () => {
  const contents = new Map<string, Uint8Array>();
  let [open, most] = [0, 0];
  const blobs: BlobStore = {
    put: (name, bytes) => Promise.resolve(void contents.set(name, bytes)),
    async get(name) {
      most = Math.max(most, ++open);
      await new Promise(setImmediate);
      open--;
      return contents.get(name);
    },
    remove: (name) => Promise.resolve(void contents.delete(name)),
    list: (prefix) => Promise.resolve([...contents.keys()].filter((name) => name.startsWith(prefix)).toSorted()),
  };
  const files = new ArchiveFiles({ ...locationOf(blobs), cluster: "7" });
  const read = async (shard: number, count: number, rest: Uint8Array): Promise<readonly number[]> => {
    for (let at = 0; at < count; at++) {
      await files.sink(1).write(shard, { after: at, end: at + 1 }, [Buffer.concat([Uint8Array.of(at), rest])]);
    }
    const found: number[] = [];
    for await (const chunk of files.logAfter(shard, 0)) found.push(chunk[0] ?? -1);
    return found;
  };
  expect(await read(0, 100, Buffer.alloc(0))).toEqual(Array.from({ length: 100 }, (_, at) => at));
  expect(most).toBe(48);
  if (!isFullEffort()) return;
  most = 0;
  // Random bytes cannot be compressed: 32 MiB hold seven of these.
  expect(await read(1, 10, randomBytes(4.5 * 1024 * 1024))).toEqual([0, 1, 2, 3, 4, 5, 6, 7, 8, 9]);
  expect(most).toBe(7);
});

test("nothing beyond a gap counts, nor what another shard may lack", async () => {
  const reach = { shard: 0, position: 40, untilMs: cutMs + 60_000 };
  const gap = await archive(
    "gap",
    [
      [5, 9],
      [11, 40],
    ],
    [reach],
  );
  expect(await gap.since(backupOf(8), Infinity)).toEqual({
    later: undefined,
    problems: ["the changes of shard 0 from position 10 to 11 are missing"],
    shards: new Set([0]),
  });
  const files = await archive("two", [[5, 40]], [reach, { shard: 1, position: 3, untilMs: cutMs + 20_000 }]);
  // A second less, because the clocks of two nodes may differ.
  expect((await files.since(backupOf(8, 3), Infinity)).later?.description.cutMs).toBe(cutMs + 19_000);
  // The node that led shard 1 has archived more than can be found.
  expect(await files.since(backupOf(8, 2), Infinity)).toEqual({
    later: undefined,
    problems: ["the changes of shard 1 at position 3 are missing"],
    shards: new Set([0, 1]),
  });
});

test("a node that leads a shard no more still says how far it has archived it, also after a restart", async () => {
  const files = await archive("handover", [[8, 40]], []);
  const reach = (shard: number, seconds: number): ArchiveReach => ({
    shard,
    position: shard === 0 ? 40 : 8,
    untilMs: cutMs + seconds * 1_000,
  });
  const latest = async (): Promise<unknown> => {
    const { later, problems } = await files.since(backupOf(8, 8), Infinity);
    return [problems, (later?.description.cutMs ?? cutMs) - cutMs];
  };
  const sink = files.sink(1);
  await sink.reaches([reach(0, 60), reach(1, 60)]);
  expect(await latest()).toEqual([[], 59_000]);
  await sink.reaches([reach(0, 65)]);
  expect(await latest()).toEqual([[], 59_000]);
  await files.sink(1).reaches([reach(0, 70)]);
  expect(await latest()).toEqual([[], 59_000]);
  // Until the new leader has stored something, nobody else knows.
  await files.sink(2).reaches([reach(1, 70)]);
  expect(await latest()).toEqual([[], 69_000]);
});

test("a shard of which no node says how far it is archived is a problem, and not the end of the archive", async () => {
  const unknown = (shard: number): string => `no node has recorded how far the archive of shard ${shard} is complete`;
  const silent = await archive("silent", [[8, 40]], []);
  expect((await silent.since(backupOf(8), Infinity)).problems).toEqual([unknown(0)]);
  // A backup from after the end of the archive needs nothing of it.
  expect((await silent.since(backupOf(40), Infinity)).problems).toEqual([]);
  const half = await archive("half", [[8, 40]], [{ shard: 0, position: 40, untilMs: cutMs + 60_000 }]);
  expect((await half.since(backupOf(8, 8), Infinity)).problems).toEqual([unknown(1)]);
});

test("records that the backup has itself do not move its cut, because they may be void", async () => {
  const builder = new RecordBuilder();
  builder.add(0, Buffer.from("k"), 0, 1, 1);
  const chunk = new ChunkBuilder();
  chunk.record(lsn(9), builder.finish({ node: 1, incarnation: 1, number: 31 }, cutMs + 2_000));
  const bytes = chunk.take();
  const files = await archive("bridged", [], []);
  await files.sink(1).write(0, { after: 8, end: 9 }, [bytes]);
  async function* read(name: string): AsyncGenerator<Uint8Array, void> {
    yield* name === "shard-0/log-0" ? [bytes] : nothing();
  }
  expect((await files.since({ ...backupOf(8), read }, Infinity)).later).toBeUndefined();
});

test("a split is read even if it holds the moment at the backup's cut, because a standby has to know both shards", async () => {
  const reaches = [
    { shard: 0, position: 40, untilMs: cutMs + 44, isPassed: true },
    { shard: 1, position: 2 ** 36, untilMs: cutMs, isPassed: true },
  ];
  const { later } = await (await archive("split-at-cut", [[8, 40]], reaches)).since(backupOf(8), Infinity);
  expect([later?.description.cutMs, await logOf(later)]).toEqual([cutMs, "8-40"]);
});

test("a directory that cannot be listed is an expected failure", async () => {
  const store = new DirectoryStore(root);
  const name = "x".repeat(300);
  await expect(store.list(`${name}/`)).rejects.toMatchObject({ code: "BACKUP_LOCATION_UNUSABLE" });
  await expect(store.get(name)).rejects.toMatchObject({ code: "BACKUP_LOCATION_UNUSABLE" });
});

test("pieces without encryption are read also if the backups have a key", async () => {
  await archive("plain", [[8, 40]], [{ shard: 0, position: 40, untilMs: cutMs + 60_000 }]);
  const key = Buffer.from("a key of more than thirty-two characters");
  const files = new ArchiveFiles({ ...locationOf(path.join(root, "plain"), key), cluster: "7" });
  expect(await logOf((await files.since(backupOf(8), Infinity)).later)).toBe("8-40");
  // A restore asks before it trusts them.
  expect(files.plainCount).toBe(1);
});

test("the archive ends before a split whose new shard has nothing there yet", async () => {
  const files = await archive("new-shard", [[8, 40]], [{ shard: 0, position: 40, untilMs: cutMs + 20_000 }]);
  const { later } = await files.since(backupOf(8), Infinity);
  expect(() => later?.requireArchived?.(1, cutMs + 15_000)).toThrow("no data for shard 1");
  expect(files.damageCount).toBe(1);
  const again = await files.since(backupOf(8), Infinity);
  expect([again.later?.description.cutMs, again.problems]).toEqual([cutMs + 14_999, []]);
});

test("clocks may differ also between shards that were split after the backup", async () => {
  const reaches = [0, 1].map((shard) => ({ shard, position: 40, untilMs: cutMs + 20_000 }));
  const files = await archive("split-margin", [[8, 40]], reaches);
  expect((await files.since(backupOf(8), Infinity)).later?.description.cutMs).toBe(cutMs + 19_000);
});

test("what a node has said under an earlier key matters only if the others know less", async () => {
  const location = { ...locationOf(path.join(root, "new key")), cluster: "7" };
  const withKey = (letter: string): ArchiveFiles =>
    new ArchiveFiles({ ...location, key: Buffer.from(letter.repeat(32)) });
  await withKey("a")
    .sink(1)
    .reaches([{ shard: 0, position: 5, untilMs: cutMs - 1 }]);
  const sink = withKey("b").sink(2);
  await sink.write(0, { after: 8, end: 20 }, []);
  await sink.reaches([{ shard: 0, position: 20, untilMs: cutMs + 5_000 }]);
  expect((await withKey("b").since(backupOf(8), Infinity)).problems).toEqual([]);
  await sink.write(0, { after: 20, end: 30 }, []);
  expect((await withKey("b").since(backupOf(8), Infinity)).problems).toEqual([expect.stringContaining("reach/1")]);
});

test("a shard that has not been archived for long is a problem, and not the end of the archive", async () => {
  const files = await archive(
    "behind",
    [[8, 40]],
    [
      { shard: 0, position: 40, untilMs: cutMs + 3_600_000 },
      { shard: 1, position: 8, untilMs: cutMs + 5_000 },
    ],
  );
  expect((await files.since(backupOf(8, 8), Infinity)).problems).toEqual([
    "the changes of shard 1 after 2026-12-24T18:00:04.000Z are missing; others are archived up to 2026-12-24T18:59:59.000Z",
  ]);
  expect((await files.since(backupOf(8, 8), cutMs + 4_000)).problems).toEqual([]);
});
