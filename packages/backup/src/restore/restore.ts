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
  type RecoveredShards,
  toStoredMap,
} from "@quipu/cluster";
import { type MemberId, memberOf } from "@quipu/consensus";
import { type Clock, type Disk, type KeyValueStore, type Lsn, QuipuError, type Random } from "@quipu/core";
import { fileMetadataStore } from "@quipu/log";
import { hasState, putLogStart, putStateHash, ShardStores } from "@quipu/shard";
import type { CounterMachine } from "@quipu/state";
import type { LaterBackup, StoredBackup } from "../format/backup.ts";
import { divideShard, splitsFor, withSplit } from "./more-shards.ts";
import {
  givenOutBy,
  type LateByClock,
  type RestoredMachinesOptions,
  restoreMachines,
  type Skipped,
} from "./restored-machine.ts";

/** The number of entries in one write batch: a few megabytes. */
const batchEntries = 20_000;

/** The number of the restored node: the first node of any cluster is 1. */
const node = 1;

export interface RestoreBackupOptions extends Pick<RestoredMachinesOptions, "keepsLocks" | "failpoint"> {
  readonly backup: StoredBackup;
  /** The disk of an empty data directory, which this process has locked. */
  readonly disk: Disk;
  readonly store: KeyValueStore;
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
  const { backup, disk, store, clock, random, skip, shardCount } = options;
  const { cutMs, map: storedMap, shards } = backup.description;
  await requireEmpty(disk, store);
  const before = fromStoredMap(storedMap);
  const plan = splitsFor(before, shardCount ?? before.shards.length);
  let { map } = plan;
  const stores = new ShardStores(store);
  const generation = newGeneration(random, undefined);
  const initialMember = memberOf(node, generation);
  const nowMs = Math.floor(clock.wallMs());
  const ageMs = Math.max(0, nowMs - cutMs);
  const positions = new Map<number, Lsn>();
  const skipped: Skipped[] = [];
  const lateByClock: LateByClock[] = [];
  // This is needed even if the backup has no ONLYUP rule, because one may have been added later.
  const later = await givenOutBy(options.later ?? [], clock);
  let keys = 0;
  const done = async (shard: number, machine: CounterMachine): Promise<void> => {
    await writeState(stores.of(shard), machine, shard, initialMember);
    if (shard === 0) options.onSystemState?.(machine);
    positions.set(shard, machine.appliedLsn);
    for (const database of machine.databases) keys += database.keys;
  };
  for (const shard of shards) {
    const ofShard = {
      backup,
      shard,
      clock,
      initialMember,
      ageMs,
      nowMs,
      skip,
      later,
      keepsLocks: options.keepsLocks,
      failpoint: options.failpoint,
    };
    for await (const restored of restoreMachines(ofShard)) {
      const { machine, writer, split } = restored;
      for (const each of restored.skipped) skipped.push(each);
      if (restored.lateByClock !== undefined) lateByClock.push(restored.lateByClock);
      if (split !== undefined) map = withSplit(map, split, plan);
      await divideShard(restored.shard, machine, writer, { plan, initialMember, clock, done });
    }
  }
  const others = [...positions].filter(([shard]) => shard !== 0);
  const ofSeveral: RecoveredShards = { map: toStoredMap(map), startAfter: others };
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
    startsAfter: positions.get(0) ?? 0,
    ...(map.shards.length === 1 ? {} : { shards: ofSeveral }),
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

async function requireEmpty(disk: Disk, store: KeyValueStore): Promise<void> {
  const isEmpty =
    !(await isUsed(disk, clusterMetadataDirectory)) &&
    !(await isUsed(disk, clusterWalDirectory)) &&
    !(await hasState(store));
  if (isEmpty) return;
  throw new QuipuError("INVALID_CONFIGURATION", "the data directory is not empty; restore into a new one");
}

/**
 * Writes a shard's state to the store. It need not be one atomic batch, because the directory is unused until the
 * identity is written.
 */
async function writeState(
  store: KeyValueStore,
  machine: CounterMachine,
  shard: number,
  initialMember: MemberId,
): Promise<void> {
  const frozen = machine.freezeChanges();
  for (let more = true; more;) {
    const batch = store.batch();
    more = frozen.next(batchEntries, batch);
    await batch.write({ sync: false });
  }
  frozen.release();
  const batch = store.batch();
  putStateHash(batch, machine.appliedLsn, machine.stateHash());
  putLogStart(batch, initialMember, logStartAbove(shard, initialMember, machine.appliedLsn));
  await batch.write({ sync: true });
}
