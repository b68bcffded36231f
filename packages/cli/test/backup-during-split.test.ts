/** `quipu backup create` while a shard is split. */
import { BackupFiles, type BackupSource } from "@quipu/backup";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { chunksOf, noState } from "@quipu/testkit/fixtures/written-cluster";
import { locationOf } from "quipudb/backup/location";
import { expect, test } from "vitest";
import { create } from "../src/commands/run-backup.ts";

const root = temporaryDirectory();

test("it waits for the split to end before it begins again", async () => {
  const map = { epoch: 1, ranges: [[0, 0, 16_383]] } as const;
  const splits = [{ shard: 0, child: 1, epoch: 2, leaving: [[8_192, 16_383]] }] as const;
  let [opened, looks] = [0, 0];
  let isSplitting = true;
  const source: BackupSource = {
    cluster: () => {
      // Two attempts without a wait ask twice between them. So the split ends only for a command that waits.
      if (++looks === 3) isSplitting = false;
      return Promise.resolve({ cluster: "7", map: isSplitting ? { ...map, nextShard: 2, splits } : map });
    },
    openState: () => {
      opened++;
      looks = 0;
      return Promise.resolve({
        position: 1,
        ...noState,
        sent: [],
        logTimeMs: 1,
        epoch: 1,
        chunks: chunksOf(),
        releaseLog: () => undefined,
      });
    },
    readLog: () => chunksOf(),
  };
  const files = new BackupFiles(locationOf(root));
  const { id } = await create(files, source);
  expect(await files.ids()).toEqual([id]);
  expect(opened).toBe(2);
});
