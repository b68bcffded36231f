/**
 * Installs a state snapshot, whose files are in the state store: first as the state, then in the log.
 *
 * The order matters. First, a new manifest replaces the state, its position, and the log start that belongs to it. A
 * crash leaves either the old or the new state, never a mixture. Only then does the log start again
 * after the snapshot. A crash in between leaves a state that is ahead of its log; the next start repairs this with the
 * stored log start ({@link restoreLogStart}). In the opposite order, a crash would leave a log that starts after the
 * state. The records in between would be on no disk of this node, although the log reports them as stored; with enough
 * such nodes, they would be lost.
 */
import { type Clock, invariant, type Lsn, QuipuError, sleep } from "@quipu/core";
import type { LogReplication } from "@quipu/log";
import type { CounterMachine } from "@quipu/state";
import { type Checkpoint, loadCheckpoint, type StateStore, type StoredLogStart } from "@quipu/store";
import type { FetchedSnapshot } from "./fetcher.ts";

/**
 * The longest time that a snapshot waits for the log to reach its position, or for the archive. Normally that takes a round
 * trip, and the shard may need this replica for its majority.
 */
const catchUpMsMax = 5_000;
const catchUpPollMs = 20;

interface SnapshotToInstall extends FetchedSnapshot {
  /** True if the log start is from this node's log, which then keeps its records. */
  readonly isOwn?: boolean;
}

interface CatchUpOptions {
  readonly replication: Pick<LogReplication, "startAt">;
  readonly clock: Pick<Clock, "monotonicMs" | "setTimer">;
  /** Returns the latest position up to which the log could not deliver records, if any. */
  readonly lackedUpTo: () => Lsn | undefined;
  /** See `ShardOptions.mayReplaceLog`. */
  readonly mayReplaceLog?: (() => boolean) | undefined;
  /** May throw to end the wait. */
  readonly checkStopped: () => void;
}

/**
 * Waits until this node's log has reached a snapshot, and returns the snapshot with that log's start. Returns it
 * unchanged if the log needs the snapshot itself and is archived, or if that takes too long. A snapshot that is ahead of the
 * log replaces it, but the log may have the last copy of records that are not archived yet.
 */
export async function withOwnLogStart(
  fetched: FetchedSnapshot,
  { replication, clock, lackedUpTo, mayReplaceLog, checkStopped }: CatchUpOptions,
): Promise<SnapshotToInstall> {
  const untilMs = clock.monotonicMs() + catchUpMsMax;
  const needsSnapshot = (lacked = lackedUpTo()): boolean =>
    lacked !== undefined && replication.startAt(lacked) === undefined;
  while (clock.monotonicMs() < untilMs) {
    const logStart = needsSnapshot() ? undefined : replication.startAt(fetched.position);
    if (logStart !== undefined) return { ...fetched, logStart, isOwn: true };
    if (mayReplaceLog?.() !== false && needsSnapshot()) break;
    await sleep(clock, catchUpPollMs);
    checkStopped();
  }
  return fetched;
}

export interface InstallOptions {
  readonly store: StateStore;
  readonly shard: number;
  /** Member id of this node. */
  readonly member: number;
  readonly replication: Pick<LogReplication, "installed">;
  /** Called during the load and after it. It may throw to end the installation before anything has changed. */
  readonly checkStopped?: () => void;
}

/**
 * Loads a received checkpoint into a new machine, durably makes it the shard's state, and then updates the log. Rejects
 * with STORE_CORRUPT, and changes nothing, if its position or its state hash does not match.
 */
export async function installSnapshot(
  { position, logStart, isOwn = false }: SnapshotToInstall,
  received: Checkpoint,
  machine: CounterMachine,
  { store, shard, member, replication, checkStopped = () => undefined }: InstallOptions,
): Promise<void> {
  if (received.position !== position) {
    throw new QuipuError("STORE_CORRUPT", `a snapshot of position ${position} has position ${received.position}`);
  }
  await loadCheckpoint(store, received, machine, { onProgress: checkStopped });
  checkStopped();
  await store.update(shard, () => ({ ...received, logStart: { member, isOwn, bytes: logStart } }));
  await replication.installed(logStart, isOwn);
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
