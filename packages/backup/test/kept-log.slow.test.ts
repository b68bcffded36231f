/** A node keeps the log above a state until the backup has read it, or seems to have died. */
import { QuipuError, SeededRandom } from "@quipu/core";
import { TestCluster } from "@quipu/simulator/testing";
import { expect, test, vi } from "vitest";
import { createBackup } from "../src/source/create.ts";
import { LogSpool } from "../src/standby/log-spool.ts";
import { locationOn } from "@quipu/simulator";
import { backUp, during, MemoryBackup, sourceOf } from "./memory-backup.ts";

async function started(): Promise<TestCluster> {
  const cluster = new TestCluster(1);
  await cluster.startAll();
  await cluster.add(1, "k");
  return cluster;
}

/** Takes a whole state, as the buffers of a socket do, and returns its position. */
async function takeState(cluster: TestCluster): Promise<number> {
  const { chunks, position } = await during(cluster, sourceOf(cluster, 1).openState(0, []));
  await chunks.return?.();
  return position;
}

/** Writes a record and a checkpoint, and returns true if a backup can still read the log above `position`. */
async function survivesCheckpoint(cluster: TestCluster, position: number): Promise<boolean> {
  await cluster.add(1, "k");
  await during(cluster, cluster.host(1).up.checkpoint());
  try {
    await during(cluster, sourceOf(cluster, 1).readLog(0, position, 0).next());
    return true;
  } catch (error) {
    expect(String(error)).toContain("the log was trimmed");
    return false;
  }
}

test("the log is kept for 30 s after the state was sent", async () => {
  const cluster = await started();
  const position = await takeState(cluster);
  await cluster.run(25_000);
  expect(await survivesCheckpoint(cluster, position)).toBe(true);
  await cluster.run(6_000);
  expect(await survivesCheckpoint(cluster, position)).toBe(false);
});

test("a finished backup keeps no log", async () => {
  const cluster = await started();
  await backUp(cluster, 1);
  const position = cluster.host(1).up.machine.appliedLsn;
  expect(await survivesCheckpoint(cluster, position)).toBe(false);
});

test("the copy of a standby leaves the log to its spool, which asks for it later", async () => {
  const cluster = await started();
  const [source, copy] = [sourceOf(cluster, 1), new MemoryBackup()];
  const spool = new LogSpool(
    locationOn(new Map(), { clock: cluster.clock, random: new SeededRandom(1) }),
    () => source,
  );
  const { shards } = await during(cluster, createBackup(spool.forCopy(source), copy));
  expect(await survivesCheckpoint(cluster, shards[0]?.position ?? 0)).toBe(true);
  spool.close();
});

test("a spool asks again after one node has trimmed the log, because another one may keep it", async () => {
  const cluster = await started();
  const source = sourceOf(cluster, 1);
  const position = cluster.host(1).up.machine.appliedLsn;
  await cluster.add(1, "k");
  vi.spyOn(source, "readApplied").mockImplementationOnce(() => {
    throw new QuipuError("NOT_FOUND", "the log starts later");
  });
  const location = locationOn(new Map(), { clock: cluster.clock, random: new SeededRandom(1) });
  const spool = new LogSpool(location, () => source);
  spool.collect("7", 0, position);
  await cluster.run(2_000);
  expect(await location.blobs.list("spool/")).not.toEqual([]);
  spool.close();
});

test.each(["STATE_DIVERGED", "DISK_FULL"] as const)(
  "a state that fails with %s may be asked for again",
  async (code) => {
    const cluster = await started();
    const { checkpointer } = cluster.host(1).up.shards.of(0).parts;
    vi.spyOn(checkpointer as NonNullable<typeof checkpointer>, "pinState").mockRejectedValueOnce(
      new QuipuError(code, "no"),
    );
    await expect(takeState(cluster)).rejects.toMatchObject({ code: "OVERLOADED" });
    expect(await takeState(cluster)).toBeGreaterThan(0);
  },
);
