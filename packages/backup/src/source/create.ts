/**
 * Writes a backup of a cluster, while clients write (docs/design/backup.md#backups).
 *
 *   open the states of all shards → cut: the highest log time → logs up to the cut → logs once more → states
 */
import { fromStoredMap } from "@quipu/cluster";
import { hasCode, type Lsn, QuipuError } from "@quipu/core";
import { hasSplit } from "@quipu/state";
import { checkpointOf, newNameHash, type StateFile } from "@quipu/store";
import {
  type BackupDescription,
  type BackupSink,
  type BackupSource,
  type Chunks,
  logName,
  type OpenedState,
  recordsOf,
  stateName,
} from "../format/backup.ts";

/** The maximum number of shards whose states are opened at the same time. Each makes its node write a checkpoint. */
const openingMax = 4;

/**
 * Writes a backup of `source` to `sink`. Rejects with ABORTED if a shard was split or merged meanwhile; the caller may retry.
 *
 * The shard map comes from one node, which may not have heard of a split yet. So the states and the logs themselves
 * must show that no shard was split: otherwise the backup would lack the new shard.
 */
export async function createBackup(source: BackupSource, sink: BackupSink): Promise<BackupDescription> {
  const { cluster, ancestors, map } = await source.cluster();
  const known = fromStoredMap(map);
  const shards = known.shards.toSorted((left, right) => left - right);
  const states = new Map<number, OpenedState>();
  const reusable = new Map<number, readonly string[]>();
  for (const shard of shards) reusable.set(shard, await sink.reusable(cluster, shard));
  try {
    await atMost(
      openingMax,
      shards,
      async (shard) => void states.set(shard, await source.openState(shard, reusable.get(shard) ?? [])),
    );
    for (const [shard, { epoch }] of states) {
      // The source of a merge may be frozen. The state of the target shows whether it has taken over.
      if (epoch !== known.epochOf(shard) && known.mergeOf(shard)?.source !== shard) throw changedMeanwhile();
    }
    const cutMs = Math.max(...[...states.values()].map(({ logTimeMs }) => logTimeMs));
    await writeLogs(source, sink, states, cutMs);
    for (const { releaseLog } of states.values()) releaseLog();
    const { cluster: answering, map: after } = await source.cluster();
    if (answering !== cluster)
      throw new QuipuError(
        "ABORTED",
        "the endpoint moved to a different cluster during the backup; create a new backup",
      );
    if (after.epoch !== map.epoch || [map, after].some(({ splits = [] }) => splits.length > 0))
      throw changedMeanwhile();
    const description: BackupDescription = {
      cluster,
      ancestors,
      cutMs,
      map,
      shards: shards.map((shard) => {
        const state = states.get(shard) as OpenedState;
        return { shard, ...checkpointOf(state), keys: state.keys, hasOnlyUp: state.hasOnlyUp };
      }),
    };
    for (const shard of shards) {
      const { sent, chunks } = states.get(shard) as OpenedState;
      for (const file of sent) await sink.write(stateName(file), chunksOfFile(shard, file, chunks));
      await chunks.next();
    }
    await sink.finish(description);
    return description;
  } catch (error) {
    throw hasCode(error, "NOT_FOUND") ? changedMeanwhile() : error;
  } finally {
    for (const { chunks, releaseLog } of states.values()) {
      releaseLog();
      await chunks.return?.();
    }
  }
}

/** Yields the next file of a state. Throws STORE_CORRUPT if it does not have the hash that is its name. */
async function* chunksOfFile(shard: number, { name, bytes }: StateFile, chunks: OpenedState["chunks"]): Chunks {
  const hash = newNameHash();
  for (let left = bytes; left > 0;) {
    const next = await chunks.next();
    if (next.done === true)
      throw new QuipuError("CONNECTION_LOST", `the node stopped sending the state of shard ${shard}`);
    hash.update(next.value);
    left -= next.value.length;
    yield next.value;
  }
  if (hash.digest("hex") === name) return;
  const next =
    "Retry the backup in ten minutes. If the node cannot repair the file by then, run quipu status for next steps";
  throw new QuipuError("STORE_CORRUPT", `store/${name} of shard ${shard} is damaged on the node that sent it. ${next}`);
}

/**
 * Writes the logs in two rounds. When the second begins, every shard has passed the cut. So if a primary shard has
 * forgotten a decision by the cut, the logs of the other shards have its `finish`.
 */
async function writeLogs(
  source: BackupSource,
  sink: BackupSink,
  states: ReadonlyMap<number, OpenedState>,
  cutMs: number,
): Promise<void> {
  const ends = new Map([...states].map(([shard, { position }]) => [shard, position]));
  const rounds = states.size === 1 ? 1 : 2;
  for (let piece = 0; piece < rounds; piece++) {
    await atMost(openingMax, [...states.keys()], async (shard) => {
      const after = ends.get(shard) as number;
      const records = source.readLog(shard, after, cutMs);
      await sink.write(
        logName(shard, piece),
        noting(records, (position) => void ends.set(shard, position)),
      );
    });
  }
}

/** Passes the chunks through, and calls `note` with the position of each record. Throws ABORTED at a split. */
async function* noting(chunks: Chunks, note: (position: Lsn) => void): Chunks {
  for await (const chunk of chunks) {
    for (const [position, record] of recordsOf(chunk)) {
      if (hasSplit(record)) throw changedMeanwhile();
      note(position);
    }
    yield chunk;
  }
}

function changedMeanwhile(): QuipuError {
  return new QuipuError("ABORTED", "a shard was split or merged during the backup; create a new backup");
}

async function atMost<Item>(max: number, items: readonly Item[], action: (item: Item) => Promise<void>): Promise<void> {
  const left = items.values();
  const work = async (): Promise<void> => {
    for (const item of left) await action(item);
  };
  const workers = await Promise.allSettled(Array.from({ length: Math.min(max, items.length) }, work));
  for (const worker of workers) if (worker.status === "rejected") throw worker.reason;
}
