/**
 * Adopts a copy of a datastore, or one that went back in time (docs/design/datastore.md#imports). Its checkpoints and logs
 * are read as a backup, which is restored in their place.
 */
import {
  type Datastore,
  type ImportOptions,
  replaceCluster,
  storedEnd,
  storedRecords,
  toStoredMap,
} from "@quipu/cluster";
import { type Clock, clusterText, ignoring, lsn, QuipuError } from "@quipu/core";
import type { ShardMap } from "@quipu/routing";
import { SnapshotReceiver, VoidedCommands } from "@quipu/shard";
import { CounterMachine, onlyUpPrefixes, readRecordId } from "@quipu/state";
import {
  type Checkpoint,
  checkpointOf,
  filesOf,
  type Pins,
  type StateStore,
  Workspace,
  writeCheckpoint,
} from "@quipu/store";
import {
  type BackupShard,
  ChunkBuilder,
  type Chunks,
  logName,
  stateName,
  type StoredBackup,
} from "../format/backup.ts";
import {
  type RestoredStates,
  type RestoreReport,
  restoreStates,
  type RestoreStatesOptions,
} from "../restore/restore.ts";
import { lastSystemState } from "../restore/restored-machine.ts";

export type AdoptOptions = ImportOptions & Omit<RestoreStatesOptions, "backup" | "stoppedMs" | "isComplete" | "later">;

export interface AdoptionReport extends RestoreReport {
  /** The id of the cluster that was replaced. */
  readonly adopted: number;
}

/**
 * Replaces the cluster in a datastore by a new one with the same data. `store` is for temporary files. Rejects as
 * {@link replaceCluster} does, and with LOG_CORRUPT if the datastore lacks a part of a shard.
 */
export async function adoptCluster(options: AdoptOptions): Promise<AdoptionReport> {
  const { store, clock, prepareSystem } = options;
  const restore = (old: Datastore): Promise<RestoredStates> =>
    old.untilAnswered(async () => {
      const pins = store.pin();
      try {
        const backup = await asBackup(old, { store, pins, clock });
        const stoppedMs = await lastStampMs(old, clock);
        const restored = await restoreStates({ ...options, backup, stoppedMs });
        return { ...restored, report: { ...restored.report, cutMs: stoppedMs } };
      } finally {
        pins.release();
      }
    });
  const check = prepareSystem && ((old: Datastore) => rehearse(old, options));
  const { cluster, adopted, report } = await replaceCluster(options, restore, check);
  return { ...report, cluster, adopted };
}

/** Lets `prepareSystem` ask its questions, or reject, while the old cluster is untouched. Only the first shard is read. */
async function rehearse(old: Datastore, options: AdoptOptions): Promise<void> {
  const { store, clock } = options;
  const pins = store.pin();
  const workspace = new Workspace(store, clock);
  try {
    const backup = await asBackup(old, { store, pins, clock }, [0]);
    const machine = await lastSystemState(backup, { ...options, workspace });
    await options.prepareSystem?.(machine, onlyUpPrefixes(machine));
  } finally {
    await workspace.close();
    pins.release();
  }
}

interface Ports {
  readonly store: StateStore;
  /** Keeps the fetched files. */
  readonly pins: Pins;
  readonly clock: Clock;
}

/** A dump shows one moment, as a crash of all nodes does. So there is no cut, and every log counts to its end. */
async function asBackup(old: Datastore, ports: Ports, only?: readonly number[]): Promise<StoredBackup> {
  const { state } = old.topology;
  const publishedOf = (shard: number) => state.datastore?.publishedOf(shard);
  const stored = state.map as ShardMap;
  // The log of a tied child's parent shows whether they have split.
  const free = stored.splits.filter(({ child }) => publishedOf(child)?.parent === undefined);
  const map = free.reduce((before, { child }) => before.divide(child), stored).with({ splits: [] });
  const shards: BackupShard[] = [];
  for (const shard of only ?? map.shards) {
    const { checkpoints = [], parent } = publishedOf(shard) ?? {};
    if (parent === undefined) shards.push({ shard, ...(await fetchNewest(old, shard, checkpoints, ports)) });
  }
  const files = new Map(shards.flatMap((each) => filesOf(each)).map((file) => [stateName(file), file]));
  const logs = new Map([...stored.remembered].map((shard) => [logName(shard, 0), shard]));
  const startOf = (shard: number): number =>
    shards.find((each) => each.shard === shard)?.position ?? (state.chainOf(shard)?.segments[0]?.base ?? 1) - 1;
  async function* read(name: string): Chunks {
    const file = files.get(name);
    const shard = logs.get(name);
    if (file !== undefined) yield* ports.store.chunksOf(file);
    if (shard !== undefined) yield* logAbove(old, shard, startOf(shard), ports.clock);
  }
  const cluster = clusterText(old.root.cluster);
  return { description: { cluster, cutMs: Infinity, map: toStoredMap(map), shards }, read };
}

/** Fetches the newest intact checkpoint. A shard that has published none begins empty. */
async function fetchNewest(
  old: Datastore,
  shard: number,
  published: readonly { readonly upload: number }[],
  ports: Ports,
): Promise<Checkpoint> {
  for (const { upload } of published.toReversed()) {
    const fetched = await fetchUpload(old, shard, upload, ports).catch(ignoring("STORE_CORRUPT"));
    if (fetched !== undefined) return fetched;
  }
  if (published.length > 0) throw damaged(old, `no checkpoint of shard ${shard} is intact`);
  const { store, pins } = ports;
  const number = store.newScratchNumber();
  await writeCheckpoint(store, number, new CounterMachine());
  const empty = checkpointOf((await store.manifest(number)) as Checkpoint);
  pins.add(filesOf(empty));
  await store.remove(number);
  return empty;
}

/** Resolves to undefined if a blob is missing, and rejects with STORE_CORRUPT if one is damaged. */
async function fetchUpload(
  old: Datastore,
  shard: number,
  upload: number,
  { store, pins }: Ports,
): Promise<Checkpoint | undefined> {
  const blobs = old.checkpointsOf(shard);
  const receiver = new SnapshotReceiver(store);
  const manifest = await blobs.manifest(upload);
  if (manifest === undefined) return undefined;
  try {
    const sink = receiver.begin(manifest);
    for (let offset = 0; offset < manifest.totalBytes;) {
      const bytes = await blobs.read(manifest, offset);
      if (bytes === undefined) return undefined;
      offset = await sink.write(offset, bytes);
    }
    pins.add(filesOf(receiver.received as Checkpoint));
    return receiver.received;
  } finally {
    await receiver.clear();
  }
}

async function* logAbove(old: Datastore, shard: number, after: number, clock: Clock): Chunks {
  const chunk = new ChunkBuilder();
  const voided = new VoidedCommands(old.metadata);
  for await (const delivery of storedRecords(old, shard, after, clock)) {
    if (delivery.type === "gap") {
      const lacking = delivery.damage ?? `positions ${after + 1} to ${delivery.trimmedUpTo}`;
      throw damaged(old, `the log of shard ${shard} lacks ${lacking}`);
    }
    for (const [index, record] of delivery.records.entries()) {
      const position = lsn(delivery.first + index);
      chunk.record(position, voided.mark(shard, position, record));
      if (chunk.isFull) yield chunk.take();
    }
  }
  if (!chunk.isEmpty) yield chunk.take();
}

/** Resolves to the time of the cluster's last record, or to the present time if it has none. */
async function lastStampMs(old: Datastore, clock: Clock): Promise<number> {
  const stamps: number[] = [];
  for (const shard of old.topology.map?.shards ?? []) {
    for await (const delivery of storedRecords(old, shard, (await storedEnd(old, shard)) - 1, clock))
      if (delivery.type === "records")
        stamps.push(...delivery.records.flatMap((each) => readRecordId(each)?.stampMs ?? []));
  }
  return stamps.length === 0 ? Math.floor(clock.wallMs()) : Math.max(...stamps);
}

function damaged({ service }: Datastore, what: string): QuipuError {
  const advice = "Load the dump again, with all its rows, or restore a backup into an empty datastore";
  return new QuipuError("LOG_CORRUPT", `${service.description} is damaged: ${what}. ${advice}`);
}
