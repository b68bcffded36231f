/** Replicas on some nodes of a cell, which move while clients write. */
import { PlacedCell } from "@quipu/simulator/testing";
import { describe, expect, test } from "vitest";
import { isMoving } from "../src/placement/placement.ts";

describe.each(["raft", "multi-paxos"])("on %s", (initialEngine) => {
  test("a shard moves to other nodes and back, and nothing of it stays behind", async () => {
    const cell = new PlacedCell(5, { initialEngine });
    await cell.startAll();
    const key = cell.keyOf(1);
    expect(await cell.count(1, key)).toBe("1:1");
    await cell.place(1, [1, 2, 3]);
    await cell.untilMoved(1, [1, 2, 3]);
    expect(await cell.count(2, key)).toBe("1:2");
    await cell.place(1, [4, 5, 3]);
    await cell.untilMoved(1, [3, 4, 5]);
    expect(await cell.count(4, key)).toBe("1:3");
    // Through a node that has the shard.
    expect(await cell.count(1, key)).toBe("1:4");
    await cell.place(1, [1, 4]);
    await cell.untilMoved(1, [1, 4]);
    expect(await cell.count(1, key)).toBe("1:5");
    for (const { number } of cell.hosts) cell.crash(number);
    await cell.startAll();
    expect(cell.remains(1)).toEqual([1, 4]);
    expect(await cell.count(4, key)).toBe("1:6");
  });

  test("clients that write all the time hear no error from nodes that stay", async () => {
    const cell = new PlacedCell(4, { initialEngine });
    await cell.startAll();
    const key = cell.keyOf(2);
    let value = 0;
    await cell.place(2, [1, 2, 3]);
    const isMoved = (): boolean => cell.remains(2).join() === "1,2,3";
    for (; !isMoved(); await cell.run(5)) expect(await cell.count(1, key)).toBe(`1:${++value}`);
    await cell.place(2, [1, 2, 4]);
    const isSwapped = (): boolean => cell.remains(2).join() === "1,2,4";
    for (; !isSwapped(); await cell.run(5)) expect(await cell.count(1, key)).toBe(`1:${++value}`);
    await cell.untilMoved(2, [1, 2, 4]);
    expect(await cell.count(4, key)).toBe(`1:${++value}`);
    cell.allFine();
  });
});

test("a node that was down while its replica moved away gets it again", async () => {
  const cell = new PlacedCell(4);
  await cell.startAll();
  const key = cell.keyOf(1);
  await cell.place(1, [1, 2, 4]);
  await cell.untilMoved(1, [1, 2, 4]);
  expect(await cell.count(1, key)).toBe("1:1");
  cell.crash(4);
  await cell.place(1, [1, 2, 3]);
  await cell.until(() => {
    const placement = cell.placement(1);
    return placement !== undefined && !isMoving(placement);
  });
  expect(await cell.count(3, key)).toBe("1:2");
  await cell.place(1, [1, 2, 4]);
  void cell.start(4);
  await cell.untilMoved(1, [1, 2, 4]);
  expect(await cell.count(4, key)).toBe("1:3");
});

test("a cell knows from its founding how many replicas a shard is to have", async () => {
  const cell = new PlacedCell(3, { replicas: 5 });
  await cell.startAll();
  await cell.until(() => cell.hosts.every(({ node }) => node?.placements?.replicas === 5));
  for (const { number } of cell.hosts) cell.crash(number);
  for (const { number } of cell.hosts) void cell.start(number, false, { replicas: 1 });
  await cell.until(() => cell.hosts.every(({ node }) => node?.isServing === true));
  expect(cell.host(1).up.placements?.replicas).toBe(5);
});
