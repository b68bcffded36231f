/** An archive without a key beside encrypted backups. */
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { locationOf } from "@quipu/testkit/fixtures/real-ports";
import { noState } from "@quipu/testkit/fixtures/written-cluster";
import { expect, test } from "vitest";
import { ArchiveFiles, BackupFiles } from "../src/mod.ts";

const root = temporaryDirectory();

test("a running archive without a key stores nothing more once the location has an encrypted backup", async () => {
  const [plain, encrypted] = [locationOf(root), locationOf(root, Buffer.from("k".repeat(32)))];
  const sink = new ArchiveFiles({ ...plain, cluster: "7" }).sink(1);
  await sink.write(0, { after: 0, end: 1 }, [Buffer.from("x")]);
  await sink.reaches([{ shard: 0, position: 1, untilMs: 1 }]);
  const before = await plain.blobs.list("log/");
  await new BackupFiles(encrypted).create().finish({
    ...{ cluster: "7", cutMs: 1, map: { epoch: 1, ranges: [[0, 0, 16_383]] } },
    shards: [{ shard: 0, position: 1, ...noState }],
  });
  for (let round = 0; round < 2; round++)
    await expect(sink.write(0, { after: 1, end: 2 }, [Buffer.from("y")])).rejects.toThrow("add --archive-key-file");
  expect(await plain.blobs.list("log/")).toEqual(before);
  await new ArchiveFiles({ ...encrypted, cluster: "7" }).sink(1).write(0, { after: 1, end: 2 }, [Buffer.from("y")]);
});
