/**
 * The errors of a replica, mainly for a log and a state that do not match, and tests that tell temporary errors from
 * permanent ones.
 */
import { hasCode, InvariantViolation, type Lsn, QuipuError } from "@quipu/core";
import { type ApplyFailure, recordVersionError } from "@quipu/state";
import type { VirtualLog } from "@quipu/log";

/**
 * The error for a log that ends before the checkpoint. That is damage, because a log is trimmed only below a
 * checkpoint.
 */
export function logTooShort(tail: Lsn, applied: Lsn): QuipuError {
  const message = `the state is at position ${applied}, but the log ends before position ${tail}: its end is missing`;
  return new QuipuError("LOG_CORRUPT", message);
}

export function logBeginsTooLate(trimmedUpTo: Lsn, applied: Lsn): QuipuError {
  const message =
    `the state in store/ ends at position ${applied}, but the log in wal/ starts after position ${trimmedUpTo}: ` +
    "store/ was damaged or removed, or is an older copy";
  return new QuipuError("LOG_CORRUPT", message);
}

/** The error for a log that was trimmed beyond its reader, when no other node has the state. */
export function gapWithoutPeers(trimmedUpTo: Lsn, applied: Lsn, isStarting: boolean): Error {
  return isStarting
    ? logBeginsTooLate(trimmedUpTo, applied)
    : new InvariantViolation(`the log was trimmed to ${trimmedUpTo} under a reader at ${applied + 1}`);
}

/**
 * The error for a record that this version cannot decode. Skipping it would lose acknowledged changes, and guessing its
 * meaning would make replicas diverge.
 */
export function recordNotUnderstood(position: Lsn, record: Uint8Array, levelMax: number): QuipuError {
  const what = `the record at position ${position}`;
  return recordVersionError(what, record, levelMax) ?? new QuipuError("LOG_CORRUPT", `${what} has an unknown format`);
}

export function tooLarge(bytesMax: number): QuipuError {
  return new QuipuError("VALUE_TOO_LARGE", `the command takes more than ${bytesMax} bytes in the log`);
}

/** The definite error for a timeout of the log: NOQUORUM if the log has no leader, otherwise OVERLOADED. */
export function notInTime(log: Pick<VirtualLog, "isLeaderless">, text: string): QuipuError {
  if (log.isLeaderless?.() !== true) return new QuipuError("OVERLOADED", text);
  return new QuipuError("NOQUORUM", `${text}: its members have no leader or are unreachable`);
}

/** True for errors that pass without a change on this node, such as a missing quorum or a full datastore. */
export function isTemporary(error: unknown): boolean {
  return hasCode(error, "OVERLOADED", "NOQUORUM", "LOG_APPEND_UNKNOWN", "LOG_FULL");
}

/** True if a datastore refuses the login. The node continues by itself once an operator has repaired that. */
export function isForOperator(error: unknown): boolean {
  return hasCode(error, "INVALID_CONFIGURATION");
}

export function isDamage(error: unknown): boolean {
  return hasCode(error, "STORE_CORRUPT", "LOG_CORRUPT");
}

export function stopping(): QuipuError {
  return new QuipuError("SHUTTING_DOWN", "the server is stopping");
}

export function notYet(): QuipuError {
  return new QuipuError(
    "OVERLOADED",
    "this node is fetching the state from another node and is not ready; retry later",
  );
}

export function diverged(position: Lsn, isFetched: boolean): QuipuError {
  const text = `at position ${position} the state differs from the majority's`;
  return new QuipuError("STATE_DIVERGED", isFetched ? `${text}; fetching the majority's state` : `${text}, again`);
}

/** The definite error of a replica that could not apply a record. It goes to all clients of the shard, so it names no key. */
export function replicaStopped({ position, damage }: ApplyFailure): QuipuError {
  const what = `${damage === undefined ? "a bug" : "a damaged file"} stopped this shard's replica at position ${position}`;
  return new QuipuError("REPLICA_STOPPED", `${what} (see quipu status)`);
}

/** The definite error for a command of a higher feature level than the cluster has. */
export function awaitsUpgrade(): QuipuError {
  const text = "this command is available once the upgrade is finished: run quipu cluster upgrade --finish";
  return new QuipuError("NOT_READY", text);
}
