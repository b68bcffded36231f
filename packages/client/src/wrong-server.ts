/** Errors for which a retry is useless: the address belongs to another kind of server, or no server listens there. */
import { QuipuError } from "@quipu/core";
import { encodeUtf8 } from "@quipu/protocol";

const defaultPortHint = "the SDK needs the port of the Redis protocol (default: 7379)";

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
        ? "requires a certificate of the client: give the options tls.certificate and tls.key"
        : code === "ERR_TLS_CERT_ALTNAME_INVALID"
          ? `has a certificate for another name: ${cause.message}`
          : certificateProblems.test(code)
            ? `has a certificate that this client does not trust (${cause.message}): give its authority in the option tls.ca, or in NODE_EXTRA_CA_CERTS`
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
