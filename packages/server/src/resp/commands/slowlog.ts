/** `SLOWLOG …`: the commands that occupied the server for longer than `slowlog-log-slower-than`. */
import type { RespWriter } from "@quipu/protocol";
import { type CommandArguments, integerAt, Refusal } from "@quipu/state/redis";
import type { CommandEntry, RespConnection } from "../base/connection-interface.ts";
import { container } from "../base/container.ts";

const countDefault = 10;
const countText = "ERR count should be greater than or equal to -1";

function get({ server }: RespConnection, args: CommandArguments, reply: RespWriter): void {
  if (args.length > 3) throw new Refusal("ERR wrong number of arguments for 'slowlog|get' command");
  const count = args.length === 3 ? integerAt(args, 2, countText) : countDefault;
  if (count < -1) throw new Refusal(countText);
  const commands = server.slowLog.newest(count === -1 ? Infinity : count);
  reply.arrayHeader(commands.length);
  for (const { id, atSeconds, microseconds, words, address, clientName } of commands) {
    reply.arrayHeader(6);
    reply.integer(id);
    reply.integer(atSeconds);
    reply.integer(microseconds);
    reply.arrayHeader(words.length);
    for (const word of words) reply.bulk(word);
    reply.bulkText(address);
    reply.bulkText(clientName);
  }
}

function subcommand(
  name: string,
  syntax: string,
  arity: number,
  summary: string,
  run: (connection: RespConnection, args: CommandArguments, reply: RespWriter) => void,
): CommandEntry {
  return {
    name: `slowlog|${name}`,
    syntax,
    arity,
    flags: ["admin", "loading", "stale"],
    group: "server",
    since: "2.2.12",
    summary,
    complexity: "O(N) where N is the number of entries",
    action: { type: "local", run },
  };
}

export const slowLogCommands: readonly CommandEntry[] = [
  container({ name: "slowlog", group: "server", since: "2.2.12", summary: "Show slow commands" }, [
    subcommand("get", "[count]", -2, "Return the newest slow commands, 10 unless told otherwise, -1 for all", get),
    subcommand("len", "", 2, "Count the stored slow commands", ({ server }, _, reply) =>
      reply.integer(server.slowLog.length),
    ),
    subcommand("reset", "", 2, "Delete the stored slow commands", ({ server }, _, reply) => {
      server.slowLog.reset();
      reply.simpleString("OK");
    }),
  ]),
];
