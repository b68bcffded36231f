/** A lock with its holders and waiters, and its encoding. */
import { type ByteReader, type ByteWriter, DecodeError, type Lsn } from "@quipu/core";
import { readFlag, readOptionalBytes, writeFlag, writeOptionalBytes } from "../../common/codec-fields.ts";
import { type Deadline, readDeadline, writeDeadline } from "../../common/deadline.ts";
import type { KeyName } from "../../common/keys.ts";
import type { CommandPlace } from "../../common/resumed.ts";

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
  answerTo: CommandPlace | null;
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
export function hasPlace({ holders }: Lock, permits: number): boolean {
  return holders.length < holders.reduce((least, holder) => Math.min(least, holder.permits), permits);
}

/** Returns the log time at which the next lease or wait of the lock is due. */
export function nextChangeMs({ holders, waiters }: Lock): number {
  let next = Infinity;
  for (const { ends } of holders) next = Math.min(next, ends.logTimeMs);
  for (const { due } of waiters) next = Math.min(next, due.logTimeMs);
  return next;
}

export function writeLock(writer: ByteWriter, { holders, waiters }: Lock): void {
  writer.varint(holders.length);
  for (const holder of holders) {
    writeRequest(writer, holder);
    writer.varint(holder.sinceMs);
    writeDeadline(writer, holder.ends);
    writeFlag(writer, holder.isLost);
  }
  writer.varint(waiters.length);
  for (const waiter of waiters) {
    writeRequest(writer, waiter);
    writer.varint(waiter.untilMs);
    writeDeadline(writer, waiter.due);
    writeFlag(writer, waiter.answerTo !== null);
    if (waiter.answerTo === null) continue;
    writer.varint(waiter.answerTo.lsn);
    writer.varint(waiter.answerTo.command);
  }
}

/** Throws DecodeError. */
export function readPlaces(reader: ByteReader): Pick<Lock, "holders" | "waiters"> {
  const holders: Holder[] = [];
  for (let left = reader.itemCount(placesMax, holderBytesMin); left > 0; left--) {
    const request = readRequest(reader);
    holders.push({ ...request, sinceMs: reader.varint(), ends: readDeadline(reader), isLost: readFlag(reader) });
  }
  const waiters: Waiter[] = [];
  for (let left = reader.itemCount(placesMax, waiterBytesMin); left > 0; left--) {
    const request = readRequest(reader);
    const times = { untilMs: reader.varint(), due: readDeadline(reader) };
    waiters.push({ ...request, ...times, answerTo: readFlag(reader) ? readPlace(reader) : null });
  }
  if (holders.length + waiters.length === 0) throw new DecodeError("a lock without holders and waiters");
  return { holders, waiters };
}

/**
 * The decoder has no limit of its own, because {@link MachineLimits.lockPlacesMax} was enforced when the places were
 * added.
 */
const placesMax = Number.MAX_SAFE_INTEGER;
/** The shortest encoding of a holder or waiter: a token, permits, a flag, a delay, a lease, three times and a flag. */
const holderBytesMin = 9;
const waiterBytesMin = 9;

function writeRequest(writer: ByteWriter, { token, permits, owner, delayMs, leaseMs }: Request): void {
  writer.varint(token);
  writer.varint(permits);
  writeOptionalBytes(writer, owner);
  writer.varint(delayMs);
  writer.varint(leaseMs);
}

function readRequest(reader: ByteReader): Request {
  const token = reader.varint();
  const permits = reader.varint();
  const owner = readOptionalBytes(reader)?.slice() ?? null;
  return { token, permits, owner, delayMs: reader.varint(), leaseMs: reader.varint() };
}

function readPlace(reader: ByteReader): CommandPlace {
  const lsn = reader.varint() as Lsn; // A varint is a safe integer >= 0, which is all that an Lsn requires.
  return { lsn, command: reader.varint() };
}
