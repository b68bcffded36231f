/** Moves all slots but the first to another shard, by a split, by a merge, or by an export and an import. */
import { lsn } from "@quipu/core";
import { SlotSet, slotCount } from "@quipu/routing";
import type { MergeStep } from "@quipu/tables/common/merge-command";
import { expect } from "vitest";
import { ClusterExport } from "../../src/export/cluster-export.ts";
import type { Command } from "../../src/record/command.ts";
import { importOperations } from "../../src/testing/import-operations.ts";
import { epochMs } from "./fields.ts";
import { Feed } from "./harness.ts";

export const moving: SlotSet = SlotSet.of([[1, slotCount - 1]]);
const others = SlotSet.of([[0, 0]]);
const base = 2 ** 36;

/** Each applies `meanwhile` after the early copy, and returns the shard that has the slots afterwards. */
type Move = (from: Feed, meanwhile: readonly Command[]) => Feed;

export const split: Move = (parent, meanwhile) => {
  while (parent.machine.prepareSplit(moving, 100));
  parent.apply(meanwhile, epochMs);
  parent.apply([{ type: "split", child: 1, epoch: 2, base, leaving: moving, staying: others }], epochMs);
  const { stateSplit } = parent.machine;
  if (stateSplit === undefined) throw new Error("the split was refused");
  while (stateSplit.next(100));
  return Object.assign(new Feed(stateSplit.child), { position: lsn(base) });
};

export const merge: Move = (source, meanwhile) => {
  const target = Object.assign(new Feed(), { position: lsn(base) });
  const shards = { source: 1, sourceEpoch: 2, sourceSlots: moving, target: 0, targetEpoch: 2, targetSlots: others };
  // The clock of the target is behind.
  const send = (to: Feed, step: MergeStep): void =>
    expect(to.apply([{ type: "merge", merge: { id: 1, base, ...shards }, step }], 1)).toEqual([{ type: "ok" }]);
  const entries = source.machine.beginExport(moving);
  const copy = (number: number, isLast: boolean): void => {
    while (!entries.fill(1_000));
    const index = { attempt: 1, number, isLast, timeMs: source.machine.logTimeMs, mayRefuse: false };
    send(target, { type: "import", ...index, ...entries.origin, entries: entries.take(Infinity) });
  };
  send(target, { type: "begin", attempt: 1 });
  copy(1, false);
  source.apply(meanwhile, epochMs);
  send(source, { type: "freeze", flushes: 0, rulesVersion: source.machine.rules.list.version });
  copy(2, true);
  return target;
};

export const exportAndImport: Move = (source, meanwhile) => {
  source.apply(meanwhile, epochMs);
  const { machine } = source;
  const cluster = new ClusterExport();
  cluster.note(machine);
  const shard = cluster.open(machine, moving.with(others));
  const entries = [...shard.entries()];
  shard.eachRetainedInMemory((cursor) => entries.push(...[shard.retained(cursor) ?? []].flat()));
  const moment = { exportedAtMs: machine.logTimeMs, rulesVersion: machine.rules.list.version };
  // The log of the target begins anew, so it meets the positions that the source has used.
  const target = new Feed();
  const outcomes = target.apply(importOperations(cluster, entries, moment), machine.logTimeMs);
  expect(
    outcomes.filter((outcome) => outcome.type === "error" || ("items" in outcome && outcome.items.length > 0)),
  ).toEqual([]);
  return target;
};
