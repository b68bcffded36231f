/** Creates a client that sends its calls with `fetch`. */
import { checkOptions, invalidConfiguration } from "@quipu/core";
import { BaseClient } from "../base-client.ts";
import { sendAlone } from "../commands.ts";
import { parseAddressOf, type Protocols } from "../endpoints.ts";
import { type OperationResult, readOnly } from "../operations.ts";
import type { WaitUntil } from "../passes/keeper.ts";
import { FetchPasses } from "./passes.ts";
import { Servers } from "./servers.ts";
import { FetchTransport } from "./transport.ts";

/** The options of {@link connect}. */
export interface ClientOptions {
  /**
   * How long a call is retried before it fails, in milliseconds. 0 sets no deadline. Default 30,000. A call can set its own
   * `timeoutMs`, and settlements are retried for at least six minutes.
   */
  readonly requestTimeoutMs?: number;
  /** The maximum number of calls awaiting a reply. Further ones fail with OVERLOADED. Default 1,024. */
  readonly maxPendingOperations?: number;
  /**
   * Keeps the current request alive for the work that goes on after its response, such as the reports of a pass. In a
   * Worker, import it from `cloudflare:workers`. For its passes, `honoLimiter` finds it by itself.
   */
  readonly waitUntil?: WaitUntil;
}

const http: Protocols = { plain: ["http:"], tls: ["https:"], defaultPort: (isTls) => (isTls ? 443 : 80) };

const search = readOnly("Q.HISTORY", (reply) => reply as OperationResult);
/** A server gives up on a search after a minute, and an attempt gets a third of this. */
const searchLimit = { timeoutMs: 200_000 };

/**
 * Returns a client for `http[s]://[:token@]host:port[,host:port…][/database][?cluster=ID]`, or for several such addresses
 * of one cluster. It sends no request and needs no closing, so create it wherever you like.
 * @throws QuipuError INVALID_CONFIGURATION
 */
export function connect(address: string | readonly string[], options: ClientOptions = {}): BaseClient {
  checkOptions(
    options,
    { requestTimeoutMs: true, maxPendingOperations: true, waitUntil: true },
    "INVALID_CONFIGURATION",
  );
  const { requestTimeoutMs = 30_000, maxPendingOperations = 1024, waitUntil } = options;
  for (const [name, value] of Object.entries({ requestTimeoutMs, maxPendingOperations }))
    if (!Number.isSafeInteger(value) || value < 0)
      throw invalidConfiguration(`${name} must be an integer >= 0: ${value}`);
  if (waitUntil !== undefined && typeof waitUntil !== "function")
    throw invalidConfiguration("waitUntil must be a function");
  // A missing variable of the environment gets here.
  if (typeof address !== "string" && !Array.isArray(address)) throw invalidConfiguration("no address was provided");
  const transport = new FetchTransport(new Servers(parseAddressOf(http, address)), {
    requestTimeoutMs,
    maxPendingOperations,
    // workerd's function refuses to be called as a method of another object.
    waitUntil: waitUntil && ((work) => waitUntil(work)),
  });
  return new BaseClient(transport, new FetchPasses(transport), {
    send: (words) => sendAlone(transport, search, [], words, searchLimit),
  });
}
