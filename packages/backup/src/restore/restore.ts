/** Restores a backup as a new cluster: into an empty data directory, or as states for a datastore (docs/design/backup.md#backups). */
import { fromStoredMap, newGeneration, type ShardStates } from "@quipu/cluster";
import { memberOf } from "@quipu/consensus";
import { type Clock, invalidConfiguration, lsn, QuipuError } from "@quipu/core";
import { type ShardMap, type ShardSplit, type Slots, SlotSet } from "@quipu/routing";
import { type CounterMachine, featureLevelMin, RestoreWriter, type Skipped } from "@quipu/state";
import { Workspace } from "@quipu/store";
import type { LaterBackup, StoredBackup } from "../format/backup.ts";
import { Replay, type ReplayOptions } from "../replay/replay.ts";
import { NewCluster, type NewClusterPorts } from "./new-cluster.ts";
import {
  givenOutBy,
  type LateByClock,
  mapOfReplayed,
  type RestoredMachine,
  type RestoredMachinesOptions,
  restoreMachines,
} from "./restored-machine.ts";

export interface RestoreBackupOptions
  extends
    NewClusterPorts,
    Pick<RestoredMachinesOptions, "skip" | "mayRaiseLevel" | "prepareSystem">,
    Pick<RestoredMachinesOptions, "isComplete" | "keepsLocks" | "onReplayed" | "acceptsDivergence" | "warn"> {
  readonly backup: StoredBackup;
  readonly clock: Clock;
  /**
   * The last known states of this cluster and of others. The numbers and fencing tokens that they have issued are not
   * issued again.
   */
  readonly later?: readonly LaterBackup[];
  /** The number of shards of the new cluster. The old cluster's number is both the default and the minimum. */
  readonly shardCount?: number;
}

export interface RestoreReport {
  readonly cluster: number;
  readonly cutMs: number;
  readonly shards: number;
  readonly keys: number;
  readonly skipped: readonly Skipped[];
  /** True if the restored cluster has a higher feature level than the backup. */
  readonly isUpgraded: boolean;
  /** True if ONLYUP counters that it lacks start above 0. */
  readonly hasFloors: boolean;
  /** For each shard that has one, the first restored change that its writer's clock dates after the cut. */
  readonly lateByClock: readonly LateByClock[];
}

/**
 * Restores a backup into an empty data directory. Rejects with INVALID_CONFIGURATION if the directory is not empty, and
 * with BACKUP_CORRUPT if the backup is damaged.
 */
export async function restoreBackup(options: RestoreBackupOptions): Promise<RestoreReport> {
  // The first node of any cluster is 1, and the restore writes its own records as incarnation 1.
  const created = await NewCluster.begin(options, { node: 1, incarnation: 1 });
  const { map, featureLevel, report } = await restoreStates(options, created);
  return { ...report, cluster: await created.finish(map, featureLevel) };
}

export interface RestoreStatesOptions extends Omit<RestoreBackupOptions, "disk"> {
  /** The time from which the old cluster did not run. The default is the cut. */
  readonly stoppedMs?: number;
}

export interface RestoredStates extends ShardStates {
  readonly report: Omit<RestoreReport, "cluster">;
}

/**
 * Stores the restored state of each shard. Without `created`, they belong to no node, and can be imported into a
 * datastore. Rejects with BACKUP_CORRUPT if the backup is damaged.
 */
export async function restoreStates(options: RestoreStatesOptions, created?: NewCluster): Promise<RestoredStates> {
  const workspace = new Workspace(options.store, options.clock);
  try {
    return await restoreIn(workspace, options, created);
  } finally {
    await workspace.close();
  }
}

async function restoreIn(
  workspace: Workspace,
  options: RestoreStatesOptions,
  created: NewCluster | undefined,
): Promise<RestoredStates> {
  const { backup, store, clock, random, shardCount } = options;
  const { cutMs, map: storedMap } = backup.description;
  const before = fromStoredMap(storedMap).with({ merges: [] });
  const plan = splitsFor(before, shardCount ?? before.shards.length);
  const initialMember = created?.member ?? memberOf(1, newGeneration(random, undefined));
  const nowMs = Math.floor(clock.wallMs());
  const ageMs = Math.max(0, nowMs - (options.stoppedMs ?? cutMs));
  const states = new Map<number, { epoch: number; featureLevel: number; memoryBytes: number }>();
  const keysByShard = new Map<number, number>();
  const restored: Omit<RestoredMachine, "machine" | "writer">[] = [];
  // This is needed even if the backup has no ONLYUP rule, because one may have been added later.
  const later = await givenOutBy(options.later ?? [], { clock, workspace, nowMs });
  const done = async (shard: number, machine: CounterMachine): Promise<void> => {
    await workspace.saveAs(machine, shard, created?.logStartAbove(shard, machine));
    const { epoch, featureLevel } = machine;
    states.set(shard, { epoch, featureLevel, memoryBytes: Math.ceil(machine.memoryBytes + machine.filterBytes) });
    const keys = machine.databases.reduce((sum, each) => sum + each.keys, 0);
    keysByShard.set(shard, keys);
  };
  const ofMachines = { ...options, workspace, initialMember, ageMs, nowMs, later };
  for await (const { machine, writer, ...facts } of restoreMachines(ofMachines)) {
    restored.push(facts);
    if (plan.splits.length > 0 && machine.epoch !== before.epochOf(facts.shard)) {
      const text =
        "the cluster has split or merged shards since the backup: restore without --shards, and split them once it is running";
      throw new QuipuError("ABORTED", text);
    }
    await divideShard(facts.shard, machine, writer, { plan, initialMember, clock, workspace, done });
  }
  const claims = restored.map(({ claim }) => claim);
  const map = plan.splits.length > 0 ? plan.map : mapOfReplayed(backup, claims);
  const keys = map.shards.reduce((sum, shard) => sum + (keysByShard.get(shard) ?? 0), 0);
  const skipped = restored.flatMap((each) => (map.shards.includes(each.shard) ? each.skipped : []));
  const lateByClock = restored.flatMap((each) => each.lateByClock ?? []);
  // A state has no level until its first record.
  const featureLevel = Math.max(featureLevelMin, ...[...states.values()].map((state) => state.featureLevel));
  const hasFloors = restored.some((each) => each.hasFloors);
  const isUpgraded = restored.some((each) => each.isUpgraded);
  const report = { cutMs, shards: map.shards.length, keys, skipped, isUpgraded, hasFloors, lateByClock };
  return { store, map, states, featureLevel, report };
}

// Splits restored shards into more shards, in the same way as a running cluster does (docs/design/sharding.md#splits).

interface MoreShards {
  readonly map: ShardMap;
  /** The splits, in the order in which they are made. */
  readonly splits: readonly ShardSplit[];
}

/**
 * Plans splits that give `count` shards with about equal numbers of slots. Throws INVALID_CONFIGURATION if there are
 * more shards already.
 */
function splitsFor(before: ShardMap, count: number): MoreShards {
  const { shards } = before;
  if (count < shards.length) {
    const text = `the backup has ${shards.length} shards, and a restore can only split shards: omit --shards, and use quipu shards merge once the cluster is running`;
    throw invalidConfiguration(text);
  }
  // The number of parts of each shard. Each extra part goes to the shard whose parts are largest.
  const parts = new Map(shards.map((shard) => [shard, 1]));
  const partSize = (shard: number): number => before.slotsOf(shard).size / (parts.get(shard) as number);
  for (let left = count - shards.length; left > 0; left--) {
    const [largest = 0] = shards.toSorted((left_, right) => partSize(right) - partSize(left_));
    parts.set(largest, (parts.get(largest) as number) + 1);
  }
  let map = before;
  const splits: ShardSplit[] = [];
  const divide = (shard: number, into: number): void => {
    if (into === 1) return;
    const leaves = Math.floor(into / 2);
    const slots = map.slotsOf(shard);
    const announced = map.announce(shard, lastOf(slots, Math.round((slots.size * leaves) / into)));
    const split = announced.splitOf(shard) as ShardSplit;
    splits.push(split);
    map = announced.divide(split.child);
    divide(shard, into - leaves);
    divide(split.child, leaves);
  };
  for (const [shard, into] of parts) divide(shard, into);
  return { map, splits };
}

/** Returns the last `count` slots. */
function lastOf(slots: SlotSet, count: number): SlotSet {
  const ranges: Slots[] = [];
  let left = count;
  for (const [first, last] of slots.ranges.toReversed()) {
    if (left === 0) break;
    const from = Math.max(first, last - left + 1);
    ranges.push([from, last]);
    left -= last - from + 1;
  }
  return SlotSet.of(ranges);
}

/**
 * Splits the shard as planned. Each resulting shard is passed to `done` as soon as it needs no more splits, so only a
 * few are in memory at a time. Rejects with ABORTED if a transaction on a hold is open.
 */
async function divideShard(
  shard: number,
  machine: CounterMachine,
  writer: RestoreWriter,
  options: ReplayOptions & {
    readonly plan: MoreShards;
    readonly initialMember: number;
    readonly done: (shard: number, machine: CounterMachine) => Promise<void>;
  },
): Promise<void> {
  const { plan, initialMember, done } = options;
  for (const { child, epoch, leaving } of plan.splits.filter((split) => split.shard === shard)) {
    const staying = (machine.slots ?? everySlotOf(plan, shard)).without(leaving);
    const base = lsn(machine.appliedLsn + 2); // After the split record.
    writer.write([{ type: "split", child, epoch, base, leaving, staying }]);
    if (machine.stateSplit === undefined) {
      const text = `shard ${shard} cannot be split: a transaction on a hold was open at that moment; restore without --shards`;
      throw new QuipuError("ABORTED", text);
    }
    const { machine: half } = await new Replay(shard, machine, undefined, options).divide();
    const childWriter = new RestoreWriter(half, initialMember, machine.logTimeMs);
    await divideShard(child, half, childWriter, options);
  }
  await done(shard, machine);
}

/**
 * Returns all slots of a shard that was never split before: those that it and its descendants have in the final map.
 */
function everySlotOf({ map, splits }: MoreShards, shard: number): SlotSet {
  return splits
    .filter((split) => split.shard === shard)
    .reduce((slots, { child }) => slots.with(everySlotOf({ map, splits }, child)), map.slotsOf(shard));
}
