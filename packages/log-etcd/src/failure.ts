/**
 * Interprets failed requests. For writes an error is definite only if certainly nothing was done; an unknown error
 * text, a timeout, or a connection that was lost after sending are all unknown.
 */
import { type ErrorCode, QuipuError } from "@quipu/core";

/** A `read` is safe to repeat; a `write` is not. */
export type RequestKind = "read" | "write";

/** A failed request. */
export interface Failure {
  /** Endpoint and cause, as readable text. */
  readonly message: string;
  /** Undefined if the cause may be that of one member or connection. A read can then be repeated on another member. */
  readonly code: ErrorCode | undefined;
  /**
   * What has become of a write. `unsent`: no member has got it, so it can be repeated on another one. `refused`: it had
   * no effect. `ended`: etcd may have applied it, but won't later. `open`: it may have been applied, or still be.
   */
  readonly write: "unsent" | "refused" | "ended" | "open";
  /** The token has expired: repeat the request with a new one. */
  readonly isTokenOld?: boolean;
  readonly cause?: unknown;
}

/** The error of a write that etcd is done with. A read shows whether it was applied. */
export class EndedWrite extends QuipuError {}

/**
 * etcd's error texts and their meaning, in order of search. The texts are parts of those in etcd's
 * api/v3rpc/rpctypes/error.go.
 */
const refusals: readonly (Pick<Failure, "code" | "write"> & { readonly text: string })[] = [
  // etcd applies the write that crosses its quota, and then returns this (server/etcdserver/apply/quota.go).
  { text: "database space exceeded", code: "LOG_FULL", write: "ended" },
  // These are checked before the write is proposed.
  { text: "etcdserver: request is too large", code: "INVALID_CONFIGURATION", write: "refused" },
  { text: "received message larger than max", code: "INVALID_CONFIGURATION", write: "refused" },
  { text: "etcdserver: too many requests", code: "NOQUORUM", write: "refused" },
  // These are checked before it is applied, against users and roles that all members have in common.
  { text: "etcdserver: permission denied", code: "INVALID_CONFIGURATION", write: "refused" },
  { text: "etcdserver: authentication failed", code: "INVALID_CONFIGURATION", write: "refused" },
  { text: "etcdserver: authentication is not enabled", code: "INVALID_CONFIGURATION", write: "refused" },
  { text: "etcdserver: user name is empty", code: "INVALID_CONFIGURATION", write: "refused" },
  { text: "etcdserver: user name not found", code: "INVALID_CONFIGURATION", write: "refused" },
];

/** Tokens become invalid when they expire, when their member restarts, and when users or roles change. */
const oldTokens: readonly string[] = ["invalid auth token", "revision of auth store is old"];

/** The answers of a server that is not an etcd gateway or only accepts TLS. Others, such as 408 and 429, may pass. */
const wrongServerStatuses: readonly number[] = [400, 401, 403, 404, 405, 413];

/** The codes of OpenSSL and Node.js with which a handshake fails because of a certificate or the protocol. */
const handshakeCodes = /CERT|SELF_SIGNED|UNABLE_TO|^ERR_SSL|^ERR_TLS|^EPROTO$/;
/** With TLS 1.3, a server refuses the client's certificate only after the client has begun to send. */
const lateHandshakeCodes = /ALERT_.*(CERTIFICATE|UNKNOWN_CA)/;

/** Interprets an error reply of a member, or of a proxy in front of it, which may have passed the request on. */
export function answeredFailure(endpoint: string, status: number, body: string): Failure {
  const text = errorText(body) ?? `HTTP ${status} ${body.slice(0, 200).trim()}`;
  const message = `etcd ${endpoint}: ${text}`;
  if (oldTokens.some((known) => text.includes(known))) {
    return { message, code: "INVALID_CONFIGURATION", write: "refused", isTokenOld: true };
  }
  const known = refusals.find((refusal) => text.includes(refusal.text));
  if (known !== undefined) return { message, code: known.code, write: known.write };
  const isWrongServer = errorText(body) === undefined && wrongServerStatuses.includes(status);
  return { message, code: isWrongServer ? "INVALID_CONFIGURATION" : undefined, write: "open" };
}

/** Interprets a request that got no answer. `isSent` is true if the request may have reached the member. */
export function connectionFailure(endpoint: string, error: Error, isSent: boolean): Failure {
  const { code = "" } = error as NodeJS.ErrnoException;
  return {
    message: `etcd ${endpoint}: ${error.message || code}`,
    code: (isSent ? lateHandshakeCodes : handshakeCodes).test(code) ? "INVALID_CONFIGURATION" : undefined,
    write: isSent ? "open" : "unsent",
    cause: error,
  };
}

/** Converts the failure to the error that callers get. */
export function toError(kind: RequestKind, { code, message, write, cause }: Failure): QuipuError {
  if (kind === "read" || write === "unsent" || write === "refused")
    return new QuipuError(code ?? "NOQUORUM", message, { cause });
  const Kind = write === "ended" ? EndedWrite : QuipuError;
  return new Kind(code ?? "LOG_APPEND_UNKNOWN", message, { outcome: "unknown", cause });
}

function errorText(body: string): string | undefined {
  try {
    const { error, message } = JSON.parse(body) as { readonly error?: unknown; readonly message?: unknown };
    if (typeof error === "string") return error;
    if (typeof message === "string") return message;
    const nested = (error as { readonly message?: unknown } | undefined)?.message;
    return typeof nested === "string" ? nested : undefined;
  } catch {
    return undefined;
  }
}
