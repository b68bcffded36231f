/**
 * `CONFIG GET|SET|RESETSTAT`, for the Redis settings that clients and monitoring tools ask for. Their values are true
 * for Quipu, and no secrets. docs/operate/configuration.md describes the settings of Quipu itself.
 */
import { int64Parse } from "@quipu/core";
import { encodeUtf8, type RespWriter } from "@quipu/protocol";
import { globMatches } from "@quipu/state";
import { type CommandArguments, Refusal, syntaxError, textAt, valueBytesMax, wrongArity } from "@quipu/state/redis";
import { connectionBacklog, databaseCount } from "../../common/limits.ts";
import { namesFrom, shortPattern } from "../base/command-arguments.ts";
import type { CommandEntry, RespConnection, ServerServices } from "../base/connection-interface.ts";
import { commandRows, container } from "../base/command-rows.ts";
import { writeTree } from "../base/reply-tree.ts";

/** The maximum of `slowlog-max-len`. Each entry takes a few kilobytes at most. */
const slowLogLengthMax = 10_000;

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

const redisSettings: ReadonlyMap<string, Setting> = new Map<string, Setting>([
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

function get({ server }: RespConnection, args: CommandArguments, reply: RespWriter): void {
  const patterns = namesFrom(args, 2).map((pattern) => shortPattern(encodeUtf8(pattern.toLowerCase())));
  const found = [...redisSettings].filter(([name]) => {
    const bytes = encodeUtf8(name);
    return patterns.some((pattern) => globMatches(pattern, bytes));
  });
  writeTree(reply, Object.fromEntries(found.map(([name, setting]) => [name, setting.get(server)])));
}

/**
 * Changes all settings or none. A setting that cannot be changed accepts its current value, because scripts and test
 * suites set it.
 */
function set({ server }: RespConnection, args: CommandArguments, reply: RespWriter): void {
  if (args.length < 4) throw new Refusal(wrongArity("config|set"));
  if (args.length % 2 !== 0) throw syntaxError();
  const changes = new Map<string, () => void>();
  for (let index = 2; index < args.length; index += 2) {
    const given = textAt(args, index);
    const name = given.toLowerCase();
    const setting = redisSettings.get(name);
    if (setting === undefined) {
      throw new Refusal(`ERR Unknown option or number of arguments for CONFIG SET - '${given}'`);
    }
    const refuse = (why: string): Refusal =>
      new Refusal(`ERR CONFIG SET failed (possibly related to argument '${given}') - ${why}`);
    if (setting.isImmutable === true) throw refuse("can't set immutable config");
    if (changes.has(name)) throw refuse("duplicate parameter");
    const value = textAt(args, index + 1);
    const { change, changeText } = setting;
    if (changeText !== undefined) {
      if (!changeText.pattern.test(value)) throw refuse(changeText.refusal);
      changes.set(name, () => changeText.set(server, value));
      continue;
    }
    if (change === undefined) {
      if (setting.get(server) !== value) throw refuse("can't set immutable config");
      changes.set(name, () => undefined);
      continue;
    }
    const number = int64Parse(args[index + 1] as Uint8Array);
    if (number === undefined) throw refuse("argument couldn't be parsed into an integer");
    if (number < change.min || number > change.max) {
      throw refuse(`argument must be between ${change.min} and ${change.max} inclusive`);
    }
    changes.set(name, () => change.set(server, Number(number)));
  }
  for (const apply of changes.values()) apply();
  reply.simpleString("OK");
}

const configRow = {
  group: "server",
  since: "2.0.0",
  flags: ["admin", "noscript", "loading", "stale"],
  complexity: "O(N) where N is the number of settings",
} as const;

const subcommands = commandRows(configRow, [
  { name: "config|get", syntax: "pattern [pattern ...]", summary: "Get the values of settings", run: get },
  {
    name: "config|set",
    syntax: "name value [name value ...]",
    summary: "Change settings that can be changed; others accept their present value",
    run: set,
  },
  {
    name: "config|resetstat",
    summary: "Reset the counters that INFO shows",
    run: ({ server }, _, reply) => {
      server.resetStatistics();
      reply.simpleString("OK");
    },
  },
]);

export const configCommands: readonly CommandEntry[] = [
  container(
    { name: "config", group: "server", since: "2.0.0", summary: "Read and change Redis' settings" },
    subcommands,
  ),
];
