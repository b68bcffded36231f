/** `LATENCY …`: reports the durations of commands, and the times at which one exceeded `latency-monitor-threshold`. */
import type { RespWriter } from "@quipu/protocol";
import { type CommandArguments, textAt } from "@quipu/state/redis";
import { namesFrom } from "../base/command-arguments.ts";
import type { CommandEntry, RespConnection } from "../base/connection-interface.ts";
import { container } from "../base/container.ts";

function latest({ server }: RespConnection, _: CommandArguments, reply: RespWriter): void {
  const events = server.latencyEvents.latest();
  reply.arrayHeader(events.length);
  for (const [event, { atSeconds, ms }, longestMs] of events) {
    reply.arrayHeader(4);
    reply.bulkText(event);
    reply.integer(atSeconds);
    reply.integer(ms);
    reply.integer(longestMs);
  }
}

function history({ server }: RespConnection, args: CommandArguments, reply: RespWriter): void {
  const samples = server.latencyEvents.history(textAt(args, 2));
  reply.arrayHeader(samples.length);
  for (const { atSeconds, ms } of samples) {
    reply.arrayHeader(2);
    reply.integer(atSeconds);
    reply.integer(ms);
  }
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

function subcommand(
  name: string,
  syntax: string,
  arity: number,
  summary: string,
  run: (connection: RespConnection, args: CommandArguments, reply: RespWriter) => void,
): CommandEntry {
  return {
    name: `latency|${name}`,
    syntax,
    arity,
    flags: ["admin", "noscript", "loading", "stale"],
    group: "server",
    since: name === "histogram" ? "7.0.0" : "2.8.13",
    summary,
    complexity: "O(N) where N is the number of samples, or of commands",
    action: { type: "local", run },
  };
}

export const latencyCommands: readonly CommandEntry[] = [
  container({ name: "latency", group: "server", since: "2.8.13", summary: "Show how long commands take" }, [
    subcommand("latest", "", 2, "Return the newest sample of each event, and its longest", latest),
    subcommand("history", "event", 3, "Return the samples of an event", history),
    subcommand(
      "reset",
      "[event [event ...]]",
      -2,
      "Delete the samples of some events, or of all",
      (connection, args, reply) => reply.integer(connection.server.latencyEvents.reset(namesFrom(args, 2))),
    ),
    subcommand("histogram", "[command [command ...]]", -2, "Count the calls of commands by duration", histogram),
  ]),
];
