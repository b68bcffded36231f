/** How log and state can fail to belong together, as errors for people; which errors pass by themselves, and which do not. */
import { type ErrorCode, InvariantViolation, type Lsn, QuipuError } from "@quipu/core";
import { type ApplyFailure, recordFeatureLevel } from "@quipu/state";
import type { VirtualLog } from "@quipu/log";

/** The log is cut only below a checkpoint, so it always ends above one. */
export function logTooShort(tail: Lsn, applied: Lsn): QuipuError {
  const message = `the state stands at position ${applied}, but the log ends before position ${tail}: its end is missing`;
  return new QuipuError("LOG_CORRUPT", message);
}

export function logBeginsTooLate(trimmedUpTo: Lsn, applied: Lsn): QuipuError {
  const message =
    `the state in store/ ends at position ${applied}, but the log in wal/ begins after position ${trimmedUpTo}: ` +
    "store/ was damaged or removed, or is an older copy";
  return new QuipuError("LOG_CORRUPT", message);
}

/** The log was cut under its reader, and nobody else has the state. */
export function gapWithoutPeers(trimmedUpTo: Lsn, applied: Lsn, isStarting: boolean): Error {
  return isStarting
    ? logBeginsTooLate(trimmedUpTo, applied)
    : new InvariantViolation(`the log was trimmed to ${trimmedUpTo} under a reader at ${applied + 1}`);
}

/** Passed over, it would lose what somebody acknowledged; applied as if it were known, replicas would diverge. */
export function recordNotUnderstood(position: Lsn, record: Uint8Array, levelMax: number): QuipuError {
  const level = recordFeatureLevel(record);
  if (level !== undefined && level > levelMax) {
    const levels = `feature level ${level}, this version knows ${levelMax}`;
    return new QuipuError("VERSION_TOO_OLD", `the record at position ${position} is of ${levels}`);
  }
  return new QuipuError("LOG_CORRUPT", `the record at position ${position} is of a format that is not known`);
}

export function tooLarge(bytesMax: number): QuipuError {
  return new QuipuError("VALUE_TOO_LARGE", `the command takes more than ${bytesMax} bytes in the log`);
}

/** Definite. What the log did not do in time; its state tells whether that was for want of a leader. */
export function notInTime(log: Pick<VirtualLog, "isLeaderless">, text: string): QuipuError {
  if (log.isLeaderless?.() !== true) return new QuipuError("OVERLOADED", text);
  return new QuipuError("NOQUORUM", `${text}: those who keep it have no leader, or cannot be reached`);
}

const temporaryCodes: readonly ErrorCode[] = ["OVERLOADED", "NOQUORUM", "LOG_APPEND_UNKNOWN"];

/** No quorum, no leader at the moment: the same question may have an answer soon. */
export function isTemporary(error: unknown): boolean {
  return error instanceof QuipuError && temporaryCodes.includes(error.code);
}

/** A service refuses the login, or has no space. The node goes on by itself when someone has repaired that. */
export function isForOperator(error: unknown): boolean {
  return error instanceof QuipuError && (error.code === "INVALID_CONFIGURATION" || error.code === "LOG_FULL");
}

export function isDamage(error: unknown): boolean {
  return error instanceof QuipuError && (error.code === "STORE_CORRUPT" || error.code === "LOG_CORRUPT");
}

/** For something that is repeated anyway: true if the error is a bug or damage, which no repetition repairs. */
export function isBeyondRetry(error: unknown): boolean {
  return !(error instanceof QuipuError) || isDamage(error);
}

export function stopping(): QuipuError {
  return new QuipuError("SHUTTING_DOWN", "the server is stopping");
}

export function notYet(): QuipuError {
  return new QuipuError("OVERLOADED", "this node fetches the state from another and is not ready; retry later");
}

export function diverged(position: Lsn, isFetched: boolean): QuipuError {
  const text = `at position ${position} the state is not that of a majority`;
  return new QuipuError("STATE_DIVERGED", isFetched ? `${text}; it is fetched` : `${text}, again`);
}

/** Definite. For all clients of the shard, so it names no key. */
export function replicaStopped({ position }: ApplyFailure): QuipuError {
  const what = `a bug has stopped the replica of this shard at position ${position}`;
  return new QuipuError("REPLICA_STOPPED", `${what} (see quipu status)`);
}

/** Definite. Right after the start of a cluster, and during an upgrade. */
export function unknownToMembers(): QuipuError {
  return new QuipuError(
    "OVERLOADED",
    "not all members of the cluster are known to understand this command; retry later",
  );
}
