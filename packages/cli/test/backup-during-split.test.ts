/** `quipu backup create` while a shard is split, or the cluster is busy. */
import { BackupFiles, type BackupSource } from "@quipu/backup";
import { QuipuError } from "@quipu/core";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { chunksOf, noState } from "@quipu/testkit/fixtures/written-cluster";
import { locationOf } from "quipudb/backup/location";
import { expect, test } from "vitest";
import { create } from "../src/commands/run-backup.ts";

const map = { epoch: 1, ranges: [[0, 0, 16_383]] } as const;
const openState: BackupSource["openState"] = () =>
  Promise.resolve({
    position: 1,
    ...noState,
    sent: [],
    logTimeMs: 1,
    epoch: 1,
    chunks: chunksOf(),
    releaseLog: () => undefined,
  });

test("it waits for the split to end before it begins again", async () => {
  const splits = [{ shard: 0, child: 1, epoch: 2, leaving: [[8_192, 16_383]] }] as const;
  let [opened, looks] = [0, 0];
  let isSplitting = true;
  const source: BackupSource = {
    cluster: () => {
      // Two attempts without a wait ask twice between them. So the split ends only for a command that waits.
      if (++looks === 3) isSplitting = false;
      return Promise.resolve({ cluster: "7", map: isSplitting ? { ...map, nextShard: 2, splits } : map });
    },
    openState: (...args) => {
      opened++;
      looks = 0;
      return openState(...args);
    },
    readLog: () => chunksOf(),
  };
  const files = new BackupFiles(locationOf(temporaryDirectory()));
  const { id } = await create(files, source);
  expect(await files.ids()).toEqual([id]);
  expect(opened).toBe(2);
});

test("it asks a busy cluster again, also if the check for splits fails", async () => {
  const busy = new QuipuError("OVERLOADED", "the shard has no leader; retry");
  let [opened, looks] = [0, 0];
  const source: BackupSource = {
    cluster: () => (++looks === 2 ? Promise.reject(busy) : Promise.resolve({ cluster: "7", map })),
    openState: (...args) => (++opened <= 3 ? Promise.reject(busy) : openState(...args)),
    readLog: () => chunksOf(),
  };
  const files = new BackupFiles(locationOf(temporaryDirectory()));
  const { id } = await create(files, source);
  expect(await files.ids()).toEqual([id]);
});
