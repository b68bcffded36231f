/** The room that a compaction asks for, and when it gets it. */
import { keySlot, slotCount, SlotSet } from "@quipu/routing";
import { CounterMachine, type MergeStep } from "@quipu/state";
import { bytesOf as bytesOfText } from "@quipu/state/testing";
import { expect, test, vi } from "vitest";
import { compactedBytesOf } from "../src/checkpoint/compaction-policy.ts";
import { bytesOf, entriesIn, StateStore } from "../src/mod.ts";
import { add, apply, disksIdle, newDisk, once, remove, requests, smallFiles, StoredShard } from "./stored-shard.ts";

const file = (entries: number, entryBytes: number) => ({ name: "", entries, bytes: entries * entryBytes });

test("new keys need room besides the old ones", () => {
  expect(compactedBytesOf([file(1000, 12), file(1000, 12)], 2000 * 69)).toBe(24_000);
});

test.each([
  { kind: "counters", diskBytes: 12, memoryBytes: 69 },
  { kind: "strings", diskBytes: 900, memoryBytes: 1100 },
])("deleted $kind need none, so that deleting frees a nearly full disk", ({ diskBytes, memoryBytes }) => {
  const bytes = compactedBytesOf([file(1000, diskBytes), file(900, 5)], 100 * memoryBytes);
  expect(bytes).toBeGreaterThanOrEqual(100 * diskBytes);
  expect(bytes).toBeLessThan(130 * diskBytes);
});

const keys = (name: string): readonly string[] => Array.from({ length: 100 }, (_, at) => `${name} ${100 + at}`);
const fileCount = async (shard: StoredShard): Promise<number> => (await shard.manifest()).files.length;

/** Two shards whose bases are due for a compaction that frees nothing, with room for `compactions` of them above the reserve. */
async function tight(compactions: number) {
  const room = { diskBytes: 1_000_000, freeDiskBytes: 50_000, spareBytes: 0 };
  const settings = { ...smallFiles, runBytes: 100_000 };
  const store = new StateStore(newDisk(), { settings, readRoom: () => Promise.resolve(room) });
  const [one, two] = [await StoredShard.load(store, 0), await StoredShard.load(store, 1)];
  for (const shard of [one, two]) for (const name of ["a", "b"]) await shard.write(keys(name).map(add));
  room.freeDiskBytes += compactions * bytesOf((await one.manifest()).files);
  return { room, one, two };
}

test("compactions that would take the reserve together run one after the other", async () => {
  const { one, two } = await tight(1.5);
  // The second shard tries while the first one writes.
  const write = one.store.write.bind(one.store);
  vi.spyOn(one.store, "write").mockImplementationOnce(async (...all) => {
    await disksIdle();
    await two.compact();
    return await write(...all);
  });
  await one.compact();
  await one.compactor.idle();
  expect([await fileCount(one), await fileCount(two)]).toEqual([1, 2]);
  expect(two.failures).toMatchObject([{ code: "DISK_FULL" }]);
  await two.compact();
  expect(await fileCount(two)).toBe(1);
});

test("small files are compacted while the base waits for room, and a compaction that frees space may use the reserve", async () => {
  const { one } = await tight(0.2);
  for (let count = 0; count < 4; count++) await one.write([add("a 100")]);
  await one.compact();
  expect(await fileCount(one)).toBe(3);
  await one.write(keys("a").map(remove));
  one.compactor.poll();
  await one.compactor.idle();
  expect(await fileCount(one)).toBe(1);
});

test("files of ended entries are deleted although no compaction fits", async () => {
  const { room, one } = await tight(0);
  room.freeDiskBytes = 0;
  for (const name of ["a", "b"]) await one.write(requests(name, 10, 1_000));
  await one.compact();
  expect((await one.manifest()).retained).toHaveLength(2);
  await one.write([], 10_000);
  await one.compact();
  expect((await one.manifest()).retained).toEqual([]);
});

test("a cancelled merge of shards gives back the room of the idempotency keys that it has copied, also on a full disk", async () => {
  const { room, one: target } = await tight(0);
  const slot = keySlot(bytesOfText("moving"));
  const sourceSlots = SlotSet.of([[slot, slot]]);
  const targetSlots = SlotSet.of([[0, slotCount - 1]]).without(sourceSlots);
  const merge = { id: 1, source: 1, sourceEpoch: 2, sourceSlots, target: 0, targetEpoch: 2, targetSlots, base: 0 };
  const take = (step: MergeStep): Promise<unknown> => target.write([{ type: "merge", merge, step }]);
  const retained = async (): Promise<number> => {
    await target.compact();
    return entriesIn((await target.manifest()).retained);
  };
  const source = new CounterMachine();
  apply(
    source,
    keys("id").map((id) => once(id, add("moving"))),
  );
  const all = source.beginExport(sourceSlots);
  while (!all.fill(100_000));
  const step = { attempt: 1, number: 1, timeMs: 0, isLast: false, mayRefuse: true, entries: all.take(100_000) };
  await take({ type: "begin", attempt: 1 });
  const own = await target.write(requests("own", 5));
  await take({ type: "import", ...all.origin, ...step });
  expect(await retained()).toBe(105);
  room.freeDiskBytes = 1_000;
  await take({ type: "cancel" });
  expect(await retained()).toBe(5);
  expect(await target.write(requests("own", 5))).toEqual(own);
});
