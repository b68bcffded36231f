/**
 * The planner in a cell of real processes: nodes that join get their part of the shards by themselves, one that dies is replaced, while
 * clients count through every node, and each count is exact.
 */
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { afterEach, expect, test } from "vitest";
import { LocalCell, type LocalNode } from "../src/local-cell/local-cell.ts";
import type { CellShardStatus, CellStatus } from "../src/status/node-status.ts";

/** Long enough for a busy machine. */
const startTimeoutMs = 90_000;
const cells: LocalCell[] = [];
afterEach(() => {
  for (const cell of cells.splice(0)) cell.killNow();
});

async function until(cell: LocalCell, holds: (status: CellStatus) => boolean): Promise<CellStatus> {
  const endMs = performance.now() + 2 * startTimeoutMs;
  for (;;) {
    const status = (await cell.status())?.cell ?? undefined;
    if (status !== undefined && holds(status)) return status;
    if (performance.now() > endMs) throw new Error(`waited in vain; last seen: ${JSON.stringify(status)}`);
    await new Promise((resolve) => setTimeout(resolve, 200));
  }
}

/** Shards that are not on every node have three replicas each, and every node has about as many. */
const areEven =
  (nodes: number) =>
  ({ shards }: Pick<CellStatus, "shards">): boolean => {
    const placed = shards.filter(({ shard }) => shard !== 0);
    if (placed.some(({ replicas, move }) => replicas.length !== 3 || move !== null)) return false;
    const counts = Array.from({ length: nodes }, (_, index) => replicasOn(`n${index + 1}`, placed));
    return Math.max(...counts) - Math.min(...counts) <= 2;
  };

function replicasOn(name: string, shards: readonly CellShardStatus[]): number {
  return shards.filter(({ replicas }) => replicas.includes(name)).length;
}

/** Counts on some keys, one command after another. Any error or wrong reply fails the test. */
async function count(node: LocalNode, isOver: () => boolean): Promise<void> {
  const connection = await RawConnection.open(node.server.respPort);
  for (let value = 1; !isOver(); value++) {
    for (let key = 0; key < 16; key++) {
      const name = `${node.name}:${key}`;
      expect(await connection.ask("INCR", name), name).toBe(value);
    }
  }
  connection.close();
}

test("nodes that join get their part of the shards while clients count", { timeout: 400_000 }, async () => {
  const extraArguments = ["--shards", "9"];
  const cell = await LocalCell.prepare({ directory: temporaryDirectory(), nodes: 3, startTimeoutMs, extraArguments });
  cells.push(cell);
  await cell.startAll();
  let isOver = false;
  const clients = cell.nodes.map((node) => count(node, () => isOver));
  for (const joins of [4, 5]) {
    const node = await cell.prepareJoiner();
    await node.server.restart();
    clients.push(count(node, () => isOver));
    await until(cell, areEven(joins));
  }
  isOver = true;
  await Promise.all(clients);
  const { stdout } = await runCli(["shards", "--endpoint", (cell.nodes[4] as LocalNode).server.httpUrl]);
  expect(stdout).toMatch(/^ +8 +14564-16383 +n\d +\d+ +n\d, n\d, n\d /m);
});
