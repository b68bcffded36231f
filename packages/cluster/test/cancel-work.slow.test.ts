/** Operators cancel a move, a split or a merge before its point of no return, and not afterwards. */
import { lsn } from "@quipu/core";
import { SlotSet } from "@quipu/routing";
import { announceSplit, type OperatedCluster } from "@quipu/simulator/testing";
import { describe, expect, test, vi } from "vitest";
import { count, move, started } from "./operators.ts";

const cancel = (cluster: OperatedCluster, shard = 1): Promise<string | undefined> =>
  cluster.operate(1, { type: "cancelShardWork", shard });

describe.each(["raft", "multi-paxos"])("a move (%s)", (initialEngine) => {
  test.each([
    ["all nodes", undefined],
    ["the listed nodes", [2, 3]],
  ])("returns to %s", async (_, before) => {
    const cluster = await started({ nodes: 4, initialEngine });
    if (before !== undefined) await move(cluster, before);
    // Whichever node leads, it lacks the report of a new replica.
    const held = [1, 4].map((from) => cluster.holdFrames({ from, type: "stored" }));
    await cluster.run(6_000);
    const moved = cluster.request(1, { type: "moveShard", shard: 1, to: ["n1", "n4"] });
    await cluster.run(2_000);
    expect(await cancel(cluster)).toContain("the move of shard 1 was canceled");
    expect(await cluster.result(moved)).toContain("an operator canceled its move");
    for (const frames of held) frames.release();
    await cluster.untilMoved(1, before ?? [1, 2, 3, 4]);
    expect([await count(cluster, 4), await count(cluster, 2)]).toEqual(["1:2", "1:3"]);
    expect(await cancel(cluster)).toContain("is not being split, merged or moved");
  });
});

test("a move is not cancelled once the old nodes are giving up their replicas", async () => {
  const cluster = await started({ nodes: 3 });
  cluster.holdFrames({ from: 3, log: "metadata" });
  await cluster.place(1, [2, 1]);
  await cluster.until(() => cluster.placement(1).phase === "releasing");
  expect(await cancel(cluster)).toContain("too late");
});

test("a split is cancelled while its data is copied, and the copy is dropped", async () => {
  const cluster = await started({ nodes: 3 });
  const machines = [1, 2, 3].map((number) => cluster.host(number).up.openShards?.of(1).machine ?? expect.fail());
  const copying = machines.map((machine) => vi.spyOn(machine, "prepareSplit").mockReturnValue(true));
  const dropping = machines.map((machine) => vi.spyOn(machine, "abandonSplit"));
  const split = cluster.request(1, { type: "splitShard", shard: 1, slots: null });
  await cluster.run(1_000);
  expect(await cancel(cluster)).toContain("the split of shard 1 was canceled");
  expect(await cluster.result(split)).toBe("ABORTED: the split was canceled, and nothing was changed");
  await cluster.until(() => dropping.every(({ mock }) => mock.calls.length === 1));
  for (const slow of copying) slow.mockRestore();
  expect(await cluster.operate(1, { type: "splitShard", shard: 1, slots: null })).toContain("shard 2 was created");
  await cluster.result(announceSplit(cluster.host(1).up, 0, SlotSet.of([[0, 0]])));
  expect(await cancel(cluster, 0)).toContain("too late");
});

test("a merge is cancelled while it copies, and can begin again", async () => {
  const cluster = await started({ nodes: 3 });
  const merge = { type: "mergeShards", shard: 1, into: 0 } as const;
  const jump = cluster.holdFrames({ type: "groupMade" });
  const merged = cluster.request(1, merge);
  await cluster.until(() => jump.messages.length > 0);
  expect(await cancel(cluster, 0)).toContain("the merge of shard 1 into shard 0 was canceled");
  jump.release();
  expect(await cluster.result(merged)).toContain("an operator canceled it");
  expect(await count(cluster, 2)).toBe("1:2");
  expect(await cluster.operate(1, merge)).toContain("which no longer exists");
});

test("the log of a target does not jump after its merge is gone, because it may be the source of the next one", async () => {
  const cluster = await started({ nodes: 3 });
  const { log, segment } = cluster.host(1).up.logOf(1);
  await cluster.result(log.reconfigure("raft", segment, lsn(2 ** 36 + 2)));
  await cluster.run(1_000);
  expect(log.chain().segments.map(({ jumpsTo }) => jumpsTo)).toEqual([undefined]);
});

test("a shard is split after its log has jumped for a cancelled merge, even if no record has followed the jump", async () => {
  const cluster = await started({ nodes: 3 });
  await cluster.elect(1, 1);
  const { up } = cluster.host(1);
  const [topology, { log, segment }] = [up.topology ?? expect.fail(), up.logOf(1)];
  const [reconfigure, change] = [log.reconfigure.bind(log), topology.change.bind(topology)];
  const base = 2 ** 37 + 2;
  // The jump is so late that only the end of the merge follows it.
  vi.spyOn(log, "reconfigure").mockImplementation(() => Promise.resolve(log.chain()));
  vi.spyOn(topology, "change").mockImplementation(async (next) => {
    if (next.type === "dropMerge") await reconfigure("raft", segment, lsn(base));
    return await change(next);
  });
  expect(await cluster.operate(1, { type: "splitShard", shard: 0, slots: null })).toContain("shard 2 was created");
  const lastMergeId = topology.map?.lastMergeId ?? 0;
  await cluster.result(change({ type: "announceMerge", source: 2, target: 1, base, lastMergeId }));
  expect(await cancel(cluster)).toContain("was canceled");
  await cluster.until(() => topology.map?.merges.length === 0);
  expect(await cluster.operate(1, { type: "splitShard", shard: 1, slots: null })).toContain("shard 3 was created");
});
