/** `SLOWLOG …`: the commands that occupied the server for longer than `slowlog-log-slower-than`. */
import type { RespWriter } from "@quipu/protocol";
import { type CommandArguments, integerAt, Refusal } from "@quipu/state/redis";
import type { CommandEntry, RespConnection } from "../base/connection-interface.ts";
import { commandRows, container } from "../base/command-rows.ts";
import { writeTree } from "../base/reply-tree.ts";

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
    summary: "Return the newest slow commands, 10 unless told otherwise, -1 for all",
    run: get,
  },
  {
    name: "slowlog|len",
    summary: "Count the stored slow commands",
    run: ({ server }, _, reply) => reply.integer(server.slowLog.length),
  },
  {
    name: "slowlog|reset",
    summary: "Delete the stored slow commands",
    run: ({ server }, _, reply) => {
      server.slowLog.reset();
      reply.simpleString("OK");
    },
  },
]);

export const slowLogCommands: readonly CommandEntry[] = [
  container({ name: "slowlog", group: "server", since: "2.2.12", summary: "Show slow commands" }, slowlogSubcommands),
];
