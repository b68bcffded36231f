/** The archive has every record, also if a shard moves to a node that begins with a snapshot. */
import { QuipuError } from "@quipu/core";
import { PlacedCell } from "@quipu/simulator/testing";
import { expect, test } from "vitest";
import { MemoryPlace, sourceOf } from "./memory-backup.ts";

async function archivedCell(initialEngine: string): Promise<[PlacedCell, MemoryPlace]> {
  const cell = new PlacedCell(3, { shards: 2, initialEngine, isArchived: () => true });
  await cell.startAll();
  const place = new MemoryPlace();
  for (const { number, up } of cell.hosts) sourceOf(cell, number, (shard) => up.leads(shard)).archive(place.of(number));
  await cell.place(1, [1]);
  await cell.untilMoved(1, [1]);
  return [cell, place];
}

function expectWhole(cell: PlacedCell, place: MemoryPlace, node: number): void {
  const end = cell.host(node).up.openShards?.of(1).machine.appliedLsn;
  expect(place.rangesOf(1)).toEqual([{ after: 0, end }]);
  expect(place.gaps).toBe(0);
  expect(place.failures.filter((error) => !(error instanceof QuipuError))).toEqual([]);
}

test.each(["raft", "multi-paxos"])("a shard on %s moves to a node that had no replica, twice", async (engine) => {
  const [cell, place] = await archivedCell(engine);
  for (const node of [2, 3]) {
    await cell.count(1, cell.keyOf(1));
    await cell.place(1, [node]);
    await cell.untilMoved(1, [node]);
    await cell.count(1, cell.keyOf(1));
  }
  await cell.run(11_000);
  expectWhole(cell, place, 3);
});

test("the old replica stays while the place is away", async () => {
  const [cell, place] = await archivedCell("raft");
  place.isAway = true;
  await cell.count(1, cell.keyOf(1));
  await cell.place(1, [2]);
  await cell.run(10_000);
  expect(cell.remains(1)).toEqual([1, 2]);
  place.isAway = false;
  await cell.untilMoved(1, [2]);
  await cell.run(6_000);
  expectWhole(cell, place, 2);
});

test("a move ends in spite of a place that stays away, and the gap is reported when it is back", async () => {
  const cell = new PlacedCell(2, { shards: 2, isArchived: () => true });
  await cell.startAll();
  const place = new MemoryPlace();
  const times = { intervalMs: 500, gapMs: 2_000, handOverMs: 2_000 };
  for (const { number, up } of cell.hosts) {
    sourceOf(cell, number, (shard) => up.leads(shard)).archive({ ...place.of(number), times });
  }
  await cell.place(1, [1]);
  await cell.untilMoved(1, [1]);
  place.isAway = true;
  await cell.count(1, cell.keyOf(1));
  await cell.place(1, [2]);
  await cell.untilMoved(1, [2]);
  place.isAway = false;
  await cell.until(() => place.gaps === 1);
  await cell.run(5_000);
  expect(place.gaps).toBe(1);
});
