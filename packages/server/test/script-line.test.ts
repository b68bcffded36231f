/** Long scripts go to the log one after another, so that the commands of other clients wait for one of them, not for all. */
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

async function started(): Promise<MemoryNode> {
  const node = new MemoryNode({ shards: 1, nowMs: 1e12, requestBytesMax: 20_000, thrown: [], mutation: undefined });
  await node.start();
  return node;
}

/** The number of scripts in each record that has some from now on. */
function scriptsByRecord(node: MemoryNode): readonly number[] {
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
  const counts = scriptsByRecord(node);
  await node.send("admin", times(400, short));
  expect(Math.max(...counts)).toBe(64);
  const before = counts.length;
  const replies = await node.send("admin", [...times(8, long), ["GET", "n"]]);
  expect(counts.slice(before)).toEqual(times(8, long).map(() => 1));
  expect(replies?.length).toBe(9);
});

test("also if they come from several connections at once", async () => {
  const node = await started();
  const counts = scriptsByRecord(node);
  await Promise.all(
    (["admin", "visitor", "cluster-visitor"] as const).slice(0, 2).map((client) => node.send(client, [long])),
  );
  expect(counts).toEqual([1, 1]);
});
