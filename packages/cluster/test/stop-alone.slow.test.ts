/** A graceful stop ends within seconds, whatever the other nodes do, also if no node answers. */
import { RecordingCaller } from "@quipu/shard/testing";
import { TestCell } from "@quipu/simulator/testing";
import { expect, test } from "vitest";

/** Requests in progress have 5 s; the rest is for this node's own disk. */
const stopMsMax = 7_000;

const settings = {
  wal: { segmentBytes: 512 * 1024, frameBytesMax: 64 * 1024, groupsMax: 24 },
  checkpoints: { intervalMs: 300 },
  raft: { followerPinBytesMax: 0 },
};

async function stopMs(cell: TestCell, number: number): Promise<number> {
  const startMs = cell.clock.monotonicMs();
  await cell.stop(number);
  return cell.clock.monotonicMs() - startMs;
}

function write(cell: TestCell, number: number, shard: number): void {
  const bytes = new TextEncoder().encode("a");
  cell
    .host(number)
    .up.shards.door(shard)
    .submit(new RecordingCaller(), 1, { type: "add", database: 0, bytes, start: 0, end: bytes.length, delta: 1 });
}

for (const initialEngine of ["raft", "multi-paxos"]) {
  for (const aloneMs of [0, 300, 2_000, 12_000]) {
    test(`${initialEngine}: alone for ${aloneMs} ms, with changes under way`, async () => {
      const cell = new TestCell(3, { shards: 2, settings, initialEngine });
      await cell.startAll();
      for (const shard of [0, 1]) write(cell, 1, shard);
      await cell.run(500);
      cell.passes = (from, to) => from !== 1 && to !== 1;
      for (const shard of [0, 1]) write(cell, 1, shard);
      await cell.run(aloneMs);
      for (const shard of [0, 1]) write(cell, 1, shard);
      expect(await stopMs(cell, 1)).toBeLessThan(stopMsMax);
    });
  }
}

test("alone during an engine switch", async () => {
  const cell = new TestCell(3, { settings });
  await cell.startAll();
  for (const afterMs of [0, 2, 5, 10, 20, 40]) {
    const { log } = cell.host(1).up;
    cell.passes = () => true;
    await cell.run(1_000);
    log.reconfigure("multi-paxos").catch(() => undefined);
    await cell.run(afterMs);
    cell.passes = (from, to) => from !== 1 && to !== 1;
    await cell.run(1_000);
    expect(await stopMs(cell, 1), `cut off after ${afterMs} ms`).toBeLessThan(stopMsMax);
    cell.passes = () => true;
    void cell.start(1);
    await cell.until(() => cell.host(1).node?.isServing === true);
  }
});

test("during its start, before it has reached another node; and while the node from which it fetches its state stops answering", async () => {
  const cell = new TestCell(3, { shards: 2, settings });
  await cell.startAll();
  cell.crash(1);
  cell.passes = (from, to) => from !== 1 && to !== 1;
  for (let i = 0; i < 30; i++) {
    write(cell, 2, i % 2);
    await cell.run(100);
  }
  void cell.start(1);
  await cell.run(3_000);
  expect(cell.host(1).up.isServing).toBe(false);
  expect(await stopMs(cell, 1)).toBeLessThan(stopMsMax);
  let chunks = 0;
  cell.passes = (from, to, frame) => {
    if (from !== 1 && to !== 1) return true;
    if (frame[26] === 39) chunks++;
    return chunks === 0;
  };
  void cell.start(1);
  await cell.until(() => chunks > 0);
  await cell.run(2_000);
  expect(await stopMs(cell, 1)).toBeLessThan(stopMsMax);
});
