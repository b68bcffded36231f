/** `LATENCY` and `SLOWLOG`, with which operators find slow commands. */
import type { RespWriter } from "@quipu/protocol";
import { type CommandArguments, integerAt, Refusal, textAt } from "@quipu/state/redis";
import { namesFrom } from "../base/command-arguments.ts";
import { commandRows, container } from "../base/command-rows.ts";
import type { CommandEntry, RespConnection } from "../base/connection-interface.ts";
import { writeTree } from "../base/reply-tree.ts";

// `LATENCY …`: reports the durations of commands, and the times at which one exceeded `latency-monitor-threshold`.

function latest({ server }: RespConnection, _: CommandArguments, reply: RespWriter): void {
  const events = server.latencyEvents
    .latest()
    .map(([event, last, longestMs]) => [event, last.atSeconds, last.ms, longestMs]);
  writeTree(reply, events);
}

function history({ server }: RespConnection, args: CommandArguments, reply: RespWriter): void {
  const samples = server.latencyEvents.history(textAt(args, 2)).map(({ atSeconds, ms }) => [atSeconds, ms]);
  writeTree(reply, samples);
}

/**
 * LATENCY HISTOGRAM, for the named commands or all that were called. A container's name selects all its subcommands.
 */
function histogram({ server }: RespConnection, args: CommandArguments, reply: RespWriter): void {
  const names = namesFrom(args, 2).map((name) => name.toLowerCase());
  const rows = server.statistics.byCommand
    .used()
    .filter(({ name, calls }) => calls > 0 && (names.length === 0 || isNamed(name, names)));
  reply.mapHeader(rows.length);
  for (const row of rows) {
    const ends = row.cumulative();
    reply.bulkText(row.name);
    reply.mapHeader(2);
    reply.bulkText("calls");
    reply.integer(row.calls);
    reply.bulkText("histogram_usec");
    reply.mapHeader(ends.length);
    for (const [microseconds, calls] of ends) {
      reply.integer(microseconds);
      reply.integer(calls);
    }
  }
}

function isNamed(name: string, names: readonly string[]): boolean {
  return names.some((wanted) => name === wanted || name.startsWith(`${wanted}|`));
}

const latencyRow = {
  group: "server",
  since: "2.8.13",
  flags: ["admin", "noscript", "loading", "stale"],
  complexity: "O(N) where N is the number of samples, or of commands",
} as const;

const latencySubcommands = commandRows(latencyRow, [
  { name: "latency|latest", summary: "Return each event's latest and longest sample", run: latest },
  { name: "latency|history", syntax: "event", summary: "Return an event's samples", run: history },
  {
    name: "latency|reset",
    syntax: "[event [event ...]]",
    summary: "Reset samples for some or all events",
    run: (connection, args, reply) => reply.integer(connection.server.latencyEvents.reset(namesFrom(args, 2))),
  },
  {
    name: "latency|histogram",
    syntax: "[command [command ...]]",
    since: "7.0.0",
    summary: "Return latency histograms by command",
    run: histogram,
  },
]);

export const latencyCommands: readonly CommandEntry[] = [
  container(
    { name: "latency", group: "server", since: "2.8.13", summary: "Inspect command latency" },
    latencySubcommands,
  ),
];

// `SLOWLOG …`: the commands that occupied the server for longer than `slowlog-log-slower-than`.

const countDefault = 10;
const countText = "ERR count should be greater than or equal to -1";

function get({ server }: RespConnection, args: CommandArguments, reply: RespWriter): void {
  if (args.length > 3) throw new Refusal("ERR wrong number of arguments for 'slowlog|get' command");
  const count = args.length === 3 ? integerAt(args, 2, countText) : countDefault;
  if (count < -1) throw new Refusal(countText);
  const commands = server.slowLog.newest(count === -1 ? Infinity : count);
  reply.arrayHeader(commands.length);
  for (const { id, atSeconds, microseconds, words, address, clientName } of commands) {
    writeTree(reply, [id, atSeconds, microseconds, words, address, clientName]);
  }
}

const slowlogRow = {
  group: "server",
  since: "2.2.12",
  flags: ["admin", "loading", "stale"],
  complexity: "O(N) where N is the number of entries",
} as const;

const slowlogSubcommands = commandRows(slowlogRow, [
  {
    name: "slowlog|get",
    syntax: "[count]",
    summary: "Return recent slow commands: 10 by default, -1 for all",
    run: get,
  },
  {
    name: "slowlog|len",
    summary: "Count slow log entries",
    run: ({ server }, _, reply) => reply.integer(server.slowLog.length),
  },
  {
    name: "slowlog|reset",
    summary: "Clear the slow log",
    run: ({ server }, _, reply) => {
      server.slowLog.reset();
      reply.simpleString("OK");
    },
  },
]);

export const slowLogCommands: readonly CommandEntry[] = [
  container({ name: "slowlog", group: "server", since: "2.2.12", summary: "Inspect the slow log" }, slowlogSubcommands),
];
