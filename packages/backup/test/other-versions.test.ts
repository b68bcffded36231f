/** Copies of a log end with a hash, and whatever replays them notices other numbers (docs/design/replays.md). */
import { version as ownVersion } from "@quipu/core";
import { TestCluster } from "@quipu/simulator/testing";
import { readRecordId } from "@quipu/state";
import { expect, test } from "vitest";
import { type Chunks, recordsOf } from "../src/format/backup.ts";
import { type StoredBackup } from "../src/mod.ts";
import { restoreMachines } from "../src/restore/restored-machine.ts";
import { backUp, during, MemoryLocation, sourceOf } from "./memory-backup.ts";

/** A single server of an earlier version. With `keysMax` 1, it refuses a key that this version would create. */
async function earlierServer(keysMax: number, version: string = "0.0.1"): Promise<TestCluster> {
  const cluster = new TestCluster(1, { initialEngine: "local", settings: { machine: { version, keysMax } } });
  cluster.isAlone = true;
  await cluster.startAll();
  await cluster.add(1, "first");
  return cluster;
}

/** A backup whose cut comes after the second key, and before the next hash. */
async function backupOf(cluster: TestCluster): Promise<StoredBackup> {
  const backup = await backUp(cluster, 1);
  const { machine } = cluster.host(1).up;
  await cluster.add(1, "second");
  const [cutMs, after] = [machine.logTimeMs, backup.description.shards[0]?.position ?? 0];
  await during(cluster, backup.write("shard-0/log-0", sourceOf(cluster, 1).readLog(0, after, cutMs)));
  return { description: { ...backup.description, cutMs }, read: (name) => backup.read(name) };
}

async function restore(backup: StoredBackup): Promise<void> {
  for await (const { shard } of restoreMachines({ backup, initialMember: 9, ageMs: 0, skip: 0 })) expect(shard).toBe(0);
}

test.each(["0.0.1", ownVersion])(
  "a restore accepts a build of %s only if it computed the same numbers",
  async (version) => {
    await restore(await backupOf(await earlierServer(100, version)));
    await expect(restore(await backupOf(await earlierServer(1, version)))).rejects.toMatchObject({
      code: "STATE_DIVERGED",
      message: expect.stringContaining(`Quipu ${version} had`) as string,
    });
  },
);

async function endHashOf(chunks: Chunks | readonly Uint8Array[]): Promise<unknown> {
  let last: Uint8Array = new Uint8Array();
  for await (const chunk of chunks) for (const [, record] of recordsOf(chunk)) last = record;
  return readRecordId(last)?.endHash;
}

test("the piece that a stopping server archives, and the reply to a standby, end with the hash of the state", async () => {
  const cluster = await earlierServer(100);
  const [source, location, written] = [sourceOf(cluster, 1), new MemoryLocation().of(1), Array<Uint8Array>()];
  const write = (_: number, __: unknown, chunks: readonly Uint8Array[]): Promise<void> =>
    Promise.resolve(void written.push(...chunks));
  const archiver = source.archive({ ...location, sink: { ...location.sink, write } });
  await cluster.add(1, "second");
  await during(cluster, archiver.close());
  const { machine } = cluster.host(1).up;
  const expected = { position: machine.appliedLsn, hash: machine.stateHash(), version: "0.0.1", isConfirmed: true };
  expect(await endHashOf(written)).toEqual(expected);
  expect(await during(cluster, endHashOf(source.readApplied(0, 0)))).toEqual(expected);
});

test("in a cluster, such a hash is confirmed only when a majority has reported it", async () => {
  const cluster = new TestCluster(3);
  await cluster.startAll();
  await cluster.add(1, "first");
  const endHash = (): Promise<unknown> => during(cluster, endHashOf(sourceOf(cluster, 1).readApplied(0, 0)));
  expect(await endHash()).toMatchObject({ isConfirmed: false });
  await cluster.run(3_000);
  expect(await endHash()).toMatchObject({ isConfirmed: true });
});
