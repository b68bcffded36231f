/** An exception in apply stops one replica. It copies the state of another one, or goes on when the command is voided. */
import { CellDoor, type CellNodeOptions } from "@quipu/cluster";
import { SeededRandom } from "@quipu/core";
import type { MetadataStore } from "@quipu/log";
import { type CounterDoor, storeVoided } from "@quipu/shard";
import { RecordingCaller } from "@quipu/shard/testing";
import { TestCell } from "@quipu/simulator/testing";
import { type ApplyFailure, type Command, CounterMachine, operationsOf } from "@quipu/state";
import { describe, expect, test } from "vitest";
import { recordsOf } from "../src/format/content.ts";
import { during, sourceOf } from "./memory-backup.ts";

/** An addition of this amount throws, after it has changed its counter. */
const poison = 13;

function failpoint(command: Command): void {
  if (operationsOf(command).some((each) => each.type === "add" && each.delta === poison)) throw new Error("a bug");
}

const withBug: Partial<CellNodeOptions> = { settings: { machine: { failpoint } }, onApplyFailure: () => undefined };

const failureOf = (cell: TestCell, number: number): ApplyFailure | undefined =>
  cell.host(number).node?.openShard?.failure;
const areServing = (cell: TestCell): boolean => cell.hosts.every(({ node }) => node?.openShard?.isServing === true);

/** Submits all in one turn, so that those of one shard are in one record. */
async function addAll(cell: TestCell, door: CounterDoor, ...additions: [string, number][]): Promise<string[]> {
  const caller = new RecordingCaller();
  for (const [tag, [key, delta]] of additions.entries()) {
    const bytes = new TextEncoder().encode(key);
    door.submit(caller, tag, { type: "add", database: 0, bytes, start: 0, end: bytes.length, delta });
  }
  await cell.until(() => caller.replies.length === additions.length);
  return caller.replies;
}

async function voidFailed(cell: TestCell): Promise<void> {
  const { position, place } = failureOf(cell, 1) as ApplyFailure;
  const metadata = cell.host(1).up.metadata as MetadataStore;
  await during(cell, storeVoided(metadata, { shard: 0, position, place: place as NonNullable<typeof place> }));
}

async function crashAndStart(cell: TestCell, options: Partial<CellNodeOptions> = {}): Promise<void> {
  for (const { number } of cell.hosts) cell.crash(number);
  await during(cell, Promise.all(cell.hosts.map(({ number }) => cell.start(number, false, options))));
}

test("a replica that alone has the bug copies the state of the others", async () => {
  const cell = new TestCell(3);
  await during(cell, Promise.all([cell.start(1, false, withBug), cell.start(2), cell.start(3)]));
  expect(await cell.add(1, "a", poison)).toBe("1:!INDOUBT/unknown");
  expect(await cell.read(1, "a")).toBe("1:!REPLICA_STOPPED/definite");
  await cell.until(() => areServing(cell));
  expect(await cell.add(1, "a")).toBe("1:14");
  expect(cell.host(1).up.shard.status).toMatchObject({ applyFailures: 1, snapshotsInstalled: 1 });
  expect(new Set(await cell.hashes()).size).toBe(1);
  expect(cell.hosts.flatMap(({ fatal }) => fatal)).toEqual([]);
});

describe.each([
  ["a single server", 1, "local"],
  ["a cell", 3, "raft"],
])("%s in which no replica can apply a command", (_, nodes, initialEngine) => {
  async function stopped(shards = 1): Promise<TestCell> {
    const cell = new TestCell(nodes, { ...withBug, shards, initialEngine });
    cell.isAlone = nodes === 1;
    await cell.startAll();
    const { door } = cell.host(1).up;
    // With two shards, "b" and "c" are on the first one.
    expect(await addAll(cell, door, ["b", 1], ["b", poison], ["c", 2])).toEqual([
      "0:1",
      "1:!INDOUBT/unknown",
      "2:!INDOUBT/unknown",
    ]);
    await cell.until(() => cell.hosts.every(({ number }) => failureOf(cell, number) !== undefined));
    return cell;
  }

  test("stores nothing, starts again, serves its other shard, and goes on when the command is voided", async () => {
    const cell = await stopped(2);
    const { position } = failureOf(cell, 1) as ApplyFailure;
    await during(cell, cell.host(1).up.checkpoint());
    await cell.stop(1);
    await during(cell, cell.start(1));
    expect(failureOf(cell, 1)).toMatchObject({ position, place: { lsn: position, command: 1 } });
    const node = cell.host(1).up;
    expect(node.isServing).toBe(true);
    const { door } = new CellDoor({ node, clock: cell.clock, random: new SeededRandom(1), protocol: "two" });
    expect(await addAll(cell, door, ["a", 1], ["b", 1])).toEqual(["0:1", "1:!REPLICA_STOPPED/definite"]);
    await voidFailed(cell);
    await cell.until(() => areServing(cell));
    expect(await addAll(cell, door, ["b", 1], ["c", 1])).toEqual(["0:2", "1:3"]);
    expect(cell.hosts.flatMap(({ fatal }) => fatal)).toEqual([]);
  });

  test("keeps the decision in a replay by a version without the bug, and for readers of its log", async () => {
    const cell = await stopped();
    expect(cell.host(1).up.isServing).toBe(false);
    // Otherwise no lost node could be taken out.
    expect(cell.host(1).up.chainVersionsReached).toBe(cell.host(1).up.chainVersions);
    await voidFailed(cell);
    await cell.until(() => areServing(cell));
    await crashAndStart(cell, { settings: { machine: {} } });
    expect(await cell.read(nodes, "b")).toBe("1:1");
    const source = sourceOf(cell, 1);
    const collect = async (): Promise<Uint8Array[]> => {
      const chunks: Uint8Array[] = [];
      for await (const chunk of source.readApplied(0, 0)) chunks.push(chunk);
      return chunks;
    };
    const archived: Uint8Array[] = [];
    const write = (_shard: number, _piece: unknown, chunks: readonly Uint8Array[]): Promise<void> =>
      Promise.resolve(void archived.push(...chunks));
    const sink = { write, reaches: () => Promise.resolve(), readReaches: () => Promise.resolve([]) };
    await during(cell, source.archive({ sink, onFailure: () => undefined, onGap: () => undefined }).close());
    // What backups and replica cells get, and what restores and histories get from the archive.
    for (const chunks of [await during(cell, collect()), archived]) {
      const machine = new CounterMachine();
      for (const chunk of chunks) for (const [position, record] of recordsOf(chunk)) machine.apply(position, record);
      expect(machine.read({ type: "get", database: 0, key: Uint8Array.of(0x62) })).toMatchObject({ value: 1 });
    }
  });
});
