/**
 * The Redis settings for CONFIG GET and CONFIG SET: those that clients and monitoring tools ask for, with values that
 * are true for Quipu, and no secrets. docs/operate/configuration.md describes the settings of Quipu itself.
 */
import { valueBytesMax } from "@quipu/state/redis";
import { connectionBacklog, databaseCount } from "../../common/limits.ts";
import type { ServerServices } from "./connection-interface.ts";

/** The maximum of `slowlog-max-len`. Each entry takes a few kilobytes at most. */
export const slowLogLengthMax = 10_000;

const integerMax: number = Number.MAX_SAFE_INTEGER;

interface Setting {
  get(server: ServerServices): string;
  /** True if Redis refuses to set it while the server runs, even to its current value. */
  readonly isImmutable?: boolean;
  readonly changeText?: {
    readonly pattern: RegExp;
    readonly refusal: string;
    set(server: ServerServices, value: string): void;
  };
  /** Changes a numeric setting. If this and `changeText` are absent, only the current value is accepted. */
  readonly change?: { readonly min: number; readonly max: number; set(server: ServerServices, value: number): void };
}

const fixed = (value: string): Setting => ({ get: () => value });
const immutable = (value: string): Setting => ({ get: () => value, isImmutable: true });

export const redisSettings: ReadonlyMap<string, Setting> = new Map<string, Setting>([
  ["appendfsync", fixed("always")],
  ["appendonly", fixed("yes")],
  ["bind", { get: ({ bind }) => bind }],
  ["client-output-buffer-limit", { get: ({ limits }) => `normal ${limits.outputBytesMax} 0 0` }],
  ["cluster-enabled", { get: ({ cluster }) => (cluster === undefined ? "no" : "yes"), isImmutable: true }],
  ["databases", immutable(String(databaseCount))],
  ["io-threads", immutable("1")],
  [
    "latency-monitor-threshold",
    {
      get: ({ settings }) => String(settings.latencyMonitorThreshold),
      change: { min: 0, max: integerMax, set: ({ settings }, value) => (settings.latencyMonitorThreshold = value) },
    },
  ],
  ["latency-tracking", fixed("yes")],
  ["latency-tracking-info-percentiles", fixed("50 99 99.9")],
  ["maxclients", { get: ({ slots }) => String(slots.max) }],
  ["maxmemory", fixed("0")],
  ["maxmemory-clients", { get: ({ memory }) => String(memory.bytesMax) }],
  ["maxmemory-policy", fixed("noeviction")],
  [
    "notify-keyspace-events",
    {
      get: ({ settings }) => settings.notifyKeyspaceEvents,
      changeText: {
        pattern: /^[Ag$lshzxeKEtmdn]*$/,
        refusal: "Invalid event class character. Use 'Ag$lshzxeKEtmdn'.",
        set: ({ settings }, value) => (settings.notifyKeyspaceEvents = value),
      },
    },
  ],
  ["port", { get: ({ port }) => String(port) }],
  ["proto-max-bulk-len", fixed(String(valueBytesMax))],
  ["replicaof", immutable("")],
  // Empty if no password is required. Tokens are never shown.
  ["requirepass", { get: ({ users }) => (users.areRequired ? "(hidden)" : "") }],
  ["save", fixed("")],
  ["slaveof", immutable("")],
  [
    "slowlog-log-slower-than",
    {
      get: ({ settings }) => String(settings.slowlogLogSlowerThan),
      change: { min: -1, max: integerMax, set: ({ settings }, value) => (settings.slowlogLogSlowerThan = value) },
    },
  ],
  [
    "slowlog-max-len",
    {
      get: ({ settings }) => String(settings.slowlogMaxLen),
      change: {
        ...{ min: 0, max: slowLogLengthMax },
        set: (server, value) => {
          server.settings.slowlogMaxLen = value;
          server.slowLog.shorten(value);
        },
      },
    },
  ],
  ["tcp-backlog", immutable(String(connectionBacklog))],
  ["tcp-keepalive", fixed("300")],
  ["timeout", fixed("0")],
  ["unixsocket", immutable("")],
]);
