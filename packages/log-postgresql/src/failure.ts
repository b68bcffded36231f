/**
 * Interprets failed statements. Every statement of Quipu is a transaction of its own. So a write certainly did nothing
 * if the server answered with an error and the connection still works; if the connection is lost, the outcome is
 * unknown.
 */
import { type ErrorCode, QuipuError } from "@quipu/core";
import pg from "pg";

/** A `read` is safe to repeat; a `write` is not. */
export type StatementKind = "read" | "write";

export interface Failure {
  /** Endpoint and cause, as readable text. */
  readonly message: string;
  /** Undefined if the server or this connection failed, so that another attempt may succeed. */
  readonly code?: ErrorCode | undefined;
  /** Nothing was done, so even a write can be repeated. */
  readonly isUntouched: boolean;
  /** PostgreSQL's code of the error (SQLSTATE). */
  readonly state?: string | undefined;
  readonly isStandby?: true;
  readonly cause?: unknown;
}

/**
 * SQLSTATE or its class, and the matching error code. https://www.postgresql.org/docs/current/errcodes-appendix.html
 */
const refusals: readonly { readonly state: string; readonly code: ErrorCode }[] = [
  { state: "28", code: "INVALID_CONFIGURATION" }, // user or password, from a pooler that logs in late
  { state: "3D000", code: "INVALID_CONFIGURATION" }, // no such database, likewise
  { state: "42501", code: "INVALID_CONFIGURATION" }, // no privilege
  { state: "53100", code: "LOG_FULL" }, // the disk is full
  { state: "42", code: "LOG_CORRUPT" }, // a table or column is missing
  { state: "3F", code: "LOG_CORRUPT" }, // the schema is missing
  { state: "22", code: "LOG_CORRUPT" },
  { state: "23", code: "LOG_CORRUPT" },
  { state: "XX001", code: "LOG_CORRUPT" },
  { state: "XX002", code: "LOG_CORRUPT" },
];

/** What an operator can do about an error, by SQLSTATE or by the code of Node.js. */
const advice: Readonly<Record<string, string>> = {
  ENOTFOUND: "check the host in the URL",
  ECONNREFUSED: "check the host and port in the URL, and that the server is running",
  "28000": "check the user and sslmode in the URL, and the server's pg_hba.conf",
  "3D000": "check the database in the URL, or create it",
  "42501": "the role must own Quipu's schema and its tables: CREATE SCHEMA name AUTHORIZATION role",
  "25006":
    "use the address of the primary, or turn default_transaction_read_only off; a full disk may have turned it on",
  "53100": "give the database more disk space; writes will then resume",
  "55000":
    "wait for the dump to finish loading; its last step is REFRESH MATERIALIZED VIEW. After a move by logical replication, run quipu datastore confirm",
  "53300": "each node needs five connections: raise the limit, or use PgBouncer",
};

const datastorePassword = "QUIPU_DATASTORE_PASSWORD, or a server's --datastore-password-file";
const noTlsAdvice = "enable ssl on the server, or connect without encryption: sslmode=disable in the URL";

/** The server wants a login without the channel binding that the address requires. */
export class UnboundLogin extends Error {
  constructor() {
    super("channel_binding is require, but the server does not log in with TLS and SCRAM-SHA-256-PLUS");
  }
}

/** The SQLSTATEs of a conflict with another transaction. The statement did nothing, and can be repeated at once. */
export const conflicts: readonly string[] = ["40001", "40P01"];

/** The SQLSTATE of a write to a server that is a standby or was made read-only. */
export const readOnly = "25006";

/**
 * True if the error does not prove a rollback: the server ended the connection (57P), the connection failed (08), the
 * server does not know either (40003), or a pooler or the server failed inside (58, XX000). A pooler that has lost the
 * server may keep its client's connection.
 */
function isLost(state: string | undefined): boolean {
  return state === undefined || /^(?:08|57P|58|40003|XX000)/.test(state);
}

export function stateOf(error: unknown): string | undefined {
  return error instanceof pg.DatabaseError ? error.code : undefined;
}

/** Interprets a failure to connect. Nothing was sent. `passwordSetting` says where the password is set. */
export function connectFailure(endpoint: string, error: unknown, passwordSetting?: string): Failure {
  const state = stateOf(error);
  // A login says nothing about Quipu's tables. 22 and 42 are for invalid settings of the session, and for privileges.
  const isRefused = isLoginError(error) || refusesPassword(error) || /^(?:22|28|3D|42)/.test(state ?? "");
  const code = isRefused ? "INVALID_CONFIGURATION" : undefined;
  return { message: textOf(endpoint, error, passwordSetting), code, isUntouched: true, state, cause: error };
}

/**
 * Interprets a failed statement. `isAlive` is true if the connection works after the error, so the transaction was
 * rolled back.
 */
export function statementFailure(endpoint: string, error: unknown, isAlive: boolean): Failure {
  const state = stateOf(error);
  const isUntouched = isAlive && !isLost(state);
  const code = isUntouched && state !== readOnly ? codeOf(state) : undefined;
  return { message: textOf(endpoint, error), code, isUntouched, state, cause: error };
}

/** True if PostgreSQL or PgBouncer has refused a password. PgBouncer has no SQLSTATE of its own for that. */
export function refusesPassword(error: unknown): boolean {
  const state = stateOf(error);
  return state === "28P01" || (state === "08P01" && /authentication failed/.test((error as Error).message));
}

/** True if the server refused the login, or the database or privilege that the user needs. */
export function refusesUser({ code }: Failure): boolean {
  return code === "INVALID_CONFIGURATION";
}

/**
 * Combines the failed attempts of one statement, none of which had an effect. While one server is unreachable, it may
 * be the primary, so a standby that refuses the login proves nothing. If all are reachable, waiting does not help.
 */
export function summaryOf(failures: readonly Failure[]): Failure {
  const last = failures.at(-1) as Failure;
  const isAway = failures.some(({ code, isStandby }) => code === undefined && isStandby !== true);
  const telling = isAway ? last : (failures.find((failure) => refusesUser(failure)) ?? last);
  const message = [...new Set(failures.map((failure) => failure.message))].join("; ");
  return { ...telling, code: isAway ? undefined : telling.code, message };
}

/** Converts the failure to the error that callers get. */
export function toError(kind: StatementKind, { message, code, isUntouched, cause }: Failure): QuipuError {
  const open = kind === "write" && !isUntouched ? "LOG_APPEND_UNKNOWN" : "NOQUORUM";
  return new QuipuError(code ?? open, message, { cause });
}

function codeOf(state: string | undefined): ErrorCode | undefined {
  return refusals.find((refusal) => state?.startsWith(refusal.state) === true)?.code;
}

/**
 * True for errors of certificates and passwords. node-postgres detects some of them itself, and reports them without a
 * code.
 */
export function isLoginError(error: unknown): boolean {
  const { code = "", message } = error as NodeJS.ErrnoException;
  if (error instanceof UnboundLogin || lacksTls(error)) return true;
  return /CERT|SELF_SIGNED|UNABLE_TO|^ERR_SSL|^ERR_TLS/.test(code) || /^SASL: |^Unknown authentication/.test(message);
}

export function lacksTls(error: unknown): boolean {
  return /does not support SSL/.test((error as Error).message);
}

function textOf(endpoint: string, error: unknown, passwordSetting: string = datastorePassword): string {
  const { message, code = "" } = error as NodeJS.ErrnoException;
  // A host with several addresses fails with one error for each.
  const inner = error instanceof AggregateError ? (error.errors[0] as Error | undefined)?.message : undefined;
  if (/client password must be/.test(message))
    return `postgresql ${endpoint}: the server requires a password (set ${passwordSetting})`;
  const how = adviceOn(error, passwordSetting);
  return `postgresql ${endpoint}: ${message || inner || code}${how === undefined ? "" : ` (${how})`}`;
}

function adviceOn(error: unknown, passwordSetting: string): string | undefined {
  const { message, code = "" } = error as NodeJS.ErrnoException;
  if (lacksTls(error)) return noTlsAdvice;
  if (refusesPassword(error) || message.startsWith("SASL: "))
    return `check the user and the password in the URL or in ${passwordSetting}`;
  if (message.startsWith("Unknown authentication")) return "Quipu logs in only with a password or a certificate";
  if (/SELF_SIGNED|UNABLE_TO_/.test(code))
    return "add sslrootcert=FILE to the URL, with the certificate of the database's authority";
  return advice[code];
}
