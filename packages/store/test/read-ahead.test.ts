/** Lookups that are made before their records are applied. */
import { lsn, SeededRandom } from "@quipu/core";
import { SimulatedDisk } from "@quipu/simulator";
import { RecordBuilder } from "@quipu/state";
import { expect, test } from "vitest";
import { retainedFilesOf } from "../src/mod.ts";
import { disksIdle, requests, StoredShard } from "./stored-shard.ts";

/** A shard with `count` requests in files, on a disk that then completes its operations in rounds. */
async function coldShard(count: number) {
  let waiting: (() => void)[] | undefined;
  const complete = (action: () => void): void => void (waiting?.push(action) ?? queueMicrotask(action));
  const shard = await StoredShard.load(new SimulatedDisk({ random: new SeededRandom(1), complete }));
  await shard.write(requests("old", count / 2));
  await shard.write(requests("old", count));
  const records = requests("old", count).map((command, at) => {
    const builder = new RecordBuilder();
    builder.command(command);
    return builder.finish({ node: 2, incarnation: 1, number: at + 1 }, shard.machine.logTimeMs);
  });
  /** Resolves to the number of reads in each round that the promise takes. */
  const rounds = async (start: () => Promise<unknown> | undefined): Promise<readonly number[]> => {
    waiting = [];
    const [reads, done]: [number[], unknown] = [[], start()];
    for (await disksIdle(); waiting.length > 0; await disksIdle()) {
      reads.push(waiting.length);
      for (const action of waiting.splice(0)) action();
    }
    waiting = undefined;
    await done;
    return reads;
  };
  return { shard, records, rounds };
}

function applyAll({ machine }: StoredShard, records: readonly Uint8Array[]): void {
  for (const file of retainedFilesOf(machine)) file.findNow = () => expect.unreachable("a read on the event loop");
  for (const [at, record] of records.entries()) {
    expect(machine.readAhead(records, at)).toBeUndefined();
    machine.apply(lsn(machine.appliedLsn + 1), record);
  }
}

test("one miss reads ahead for the later records too: 32 blocks at once, and each only once", async () => {
  const { shard, records, rounds } = await coldShard(300);
  const reads = await rounds(() => shard.machine.readAhead(records, 0));
  expect(reads.slice(0, -1)).toEqual(Array.from({ length: reads.length - 1 }, () => 32));
  expect(reads.length).toBeGreaterThan(1);
  expect(reads.reduce((sum, count) => sum + count)).toBeLessThan(records.length / 2);
  applyAll(shard, records);
  expect(shard.machine.retained.dirtyCount).toBe(0);
});

test("files that a compaction has written meanwhile are read ahead too", async () => {
  const { shard, records } = await coldShard(100);
  await shard.machine.readAhead(records, 0);
  await shard.compact();
  const again = shard.machine.readAhead(records, 0);
  expect(again).toBeDefined();
  await again;
  applyAll(shard, records);
  expect(shard.machine.retained.dirtyCount).toBe(0);
});
