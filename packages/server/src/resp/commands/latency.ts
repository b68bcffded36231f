/** `LATENCY …`: reports the durations of commands, and the times at which one exceeded `latency-monitor-threshold`. */
import type { RespWriter } from "@quipu/protocol";
import { type CommandArguments, textAt } from "@quipu/state/redis";
import { namesFrom } from "../base/command-arguments.ts";
import type { CommandEntry, RespConnection } from "../base/connection-interface.ts";
import { commandRows, container } from "../base/command-rows.ts";
import { writeTree } from "../base/reply-tree.ts";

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
  { name: "latency|latest", summary: "Return the newest sample of each event, and its longest", run: latest },
  { name: "latency|history", syntax: "event", summary: "Return the samples of an event", run: history },
  {
    name: "latency|reset",
    syntax: "[event [event ...]]",
    summary: "Delete the samples of some events, or of all",
    run: (connection, args, reply) => reply.integer(connection.server.latencyEvents.reset(namesFrom(args, 2))),
  },
  {
    name: "latency|histogram",
    syntax: "[command [command ...]]",
    since: "7.0.0",
    summary: "Count the calls of commands by duration",
    run: histogram,
  },
]);

export const latencyCommands: readonly CommandEntry[] = [
  container(
    { name: "latency", group: "server", since: "2.8.13", summary: "Show how long commands take" },
    latencySubcommands,
  ),
];
