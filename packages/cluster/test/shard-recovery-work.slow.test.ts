/** A shard is recovered although it has lost its majority in the middle of a split or a merge. */
import { keySlot, SlotSet } from "@quipu/routing";
import { announceSplit, type OperatedCluster } from "@quipu/simulator/testing";
import { expect, test } from "vitest";
import { requestMerge } from "../src/admin/merge-shards.ts";
import { bytesOf } from "./counting.ts";
import { askToRecover, fiveNodes, lose, recover, write } from "./lost-shards.ts";

/** Counts two keys of shard 1, and returns them with the slot of the second one. */
async function twoKeys(cluster: OperatedCluster): Promise<{ keys: readonly string[]; leaving: SlotSet }> {
  const [stays, leaves] = [cluster.keyOf(1, "stays"), cluster.keyOf(1, "leaves")];
  for (const key of [stays, leaves]) expect(await cluster.count(1, key)).toBe("1:1");
  await cluster.run(100);
  return { keys: [stays, leaves], leaving: SlotSet.of([[keySlot(bytesOf(leaves)), keySlot(bytesOf(leaves))]]) };
}

async function untilShards(cluster: OperatedCluster, shards: string): Promise<void> {
  await cluster.until(() => [1, 2, 3].every((node) => cluster.host(node).up.shards.map.shards.join() === shards));
}

async function countAll(cluster: OperatedCluster, keys: readonly string[]): Promise<readonly string[]> {
  const replies = [];
  for (const key of keys) replies.push(await cluster.count(1, key));
  return replies;
}

test("a split that is only requested is cancelled", async () => {
  const cluster = await fiveNodes();
  const { keys, leaving } = await twoKeys(cluster);
  await lose(cluster, 4, 5);
  await cluster.result(
    cluster.host(1).up.topology?.change({ type: "requestSplit", shard: 1, leaving, isPlanned: false }),
  );
  expect(await askToRecover(cluster, 1, false)).toContain("Its split is canceled");
  await recover(cluster);
  await cluster.run(2_000);
  await untilShards(cluster, "0,1");
  expect(await countAll(cluster, keys)).toEqual(["1:2", "1:2"]);
});

test.each(["the child has no log", "the survivor has missed the split", "the survivor has applied it"])(
  "an announced split is completed if %s",
  async (moment) => {
    const cluster = await fiveNodes();
    const { keys, leaving } = await twoKeys(cluster);
    if (moment === "the child has no log") await lose(cluster, 4, 5);
    if (moment === "the survivor has missed the split") cluster.holdFrames({ log: 1, to: 3, from: [4, 5] });
    await cluster.result(announceSplit(cluster.host(1).up, 1, leaving));
    if (moment !== "the child has no log") {
      await cluster.until(() => cluster.host(4).up.logOf(2).segment !== undefined);
      cluster.holdFrames({ log: "metadata", from: [4, 5], type: "forward" });
      await cluster.until(() => cluster.serving(2).includes(4));
      if (moment === "the survivor has applied it")
        await write(cluster, 4, 2, { type: "add", database: 0, key: bytesOf(keys[1] as string), delta: 1 });
      await cluster.run(100);
      await lose(cluster, 4, 5);
    }
    expect(cluster.host(1).up.topology?.map?.splitOf(1)).toBeDefined();
    expect(await askToRecover(cluster, 1, false)).toContain("The same applies to shard 2");
    await recover(cluster);
    await untilShards(cluster, "0,1,2");
    await cluster.untilMoved(2, [3]);
    expect(await countAll(cluster, keys)).toEqual(["1:2", moment === "the survivor has applied it" ? "1:3" : "1:2"]);
  },
);

test("a child that is only in the survivor's copy of its parent is recovered with that", async () => {
  const cluster = await fiveNodes();
  const { keys, leaving } = await twoKeys(cluster);
  cluster.holdFrames({ log: 1, to: 3, from: [4, 5] });
  await cluster.result(announceSplit(cluster.host(1).up, 1, leaving));
  await cluster.until(() => cluster.host(1).up.shards.map.shards.includes(2));
  expect(await cluster.count(1, keys[1] as string)).toBe("1:2");
  await lose(cluster, 4, 5);
  expect(await askToRecover(cluster, 2, true)).toContain(
    "no running node has a copy of shard 2. Recover shard 1 first",
  );
  await recover(cluster);
  await untilShards(cluster, "0,1,2");
  await cluster.untilMoved(2, [3]);
  expect(await countAll(cluster, keys)).toEqual(["1:2", "1:2"]);
});

test.each([
  ["source", "copying", "0,1,2"],
  ["target", "copying", "0,1,2"],
  ["source", "certain", "0,2"],
  ["target", "certain", "0,1"],
])("the %s of a merge that is %s is recovered", async (role, phase, shards) => {
  const cluster = await fiveNodes({ shards: 3 });
  await cluster.place(2, [1, 2, 3]);
  await cluster.untilMoved(2, [1, 2, 3]);
  const keys = [cluster.keyOf(1), cluster.keyOf(2)];
  expect(await countAll(cluster, keys)).toEqual(["1:1", "1:1"]);
  const { up } = cluster.host(1);
  const [source, target] = role === "source" ? [1, 2] : [2, 1];
  const merge = await cluster.result(requestMerge(up, source, target));
  await lose(cluster, 4, 5);
  if (phase === "certain") await cluster.result(up.topology?.change({ type: "commitMerge", id: merge?.id ?? 0 }));
  expect(await askToRecover(cluster, 1, false)).toContain(
    `It ${phase === "certain" ? "completes" : "cancels"} the merge`,
  );
  expect(await askToRecover(cluster, 1, true)).toContain("was recovered");
  if (role === "source" && phase === "certain") expect(cluster.placement(1).recoveredAt).toBeLessThan(merge?.base ?? 0);
  await cluster.until(() => up.topology?.map?.merges.length === 0);
  await untilShards(cluster, shards);
  expect(await countAll(cluster, keys)).toEqual(["1:2", "1:2"]);
});

test("a copy that lacks a finished merge is refused, and both shards' keys return with the other nodes", async () => {
  const cluster = await fiveNodes({ shards: 3 });
  const { up } = cluster.host(1);
  const keys = [cluster.keyOf(1), cluster.keyOf(2)];
  expect(await countAll(cluster, keys)).toEqual(["1:1", "1:1"]);
  const held = cluster.holdFrames({ log: 1, to: 3 });
  await cluster.result(requestMerge(up, 2, 1));
  await cluster.until(() => up.topology?.map?.hasEnded(2) === true);
  await lose(cluster, 4, 5);
  held.drop();
  expect(await askToRecover(cluster, 1, true)).toMatch(
    /ends before another shard was merged into it.*Start n4, n5 if .*restore a backup/,
  );
  await cluster.result(Promise.all([4, 5].map((node) => cluster.start(node))));
  await cluster.until(() => cluster.serving(1).length === 3);
  expect(await countAll(cluster, keys)).toEqual(["1:2", "1:2"]);
});
