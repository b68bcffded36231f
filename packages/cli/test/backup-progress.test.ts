/** The backup commands show their progress in percent: as a bar on a terminal, and as lines in a log. */
import { createHash } from "node:crypto";
import path from "node:path";
import { type BackupSource, createBackup } from "@quipu/backup";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { add, chunksOf, printedBy, WrittenCluster, noState } from "@quipu/testkit/fixtures/written-cluster";
import { expect, test, vi } from "vitest";
import { CreateProgress } from "../src/commands/backup-progress.ts";
import { runVerify } from "../src/commands/run-backup.ts";
import { runRestore } from "../src/commands/run-restore.ts";

const root = temporaryDirectory();

/** A clock by which each update is late enough to be shown. */
function hastyClock(): () => number {
  let nowMs = 0;
  return () => (nowMs += 2_000);
}

const percentsIn = (text: string): readonly number[] => [...text.matchAll(/\((\d+)%\)/g)].map(([, n]) => Number(n));

/** Returns the progress output of a backup of two shards. Each sends a file of two chunks, and leaves out a known one. */
async function shownByCreate(isTTY: boolean, chunkBytes = 2 ** 20): Promise<string> {
  const chunk = new Uint8Array(chunkBytes);
  const file = {
    name: createHash("sha256").update(chunk).update(chunk).digest("hex"),
    bytes: 2 * chunkBytes,
    entries: 1,
  };
  const state = { ...noState, files: [{ ...file, name: "0".repeat(64) }, file], sent: [file] };
  const ranges = [0, 1].map((shard) => [shard, shard * 8_192, shard * 8_192 + 8_191] as const);
  const source: BackupSource = {
    cluster: () => Promise.resolve({ cluster: "7", map: { epoch: 1, ranges } }),
    openState: () =>
      Promise.resolve({
        position: 1,
        logTimeMs: 1,
        epoch: 1,
        ...state,
        chunks: chunksOf(chunk, chunk),
        releaseLog: () => undefined,
      }),
    readLog: () => chunksOf(),
  };
  let shown = "";
  const progress = new CreateProgress({ output: { isTTY, write: (text) => (shown += text) }, nowMs: hastyClock() });
  await createBackup(progress.counting(source), {
    reusable: () => Promise.resolve([]),
    write: async (_, chunks) => {
      for await (const each of chunks) expect(each).toBe(chunk);
    },
    finish: () => Promise.resolve(),
  });
  progress.finish();
  return shown;
}

test("create shows a bar over all shards on a terminal, and plain lines without one", async () => {
  const bar = await shownByCreate(true);
  expect(percentsIn(bar)).toEqual([25, 50, 75, 99, 100]);
  expect(bar).toMatch(/MiB stored \[#{14}\.{14}\] 2 \(50%\)/);
  expect(await shownByCreate(false)).toMatch(/^(MiB stored: \d+ \(\d+%\), 0\.5\/s\n){4}$/);
});

test("a tiny backup shows no bar", async () => {
  expect(await shownByCreate(true, 100)).toBe("");
});

test.each([
  ["verify", (from: string) => runVerify(undefined, { from, output: "json" })],
  ["restore", (from: string) => runRestore({ from, data: path.join(root, "data"), skip: 1, output: "json" })],
])("%s counts the backup and the archive", async (name, run) => {
  const from = path.join(root, name);
  const cluster = new WrittenCluster(from);
  cluster.apply(0, add("visits", 1));
  await cluster.backUp();
  for (const second of [1, 2, 3]) await cluster.archive(second, add("visits", 1));
  const clock = vi.spyOn(performance, "now").mockImplementation(hastyClock());
  const written = vi.spyOn(process.stderr, "write").mockReturnValue(true);
  try {
    await printedBy(() => run(from));
    const percents = percentsIn(written.mock.calls.join(""));
    expect(written.mock.calls.join("")).not.toMatch(/read: 0 | 0\/s/);
    // One part and three pieces.
    expect(new Set(percents).size).toBeGreaterThanOrEqual(4);
    expect(percents).toEqual(percents.toSorted((left, right) => left - right));
    expect(percents).toContain(99);
  } finally {
    clock.mockRestore();
    written.mockRestore();
  }
});
