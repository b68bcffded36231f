/** `quipu restore` and `quipu backup verify` with the archive of another build of this version (docs/design/replays.md). */
import path from "node:path";
import { type Command, CounterMachine } from "@quipu/state";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { add, printedBy, secondMs, WrittenCluster } from "@quipu/testkit/fixtures/written-cluster";
import { expect, onTestFinished, test, vi } from "vitest";
import { runVerify } from "../src/commands/run-backup.ts";
import { runRestore } from "../src/commands/run-restore.ts";

const root = temporaryDirectory();
let directories = 0;
const diverged = { code: "STATE_DIVERGED", message: expect.stringContaining("--accept-divergence") as string };

/** A cluster with a backup of one key. Its build refuses a second key, which this one creates. */
async function otherBuild(...commands: readonly Command[]) {
  const from = path.join(root, String(++directories));
  const cluster = new WrittenCluster(from);
  cluster.machine = new CounterMachine({ keysMax: 1 });
  cluster.apply(0, ...commands, add("first", 1));
  await cluster.backUp();
  const restore = (options: Partial<Parameters<typeof runRestore>[0]> = {}): Promise<string> =>
    printedBy(() =>
      runRestore({ from, data: path.join(root, String(++directories)), skip: 100, output: "table", ...options }),
    );
  const verify = (): Promise<string> => printedBy(() => runVerify(undefined, { from, output: "table" }));
  return { cluster, restore, verify };
}

test.each(["confirmed", "unconfirmed"] as const)("the last piece differs from its %s hash", async (endHash) => {
  const { cluster, restore, verify } = await otherBuild();
  cluster.endHash = endHash;
  await cluster.archive(10, add("second", 1));
  await expect(verify()).rejects.toMatchObject(diverged);
  await expect(restore()).rejects.toMatchObject(diverged);
  expect(await restore({ acceptDivergence: true })).toMatch(/Restored 2 keys.*\nShard 0 replays to different results/);
});

test("changes just before the cut meet the next hash, and only they are replayed twice", async () => {
  const { cluster, restore } = await otherBuild();
  cluster.endHash = "none";
  await cluster.archive(10, add("first", 1));
  await cluster.archive(20, add("first", 1));
  cluster.endHash = "confirmed";
  await cluster.archive(21, add("first", 1));
  cluster.endHash = "none";
  await cluster.archive(22, add("second", 1));
  cluster.endHash = "confirmed";
  await cluster.archive(23);
  const applied = vi.spyOn(CounterMachine.prototype, "applyUntil");
  onTestFinished(() => applied.mockRestore());
  expect(await restore({ at: secondMs(20.5) })).not.toContain("checked");
  expect(applied.mock.calls.map(([position]) => position)).toEqual([2, 3, 4, 3, 4]);
  await expect(restore({ at: secondMs(22.5) })).rejects.toMatchObject(diverged);
});

test("a restore and a verification say so if no hash follows the last changes", async () => {
  const { cluster, restore, verify } = await otherBuild();
  cluster.endHash = "none";
  await cluster.archive(10, add("first", 1));
  await cluster.archive(12, add("first", 1));
  for (const text of [await restore(), await restore({ at: secondMs(11) }), await verify()])
    expect(text).toContain("The last changes of shard 0 are not checked");
});

test("with ONLYUP counters, a restore can go back to before a difference", async () => {
  const list = { version: 1, rules: [{ database: 0, prefix: Buffer.from("first"), onlyUp: true }] };
  const { cluster, restore } = await otherBuild({ type: "adoptRules", database: null, list });
  await cluster.archive(10, add("first", 1));
  await cluster.archive(20, add("second", 1));
  await cluster.archive(30, add("first", 5));
  expect(await restore({ at: secondMs(15) })).toMatch(/replays to different results.*higher --skip[^]*first +2 +107/);
});
