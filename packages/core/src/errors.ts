/**
 * The catalogue of expected failures. docs/reference/errors.md is generated from it.
 *
 * `definite`: the change was certainly not made. `unknown`: it may have been made; a retry with the same idempotency
 * key or session number shows which.
 */
import type { RefusalFields } from "./refusal-fields.ts";

export type Outcome = "definite" | "unknown";

export interface ErrorDescription {
  readonly outcome: Outcome;
  /** HTTP status of the problem document (RFC 9457). */
  readonly status: number;
  /**
   * The first word of the error in the Redis protocol. It is `ERR` only if the command itself is at fault, because
   * clients do not retry those.
   */
  readonly resp: string;
  /** The meaning in one sentence; shown in docs/reference/errors.md. */
  readonly summary: string;
}

const definite = (status: number, resp: string, summary: string): ErrorDescription => ({
  outcome: "definite",
  status,
  resp,
  summary,
});
const unknown = (status: number, resp: string, summary: string): ErrorDescription => ({
  outcome: "unknown",
  status,
  resp,
  summary,
});

export const errorCatalogue = {
  INVALID_ARGUMENT: definite(400, "ERR", "The request is malformed; the message says where."),
  NOT_AN_INTEGER: definite(409, "ERR", "The stored value or the argument is not a signed 64-bit integer."),
  WRONG_TYPE: definite(409, "WRONGTYPE", "The command does not apply to the key's type."),
  NOT_A_FLOAT: definite(409, "ERR", "The stored value or the argument is not a decimal number."),
  NOT_FINITE: definite(409, "ERR", "The result would be infinite; nothing changed."),
  OVERFLOW: definite(409, "ERR", "The result does not fit in a signed 64-bit integer; nothing changed."),
  OUT_OF_BOUNDS: definite(
    409,
    "OUTOFBOUNDS",
    "The result would be outside the bounds of the counter; nothing changed.",
  ),
  BOUND_EXCLUDES_VALUE: definite(
    409,
    "OUTOFBOUNDS",
    "Existing counters break the rule; retry with FORCE to set it anyway.",
  ),
  HELD: definite(409, "HELD", "The counter has open holds, so it cannot be deleted or renamed; nothing changed."),
  HOLD_ENDED: definite(
    409,
    "HOLDENDED",
    "The hold was settled or released, has expired, or lost one of its counters; nothing changed.",
  ),
  NO_HOLD: definite(404, "NOHOLD", "There is no hold with this id, or it ended more than an hour ago."),
  GONE: definite(
    409,
    "GONE",
    "One of the hold's counters was flushed or has expired; nothing was changed, and the hold remains.",
  ),
  ONLY_UP: definite(409, "ONLYUP", "The counter's rule only allows increases; nothing changed."),
  KEPT: definite(409, "KEPT", "The counter's rule keeps its usage, so only additions may change it; nothing changed."),
  FENCED: definite(409, "FENCED", "The fencing token does not hold the lock; nothing changed."),
  PRECONDITION_FAILED: definite(412, "CONFLICT", "A condition on the value or version is not met; nothing changed."),
  ABORTED: definite(
    409,
    "TRYAGAIN",
    "Other transactions reserved the same counters for too long, or the cluster's state prevents the request; nothing changed.",
  ),
  CROSS_SLOT: definite(
    400,
    "CROSSSLOT",
    "A batched hold spans slots, or a script's keys span slots and exceed 512 KiB; use the same hash tag.",
  ),
  NO_SCRIPT: definite(400, "NOSCRIPT", "No matching script. Please use EVAL."),
  NOT_FOUND: definite(404, "ERR", "Nothing with this name exists."),
  KEY_TOO_LARGE: definite(400, "ERR", "The key is longer than the limit."),
  VALUE_TOO_LARGE: definite(413, "ERR", "The value or reply is longer than the limit."),
  TOO_MANY_STEPS: definite(
    422,
    "ERR",
    "The request takes too many steps, so this command changed nothing; split it, or raise request-steps.",
  ),
  IDEMPOTENCY_MISMATCH: definite(
    422,
    "IDEMPOTENCYMISMATCH",
    "The idempotency key was already used for a different request.",
  ),
  IDEMPOTENCY_EXPIRED: definite(
    409,
    "IDEMPOTENCYEXPIRED",
    "The idempotency key's time is older than the retention period; the request was not applied.",
  ),
  SESSION_EXPIRED: definite(409, "SESSIONEXPIRED", "The session has expired; the server rejects all its requests."),
  SESSION_NUMBER_USED: definite(
    409,
    "SESSIONNUMBER",
    "The session number was already acknowledged, and its reply was deleted.",
  ),
  OVERLOADED: definite(
    503,
    "OVERLOADED",
    "A server or user limit was reached; the request was not executed. Retry later.",
  ),
  UNAUTHENTICATED: definite(401, "NOAUTH", "The token is missing or invalid."),
  NOT_PERMITTED: definite(403, "NOPERM", "The user lacks permission; nothing was done."),
  ORIGIN_REFUSED: definite(
    403,
    "NOPERM",
    "The request came from another web origin or names an unknown host; nothing was done.",
  ),
  READ_ONLY: definite(409, "READONLY", "This cluster is a standby or was replaced, so it accepts no changes."),
  INDOUBT: unknown(504, "INDOUBT", "The server stopped waiting for the outcome; the change may have been made."),
  CONNECTION_LOST: unknown(503, "INDOUBT", "The connection closed before the reply; the change may have been made."),
  CANCELED: unknown(503, "INDOUBT", "The signal of an SDK call aborted; the change may have been made."),
  SHUTTING_DOWN: definite(503, "OVERLOADED", "The server is stopping and accepts no new requests."),
  NOT_READY: definite(503, "OVERLOADED", "The server is not ready for requests yet; the message says why."),
  LOG_SEALED: definite(503, "OVERLOADED", "The log segment is closed; the record was not written to it."),
  LOG_APPEND_UNKNOWN: unknown(503, "INDOUBT", "The record may still appear in the log."),
  LOG_CORRUPT: definite(500, "SERVERERROR", "The log is damaged or incomplete; the message says where."),
  LOG_FULL: definite(507, "OVERLOADED", "The datastore has reached its own limit; nothing was written."),
  NOQUORUM: definite(
    503,
    "NOQUORUM",
    "The log has no leader, or most of its replicas are unreachable; nothing was done.",
  ),
  STORE_CORRUPT: definite(500, "SERVERERROR", "The state store is damaged."),
  BACKUP_CORRUPT: definite(
    500,
    "SERVERERROR",
    "A backup is damaged or incomplete, or the key is wrong; the message names the file.",
  ),
  BACKUP_LOCATION_UNUSABLE: definite(500, "SERVERERROR", "The backup location cannot be read or written."),
  STATE_DIVERGED: definite(
    503,
    "OVERLOADED",
    "This node's state differs from the majority's and is being replaced, or replaying the log gave different results.",
  ),
  REPLICA_STOPPED: definite(
    503,
    "OVERLOADED",
    "A bug or damaged file stopped this node's replica of the shard; nothing was done. Other shards still work.",
  ),
  INTERNAL: definite(500, "SERVERERROR", "A server bug aborted the request; nothing changed."),
  VERSION_TOO_OLD: definite(500, "SERVERERROR", "The data requires a newer version of Quipu."),
  VERSION_TOO_NEW: definite(500, "SERVERERROR", "The data is older than this version of Quipu supports."),
  DATA_DIRECTORY_IN_USE: definite(500, "SERVERERROR", "Another process is using the data directory."),
  DATA_DIRECTORY_UNUSABLE: definite(500, "SERVERERROR", "The data directory cannot be created, read or written."),
  DATA_DIRECTORY_LOST: definite(
    507,
    "OVERLOADED",
    "The data directory was removed, moved or replaced while in use; nothing was written. Reads still work.",
  ),
  DISK_FULL: definite(507, "OVERLOADED", "The disk is full; nothing was written. Reads still work."),
  DISK_FAILED: unknown(500, "INDOUBT", "A write or fsync failed; the process exits because written data may be lost."),
  PORT_IN_USE: definite(500, "SERVERERROR", "Another process is using the port."),
  PUBLIC_BIND_REFUSED: definite(
    500,
    "SERVERERROR",
    "Accepting connections from other machines requires authentication and TLS.",
  ),
  INVALID_CONFIGURATION: definite(500, "SERVERERROR", "A flag, variable or setting is unknown or invalid."),
} as const satisfies Record<string, ErrorDescription>;

/** All error codes. */
export type ErrorCode = keyof typeof errorCatalogue;

/** An expected failure. Switch on `code`; `outcome` tells whether a retry without an idempotency key is safe. */
export class QuipuError extends Error {
  override readonly name = "QuipuError";
  readonly code: ErrorCode;
  readonly outcome: Outcome;
  /** The key that has refused, and why. Set for OUT_OF_BOUNDS, HELD, GONE, HOLD_ENDED and conditions of transactions. */
  declare readonly refusal?: RefusalFields;
  constructor(
    code: ErrorCode,
    message: string,
    options?: { readonly outcome?: Outcome; readonly cause?: unknown; readonly refusal?: RefusalFields | undefined },
  ) {
    super(message, options?.cause === undefined ? undefined : { cause: options.cause });
    this.code = code;
    this.outcome = options?.outcome ?? errorCatalogue[code].outcome;
    if (options?.refusal !== undefined) this.refusal = options.refusal;
  }
}

/** True if `error` is an expected failure with one of these codes. */
export function hasCode<Code extends ErrorCode>(
  error: unknown,
  ...codes: readonly Code[]
): error is QuipuError & { readonly code: Code } {
  return error instanceof QuipuError && codes.includes(error.code as Code);
}

/** Returns a handler for `catch` that ignores failures with these codes, or without codes all expected failures. */
export function ignoring(...codes: readonly ErrorCode[]): (error: unknown) => undefined {
  return (error) => {
    if (!(codes.length === 0 ? error instanceof QuipuError : hasCode(error, ...codes))) throw error;
  };
}

export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

/**
 * A bug that ends only one request: an exception before its command reached the log, or after it was applied. The code
 * is INTERNAL, or INDOUBT if the change may have been made. The protocol server that gets it logs `cause`.
 */
export class InternalError extends QuipuError {
  constructor(cause: unknown, outcome: Outcome) {
    const what = outcome === "definite" ? "nothing was changed" : "the change may have been made";
    const message = `the request failed with an internal error; ${what}. See the server log for details`;
    super(outcome === "definite" ? "INTERNAL" : "INDOUBT", message, { cause });
  }
}

/** An error whose message already tells the operator what to do. */
export class AdvisedError extends QuipuError {}

/** The error for a flag, setting, file or address that the operator must correct. */
export function invalidConfiguration(message: string, cause?: unknown): QuipuError {
  return new QuipuError("INVALID_CONFIGURATION", message, { cause });
}
