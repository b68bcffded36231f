/** Builds the part of a node's status that describes one shard. */
import type { VirtualLog } from "@quipu/log";
import type { Checkpointer, Replica } from "@quipu/shard";
import type { CounterMachine } from "@quipu/state";
import type { ChainLink, ShardStatus } from "./node-status.ts";

export interface ShardParts {
  /** The number of the shard. The default is 0. */
  readonly shard?: number;
  readonly machine: CounterMachine;
  readonly log: Pick<VirtualLog, "chain" | "tailNow" | "engineSwitches">;
  /** Undefined while the shard restarts, for instance while it fetches its state. */
  readonly replica: Replica | undefined;
  readonly checkpointer: Checkpointer | undefined;
  /** The failures of applying records. By default, there were none. */
  readonly failures?: Pick<ShardStatus, "isStopped" | "applyFailures">;
}

/**
 * Returns the status of a shard. With `isHashed` it includes the hash of the state, for which all changes since the
 * last hash are hashed now.
 */
export function shardStatus(
  { shard = 0, machine, log, replica, checkpointer, failures }: ShardParts,
  isHashed: boolean,
): ShardStatus {
  const { keys, keysWithExpiry, sessions, idempotencyEntries, expiredKeys, locks } = machine.statistics;
  const replicas = replica?.statistics;
  const checkpoints = checkpointer?.statistics;
  const isHashable = machine.failure === undefined && !machine.hasBacklog && !machine.isSplitting;
  return {
    shard,
    chain: chainOf(log),
    appliedPosition: String(machine.appliedLsn),
    tailPosition: String(log.tailNow()?.tail ?? replica?.nextPosition ?? machine.appliedLsn + 1),
    checkpointedPosition: String(checkpoints?.checkpointedUpTo ?? 0),
    logTimeMs: String(machine.logTimeMs),
    clockAheadMs: replicas?.clockDoubt?.aheadMs ?? 0,
    clockBelievedInMs: replicas?.clockDoubt?.believedInMs ?? null,
    clockOffsetMs: replicas?.clockOffsetMs ?? 0,
    keys,
    keysWithExpiry,
    sessions,
    idempotencyEntries,
    expiredKeys,
    openHolds: machine.openHolds,
    locks,
    stateHash: !isHashed || !isHashable ? null : machine.stateHash(),
    dirtyEntries: machine.dirtyCount,
    queuedCommands: replicas?.queuedItems ?? 0,
    queuedBytes: replicas?.queuedBytes ?? 0,
    recordsApplied: replicas?.recordsApplied ?? 0,
    checkpoints: checkpoints?.checkpoints ?? 0,
    longestCheckpointSliceMs: checkpoints?.longestSliceMs ?? 0,
    checkpointedAtMs: checkpoints?.checkpointedAtMs ?? null,
    engineSwitches: log.engineSwitches ?? 0,
    ...(failures ?? { isStopped: false, applyFailures: 0 }),
  };
}

export function chainOf(log: Pick<VirtualLog, "chain">): readonly ChainLink[] {
  return log.chain().segments.map(({ base, engine, end }) => ({
    base: String(base),
    engine,
    end: end === undefined ? null : String(end),
  }));
}

export function presentEngine(log: VirtualLog): string {
  return log.chain().segments.at(-1)?.engine ?? "none";
}
