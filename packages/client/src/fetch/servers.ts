/** The addresses of a client: one HTTP request to one of them, and what the client learns from the responses. */
import {
  clusterHeader,
  ClusterPin,
  errorCatalogue,
  type ErrorCode,
  formatAddress,
  invalidConfiguration,
  lineageHeader,
  messageOf,
  type Outcome,
  parseLineage,
  QuipuError,
} from "@quipu/core";
import {
  ReplyError,
  type ReplyValue,
  respMediaType,
  respPath,
  RespReplyParser,
  timeHeader,
} from "@quipu/protocol/resp";
import type { Address } from "../endpoints.ts";
import { isNobodyThere, replyQuipuError } from "../reply-errors.ts";
import { webClock } from "./web-clock.ts";

/** What saves round trips. It is plain data, which any request of a Worker may use. */
interface Hints {
  /** The index of the address that has answered last. */
  preferred: number;
  /** What to add to this machine's date to get the time of the cluster. */
  offsetMs: number;
  /** False once an idempotency key with this machine's date was too old. */
  trustsDate: boolean;
}

/** Clients with the same addresses share their hints, because an application may create one for each request. */
const hintsOfAddresses = new Map<string, Hints>();
const hintedAddressesMax = 256;

function hintsOf(addresses: string): Hints {
  const hints = hintsOfAddresses.get(addresses) ?? { preferred: 0, offsetMs: 0, trustsDate: true };
  if (hintsOfAddresses.size >= hintedAddressesMax) hintsOfAddresses.clear();
  hintsOfAddresses.set(addresses, hints);
  return hints;
}

export class Servers {
  readonly hints: Hints;
  readonly #origins: readonly string[];
  readonly #path: string;
  readonly #headers: Readonly<Record<string, string>>;
  readonly #pin: ClusterPin;

  constructor({ endpoints, isTls, token, database, pin = new ClusterPin() }: Address) {
    // The error of fetch would quote it.
    if (token !== undefined && !/^[!-~]+$/.test(token))
      throw invalidConfiguration("a token for HTTP must be printable ASCII, without spaces");
    this.#origins = endpoints.map((endpoint) => `${isTls ? "https" : "http"}://${formatAddress(endpoint)}`);
    this.#path = database === 0 ? respPath : `${respPath}?database=${database}`;
    this.#headers = { "content-type": respMediaType, ...(token !== undefined && { authorization: `Bearer ${token}` }) };
    this.#pin = pin;
    this.hints = hintsOf(this.#origins.join());
  }

  get count(): number {
    return this.#origins.length;
  }

  nameOf(index: number): string {
    return this.#origins[index] as string;
  }

  /** The time of the cluster as far as the client knows it, in milliseconds since the Unix epoch. */
  timeMs(): number {
    return webClock.wallMs() + this.hints.offsetMs;
  }

  /** Sends a command once. Resolves to its reply, or to the reason why there is none. */
  async ask(index: number, command: Uint8Array, signal: AbortSignal): Promise<ReplyValue | QuipuError> {
    const name = this.nameOf(index);
    const cluster = this.#pin.header;
    try {
      const response = await fetch(name + this.#path, {
        method: "POST",
        headers: { ...this.#headers, ...(cluster !== undefined && { [clusterHeader]: cluster }) },
        body: command as Uint8Array<ArrayBuffer>,
        // The token must not go elsewhere. workerd does not have "error".
        redirect: "manual",
        signal,
      });
      return await this.#read(name, response);
    } catch (cause) {
      const why = messageOf(cause instanceof Error ? (cause.cause ?? cause) : cause);
      const outcome = isNobodyThere(cause) ? "definite" : "unknown";
      return new QuipuError("CONNECTION_LOST", `the request to ${name} failed: ${why}`, { outcome, cause });
    }
  }

  async #read(name: string, response: Response): Promise<ReplyValue | QuipuError> {
    const { headers, status } = response;
    const type = headers.get("content-type") ?? "";
    const lineage = parseLineage(headers.get(lineageHeader) ?? "");
    if (status !== 200 || !type.startsWith(respMediaType)) {
      const error =
        (type.startsWith("application/problem+json") && problemOf(name, await response.json())) ||
        foreignError(name, status);
      // A node that refuses the token must not become the client's cluster.
      const mismatch = this.#pin.id === undefined || lineage === undefined ? undefined : this.#pin.check(name, lineage);
      return mismatch === undefined ? error : wrongServer(mismatch, error.outcome);
    }
    const parser = new RespReplyParser();
    parser.feed(new Uint8Array(await response.arrayBuffer()));
    if (parser.next() !== "reply") return new QuipuError("INDOUBT", `${name} sent an invalid reply`);
    const reply = parser.value;
    const mismatch = this.#pin.check(name, lineage);
    if (mismatch !== undefined)
      return wrongServer(mismatch, reply instanceof ReplyError ? replyQuipuError(reply).outcome : "unknown");
    const timeMs = Number(headers.get(timeHeader));
    if (Number.isSafeInteger(timeMs) && timeMs > 0) this.hints.offsetMs = timeMs - webClock.wallMs();
    return reply;
  }
}

function wrongServer(message: string, outcome: Outcome): QuipuError {
  return new QuipuError("INVALID_CONFIGURATION", message, { outcome });
}

/** Returns the error in a problem document, or undefined if it is not one of Quipu. */
function problemOf(name: string, document: unknown): QuipuError | undefined {
  const { code = "", detail, outcome } = (document ?? {}) as Readonly<Record<string, string | undefined>>;
  if (!Object.hasOwn(errorCatalogue, code) || (outcome !== "definite" && outcome !== "unknown")) return undefined;
  if (code === "NOT_FOUND") return wrongServer(`${name} has no ${respPath}: upgrade the server`, outcome);
  if (code === "ORIGIN_REFUSED") return wrongServer(`${name}: ${detail}`, outcome);
  if (code === "UNAUTHENTICATED")
    return new QuipuError(
      code,
      `${name} refuses the client: put a valid token in the address, as in https://:TOKEN@host`,
    );
  // The codes are those that the same failure has on the Redis port.
  const isAway = errorCatalogue[code as ErrorCode].status >= 500;
  const shown = !isAway ? (code as ErrorCode) : outcome === "definite" ? "OVERLOADED" : "INDOUBT";
  return new QuipuError(shown, `${name}: ${detail}`, { outcome });
}

/** Returns the error for a response that a proxy or another kind of server has made. */
function foreignError(name: string, status: number): QuipuError {
  // Browsers hide the status of a redirect.
  if (status === 0 || (status >= 300 && status < 400))
    return wrongServer(
      `${name} answered with a redirect, which the client does not follow: use the final address`,
      "definite",
    );
  const text = `${name} answered with status ${status}, and not as Quipu does`;
  if (status >= 500 || status === 408 || status === 429)
    return new QuipuError("CONNECTION_LOST", `${text}: a proxy may have lost its server`);
  return wrongServer(`${text}: check the address and any proxy`, status >= 400 ? "definite" : "unknown");
}
