/** A lock with its holders and waiters, and its encoding. */
import { type Codec, codec } from "@quipu/core";
import { type Deadline, deadlineCodec } from "../common/deadline.ts";
import type { KeyName } from "../common/keys.ts";
import { type CommandId, commandIdCodec } from "../common/resumed.ts";

/** The fields that holders and waiters have in common. */
interface Request {
  /** Fencing token: higher than that of every earlier request for the lock. Requests get the lock in this order. */
  readonly token: number;
  /** The most holders, including itself, with which this request shares the lock; 1 if it is exclusive. */
  readonly permits: number;
  /** The owner that the client named, for Q.LOCKS. */
  readonly owner: Uint8Array | null;
  /** The lock-delay: the time for which nobody else gets the place after the lease was lost. */
  readonly delayMs: number;
  /** The longest lease that the client has asked for. */
  leaseMs: number;
}

export interface Holder extends Request {
  readonly sinceMs: number;
  /** The end of the lease or, if the lease is lost, of the lock-delay. See deadline.ts. */
  ends: Deadline;
  /**
   * True if the lease has ended. The holder has lost the lock, but still takes a place until the lock-delay is over.
   */
  isLost: boolean;
}

export interface Waiter extends Request {
  /** The clock time after which the client does not want to wait. */
  untilMs: number;
  /** The command that gets the answer. Null if the client's node has not asked yet, or not asked again. */
  answerTo: CommandId | null;
  /** The time at which the command is answered in any case. If there is no command, the waiter is removed then. */
  due: Deadline;
}

export interface Lock {
  readonly name: KeyName;
  readonly storeKey: Uint8Array;
  holders: Holder[];
  /** In the order of their tokens. */
  waiters: Waiter[];
  /** Id among the entries of the table. */
  entry: number;
}

/** True if a request with `permits` can join the holders: it and all of them must accept the new number of holders. */
export function hasFreePermit(lock: Lock, permits: number, ofHolders: number = leastPermits(lock)): boolean {
  return lock.holders.length < Math.min(permits, ofHolders);
}

/** Returns the most holders that all present holders accept. */
export function leastPermits({ holders }: Lock): number {
  return holders.reduce((least, holder) => Math.min(least, holder.permits), Infinity);
}

/** Returns the log time at which the next lease or wait of the lock is due. */
export function nextChangeMs({ holders, waiters }: Lock): number {
  let next = Infinity;
  for (const { ends } of holders) next = Math.min(next, ends.logTimeMs);
  for (const { due } of waiters) next = Math.min(next, due.logTimeMs);
  return next;
}

/** The codec has no limit of its own, because {@link MachineLimits.lockContendersMax} is enforced when places are added. */
const contendersMax = Number.MAX_SAFE_INTEGER;

const requestFields: codec.Fields<Request> = {
  token: codec.varint,
  permits: codec.varint,
  owner: codec.nullable(codec.copiedBytes),
  delayMs: codec.varint,
  leaseMs: codec.varint,
};

const holderCodec = codec.struct<Holder>({
  ...requestFields,
  sinceMs: codec.varint,
  ends: deadlineCodec,
  isLost: codec.flag,
});

const waiterCodec = codec.struct<Waiter>({
  ...requestFields,
  untilMs: codec.varint,
  due: deadlineCodec,
  answerTo: codec.nullable(commandIdCodec),
});

type Contenders = { readonly holders: readonly Holder[]; readonly waiters: readonly Waiter[] };

/** The holders and waiters of a lock. Its name is in the store key. */
export const contendersCodec: Codec<Contenders> = codec.struct<Contenders>({
  holders: codec.list(holderCodec, contendersMax),
  waiters: codec.list(waiterCodec, contendersMax),
});
