/** Short requests that name large values many times must not make a node store or copy gigabytes. */
import { defaultLimits } from "@quipu/state";
import { expect, onTestFinished, test } from "vitest";
import { MemoryNode } from "./fuzz/memory-node.ts";
import { shown } from "./fuzz/reply.ts";
import { startMs } from "./fuzz/values.ts";

type Line = readonly string[];

const large = "x".repeat(defaultLimits.valueBytesMax);
const tooLarge = /^-ERR.*longer than the limit/;
const many = (count: number, lineOf: (index: number) => Line): Line[] =>
  Array.from({ length: count }, (_, index) => lineOf(index));
const multi = (...lines: readonly Line[]): Line[] => [["MULTI"], ...lines, ["Q.ONCE", "id", "EXEC"]];

/** Starts a node in which `keys` have large values. Of four shards, `a`, `b`, `c` and `d` are each on another. */
async function nodeWith(shards: number, keys: readonly string[]): Promise<MemoryNode> {
  const thrown: unknown[] = [];
  onTestFinished(() => expect(thrown).toEqual([]));
  const node = new MemoryNode({ shards, nowMs: startMs, requestBytesMax: 2_000_000, thrown, failpoint: undefined });
  await node.start();
  for (const key of keys) await node.send("admin", [["SET", key, large]]);
  return node;
}

async function lastReply(node: MemoryNode, lines: readonly Line[]): Promise<string> {
  return (await node.send("admin", lines))?.map(shown).at(-1) ?? "no reply";
}

test.each([1, 4])(
  "refused Q.CAS that each return a large value leave a state that can be stored: %i shards",
  async (shards) => {
    const node = await nodeWith(shards, ["a"]);
    await node.send("admin", multi(["INCR", "b"], ...many(1_100, () => ["Q.CAS", "a", "1", "2"])));
    await node.checkpoint();
    await node.start();
    expect(await lastReply(node, [["INCR", "b"]])).toBe("2");
  },
);

test.each([1, 4])("STRLEN does not carry the value, so its reply can be repeated: %i shards", async (shards) => {
  const node = await nodeWith(shards, ["a"]);
  const request = multi(["INCR", "b"], ...many(70, () => ["STRLEN", "a"]));
  const first = await node.send("admin", request);
  expect(JSON.stringify(first)).not.toMatch(/ERR/);
  await node.sleepUntil(node.nowMs + 1_000);
  expect(await node.send("admin", request)).toEqual(first);
});

test("the replies of all shards together are limited", async () => {
  const node = await nodeWith(4, ["a", "c"]);
  const reads = many(24, (index) => ["GET", index % 2 === 0 ? "a" : "c"]);
  expect(await lastReply(node, multi(["INCR", "b"], ...reads))).toMatch(tooLarge);
  expect(await lastReply(node, [["DEL", "a", "b", "c"]])).toBe("2");
});

test("a transaction over shards that would store too many large values is refused whole", async () => {
  const keys = many(17, (index) => [`{a}${index}`]).flat();
  const node = await nodeWith(4, keys);
  const request = multi(["INCR", "b"], ...keys.map((key) => ["EXPIRE", key, "100"]));
  expect(await lastReply(node, request)).toMatch(tooLarge);
  expect(await lastReply(node, [["TTL", "{a}0"]])).toBe("-1");
  expect(await lastReply(node, [["DEL", "b", ...keys]])).toBe("17");
});

test("a stale read over shards has the limit of one shard", async () => {
  const node = await nodeWith(4, ["a", "c"]);
  expect(
    await lastReply(node, [
      ["Q.READMODE", "STALE"],
      ["MGET", ...many(9, () => ["a", "c"]).flat()],
    ]),
  ).toMatch(tooLarge);
});

test("a release whose probe finds the reply full is not executed", async () => {
  const node = await nodeWith(4, ["a"]);
  // With this value, the reads leave ten bytes of the reply.
  await node.send("admin", [
    ["SET", "{a}rest", large.slice(170)],
    ["Q.HOLD", "{a}hold", "60000", "ADD", "{a}n", "1"],
  ]);
  const reads = [...many(15, () => ["GET", "a"]), ["GET", "{a}rest"]];
  await node.send("admin", [["MULTI"], ["INCR", "b"], ...reads, ["Q.RELEASE", "{a}hold"], ["EXEC"]]);
  expect(await lastReply(node, [["Q.RELEASE", "{a}hold"]])).toBe("1");
});

test("the keys of a hold have a limit together", async () => {
  const node = await nodeWith(1, []);
  const amounts = many(3, (index) => ["ADD", `${index}`.repeat(50_000), "1"]).flat();
  expect(await lastReply(node, [["Q.HOLD", "hold", "60000", ...amounts]])).toMatch(/at most 131072 bytes/);
});
