/** The log of a shard that is on some nodes only moves to other engines, also if a node without a replica is asked. */
import { memoryEngine } from "@quipu/log";
import { PlacedCell } from "@quipu/simulator/testing";
import { expect, test } from "vitest";

test("any node begins a switch, and one with a replica completes it", async () => {
  const cell = new PlacedCell(4, { engines: { service: memoryEngine() } });
  await cell.startAll();
  const key = cell.keyOf(1);
  await cell.count(1, key);
  await cell.place(1, [1, 2, 3]);
  await cell.untilMoved(1, [1, 2, 3]);
  let counted = 1;
  for (const engine of ["multi-paxos", "service", "raft"]) {
    const { log } = cell.host(4).up.logOf(1);
    const before = log.chain().version;
    void log.reconfigure(engine);
    await cell.until(() => log.chain().version > before && log.chain().next === undefined);
    expect(log.chain().segments.at(-1)?.engine).toBe(engine);
    for (const node of [4, 1]) expect(await cell.count(node, key)).toBe(`1:${++counted}`);
  }
  expect(cell.serving(1)).toEqual([1, 2, 3]);
  cell.allFine();
});
