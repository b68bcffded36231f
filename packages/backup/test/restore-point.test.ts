/** A node reads its cluster's latest restorable moment from the archive, whichever node has written it. */
import path from "node:path";
import { ArchiveFiles, BackupFiles, ChunkBuilder } from "../src/mod.ts";
import { lsn, QuipuError } from "@quipu/core";
import { ControllerMonitor } from "@quipu/shard";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { until } from "@quipu/testkit/fixtures/until";
import { noState } from "@quipu/testkit/fixtures/written-cluster";
import { expect, onTestFinished, test, vi } from "vitest";
import { DirectoryStore, locationOf } from "@quipu/testkit/fixtures/real-ports";
import { RestorePointWatch } from "../src/node/restore-point.ts";

const cutMs = Date.parse("2026-12-24T18:00:00Z");

test("the moment follows the archive, and stands still when a shard is not archived or the location is away", async () => {
  const location = locationOf(path.join(temporaryDirectory(), "location"));
  const backUp = (cluster: string, atMs: number): Promise<void> =>
    new BackupFiles(location).create(atMs).finish({
      ...{
        cluster,
        cutMs: atMs,
        map: {
          epoch: 1,
          ranges: [
            [0, 0, 8_191],
            [1, 8_192, 16_383],
          ],
        },
      },
      shards: [0, 1].map((shard) => ({ shard, position: 8, ...noState })),
    });
  const archive = async (shard: number, after: number, end: number, untilMs: number): Promise<void> => {
    const sink = new ArchiveFiles({ ...location, cluster: "7" }).sink(shard + 1);
    const chunk = new ChunkBuilder();
    chunk.record(lsn(end), Buffer.from("x"));
    await sink.write(shard, { after, end }, [chunk.take()]);
    await sink.reaches([{ shard, position: end, untilMs, isPassed: true }]);
  };
  let nowMs = 0;
  const timers: (() => void)[] = [];
  const setTimer = (delayMs: number, callback: () => void): (() => void) => {
    timers.push(() => {
      nowMs += delayMs;
      callback();
    });
    return () => undefined;
  };
  const readAgain = async (): Promise<void> => {
    timers.pop()?.();
    await until(() => timers.length > 0);
  };

  await backUp("8", cutMs + 500_000);
  const shards = [0, 1];
  const clock = { setTimer, monotonicMs: () => nowMs, wallMs: () => cutMs, endOfTurn: queueMicrotask };
  const watch = new RestorePointWatch({ ...location, clock }, { id: "7", shards: () => shards });
  onTestFinished(() => watch.close());
  await watch.first;
  expect(watch.point).toMatchObject({ restorableMs: undefined, problem: expect.stringContaining("no backup") });

  await backUp("7", cutMs);
  for (const shard of [0, 1]) await archive(shard, 8, 10, cutMs + 5_000);
  await readAgain();
  expect(watch.point).toEqual({ restorableMs: cutMs + 5_000, lastBackupMs: cutMs, problem: undefined });
  expect(watch.stalledMs).toBe(0);

  await archive(0, 10, 12, cutMs + 10_000);
  await readAgain();
  expect([watch.point?.restorableMs, watch.stalledMs]).toEqual([cutMs + 5_000, 5_000]);

  await archive(1, 10, 12, cutMs + 15_000);
  await readAgain();
  expect([watch.point?.restorableMs, watch.stalledMs]).toEqual([cutMs + 10_000, 0]);

  vi.spyOn(location.blobs, "list").mockRejectedValueOnce(new QuipuError("CONNECTION_LOST", "the store is away"));
  await readAgain();
  expect(watch).toMatchObject({ point: { restorableMs: cutMs + 10_000, problem: "the store is away" }, ageMs: 5_000 });

  // A restore would end before the split.
  shards.push(2);
  await archive(0, 12, 13, cutMs + 15_000);
  await readAgain();
  expect(watch.point).toMatchObject({ restorableMs: cutMs + 10_000, problem: expect.stringContaining("new shard 2") });

  // The moment advances, but a restore would refuse to go there without --at.
  await archive(2, 2 ** 36, 2 ** 36 + 1, cutMs + 15_000);
  await new ArchiveFiles({ ...location, cluster: "7" }).sink(9).write(0, { after: 20, end: 22 }, []);
  await readAgain();
  expect(watch.point).toMatchObject({
    restorableMs: cutMs + 15_000,
    problem: "the changes of shard 0 from position 14 to 20 are missing",
  });
  expect(watch.stalledMs).toBe(15_000);
});

test("one slow read does not stop the watch for long, but an archive that is always slow is read seldom", async () => {
  const blobs = new DirectoryStore(path.join(temporaryDirectory(), "location"));
  let [nowMs, readMs] = [0, 0];
  vi.spyOn(blobs, "list").mockImplementation(() => {
    nowMs += readMs;
    return Promise.reject(new QuipuError("CONNECTION_LOST", "the store is away"));
  });
  const pausesMs: number[] = [];
  let next = (): void => undefined;
  const setTimer = (delayMs: number, callback: () => void): (() => void) => {
    pausesMs.push(delayMs);
    next = callback;
    return () => undefined;
  };
  const clock = { setTimer, monotonicMs: () => nowMs, wallMs: () => cutMs, endOfTurn: queueMicrotask };
  const monitor = new ControllerMonitor(clock, () => undefined);
  const watch = new RestorePointWatch({ ...locationOf(blobs), clock }, { id: "7", shards: () => [0] }, monitor);
  onTestFinished(() => watch.close());
  await watch.first;
  for (readMs of [9_000, 0, 9_000, 9_000, 9_000, 9_000]) {
    const count = pausesMs.length;
    next();
    await until(() => pausesMs.length > count);
  }
  expect(pausesMs).toEqual([5_000, 10_000, 5_000, 10_000, 20_000, 40_000, 60_000]);
  expect(monitor.status).toMatchObject([{ name: "restore point", lastError: "the store is away", failures: 6 }]);
});
