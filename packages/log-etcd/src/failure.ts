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
  /** Undefined if the outcome of a write is unknown. A read can then be repeated on another member. */
  readonly code: ErrorCode | undefined;
  /** The member did not and will not process the request: even a write can be repeated on another member. */
  readonly isUntouched: boolean;
  /** The token has expired: repeat the request with a new one. */
  readonly isTokenOld?: boolean;
  readonly cause?: unknown;
}

/**
 * etcd's error texts and the matching error codes, in order of search. The texts are parts of those in etcd's
 * api/v3rpc/rpctypes/error.go.
 */
const refusals: readonly { readonly text: string; readonly code: ErrorCode }[] = [
  { text: "database space exceeded", code: "LOG_FULL" },
  { text: "request is too large", code: "INVALID_CONFIGURATION" },
  { text: "larger than max", code: "INVALID_CONFIGURATION" },
  { text: "permission denied", code: "INVALID_CONFIGURATION" },
  { text: "authentication failed", code: "INVALID_CONFIGURATION" },
  { text: "authentication is not enabled", code: "INVALID_CONFIGURATION" },
  { text: "user name is empty", code: "INVALID_CONFIGURATION" },
  { text: "user name not found", code: "INVALID_CONFIGURATION" },
  { text: "too many requests", code: "NOQUORUM" },
  { text: "corrupt cluster", code: "NOQUORUM" },
];

/** Tokens become invalid when they expire, when their member restarts, and when users or roles change. */
const oldTokens: readonly string[] = ["invalid auth token", "revision of auth store is old"];

/** Interprets an error reply of a member. */
export function answeredFailure(endpoint: string, status: number, body: string): Failure {
  const text = errorText(body) ?? `HTTP ${status} ${body.slice(0, 200).trim()}`;
  const message = `etcd ${endpoint}: ${text}`;
  if (oldTokens.some((known) => text.includes(known))) {
    return { message, code: "INVALID_CONFIGURATION", isUntouched: false, isTokenOld: true };
  }
  const known = refusals.find((refusal) => text.includes(refusal.text));
  // Without an etcd error text, the server is not an etcd gateway, or only accepts TLS.
  const isElse = errorText(body) === undefined && status >= 400 && status < 500;
  return { message, code: known?.code ?? (isElse ? "INVALID_CONFIGURATION" : undefined), isUntouched: false };
}

/** Interprets a request that got no answer. `isSent` is true if the request may have reached the member. */
export function connectionFailure(endpoint: string, error: Error, isSent: boolean): Failure {
  const { code = "" } = error as NodeJS.ErrnoException;
  const message = `etcd ${endpoint}: ${error.message || code}`;
  // Error codes of OpenSSL and Node.js for certificate problems.
  const isTls = /CERT|SELF_SIGNED|UNABLE_TO|^ERR_SSL|^ERR_TLS|^EPROTO$/.test(code);
  return { message, code: isTls ? "INVALID_CONFIGURATION" : undefined, isUntouched: !isSent, cause: error };
}

/** Converts the failure to the error that callers get. */
export function toError(kind: RequestKind, failure: Failure): QuipuError {
  const open = kind === "write" && !failure.isUntouched ? "LOG_APPEND_UNKNOWN" : "NOQUORUM";
  return new QuipuError(failure.code ?? open, failure.message, { cause: failure.cause });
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
