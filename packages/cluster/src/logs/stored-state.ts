/** Writes a shard's state as of the end of its old log, so that a new log can begin above it, as in a recovery. */
import { logIndex, type MemberId } from "@quipu/consensus";
import { type Clock, type KeyValueStore, lsn, type Lsn } from "@quipu/core";
import { encodeSegmentStart, bootstrapStart, type VirtualLog } from "@quipu/log";
import { encodeLogStart } from "@quipu/protocol";
import { Checkpointer, putLogStart } from "@quipu/shard";
import type { CounterMachine } from "@quipu/state";
import { firstSegmentOf } from "../metadata/group-numbers.ts";

export interface StoredStateOptions {
  readonly shard: number;
  /** The shard's part of the state store. */
  readonly store: KeyValueStore;
  readonly clock: Clock;
  readonly onFatal: (error: unknown) => void;
  /** The state to store, with all records applied. */
  readonly machine: CounterMachine;
  /** The position of the state that was in the store before. */
  readonly storedUpTo: Lsn;
  /** The only initial member of the new cluster. */
  readonly initialMember: MemberId;
}

/**
 * Durably stores the machine's state, and the start of a single-member log above it. The old log is left untouched, so
 * that it is still there if anything fails before the store is known to be complete.
 */
export async function storeState(options: StoredStateOptions): Promise<void> {
  const { shard, store, clock, onFatal, machine, storedUpTo, initialMember } = options;
  const log: Pick<VirtualLog, "trim"> = { trim: () => Promise.resolve() };
  const trimLimit = (): number => 0;
  await new Checkpointer({ store, machine, log, clock, onFatal, storedUpTo, trimLimit }).checkpoint();
  const batch = store.batch();
  putLogStart(batch, initialMember, logStartAbove(shard, initialMember, machine.appliedLsn));
  await batch.write({ sync: true });
}

/**
 * Encodes the start of a shard's log above a state at `position`, with `initialMember` as the only node. Undefined if
 * the log begins at 1.
 */
export function logStartAbove(shard: number, initialMember: MemberId, position: Lsn): Uint8Array | undefined {
  if (position === lsn(0)) return undefined;
  const engineData = encodeLogStart(bootstrapStart({ members: [initialMember], after: logIndex(position) }));
  return encodeSegmentStart({ ...firstSegmentOf(shard, [initialMember], position, "raft"), engineData });
}
