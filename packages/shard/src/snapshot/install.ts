/**
 * Installs a state snapshot, whose chunks are in the state store: first as the state, then in the log.
 *
 * The order matters. First, the snapshot replaces the state, its position, and the log start that belongs to it
 * (replacement.ts). A crash leaves either the old or the new state, never a mixture. Only then does the log start again
 * after the snapshot. A crash in between leaves a state that is ahead of its log; the next start repairs this with the
 * stored log start ({@link restoreLogStart}). In the opposite order, a crash would leave a log that starts after the
 * state. The records in between would be on no disk of this node, although the log reports them as stored; with enough
 * such nodes, they would be lost.
 */
import { type Clock, invariant, type KeyValueStore, QuipuError } from "@quipu/core";
import type { LogReplication } from "@quipu/log";
import type { CounterMachine } from "@quipu/state";
import { readChunks, removeChunks, type StoredLogStart } from "../checkpoint/state-keys.ts";
import { replaceState } from "../checkpoint/replacement.ts";
import { SnapshotReader } from "../checkpoint/snapshot-format.ts";
import type { ClusterFailpoint } from "../common/failpoint.ts";
import type { Room } from "../common/room.ts";
import type { FetchedSnapshot } from "./fetcher.ts";
import type { SnapshotSettings } from "./settings.ts";

export interface InstallOptions {
  readonly store: KeyValueStore;
  /** Member id of this node. */
  readonly member: number;
  readonly replication: Pick<LogReplication, "installed">;
  readonly clock: Pick<Clock, "endOfTurn">;
  readonly settings: Pick<SnapshotSettings, "entriesPerSlice">;
  /** Retries work that fails with DISK_FULL. If absent, it is not retried. */
  readonly room?: Pick<Room, "forWork">;
  /** If it returns true, the remaining work is left to the next start. */
  readonly isStopped?: () => boolean;
  /** For tests only. */
  readonly failpoint?: ClusterFailpoint | undefined;
}

/**
 * Loads the snapshot into a new machine. Rejects with STORE_CORRUPT, and changes nothing, if the snapshot cannot be
 * decoded, or its position or its state hash does not match.
 */
export async function loadSnapshot(
  fetched: FetchedSnapshot,
  machine: CounterMachine,
  options: Pick<InstallOptions, "store" | "clock" | "settings" | "failpoint">,
): Promise<void> {
  const { store, clock, settings } = options;
  const reader = new SnapshotReader(
    readChunks(store, fetched.chunks),
    options.failpoint === "snapshot-chunk-unchecked",
  );
  const { position, stateHash } = await reader.head();
  let loaded = 0;
  for (let entries = await reader.next(); entries !== undefined; entries = await reader.next()) {
    for (const [key, value] of entries) {
      machine.loadEntry(key, value);
      if (++loaded % settings.entriesPerSlice === 0) await turn(clock);
    }
  }
  // The snapshot will be in the store before anything changes.
  machine.finishLoad("store");
  for (; machine.hasBacklog; await turn(clock)) machine.workOffBacklog(settings.entriesPerSlice);
  if (options.failpoint === "snapshot-chunk-unchecked") return;
  if (position !== fetched.position || machine.appliedLsn !== position) {
    const found = `${position} and a state at ${machine.appliedLsn}`;
    throw new QuipuError("STORE_CORRUPT", `a snapshot of position ${fetched.position} has position ${found}`);
  }
  if (machine.stateHash() !== stateHash) {
    const hashes = `${machine.stateHash()} instead of ${stateHash}`;
    throw new QuipuError("STORE_CORRUPT", `a snapshot of position ${position} has the state hash ${hashes}`);
  }
}

const withoutRetry: Pick<Room, "forWork"> = { forWork: (action) => action() };

/**
 * Durably replaces the state in the store with the snapshot, then updates the log. Resolves to false if it was stopped
 * before.
 */
export async function installSnapshot(fetched: FetchedSnapshot, options: InstallOptions): Promise<boolean> {
  const { store, member, replication, failpoint, isStopped, room = withoutRetry } = options;
  const { chunks, logStart } = fetched;
  if (failpoint === "install-before-store-sync") {
    await replication.installed(logStart);
    return await replaceState(store, { chunks, member, logStart }, { isUnsynced: true });
  }
  // Once its first batch is written, the replacement must be completed. Fetching another snapshot would overwrite its
  // chunks.
  const isUnchecked = failpoint === "snapshot-chunk-unchecked";
  if (!(await room.forWork(() => replaceState(store, { chunks, member, logStart }, { isStopped, isUnchecked }))))
    return false;
  await replication.installed(logStart);
  await room.forWork(() => removeChunks(store));
  return true;
}

/**
 * Called at each start, before the log is read: completes an installation that a crash interrupted between store and
 * log. If the log already reaches the state, it only learns that everything below is committed, which it could not know
 * without a quorum.
 */
export async function restoreLogStart(
  stored: StoredLogStart | undefined,
  member: number,
  replication: Pick<LogReplication, "installed"> | undefined,
): Promise<void> {
  // A new member has a new log, which gets its start from the cluster when the member joins.
  if (stored === undefined || stored.member !== member) return;
  invariant(replication !== undefined, "the store has the log start of a replicated log, but the log is on one node");
  await replication.installed(stored.bytes, stored.isOwn);
}

function turn(clock: Pick<Clock, "endOfTurn">): Promise<void> {
  return new Promise((resolve) => clock.endOfTurn(resolve));
}
