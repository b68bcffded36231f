/** The options of a client with their defaults. */
import { checkOptions, invalidConfiguration, type OptionNames } from "@quipu/core";
import { type BalancerName, balancerNames } from "@quipu/routing";
import { sessionsMax } from "./limits.ts";
import { nodePorts } from "./node-ports.ts";
import type { Address } from "./endpoints.ts";
import type { ClientPorts, TlsSettings } from "./ports.ts";

/** The options of {@link connect}. All times are in milliseconds. */
export interface ClientOptions {
  /**
   * With several endpoints: sends each call to the leader of its key's shard, so only calls that share a key (or a hash
   * tag) keep their order. Default true. With false and one session, all calls keep their order.
   */
  readonly followLeaders?: boolean;
  /** How to choose an endpoint when not following leaders. Default `power-of-two-choices`. */
  readonly balancer?: BalancerName;
  /**
   * When not following leaders, the number of sessions that keys are spread over, by hash slot. Each session chooses
   * its own endpoint, so a busy process can use several endpoints at a time. Default 1.
   */
  readonly sessions?: number;
  /** Weights by `host:port`, integers > 0, for `weighted`. Default 1 each. */
  readonly weights?: Readonly<Record<string, number>>;
  /** For `locality`: the zone of this client, and the zones of the endpoints by `host:port`. */
  readonly zone?: string;
  readonly zones?: Readonly<Record<string, string>>;
  /**
   * With several endpoints: minimum time to wait for a reply (normally four times the usual latency) before the same
   * batch is also sent through another endpoint, under the same number. Default 250.
   */
  readonly minHedgeDelayMs?: number;
  /**
   * If true, the client asks the cluster for its other endpoints. Default: true only if several are given, because a
   * single one may be a tunnel.
   */
  readonly discover?: boolean;
  /**
   * How long an operation is retried before it fails, with outcome `unknown` if it may have been applied and `definite`
   * otherwise. 0 retries forever. Default 30,000. A call can set its own `timeoutMs`, and settlements are retried for
   * at least six minutes.
   */
  readonly requestTimeoutMs?: number;
  /** How long connect() retries. Default 10,000. */
  readonly connectTimeoutMs?: number;
  /**
   * How long connect() retries if no server is listening at any address. This gives a starting server time to open its
   * port. Default 3,000.
   */
  readonly refusedTimeoutMs?: number;
  /**
   * A connection is replaced if it stays silent for this long while a reply is due. A server that is merely slow sends
   * heartbeats. Keep it at or below 40% of your shortest lock's `forMs`. Default 4,000.
   */
  readonly silenceTimeoutMs?: number;
  /**
   * How long the server keeps a session, which it needs to detect retries. A call can be retried for at least 60% of
   * this time. Default 600,000.
   */
  readonly sessionTtlMs?: number;
  /** The initial and maximum retry delays. The delay doubles after each attempt, with jitter. Default 10 and 1,000. */
  readonly initialBackoffMs?: number;
  readonly maxBackoffMs?: number;
  /** The maximum number of operations awaiting a reply. Further ones fail with OVERLOADED. Default 65,536. */
  readonly maxPendingOperations?: number;
  readonly tls?: TlsSettings;
  /** @internal Sockets, clock and randomness, for tests and simulations. */
  readonly ports?: Partial<ClientPorts>;
}

export interface ResolvedOptions extends Required<Omit<ClientOptions, "ports" | "zone" | "discover" | "tls">> {
  readonly zone: string | undefined;
  readonly discover: boolean;
  readonly ports: ClientPorts;
}

const numberDefaults = {
  sessions: 1,
  minHedgeDelayMs: 250,
  requestTimeoutMs: 30_000,
  connectTimeoutMs: 10_000,
  refusedTimeoutMs: 3_000,
  silenceTimeoutMs: 4_000,
  sessionTtlMs: 600_000,
  initialBackoffMs: 10,
  maxBackoffMs: 1000,
  maxPendingOperations: 65_536,
};

const clientOptions: OptionNames<ClientOptions> = {
  followLeaders: true,
  balancer: true,
  sessions: true,
  weights: true,
  zone: true,
  zones: true,
  minHedgeDelayMs: true,
  discover: true,
  requestTimeoutMs: true,
  connectTimeoutMs: true,
  refusedTimeoutMs: true,
  silenceTimeoutMs: true,
  sessionTtlMs: true,
  initialBackoffMs: true,
  maxBackoffMs: true,
  maxPendingOperations: true,
  tls: true,
  ports: true,
};

export function resolveOptions(options: ClientOptions, { endpoints, isTls }: Address): ResolvedOptions {
  const code = "INVALID_CONFIGURATION";
  checkOptions(options, clientOptions, code);
  checkOptions(options.tls ?? {}, { ca: true, certificate: true, key: true, serverName: true }, code);
  if (options.tls !== undefined && !isTls) {
    throw invalidConfiguration("the tls option requires a quipus:// address");
  }
  const resolved = {
    ...numberDefaults,
    balancer: options.balancer ?? "power-of-two-choices",
    followLeaders: options.followLeaders ?? true,
    weights: options.weights ?? {},
    zone: options.zone,
    zones: options.zones ?? {},
    discover: options.discover ?? endpoints.length > 1,
    ports: { ...nodePorts(isTls ? (options.tls ?? {}) : undefined), ...options.ports },
  };
  for (const name of Object.keys(numberDefaults) as (keyof typeof numberDefaults)[]) {
    const value = options[name] ?? numberDefaults[name];
    if (!Number.isSafeInteger(value) || value < 0) {
      throw invalidConfiguration(`${name} must be an integer >= 0: ${String(value)}`);
    }
    resolved[name] = value;
  }
  for (const [name, value] of Object.entries(options.tls ?? {})) {
    if (value !== undefined && typeof value !== "string" && (name === "serverName" || !(value instanceof Uint8Array))) {
      throw invalidConfiguration(`tls.${name} must be a string`);
    }
  }
  if (resolved.sessions < 1 || resolved.sessions > sessionsMax) {
    throw invalidConfiguration(`sessions must be 1 to ${sessionsMax}: ${resolved.sessions}`);
  }
  if (!balancerNames.includes(resolved.balancer)) {
    throw invalidConfiguration(`unknown balancer ${resolved.balancer}; use one of ${balancerNames.join(", ")}`);
  }
  for (const [endpoint, weight] of Object.entries(resolved.weights)) {
    if (!Number.isSafeInteger(weight) || weight < 1) {
      throw invalidConfiguration(`the weight of ${endpoint} must be an integer > 0: ${weight}`);
    }
  }
  return resolved;
}
