/**
 * A state store that is brought up to the end of a log which ends here, so that another log may begin above it, as in a recovery.
 */
import { logIndex, type MemberId } from "@quipu/consensus";
import { type Clock, type KeyValueStore, lsn, type Lsn } from "@quipu/core";
import { encodeLogWords, bootstrapStart, type VirtualLog } from "@quipu/log";
import { encodeLogStart } from "@quipu/protocol";
import { Checkpointer, putLogStart } from "@quipu/shard";
import type { CounterMachine } from "@quipu/state";
import { firstSegmentOf } from "../metadata/group-numbers.ts";

export interface StoredStateOptions {
  readonly shard: number;
  /** The shard's part of it. */
  readonly store: KeyValueStore;
  readonly clock: Clock;
  readonly onFatal: (error: unknown) => void;
  /** With everything applied that is to be in the store. */
  readonly machine: CounterMachine;
  /** Where the state in the store stood before. */
  readonly storedUpTo: Lsn;
  /** The only initial member of the cluster whose log begins here. */
  readonly initialMember: MemberId;
}

/**
 * The state at the machine's position, and how a log of one initial member goes on above it: durable when it resolves. The old
 * log is left as it is: should anything go wrong before the store is known to be whole, it is still there.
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

/** How the log of a shard begins above a state at this position, if `initialMember` is the only node. Undefined: it begins at 1. */
export function logStartAbove(shard: number, initialMember: MemberId, position: Lsn): Uint8Array | undefined {
  if (position === lsn(0)) return undefined;
  const words = encodeLogStart(bootstrapStart({ members: [initialMember], after: logIndex(position) }));
  return encodeLogWords({ ...firstSegmentOf(shard, [initialMember], position, "raft"), words });
}
