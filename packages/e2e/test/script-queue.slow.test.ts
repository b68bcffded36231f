/**
 * Long scripts go to the log one at a time, so that the commands of other clients wait for one of them, not for all.
 */
import { expect, test } from "vitest";
import { MemoryNode } from "./fuzz/memory-node.ts";
import type { Words } from "./fuzz/request.ts";

/** Takes 600,000 steps, and little time. */
const long = [
  "EVAL",
  "local s = ('x'):rep(1e6) for i = 1, 19 do s:len() end return redis.call('INCR', KEYS[1])",
  "1",
  "n",
];
const short = ["EVAL", "return redis.call('INCR', KEYS[1])", "1", "n"];
const times = (count: number, words: Words): Words[] => Array.from({ length: count }, () => words);

async function started(requestBytesMax = 20_000): Promise<MemoryNode> {
  const node = new MemoryNode({ shards: 1, nowMs: 1e12, requestBytesMax, thrown: [], failpoint: undefined });
  await node.start();
  return node;
}

/** Collects the amount that each further record adds to the key `n`. */
function additionsByRecord(node: MemoryNode): readonly number[] {
  const counts: number[] = [];
  const [machine] = node.machines;
  const key = Uint8Array.of(0x6e);
  let before = Number(machine?.lastChangeOf({ database: 0, key }).value);
  machine?.watch({
    wants: () => true,
    applied({ changes: [change] }) {
      counts.push(Number(change?.value) - before);
      before = Number(change?.value);
    },
  });
  return counts;
}

test("long scripts get a record each, also behind short ones that have opened the window", async () => {
  const node = await started();
  const counts = additionsByRecord(node);
  await node.send("admin", times(400, short));
  expect(Math.max(...counts)).toBe(32);
  const before = counts.length;
  const replies = await node.send("admin", [...times(8, long), ["GET", "n"]]);
  expect(counts.slice(before)).toEqual(times(8, long).map(() => 1));
  expect(replies?.length).toBe(9);
});

test("also if a short script turns long with a larger argument, and again after it was short once more", async () => {
  const node = await started();
  const counts = additionsByRecord(node);
  const text = "local s = ('x'):rep(ARGV[1]) for i = 1, 19 do s:len() end return redis.call('INCR', KEYS[1])";
  for (let round = 0; round < 2; round++) {
    const first = counts.length;
    for (let part = 0; part < 2; part++) {
      await node.send("admin", times(200, ["EVAL", text, "1", "n", "1"]));
      await node.sleepUntil(node.nowMs + 20);
    }
    expect(Math.max(...counts.slice(first))).toBeGreaterThan(8);
    const before = counts.length;
    await node.send("admin", times(4, ["EVAL", text, "1", "n", "1e6"]));
    expect(counts.slice(before)).toEqual([1, 1, 1, 1]);
  }
});

test("also if they come from several connections at once", async () => {
  const node = await started();
  const counts = additionsByRecord(node);
  await Promise.all((["admin", "visitor"] as const).map((client) => node.send(client, [long])));
  expect(counts).toEqual([1, 1]);
});

test("connections that are closed leave the line, so that one client cannot make it as long as it likes", async () => {
  const node = await started();
  const counts = additionsByRecord(node);
  await node.sendAndLeave(times(20, long));
  await node.send("admin", [long]);
  expect(counts).toEqual([1, 1]);
});

test("a connection never has several requests of thousands of keys in one record", async () => {
  const node = await started(600_000);
  const counts = additionsByRecord(node);
  const request = (value: number): Words => ["MSET", ...times(8_500, ["n", `${value}`]).flat()];
  await node.send("admin", [1, 2, 3, 4].map(request));
  expect(counts).toEqual([1, 1, 1, 1]);
});
