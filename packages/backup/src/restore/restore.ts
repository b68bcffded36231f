/**
 * Initializes an empty data directory as a new single-node cluster, whose logs continue above the states of a backup
 * (docs/design/backup.md#backups). The identity is written last, and no server starts on the directory without it.
 */
import {
  clusterMetadataDirectory,
  clusterWalDirectory,
  drawCluster,
  fromStoredMap,
  IdentityRegister,
  isUsed,
  logStartAbove,
  newGeneration,
  startsOf,
} from "@quipu/cluster";
import { memberOf } from "@quipu/consensus";
import { type Clock, type Disk, lsn, type Lsn, QuipuError, type Random } from "@quipu/core";
import { fileMetadataStore } from "@quipu/log";
import { type ShardMap, type ShardSplit, type Slots, SlotSet } from "@quipu/routing";
import type { CounterMachine } from "@quipu/state";
import { type StateStore, Workspace } from "@quipu/store";
import type { LaterBackup, StoredBackup } from "../format/backup.ts";
import {
  divided,
  givenOutBy,
  type LateByClock,
  mapOfReplayed,
  type ReplayOptions,
  type RestoredMachine,
  type RestoredMachinesOptions,
  restoreMachines,
  RestoreWriter,
  type Skipped,
} from "./restored-machine.ts";

/** The number of the restored node: the first node of any cluster is 1. */
const node = 1;

export interface RestoreBackupOptions extends Pick<RestoredMachinesOptions, "isComplete" | "keepsLocks" | "failpoint"> {
  readonly backup: StoredBackup;
  /** The disk of an empty data directory, which this process has locked. */
  readonly disk: Disk;
  readonly store: StateStore;
  readonly clock: Clock;
  readonly random: Random;
  /** The amount by which counters with an ONLYUP rule jump ahead. */
  readonly skip: number;
  /**
   * The last known states of this cluster and of others. The numbers and fencing tokens that they have issued are not
   * issued again.
   */
  readonly later?: readonly LaterBackup[];
  /** Receives the restored state of the first shard, which has the system database. */
  readonly onSystemState?: ((machine: CounterMachine) => void) | undefined;
  /** The number of shards of the new cluster. The old cluster's number is both the default and the minimum. */
  readonly shardCount?: number;
}

export interface RestoreReport {
  readonly cluster: number;
  readonly cutMs: number;
  readonly shards: number;
  readonly keys: number;
  readonly skipped: readonly Skipped[];
  /** For each shard that has one, the first restored change that its writer's clock dates after the cut. */
  readonly lateByClock: readonly LateByClock[];
}

/**
 * Restores a backup into an empty data directory. Rejects with INVALID_CONFIGURATION if the directory is not empty, and
 * with BACKUP_CORRUPT if the backup is damaged.
 */
export async function restoreBackup(options: RestoreBackupOptions): Promise<RestoreReport> {
  const workspace = new Workspace(options.store, options.clock);
  try {
    return await restoreIn(workspace, options);
  } finally {
    await workspace.close();
  }
}

async function restoreIn(workspace: Workspace, options: RestoreBackupOptions): Promise<RestoreReport> {
  const { backup, disk, store, clock, random, shardCount } = options;
  const { cutMs, map: storedMap } = backup.description;
  await requireEmpty(disk, store);
  const before = fromStoredMap(storedMap).with({ merges: [] });
  const plan = splitsFor(before, shardCount ?? before.shards.length);
  const generation = newGeneration(random, undefined);
  const initialMember = memberOf(node, generation);
  const nowMs = Math.floor(clock.wallMs());
  const ageMs = Math.max(0, nowMs - cutMs);
  const saved = new Map<number, { readonly position: Lsn; readonly keys: number }>();
  const restored: Omit<RestoredMachine, "machine" | "writer">[] = [];
  // This is needed even if the backup has no ONLYUP rule, because one may have been added later.
  const later = await givenOutBy(options.later ?? [], { clock, workspace });
  const done = async (shard: number, machine: CounterMachine): Promise<void> => {
    await workspace.saveAs(machine, shard, logStartAbove(shard, initialMember, machine.appliedLsn));
    if (shard === 0) options.onSystemState?.(machine);
    saved.set(shard, {
      position: machine.appliedLsn,
      keys: machine.databases.reduce((sum, { keys }) => sum + keys, 0),
    });
  };
  const ofMachines = { ...options, workspace, initialMember, ageMs, nowMs, later };
  for await (const { machine, writer, ...facts } of restoreMachines(ofMachines)) {
    restored.push(facts);
    if (plan.splits.length > 0 && machine.epoch !== before.epochOf(facts.shard)) {
      const text =
        "the cluster has split or merged shards since the backup: restore without --shards, and split them when it runs";
      throw new QuipuError("CONFLICT", text);
    }
    await divideShard(facts.shard, machine, writer, { plan, initialMember, clock, workspace, done });
  }
  const claims = restored.map(({ claim }) => claim);
  const map = plan.splits.length > 0 ? plan.map : mapOfReplayed(backup, claims);
  for (const shard of saved.keys()) if (!map.shards.includes(shard)) await store.remove(shard);
  const keys = map.shards.reduce((sum, shard) => sum + (saved.get(shard)?.keys ?? 0), 0);
  const skipped = restored.flatMap((each) => (map.shards.includes(each.shard) ? each.skipped : []));
  const lateByClock = restored.flatMap((each) => each.lateByClock ?? []);
  const cluster = drawCluster(random);
  await found(disk, {
    cluster,
    node,
    generation,
    // The restore has already written records as incarnation 1.
    incarnation: 1,
    state: "new",
    attempt: 0,
    initialMembers: [node],
    ...startsOf(map, (shard) => saved.get(shard)?.position ?? 0),
  });
  return { cluster, cutMs, shards: map.shards.length, keys, skipped, lateByClock };
}

async function found(disk: Disk, identity: Parameters<IdentityRegister["store"]>[0]): Promise<void> {
  if (!(await disk.exists(clusterMetadataDirectory))) await disk.makeDirectory(clusterMetadataDirectory);
  await disk.syncDirectory(".");
  const metadata = await fileMetadataStore(disk, clusterMetadataDirectory);
  try {
    const register = new IdentityRegister(metadata);
    await register.load();
    await register.store(identity);
  } finally {
    await metadata.close?.();
  }
}

async function requireEmpty(disk: Disk, store: StateStore): Promise<void> {
  const isEmpty =
    !(await isUsed(disk, clusterMetadataDirectory)) &&
    !(await isUsed(disk, clusterWalDirectory)) &&
    !(await store.has(0));
  if (isEmpty) return;
  throw new QuipuError("INVALID_CONFIGURATION", "the data directory is not empty; restore into a new one");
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
    const text = `the backup has ${shards.length} shards, and a restore only splits shards: leave out --shards, and use quipu shards merge when the cluster runs`;
    throw new QuipuError("INVALID_CONFIGURATION", text);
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
 * few are in memory at a time. Rejects with CONFLICT if a transaction on a hold is open.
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
      throw new QuipuError("CONFLICT", text);
    }
    const { machine: half } = await divided(shard, machine, options);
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
