/**
 * A single server grows into a cell. Nothing may be lost or counted twice if the power of the first node fails at any moment.
 */
import { TestCell } from "@quipu/simulator/testing";
import { expect, test } from "vitest";

const isServing = (cell: TestCell, number: number): boolean => cell.host(number).node?.isServing === true;
const allServe = (cell: TestCell): boolean => cell.hosts.every(({ number }) => isServing(cell, number));

/** Node 1 was alone and has counted to 3. Now it serves again, and two empty nodes are joining its cell. */
async function growing(): Promise<TestCell> {
  const cell = new TestCell(3, {}, 1);
  cell.isAlone = true;
  void cell.start(1, false, { initialEngine: "local" });
  await cell.until(() => isServing(cell, 1));
  for (let value = 1; value <= 3; value++) expect(await cell.add(1, "stock")).toBe(`1:${value}`);
  cell.crash(1);
  cell.isAlone = false;
  void cell.start(1);
  void cell.start(2, true);
  void cell.start(3, true);
  await cell.until(() => isServing(cell, 1));
  return cell;
}

// After about 2 s the others vote; after 3.8 s the log moves to them; after 3.9 s the first of them has copied the state.
test.each([1_900, 3_780, 3_830, 3_900])("the power fails %i ms after the other nodes start", async (atMs) => {
  const cell = await growing();
  let value = 3;
  for (const endMs = cell.clock.monotonicMs() + atMs; cell.clock.monotonicMs() < endMs; await cell.run(20)) {
    value += 1;
    expect(await cell.add(1, "stock")).toBe(`1:${value}`);
  }
  cell.crash(1);
  await cell.run(300);
  void cell.start(1);
  await cell.until(() => allServe(cell));
  for (const { number } of cell.hosts) expect(await cell.read(number, "stock")).toBe(`1:${value}`);
  expect(cell.host(1).up.log.chain().segments.at(-1)?.engine).toBe("raft");
});

test("when all nodes serve, the first disk may be lost and the power of the others may fail", async () => {
  const cell = await growing();
  await cell.until(() => allServe(cell));
  expect(await cell.add(1, "stock")).toBe("1:4");
  cell.crash(1);
  cell.host(1).wipe();
  for (const number of [2, 3]) cell.crash(number);
  for (const number of [2, 3]) void cell.start(number, true);
  await cell.until(() => isServing(cell, 2) && isServing(cell, 3));
  expect(await cell.add(2, "stock")).toBe("1:5");
  void cell.start(1, true);
  await cell.until(() => allServe(cell));
  expect(await cell.read(1, "stock")).toBe("1:5");
});

test("other nodes join a server that has been running alone, and it serves all the time", async () => {
  const cell = new TestCell(3, {}, 1);
  void cell.start(1, false, { initialEngine: "local" });
  await cell.until(() => isServing(cell, 1));
  expect(await cell.add(1, "stock")).toBe("1:1");
  await cell.run(20_000);
  void cell.start(2, true);
  void cell.start(3, true);
  await cell.until(() => isServing(cell, 2) || isServing(cell, 3));
  // The log was idle, but time has passed.
  expect(Math.abs(cell.host(1).up.door.stampNowMs() - cell.clock.wallMs())).toBeLessThan(100);
  let value = 1;
  while (!allServe(cell)) {
    value += 1;
    expect(await cell.add(1, "stock")).toBe(`1:${value}`);
  }
  expect(cell.host(1).up.log.chain().segments.at(-1)?.engine).toBe("raft");
  // From now on the first node may be behind: it must not answer from its own state.
  cell.host(1).isCut = true;
  value += 1;
  expect(await cell.add(2, "stock")).toBe(`1:${value}`);
  const reading = cell.readInOrder(1, "stock");
  cell.host(1).isCut = false;
  expect(await reading).toBe(`1:${value}`);
  const [one, ...others] = await cell.hashes();
  expect(others).toEqual([one, one]);
});

test("with Multi-Paxos, a node that does not vote has all data too, and serves", async () => {
  const cell = new TestCell(5, { initialEngine: "multi-paxos" }, 1);
  void cell.start(1);
  await cell.until(() => isServing(cell, 1));
  void cell.start(2, true);
  await cell.until(() => isServing(cell, 2));
  expect(await cell.add(2, "stock")).toBe("1:1");
  const voters = (): number | undefined => cell.host(1).up.logGroup?.configuration.voters.length;
  expect(voters()).toBe(1);
  for (const number of [3, 4]) void cell.start(number, true);
  await cell.until(() => [3, 4].every((number) => isServing(cell, number)) && voters() === 3);
  expect(await cell.add(4, "stock")).toBe("1:2");
  expect(await cell.read(2, "stock")).toBe("1:2");
  // The one that only follows is not needed, and catches up.
  const { learners } = cell.host(1).up.logGroup?.configuration ?? { learners: [] };
  const follower = cell.hosts.find(({ member }) => (learners as readonly number[]).includes(member))?.number ?? 0;
  cell.crash(follower);
  for (let value = 3; value <= 20; value++) expect(await cell.add(1, "stock")).toBe(`1:${value}`);
  void cell.start(follower, true);
  await cell.until(() => isServing(cell, follower));
  expect(await cell.read(follower, "stock")).toBe("1:20");
});
