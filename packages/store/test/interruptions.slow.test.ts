/** A power cut or a full disk at every disk operation of a checkpoint, and of each kind of compaction. */
import type { SimulatedDisk } from "@quipu/simulator";
import type { Command } from "@quipu/state";
import { describe, expect, test } from "vitest";
import { StateStore, type StoreFailpoint } from "../src/mod.ts";
import {
  add,
  apply,
  disksIdle,
  expectNoLeaks,
  newDisk,
  remove,
  requests,
  smallFiles,
  StoredShard,
} from "./stored-shard.ts";

interface Work {
  /** The records that have a checkpoint each before the work begins. */
  readonly stored: readonly (readonly Command[])[];
  /** The record whose checkpoint is the work. Without one, the work is to compact. */
  readonly next?: readonly Command[];
  /** The numbers of files of both kinds afterwards, which show that the work is what its name says. */
  readonly files: readonly [state: number, retained: number];
}

const counters = (length: number): readonly Command[] => Array.from({ length }, (_, at) => add(`counter ${at}`));
const first = [...requests("a", 6), ...counters(55)];

const works = {
  "the first checkpoint": { stored: [], next: first, files: [1, 1] },
  "a checkpoint of several files": {
    stored: [first],
    next: [...requests("b", 6), ...counters(90), remove("counter 9")],
    files: [3, 2],
  },
  "a compaction of changes": { stored: [first, [remove("counter 9")], [remove("counter 8")]], files: [2, 1] },
  "a compaction with the base": { stored: [first, [...counters(30), remove("counter 9")]], files: [1, 1] },
  "a compaction of retained entries": { stored: [first, requests("b", 6)], files: [2, 1] },
  "the deletion of ended entries": { stored: [[...requests("a", 6, 1), ...counters(55)], []], files: [2, 0] },
} satisfies Record<string, Work>;

function perform(shard: StoredShard, { next }: Work): Promise<unknown> {
  return next === undefined ? shard.compact() : shard.write(next);
}

/** Describes the stored state by its hash, and by its replies to retries. */
async function stateOn(disk: SimulatedDisk): Promise<string> {
  const { machine } = await StoredShard.load(disk.clone());
  return [machine.stateHash(), ...apply(machine, [...requests("a", 6), ...requests("b", 6)])].join();
}

/** Does the work once without a fault. Resolves to the disk before it, both states, and its number of operations. */
async function rehearse(
  work: Work,
): Promise<{ start: SimulatedDisk; before: string; after: string; operations: number }> {
  const start = newDisk();
  const writer = await StoredShard.load(start);
  for (const commands of work.stored) await writer.write(commands);
  const disk = start.clone();
  const shard = await StoredShard.load(disk);
  const loaded = disk.operations;
  await perform(shard, work);
  const { files, retained } = await shard.manifest();
  expect([files.length, retained.length]).toEqual(work.files);
  const before = await stateOn(start);
  return {
    start,
    before,
    after: work.next === undefined ? before : await stateOn(disk),
    operations: disk.operations - loaded,
  };
}

async function cutPowerEverywhere(work: Work, failpoint?: StoreFailpoint): Promise<void> {
  const { start, before, after } = await rehearse(work);
  const disk = start.clone();
  const shard = await StoredShard.load(new StateStore(disk, { settings: smallFiles, failpoint }));
  const moments: SimulatedDisk[] = [];
  disk.fault = () => void moments.push(disk.clone());
  await perform(shard, work);
  for (const moment of [...moments, disk]) {
    for (const keeps of ["all", "none", "random", "random"] as const) {
      const found = moment.clone().crash(keeps);
      expect(moment === disk ? [after] : [before, after]).toContain(await stateOn(found));
      await (await StoredShard.load(found)).checkpoint();
      await expectNoLeaks(found);
    }
  }
}

async function fillDiskEverywhere(work: Work, staysFull: boolean, failpoint?: StoreFailpoint): Promise<void> {
  const { start, before, after, operations } = await rehearse(work);
  for (let failing = 0; failing < operations; failing++) {
    const disk = start.clone();
    const shard = await StoredShard.load(new StateStore(disk, { settings: smallFiles, failpoint }));
    const at = disk.operations + failing;
    let hasFailedToRemove = false;
    disk.fault = ({ number, type }) => {
      if (number !== at && !(staysFull && number > at && type === "write")) return undefined;
      hasFailedToRemove ||= type === "remove";
      return { type: "error", code: "ENOSPC" };
    };
    await perform(shard, work).catch((error: unknown) => shard.failures.push(error));
    await disksIdle();
    for (const failure of shard.failures) expect(failure).toMatchObject({ code: "DISK_FULL" });
    for (const keeps of ["all", "none"] as const) {
      expect(shard.failures.length === 0 ? [after] : [before, after]).toContain(
        await stateOn(disk.clone().crash(keeps)),
      );
    }
    disk.fault = undefined;
    await (work.next === undefined ? shard.compact() : shard.checkpoint());
    expect(await stateOn(disk.clone().crash("none"))).toBe(after);
    const { files, retained } = await shard.manifest();
    expect([files.length, retained.length]).toEqual(work.files);
    // A file that could not be removed stays until the next start.
    if (hasFailedToRemove) await (await StoredShard.load(disk)).checkpoint();
    await expectNoLeaks(disk);
  }
}

describe.each(Object.entries<Work>(works))("%s", (_, work) => {
  test("leaves the old or the new state wherever the power fails, and no file after the next write", () =>
    cutPowerEverywhere(work));

  test("loses nothing wherever the disk is full, and succeeds later", async () => {
    for (const staysFull of [false, true]) await fillDiskEverywhere(work, staysFull);
  });
});

test("manifest-not-synced is caught", async () => {
  const cutting = cutPowerEverywhere(works["the first checkpoint"], "manifest-not-synced");
  await expect(cutting).rejects.toMatchObject({ code: "STORE_CORRUPT" });
});

test("full-disk-counts-as-written is caught", async () => {
  const filling = fillDiskEverywhere(works["a checkpoint of several files"], false, "full-disk-counts-as-written");
  await expect(filling).rejects.toMatchObject({ code: "STORE_CORRUPT" });
});
