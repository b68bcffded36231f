/** Converts error replies to QuipuErrors: by their first word, or by Redis' own texts if that word is `ERR`. */
import { errorCatalogue, type ErrorCode, parseRefusalFields, QuipuError, splitRefusal } from "@quipu/core";
import { encodeUtf8, type ReplyError } from "@quipu/protocol/resp";

const codeOfWord: ReadonlyMap<string, ErrorCode> = new Map([
  ["OUTOFBOUNDS", "OUT_OF_BOUNDS"],
  ["HELD", "HELD"],
  ["HOLDENDED", "HOLD_ENDED"],
  ["GONE", "GONE"],
  ["NOHOLD", "NO_HOLD"],
  ["ONLYUP", "ONLY_UP"],
  ["KEPT", "KEPT"],
  ["FENCED", "FENCED"],
  ["CONFLICT", "PRECONDITION_FAILED"],
  ["TRYAGAIN", "ABORTED"],
  ["WRONGTYPE", "NOT_AN_INTEGER"],
  ["CROSSSLOT", "CROSS_SLOT"],
  ["NOSCRIPT", "NO_SCRIPT"],
  ["IDEMPOTENCYMISMATCH", "IDEMPOTENCY_MISMATCH"],
  ["IDEMPOTENCYEXPIRED", "IDEMPOTENCY_EXPIRED"],
  ["SESSIONEXPIRED", "SESSION_EXPIRED"],
  ["SESSIONNUMBER", "SESSION_NUMBER_USED"],
  ["OVERLOADED", "OVERLOADED"],
  ["NOQUORUM", "NOQUORUM"],
  ["NOAUTH", "UNAUTHENTICATED"],
  ["WRONGPASS", "UNAUTHENTICATED"],
  ["NOPERM", "NOT_PERMITTED"],
  ["READONLY", "READ_ONLY"],
  ["INDOUBT", "INDOUBT"],
  // The server's log or settings are broken. The text has the details.
  ["SERVERERROR", "NOT_READY"],
]);

/** Released SDKs depend on these phrases, so the server must keep them (docs/reference/stability.md). */
const codeOfErrText: readonly (readonly [RegExp, ErrorCode])[] = [
  [/not an integer/, "NOT_AN_INTEGER"],
  [/not a (?:valid )?float/, "NOT_A_FLOAT"],
  [/NaN or Infinity|score is not a number/, "NOT_FINITE"],
  [/overflow/, "OVERFLOW"],
  [/no such key|has no (archive|backup)/, "NOT_FOUND"],
  [/the key is longer/i, "KEY_TOO_LARGE"],
  [/the value (or reply )?is longer/i, "VALUE_TOO_LARGE"],
  [/takes too many steps/, "TOO_MANY_STEPS"],
  [/invalid (username|password)/i, "UNAUTHENTICATED"],
];

/** Replaces the text of NOAUTH, which refers to Redis commands. */
const noToken = "the server requires a token: put it in the address, as in quipu://shop:TOKEN@host:7379";

/** Matches the texts with which OUTOFBOUNDS means BOUND_EXCLUDES_VALUE. */
const excludesValue = /breaks? the rule/;

/** Returns the error code of an error reply. An unknown first word may mean anything, so it becomes INDOUBT. */
export function replyErrorCode(error: ReplyError): ErrorCode {
  const code = codeOfWord.get(error.code);
  if (code === "OUT_OF_BOUNDS" && excludesValue.test(error.text) && splitRefusal(error.text)[1] === "")
    return "BOUND_EXCLUDES_VALUE";
  if (code !== undefined) return code;
  if (error.code !== "ERR") return "INDOUBT";
  return codeOfErrText.find(([text]) => text.test(error.text))?.[1] ?? "INVALID_ARGUMENT";
}

/** If only some shards have executed a request, returns the code with which another refused: the reply's last word. */
export function shardErrorCode({ code, text }: ReplyError): ErrorCode | undefined {
  const word = text.slice(text.lastIndexOf(" ") + 1);
  return code === "INDOUBT" && Object.hasOwn(errorCatalogue, word) ? (word as ErrorCode) : undefined;
}

export function replyQuipuError(error: ReplyError): QuipuError {
  const [message, fields] = splitRefusal(error.code === "NOAUTH" ? noToken : error.text);
  const refusal = parseRefusalFields(fields);
  const text = refusal === undefined ? message : message.replace(/;$/, "");
  // WRONGTYPE shares its code with a string that is no integer. The reply tells them apart.
  const cause = error.code === "WRONGTYPE" ? error : undefined;
  return new QuipuError(replyErrorCode(error), text, { refusal, cause });
}

/** True if the same batch may succeed soon, or through another endpoint. */
export function isTemporary(code: ErrorCode): boolean {
  return isRefusal(code) || code === "INDOUBT";
}

/** True if a call has failed only because no server could serve it, so that a later call may succeed. */
export function isOutage(error: unknown): error is QuipuError {
  if (!(error instanceof QuipuError)) return false;
  return isTemporary(error.code) || error.code === "CONNECTION_LOST" || error.code === "SESSION_EXPIRED";
}

/**
 * True if the error is temporary and nothing was changed. READ_ONLY counts, because a standby cluster may be promoted
 * soon.
 */
export function isRefusal(code: ErrorCode | undefined): boolean {
  return code === "OVERLOADED" || code === "NOQUORUM" || code === "READ_ONLY";
}

/** Returns the real error if a call has timed out because its token is refused. That must not make requests free. */
export function lockout({ cause, outcome }: QuipuError): QuipuError | undefined {
  for (let each = cause; each instanceof QuipuError; each = each.cause)
    if (each.code === "UNAUTHENTICATED") return new QuipuError(each.code, each.message, { outcome });
  return undefined;
}

// Errors for which a retry is useless: the address belongs to another kind of server, or no server listens there.

const defaultPortHint = "the SDK needs the Redis protocol port (default: 7379)";

/** First characters of replies in RESP2 and RESP3. */
const replyTypes: ReadonlySet<string> = new Set("+-:$*_#,(!=%~>|");

/** First bytes of a TLS alert, the answer of a TLS server to plain text. */
const tlsAlert = [0x15, 0x03] as const;

/** True if the first bytes of a connection can begin a reply of the Redis protocol. */
export function isReply(bytes: Uint8Array): boolean {
  return replyTypes.has(String.fromCharCode(bytes[0] ?? 0));
}

/**
 * Returns the error for a server whose first `bytes` are not a reply of the Redis protocol. `name` is its host and
 * port.
 */
export function notRedisProtocol(name: string, bytes: Uint8Array): QuipuError {
  const text = String.fromCharCode(...bytes.subarray(0, 5));
  const what =
    text === "HTTP/"
      ? `${name} speaks HTTP`
      : bytes[0] === tlsAlert[0] && bytes[1] === tlsAlert[1]
        ? `${name} requires TLS: use quipus:// in the address`
        : `${name} does not speak the Redis protocol`;
  return new QuipuError("INVALID_CONFIGURATION", `${what}; ${defaultPortHint}`);
}

/**
 * Returns an error if the server's first reply, `said`, says that this is the wrong port. Otherwise returns undefined.
 */
export function wrongPort(name: string, said: string): QuipuError | undefined {
  if (said.startsWith("ERR this port speaks HTTP")) return notRedisProtocol(name, encodeUtf8("HTTP/"));
  if (!said.startsWith("ERR this port requires TLS")) return undefined;
  return new QuipuError("INVALID_CONFIGURATION", `${name} requires TLS: use quipus:// in the address`);
}

/**
 * Returns the error for a server that is Redis or similar. `said` is its error reply to a command that every Quipu
 * server knows.
 */
export function notQuipu(said: string): QuipuError {
  const text = `the server speaks the Redis protocol, but is not Quipu (it replied: ${said.trim()}); check the port`;
  return new QuipuError("INVALID_CONFIGURATION", text);
}

/**
 * Explains a TLS failure. Returns undefined if the connection failed for another reason, so that another attempt may
 * succeed.
 */
export function tlsProblem(name: string, cause: Error | undefined): QuipuError | undefined {
  const { code } = (cause ?? {}) as { readonly code?: string };
  if (cause === undefined || code === undefined) return undefined;
  const what =
    code === "ERR_SSL_WRONG_VERSION_NUMBER" || code === "ERR_SSL_PACKET_LENGTH_TOO_LONG"
      ? "does not use TLS: use quipu:// in the address"
      : code === "ERR_SSL_TLSV13_ALERT_CERTIFICATE_REQUIRED"
        ? "requires a client certificate: set the options tls.certificate and tls.key"
        : code === "ERR_TLS_CERT_ALTNAME_INVALID"
          ? `has a certificate for another name: ${cause.message}`
          : certificateProblems.test(code)
            ? `has a certificate that this client does not trust (${cause.message}): pass its authority in tls.ca or NODE_EXTRA_CA_CERTS`
            : undefined;
  return what === undefined ? undefined : new QuipuError("INVALID_CONFIGURATION", `${name} ${what}`, { cause });
}

/** Node.js' codes for certificates that it does not accept (X509_V_ERR_… of OpenSSL). */
const certificateProblems = /^(CERT_|SELF_SIGNED_CERT|DEPTH_ZERO_SELF_SIGNED_CERT|UNABLE_TO_(GET_ISSUER|VERIFY))/;

/** The error codes for a host name that has no address, or for a DNS server that does not answer. */
const unresolved = ["ENOTFOUND", "EAI_AGAIN"];

/** Error codes of the operating system if no connection can be established. */
const nobodyThere: ReadonlySet<unknown> = new Set(["ECONNREFUSED", "EHOSTUNREACH", "ENETUNREACH", ...unresolved]);

/** True if no connection was made, so nothing was sent. */
export function isNobodyThere(error: unknown): boolean {
  return nobodyThere.has(causeOf(error));
}

/** True if the connection failed because the host name could not be resolved. */
export function isUnresolved(error: unknown): boolean {
  return unresolved.includes(causeOf(error));
}

function causeOf(error: unknown): string {
  const cause = error instanceof Error ? error.cause : undefined;
  return cause instanceof Error && "code" in cause ? String(cause.code) : "";
}
