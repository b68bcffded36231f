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
  /** Checks a new value. Returns what applies it, or why it is refused. If absent, only the current value is accepted. */
  readonly change?: (server: ServerServices, value: string) => (() => void) | string;
}

const fixed = (value: string): Setting => ({ get: () => value });
const immutable = (value: string): Setting => ({ get: () => value, isImmutable: true });

type IntegerName = "latencyMonitorThreshold" | "slowlogLogSlowerThan" | "slowlogMaxLen";

const integer = (name: IntegerName, min: number, max: number): Setting => ({
  get: ({ settings }) => String(settings[name]),
  change({ settings, slowLog }, value) {
    const number = int64Parse(encodeUtf8(value));
    if (number === undefined) return "argument couldn't be parsed into an integer";
    if (number < min || number > max) return `argument must be between ${min} and ${max} inclusive`;
    return () => {
      settings[name] = Number(number);
      slowLog.shorten(settings.slowlogMaxLen);
    };
  },
});

const redisSettings: ReadonlyMap<string, Setting> = new Map<string, Setting>([
  ["appendfsync", fixed("always")],
  ["appendonly", fixed("yes")],
  ["bind", { get: ({ bind }) => bind }],
  ["client-output-buffer-limit", { get: ({ limits }) => `normal ${limits.outputBytesMax} 0 0` }],
  ["cluster-enabled", { get: ({ cluster }) => (cluster === undefined ? "no" : "yes"), isImmutable: true }],
  ["databases", immutable(String(databaseCount))],
  ["io-threads", immutable("1")],
  ["latency-monitor-threshold", integer("latencyMonitorThreshold", 0, integerMax)],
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
      change: ({ settings }, value) =>
        /^[Ag$lshzxeKEtmdn]*$/.test(value)
          ? () => (settings.notifyKeyspaceEvents = value)
          : "Invalid event class character. Use 'Ag$lshzxeKEtmdn'.",
    },
  ],
  ["port", { get: ({ port }) => String(port) }],
  ["proto-max-bulk-len", fixed(String(valueBytesMax))],
  ["replicaof", immutable("")],
  // Empty if no password is required. Tokens are never shown.
  ["requirepass", { get: ({ users }) => (users.areRequired ? "(hidden)" : "") }],
  ["save", fixed("")],
  ["slaveof", immutable("")],
  ["slowlog-log-slower-than", integer("slowlogLogSlowerThan", -1, integerMax)],
  ["slowlog-max-len", integer("slowlogMaxLen", 0, slowLogLengthMax)],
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
    const unchanged = setting.get(server) === value ? () => undefined : "can't set immutable config";
    const change = setting.change?.(server, value) ?? unchanged;
    if (typeof change === "string") throw refuse(change);
    changes.set(name, change);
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
  { name: "config|get", syntax: "pattern [pattern ...]", summary: "Get settings", run: get },
  {
    name: "config|set",
    syntax: "name value [name value ...]",
    summary: "Change mutable settings; others accept only their current value",
    run: set,
  },
  {
    name: "config|resetstat",
    summary: "Reset the INFO statistics",
    run: ({ server }, _, reply) => {
      server.resetStatistics();
      reply.simpleString("OK");
    },
  },
]);

export const configCommands: readonly CommandEntry[] = [
  container({ name: "config", group: "server", since: "2.0.0", summary: "Get and set Redis settings" }, subcommands),
];
