/**
 * Some nodes cannot reach each other, but others reach both: every node must continue to serve as if the network were intact.
 */
import { TestCell } from "@quipu/simulator/testing";
import { afterEach, expect, test } from "vitest";

/** Time for an election, and for repeating lost messages. */
const serviceMsMax = 2_000;

let cells: TestCell[] = [];

afterEach(() => {
  for (const { hosts } of cells) for (const { fatal } of hosts) expect(fatal).toEqual([]);
  cells = [];
});

async function cellOf(nodes: number, options: ConstructorParameters<typeof TestCell>[1] = {}): Promise<TestCell> {
  const cell = new TestCell(nodes, options);
  cells.push(cell);
  await cell.startAll();
  return cell;
}

/** Adds and reads through a node, within the time limit. */
async function serves(cell: TestCell, number: number, key: string, before: number): Promise<void> {
  const startMs = cell.clock.monotonicMs();
  expect(await cell.add(number, key)).toContain(String(before + 1));
  expect(await cell.read(number, key)).toContain(String(before + 1));
  const tookMs = cell.clock.monotonicMs() - startMs;
  expect(tookMs, `node ${number} took ${tookMs} ms`).toBeLessThan(serviceMsMax);
}

for (const initialEngine of ["raft", "multi-paxos"]) {
  for (const ways of ["both ways", "to the leader", "from the leader"]) {
    test(`${initialEngine}: the link between the leader and another node is cut, ${ways}`, async () => {
      const cell = await cellOf(3, { initialEngine });
      let value = 0;
      for (const { number } of cell.hosts) await serves(cell, number, "a", value++);
      const { leader } = cell;
      const other = (leader % 3) + 1;
      cell.passes = (from, to) => {
        const isTo = from === other && to === leader && ways !== "from the leader";
        const isFrom = from === leader && to === other && ways !== "to the leader";
        return !isTo && !isFrom;
      };
      for (let round = 0; round < 4; round++) {
        for (const number of [other, leader, 6 - other - leader]) await serves(cell, number, "a", value++);
        await cell.run(1_000);
      }
      expect(new Set(await cell.hashes()).size).toBe(1);
    });
  }
}

test("a node that cannot reach the leader at its start becomes ready", async () => {
  const cell = await cellOf(3);
  const { leader } = cell;
  const other = (leader % 3) + 1;
  cell.crash(other);
  await serves(cell, leader, "a", 0);
  cell.passes = (from, to) => from + to !== leader + other;
  void cell.start(other);
  await cell.until(() => cell.host(other).node?.isServing === true, 10_000);
  await serves(cell, other, "a", 1);
});

test("if four of five nodes reach only the fifth, every node serves, whichever leads", async () => {
  const cell = await cellOf(5);
  await serves(cell, 1, "a", 0);
  const middle = (cell.leader % 5) + 1;
  cell.passes = (from, to) => from === middle || to === middle;
  for (const number of [1, 2, 3, 4, 5]) await serves(cell, number, "a", number);
});
