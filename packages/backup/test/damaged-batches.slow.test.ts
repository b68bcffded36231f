/** The archive, a backup, a standby and an adoption meet a damaged batch in a datastore. */
import { expect, test } from "vitest";
import { NodeBackupSource } from "../src/mod.ts";
import { Site } from "./datastores.ts";
import { during } from "./memory-backup.ts";

/** Publishes no checkpoint unless it has to. */
const settings = { checkpoints: { intervalMs: 500 }, publisher: { logRecordsMin: 1_000_000 } };

/** Removes the last batch but one of the shard's log or of the metadata. Returns true once the log is trimmed past it. */
function removeBatch({ datastore }: Site, isOfMetadata = false): () => boolean {
  const [, log] = [...datastore.logs].find(([name]) => name.startsWith("metadata-") === isOfMetadata) ?? [];
  if (log === undefined) expect.unreachable();
  const number = log.head().nextBatch - 2;
  log.damage(number, undefined);
  return () => log.head().firstBatch > number;
}

test("an archive that lacks the damaged batch gets a new backup, and lets the log be trimmed", async () => {
  const site = new Site(3, { settings });
  await site.startArchiving(1);
  await site.addTo(1, "k", 3);
  await site.run(10_000);
  site.lose(1);
  await site.startEach(2);
  await site.addTo(2, "k", 3);
  const isTrimmed = removeBatch(site);
  await site.startArchiving(3);
  site.lose(2);
  await site.addTo(3, "k");
  await site.run(150_000);
  expect(isTrimmed()).toBe(true);
  site.allFine();
  site.lose(3);
  site.datastore = site.newDatastore();
  await site.restoreArchive();
  await site.startEach(1);
  expect(await site.addTo(1, "k")).toBe(8);
});

test("a backup is told to start again, and a standby to copy the state", async () => {
  const site = new Site(2, { settings });
  await site.startEach(1);
  await site.addTo(1, "k", 3);
  const after = site.host(1).up.machine.appliedLsn - 2;
  site.host(1).up.openShards?.keepLog(0, after, "backup");
  removeBatch(site);
  await site.run(1_500);
  await site.startEach(2);
  const { up } = site.host(2);
  const [shards, logOf] = [up.openShards ?? expect.unreachable(), (shard: number) => up.logOf(shard).log];
  const source = new NodeBackupSource({ cluster: "c", shards, logOf, leads: () => true, clock: site.clock });
  await expect(during(site, source.readLog(0, after, 0).next())).rejects.toThrow(
    /batch \d+: it is missing.*start it again/,
  );
  await expect(during(site, source.readApplied(0, after).next())).rejects.toMatchObject({ code: "NOT_FOUND" });
  site.allFine();
});

test.each([false, true])("without a good copy, an adoption fails and a restore helps (metadata: %s)", async (which) => {
  const site = new Site(2, { settings });
  await site.startArchiving(1);
  await site.addTo(1, "k", 3);
  await site.run(10_000);
  for (const key of ["one", "two"])
    await site.result(site.host(1).up.metadata?.compareAndSet(key, 0, Uint8Array.of(1)));
  site.lose(1);
  removeBatch(site, which);
  site.datastore = site.datastore.copy("a dump");
  await expect(site.adopt()).rejects.toThrow(/is damaged: .*batch \d+: it is missing.* restore a backup into an empty/);
  site.datastore = site.newDatastore();
  await site.restoreArchive();
  await site.startEach(2);
  expect(await site.addTo(2, "k")).toBe(4);
});
