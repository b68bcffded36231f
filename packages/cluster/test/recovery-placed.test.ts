/** A majority is lost for good in a cell whose shards are on some nodes only: no remaining node has them all, but two together do. */
import { SeededRandom } from "@quipu/core";
import { PlacedCell, type TestHost } from "@quipu/simulator/testing";
import { expect, test } from "vitest";
import { recoverCell, type RecoveryReport } from "../src/mod.ts";

const wal = { segmentBytes: 512 * 1024, frameBytesMax: 64 * 1024, groupsMax: 24 };

/** Two replicas of each shard, and every node but the first lacks one of them. */
async function lostMajority(): Promise<{ readonly cell: PlacedCell; readonly keys: readonly string[] }> {
  const cell = new PlacedCell(5);
  await cell.startAll();
  const keys = [0, 1, 2].map((shard) => cell.keyOf(shard));
  for (const key of keys) for (let i = 0; i < 3; i++) await cell.count(1, key);
  await cell.place(1, [1, 4, 2]);
  await cell.place(2, [2, 3, 5]);
  await cell.untilMoved(1, [1, 2, 4]);
  await cell.untilMoved(2, [2, 3, 5]);
  for (const key of keys) expect(await cell.count(1, key)).toBe("1:4");
  await cell.run(2_000);
  for (const { number } of cell.hosts) cell.crash(number);
  return { cell, keys };
}

async function recover(
  cell: PlacedCell,
  { disk, store }: TestHost,
  isMeant: boolean,
  ...others: readonly TestHost[]
): Promise<RecoveryReport | string> {
  const onFatal = (error: unknown): never => {
    throw error;
  };
  const options = { disk, store, clock: cell.clock, random: new SeededRandom(77), wal, isMeant, onFatal };
  let outcome: RecoveryReport | string | undefined;
  recoverCell({ ...options, others }).then(
    (report) => (outcome = report),
    (error: unknown) => (outcome = String(error)),
  );
  await cell.until(() => outcome !== undefined);
  return outcome ?? "";
}

test("one node is not enough, and it says who has the rest; with another one, the new cell has everything", async () => {
  const { cell, keys } = await lostMajority();
  const [four, five] = [cell.host(4), cell.host(5)];
  expect(await recover(cell, four, false)).toMatchObject({
    outcome: "would",
    elsewhere: [{ shard: 2, nodes: [2, 3, 5] }],
  });
  const lacks =
    "the data directory lacks shard 2 (on node 2, node 3, node 5). Add the data directory of a node that has it";
  expect(await recover(cell, four, true)).toContain(lacks);
  expect(await recover(cell, four, true, four)).toContain("a data directory is that of node 4");
  const report = await recover(cell, four, true, five);
  expect(report).toMatchObject({ outcome: "recovered", node: 4, elsewhere: [] });
  const toCell = (report as RecoveryReport).toCell as number;

  const next = new PlacedCell(5);
  Object.assign(next.host(4), { disk: four.disk, store: four.store });
  void next.start(4, false, { cell: toCell });
  await next.until(() => next.host(4).node?.isServing === true);
  for (const key of keys) expect(await next.count(4, key)).toBe("1:5");
  for (const number of [1, 2]) void next.start(number, true, { cell: toCell });
  await next.until(() => [1, 2].every((number) => next.host(number).node?.isServing === true));
  for (const key of keys) expect(await next.count(1, key)).toBe("1:6");
  next.allFine();
});
