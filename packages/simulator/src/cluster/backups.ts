/**
 * Takes backups of a cluster under faults, and restores each at once into bare state machines. The restored accounts
 * must add up to a total that an audit at that moment could have found.
 */
import {
  type Chunks,
  createBackup,
  type FollowedCluster,
  type RestoredMachine,
  restoreMachines,
  type StoredBackup,
} from "@quipu/backup";
import { DiskError, QuipuError, type Random } from "@quipu/core";
import type { BackupFailpoint } from "@quipu/shard";
import type { TransactionInProgress } from "@quipu/state";
import type { ClusterHost } from "./host.ts";
import { MemoryBackup } from "./memory-archive.ts";

/** A backup source that reads each shard from any node that serves it, as `quipu backup` does. */
export class ClusterSource implements FollowedCluster {
  readonly #hosts: readonly ClusterHost[];
  readonly #random: Random;
  readonly #sources = new Map<number, FollowedCluster>();

  constructor(hosts: readonly ClusterHost[], random: Random) {
    this.#hosts = hosts;
    this.#random = random;
  }

  #sourceOf(shard: number): FollowedCluster {
    const serving = this.#hosts.filter((host) => host.isReachable && !host.isPaused && host.process?.serves(shard));
    const source = serving[this.#random.below(Math.max(1, serving.length))]?.process?.backup;
    if (source === undefined) throw new QuipuError("OVERLOADED", `no node serves shard ${shard}`);
    return source;
  }

  cluster(): ReturnType<FollowedCluster["cluster"]> {
    return this.#sourceOf(0).cluster();
  }

  openState(shard: number): ReturnType<FollowedCluster["openState"]> {
    const source = this.#sourceOf(shard);
    this.#sources.set(shard, source);
    return source.openState(shard);
  }

  readLog(shard: number, after: number, pastMs: number): Chunks {
    return (this.#sources.get(shard) ?? this.#sourceOf(shard)).readLog(shard, after, pastMs);
  }

  readApplied(shard: number, after: number): Chunks {
    return this.#sourceOf(shard).readApplied(shard, after);
  }
}

/** Takes a backup into memory. Returns undefined if a node was unavailable or a shard was split meanwhile. */
export async function backUp(hosts: readonly ClusterHost[], random: Random): Promise<StoredBackup | undefined> {
  const backup = new MemoryBackup();
  try {
    await createBackup(new ClusterSource(hosts, random), backup);
  } catch (error) {
    if (error instanceof QuipuError || error instanceof DiskError) return undefined;
    throw error;
  }
  return backup;
}

/** Restores the shards of a backup into state machines, and finishes their open transactions. */
export async function restored(backup: StoredBackup, failpoint?: BackupFailpoint): Promise<readonly RestoredMachine[]> {
  const machines: RestoredMachine[] = [];
  const clock = { endOfTurn: (callback: () => void): void => queueMicrotask(callback) };
  for (const shard of backup.description.shards) {
    const options = { backup, shard, clock, initialMember: 0xffff, ageMs: 0, skip: 0, forgotten: [], failpoint };
    for await (const machine of restoreMachines(options)) machines.push(machine);
  }
  settle(machines);
  return machines;
}

/**
 * Finishes open transactions as a restored cluster does when it starts: a prepared shard asks the others, and aborts if
 * none of them has committed. Commands that waited for a transaction then run, and may start to wait for another one.
 */
function settle(restored: readonly RestoredMachine[]): void {
  for (let open = openIn(restored); open !== undefined; open = openIn(restored)) {
    const { writer, transaction, deadlineMs } = open;
    const name = nameOf(open);
    const isCommitted = (): boolean =>
      restored.some(({ machine }) =>
        [...machine.transactions].some((each) => each.state !== "prepared" && nameOf(each) === name),
      );
    if (!isCommitted()) for (const each of restored) each.writer.write([{ type: "resolve", transaction, deadlineMs }]);
    writer.write([{ type: "finish", transaction, deadlineMs, commit: isCommitted(), decidedAtMs: 0 }]);
  }
}

function openIn(
  restored: readonly RestoredMachine[],
): (TransactionInProgress & Pick<RestoredMachine, "writer">) | undefined {
  for (const { machine, writer } of restored) {
    for (const each of machine.transactions) if (each.state === "prepared") return { ...each, writer };
  }
  return undefined;
}

function nameOf({ transaction }: Pick<TransactionInProgress, "transaction">): string {
  return JSON.stringify(transaction);
}
