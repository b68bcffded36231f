/** Backup over HTTP and restore, with a node in this process. backup.deep.test.ts tests the commands themselves. */
import { rmSync } from "node:fs";
import path from "node:path";
import { BackupFiles, createBackup, restoreBackup, type RestoreReport } from "@quipu/backup";
import { NodeShards } from "@quipu/cluster";
import { takeDataDirectory, restoreBegun, restoreEnded } from "@quipu/platform/data-directory/data-directory";
import { CryptoRandom } from "@quipu/platform/ports/crypto-random";
import { nodePorts } from "@quipu/platform/ports/node-ports";
import { bytesOf, entriesIn } from "@quipu/store";
import { openNodeIn } from "@quipu/testkit/fixtures/opened-node";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { type Client, connect } from "quipudb-client";
import { openLocation, locationOf } from "quipudb/backup/location";
import { RemoteSource } from "quipudb/backup/remote-source";
import type { QuipuServer } from "quipudb/node/node";
import { expect, onTestFinished, test, vi } from "vitest";
import { parseMoment } from "../src/commands/moment.ts";
import { requireNoPlainArchive } from "../src/commands/run-backup.ts";

const root = temporaryDirectory();
const files = new BackupFiles(locationOf(path.join(root, "backups")));

async function restore(id: string, data: string): Promise<RestoreReport> {
  const directory = await takeDataDirectory(data);
  const { clock, openDisk } = nodePorts(() => undefined);
  try {
    restoreBegun(directory);
    const disk = openDisk(directory.path);
    const common = { disk, store: directory.store, clock, random: new CryptoRandom() };
    const report = await restoreBackup({ backup: await files.open(id), ...common, skip: 500, shardCount: 3 });
    restoreEnded(directory);
    return report;
  } finally {
    await directory.release();
  }
}

const url = ({ endpoints }: QuipuServer): string => `quipu://127.0.0.1:${endpoints.resp.port}`;

test("a server goes on from a backup, with more shards; retries count once, and invoice numbers jump ahead", async () => {
  const node = await openNodeIn(path.join(root, "first"));
  const client = await connect(url(node));
  for (let i = 0; i < 50; i++) await client.counter(`key ${i}`).set(BigInt(i));
  await client.setRule("invoice:", { onlyUp: true });
  await client.counter("invoice:2026").add(41n);
  const orders = Array.from({ length: 30 }, (_, i) => i);
  const order = (at: Client, i: number): Promise<bigint> =>
    at.counter(`key ${i}`).add(5n, { idempotencyKey: `order ${i}` });
  const replies = await Promise.all(orders.map((i) => order(client, i)));
  await Promise.all(orders.map((i) => client.counter(`key ${i}`).add(-5n)));
  const writer = files.create();
  const source = new RemoteSource([`http://127.0.0.1:${node.endpoints.http.port}`], {});
  const { shards } = await createBackup(source, writer);
  expect(entriesIn(shards.flatMap(({ retained }) => retained))).toBeGreaterThanOrEqual(orders.length);
  // The total of the progress bar.
  const { sent, chunks } = await source.openState(0, []);
  let received = 0;
  for await (const chunk of chunks) received += chunk.length;
  expect(received).toBe(bytesOf(sent));
  expect(entriesIn(sent)).toBeGreaterThanOrEqual(51);
  await client.close();
  await node.close();

  const data = path.join(root, "second");
  const report = await restore(writer.id, data);
  expect(report).toMatchObject({ shards: 3, keys: 51, skipped: [{ from: "41", to: "541" }] });
  const restored = await openNodeIn(data);
  const other = await connect(url(restored));
  expect(await Promise.all(orders.map((i) => order(other, i)))).toEqual(replies);
  for (let i = 0; i < 50; i++) expect(await other.counter(`key ${i}`).get()).toBe(BigInt(i));
  expect(await other.counter("invoice:2026").add(1n)).toBe(542n);
  await other.close();
  await restored.close();
});

test("a backup fails if its endpoint moves to another cluster meanwhile", async () => {
  const node = await openNodeIn(path.join(root, "moved"));
  onTestFinished(() => node.close());
  const source = new RemoteSource([`http://127.0.0.1:${node.endpoints.http.port}`], {});
  const ours = await source.cluster();
  vi.spyOn(source, "cluster")
    .mockResolvedValueOnce(ours)
    .mockResolvedValueOnce({ ...ours, cluster: "another" });
  await expect(createBackup(source, files.create())).rejects.toThrow("a different cluster");
});

test("a backup tells the node when it has read the log", async () => {
  const node = await openNodeIn(path.join(root, "told"));
  const keepLog = vi.spyOn(NodeShards.prototype, "keepLog");
  onTestFinished(() => keepLog.mockRestore());
  // The first call keeps the log while the state is pinned, and the second above that state.
  keepLog.mockReturnValueOnce(() => undefined);
  const released = new Promise<void>((resolve) => keepLog.mockReturnValueOnce(resolve));
  await createBackup(new RemoteSource([`http://127.0.0.1:${node.endpoints.http.port}`], {}), files.create());
  await expect(released).resolves.toBeUndefined();
  await node.close();
});

test("of two backups at one position, each releases only the log that is kept for itself", async () => {
  const node = await openNodeIn(path.join(root, "two"));
  const source = new RemoteSource([`http://127.0.0.1:${node.endpoints.http.port}`], {});
  const keepLog = vi.spyOn(NodeShards.prototype, "keepLog");
  onTestFinished(() => keepLog.mockRestore());
  const released = new Promise<string>((resolve) => {
    for (const name of ["first", "second"])
      keepLog.mockReturnValueOnce(() => undefined).mockReturnValueOnce(() => resolve(name));
  });
  const states = [await source.openState(0, []), await source.openState(0, [])] as const;
  states[1].releaseLog();
  expect(await released).toBe("second");
  for (const { chunks } of states) await chunks.return?.();
  await node.close();
});

test("no server starts on a directory whose restore was interrupted, until it is deleted and restored again", async () => {
  const node = await openNodeIn(path.join(root, "before the interruption"));
  await RawConnection.askOnce(node.endpoints.resp.port, "SET", "key", "5");
  const writer = files.create();
  await createBackup(new RemoteSource([`http://127.0.0.1:${node.endpoints.http.port}`], {}), writer);
  await node.close();
  const data = path.join(root, "interrupted");
  const directory = await takeDataDirectory(data);
  restoreBegun(directory);
  await directory.release();
  await expect(openNodeIn(data)).rejects.toThrow("was interrupted. Delete the directory, and run that command");
  rmSync(data, { recursive: true });
  await restore(writer.id, data);
  const restored = await openNodeIn(data);
  expect(await RawConnection.askOnce(restored.endpoints.resp.port, "INCR", "key")).toBe(6);
  await restored.close();
});

test.each(["s3:/bucket/prefix", "s3:bucket", "gs://bucket"])("%s is not taken for a directory", async (location) => {
  await expect(openLocation(location)).rejects.toThrow("s3://BUCKET/PREFIX");
});

test("a moment whose form leaves room for a guess is refused, and a day alone begins at local midnight", () => {
  for (const text of ["01.12.2026 18:00", "12/01/2026", "18", "backup 1", "2026-12-24 25:00"]) {
    expect(parseMoment(text), text).toBeNaN();
  }
  expect(parseMoment("2026-12-24")).toBe(new Date(2026, 11, 24).getTime());
  expect(parseMoment("2026-12-24 18:00")).toBe(new Date(2026, 11, 24, 18).getTime());
  expect(parseMoment("2026-12-24 18:00:01.500+01:00")).toBe(Date.UTC(2026, 11, 24, 17, 0, 1, 500));
});

test("a day that its month does not have is no moment", () => {
  expect(parseMoment("2026-02-29 10:00")).toBeNaN();
  expect(parseMoment("2028-02-29T10:00:00Z")).toBe(Date.UTC(2028, 1, 29, 10));
});

test("an encrypted backup is refused where the cluster archives without a key", async () => {
  const location = path.join(root, "plain archive");
  const node = await openNodeIn(path.join(root, "archiving"), { archive: { location, keyFile: undefined } });
  const endpoint = `http://127.0.0.1:${node.endpoints.http.port}`;
  await expect(requireNoPlainArchive(`${location}/`, endpoint)).rejects.toThrow("without encryption");
  await expect(requireNoPlainArchive(`${location} 2`, endpoint)).resolves.toBeUndefined();
  await node.close();
});
