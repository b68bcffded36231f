/**
 * Sends HTTP requests to a node, for the `quipu` commands, the gateway and standbys. The HTTP address of a node also
 * leads to its RESP port.
 */
import type { ClusterAnswer, ClusterRequest, NodeStatus } from "@quipu/cluster";
import {
  clusterHeader,
  ClusterPin,
  errorCatalogue,
  type ErrorCode,
  invalidConfiguration,
  isLoopback,
  QuipuError,
} from "@quipu/core";
import { type Client, connect } from "quipudb-client";
import { isNobodyThere, isUnresolved } from "quipudb-client/pipeline";
import { refuseLoginIn, tokensIn } from "../config/secret-text.ts";
import { secureFetch, type TlsIdentity } from "./secure-fetch.ts";

export const defaultEndpoint = "http://127.0.0.1:7380";

/** The timeout of a read. A running server answers in milliseconds. */
const requestTimeoutMs = 10_000;
/** The timeout of a change. It is longer than the time that a node waits for the leader's answer. */
const changeTimeoutMs = 30_000;
/** The default idle timeout of a stream. A node may have to read a lot before it sends anything. */
const silenceMsDefault = 300_000;

export interface ClientEnvironment {
  readonly QUIPU_TOKEN?: string | undefined;
  readonly [login]?: Login;
}

/** A key that no environment variable can have. */
const login: unique symbol = Symbol("login");

/** What a caller has besides its environment. */
interface Login extends TlsIdentity {
  /** They can change, and are tried in turn. Default: that of `QUIPU_TOKEN`. */
  readonly tokens?: () => readonly string[];
}

/**
 * Returns the login of a node at another one, or at itself: its certificate, `QUIPU_TOKEN`, and then its admin's tokens,
 * the last line of their file first.
 */
export function nodeLogin(
  adminSecrets: { readonly values: readonly string[] } | undefined,
  own?: TlsIdentity["own"],
): ClientEnvironment {
  const given = tokensIn(process.env);
  const tokens = (): readonly string[] => [...new Set([...given, ...(adminSecrets?.values.toReversed() ?? [])])];
  return { [login]: { tokens, own } };
}

/** Returns a login that also accepts, at the address of any node, a certificate for the host of one of `endpoints`. */
export function clusterLogin(environment: ClientEnvironment, endpoints: readonly string[]): ClientEnvironment {
  const hosts = endpoints.map((endpoint) => addressOf(endpoint, "/").hostname.replace(/^\[(.*)\]$/, "$1"));
  // Certificates of clients are often valid for localhost too.
  const clusterHosts = hosts.filter((host) => !isLoopback(host));
  return { QUIPU_TOKEN: environment.QUIPU_TOKEN, [login]: { ...environment[login], clusterHosts } };
}

/** Fetches the node's status with `GET /v1/cluster`. */
export async function fetchStatus(endpoint: string, environment: ClientEnvironment): Promise<NodeStatus> {
  return (await requestDocument(endpoint, "GET", "/v1/cluster", environment)) as NodeStatus;
}

/** Sends an operator's request with `POST /v1/cluster/requests`. Any node accepts it. */
export async function askCluster(
  endpoint: string,
  request: ClusterRequest,
  environment: ClientEnvironment,
): Promise<ClusterAnswer> {
  return (await requestDocument(endpoint, "POST", "/v1/cluster/requests", environment, request)) as ClusterAnswer;
}

/**
 * Sends a request and resolves to the JSON document of the answer, or to undefined if the answer is empty. Rejects with
 * the server's own error.
 */
export async function requestDocument(
  endpoint: string,
  method: "GET" | "POST" | "PUT" | "PATCH" | "DELETE",
  path: string,
  environment: ClientEnvironment,
  body?: unknown,
  timeoutMs: number = method === "GET" ? requestTimeoutMs : changeTimeoutMs,
): Promise<unknown> {
  const signal = AbortSignal.timeout(timeoutMs);
  const response = await request(endpoint, path, environment, { method, signal }, body);
  try {
    const text = await response.text();
    return text === "" ? undefined : (JSON.parse(text) as unknown);
  } catch (cause) {
    const text = `the response from ${endpoint} is incomplete or is not JSON`;
    if (method === "GET") throw new QuipuError("CONNECTION_LOST", `${text}; try again`, { outcome: "definite", cause });
    throw new QuipuError("INDOUBT", `${text}; the change may have been made: check with quipu status`, { cause });
  }
}

/**
 * Sends a GET for an answer of any length, and resolves when the answer begins. The connection is aborted if the caller
 * waits `silenceMsMax` and no data arrives. The caller itself may take any time between two pieces.
 */
export async function openStream(
  endpoint: string,
  path: string,
  environment: ClientEnvironment,
  silenceMsMax: number = silenceMsDefault,
): Promise<AsyncIterable<Uint8Array>> {
  const controller = new AbortController();
  const watched: Watched = async (coming) => {
    const giveUp = (): void => controller.abort(new DOMException("no data received", "TimeoutError"));
    const watch = setTimeout(giveUp, silenceMsMax);
    try {
      return await coming;
    } finally {
      clearTimeout(watch);
    }
  };
  const { body } = await watched(request(endpoint, path, environment, { method: "GET", signal: controller.signal }));
  // The DOM types do not declare that a body is iterable.
  return piecesOf(body as unknown as AsyncIterable<Uint8Array>, watched);
}

type Watched = <Result>(coming: Promise<Result>) => Promise<Result>;

async function* piecesOf(body: AsyncIterable<Uint8Array>, watched: Watched): AsyncGenerator<Uint8Array, void> {
  const pieces = body[Symbol.asyncIterator]();
  let isOver = false;
  try {
    for (;;) {
      isOver = true; // Stays true if the read fails.
      const next = await watched(pieces.next());
      if (next.done === true) return;
      isOver = false;
      yield next.value;
    }
  } catch (cause) {
    throw new QuipuError("CONNECTION_LOST", `the connection closed: ${String(cause)}`, { outcome: "definite", cause });
  } finally {
    if (!isOver) await pieces.return?.();
  }
}

/** Sends an HTTP request with the token. Rejects with the server's own error. */
async function request(
  endpoint: string,
  path: string,
  environment: ClientEnvironment,
  options: { readonly method: string; readonly signal: AbortSignal },
  body?: unknown,
): Promise<Response> {
  const url = addressOf(endpoint, path);
  const { tokens, ...identity } = environment[login] ?? {};
  const [token, ...others] = tokens?.() ?? tokensIn(environment);
  const { header } = ClusterPin.ofAddresses([endpoint]);
  let response: Response;
  try {
    const parts = {
      headers: {
        ...(header === undefined ? {} : { [clusterHeader]: header }),
        ...(token === undefined ? {} : { authorization: `Bearer ${token}` }),
        ...(body === undefined ? {} : { "content-type": "application/json" }),
      },
      ...options,
      ...(body === undefined ? {} : { body: JSON.stringify(body) }),
    };
    response = await (url.protocol === "https:" ? secureFetch(url, parts, identity) : fetch(url, parts));
  } catch (cause) {
    throw noAnswer(url, options.method !== "GET", cause);
  }
  if (response.status === 401 && others.length > 0) {
    await response.arrayBuffer().catch(() => undefined);
    return await request(endpoint, path, { [login]: { ...identity, tokens: () => others } }, options, body);
  }
  if (!response.ok) throw refusal(response.status, (await response.json().catch(() => undefined)) as unknown);
  return response;
}

function addressOf(endpoint: string, path: string): URL {
  refuseLoginIn(endpoint, "--endpoint");
  let url: URL;
  try {
    url = new URL(path, endpoint);
  } catch (cause) {
    const text = `--endpoint ${endpoint} is not a valid address; example: ${defaultEndpoint}`;
    throw invalidConfiguration(text, cause);
  }
  if (url.protocol === "http:" || url.protocol === "https:") return url;
  throw invalidConfiguration(`--endpoint: expected http://host:port, not ${endpoint}`);
}

function noAnswer({ origin }: URL, isChange: boolean, cause: unknown): QuipuError {
  const untrusted = certificateProblem(origin, cause);
  if (untrusted !== undefined) return invalidConfiguration(untrusted, cause);
  if (isChange && !isNobodyThere(cause)) {
    const text = `${origin} did not respond; the change may have been made: check with quipu status`;
    return new QuipuError("INDOUBT", text, { cause });
  }
  const text = isUnresolved(cause)
    ? `the host name in ${origin} does not resolve; correct --endpoint, or try again once the name is in DNS`
    : isNobodyThere(cause)
      ? `no server is listening at ${origin}; start one (quipu start --data DIR), or set --endpoint`
      : isTimeout(cause)
        ? `${origin} accepts connections but does not respond: the server is hung, or is not an HTTP server; check its log`
        : `the server at ${origin} does not speak HTTP; --endpoint needs the HTTP port, by default 7380`;
  return new QuipuError("CONNECTION_LOST", text, { outcome: "definite", cause });
}

/** Explains a TLS failure. Returns undefined if the connection failed for another reason. */
function certificateProblem(origin: string, error: unknown): string | undefined {
  const { code = "", message } = (error instanceof Error ? (error.cause ?? {}) : {}) as Partial<NodeJS.ErrnoException>;
  if (code.endsWith("_ALERT_CERTIFICATE_REQUIRED")) return `${origin} requires a client certificate (${message})`;
  if (code === "EPROTO" || code.startsWith("ERR_SSL_"))
    return `${origin} does not use TLS: use http:// in --endpoint (${message})`;
  if (code === "ERR_TLS_CERT_ALTNAME_INVALID")
    return `the certificate of ${origin} is for another name: add this address to it (${message})`;
  if (!/CERT|UNABLE_TO_/.test(code)) return undefined;
  return `the certificate of ${origin} is not trusted: set QUIPU_CA_FILE to the ca.crt of the CA that signed it (${message})`;
}

function isTimeout(error: unknown): boolean {
  return error instanceof Error && error.name === "TimeoutError";
}

function refusal(status: number, document: unknown): QuipuError {
  const problem = (document ?? {}) as { readonly code?: string; readonly detail?: string };
  const code = problem.code !== undefined && problem.code in errorCatalogue ? problem.code : "INVALID_ARGUMENT";
  const hint = status === 401 ? " (set QUIPU_TOKEN)" : "";
  return new QuipuError(code as ErrorCode, `${problem.detail ?? `the server returned status ${status}`}${hint}`);
}

/** Returns an SDK client for an HTTP or a quipu:// address. */
export async function connectTo(endpoint: string, environment: ClientEnvironment): Promise<Client> {
  return connect(await respAddressOf(endpoint, environment));
}

/** Returns the server's address for the Redis protocol, including the token. */
export async function respAddressOf(endpoint: string, environment: ClientEnvironment): Promise<string> {
  if (!/^https?:/.test(endpoint)) return withToken(endpoint, environment);
  const status = await fetchStatus(endpoint, environment);
  // Use the host from the endpoint: the server itself may only know 0.0.0.0.
  const { hostname: host, protocol, search } = new URL(endpoint);
  const scheme = protocol === "https:" ? "quipus" : "quipu";
  return withToken(`${scheme}://${host}:${status.endpoints.resp.port}${search}`, environment);
}

/**
 * Adds the token to an address that has no password. The address may name several hosts, so it cannot be parsed as a
 * URL.
 */
function withToken(address: string, environment: ClientEnvironment): string {
  const [token] = tokensIn(environment);
  const [start, scheme, user = ""] = /^([a-z]+:\/\/)(?:([^/@]*)@)?/.exec(address) ?? [];
  if (token === undefined || start === undefined || user.includes(":")) return address;
  return `${scheme}${user}:${encodeURIComponent(token)}@${address.slice(start.length)}`;
}
