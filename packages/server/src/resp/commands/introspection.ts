/** `COMMAND …`: describes the command table to clients (https://redis.io/docs/latest/commands/command/). */
import { type RespVersion, RespWriter } from "@quipu/protocol";
import { globMatches } from "@quipu/state";
import {
  type CommandArguments,
  hasArity,
  isWord,
  keyIndexes,
  keywordAt,
  Refusal,
  syntaxError,
  textAt,
} from "@quipu/state/redis";
import { namesFrom, shortPattern } from "../base/command-arguments.ts";
import { categoriesOf, writeDocs, writeInfo } from "../base/command-descriptions.ts";
import type { CommandEntry, CommandTable, RespConnection } from "../base/connection-interface.ts";
import { container } from "../base/container.ts";

/**
 * Caches a reply that never changes, once for each protocol version. redis-cli asks for all documentation whenever it
 * starts.
 */
function madeOnce(write: (reply: RespWriter) => void): (reply: RespWriter) => void {
  const made = new Map<RespVersion, Uint8Array>();
  return (reply) => {
    const known = made.get(reply.version);
    if (known !== undefined) return reply.raw(known);
    const writer = new RespWriter(reply.version);
    write(writer);
    const bytes = writer.take();
    made.set(reply.version, bytes);
    reply.raw(bytes);
  };
}

function info(table: CommandTable, args: CommandArguments, reply: RespWriter): void {
  const names = namesFrom(args, 2);
  reply.arrayHeader(names.length);
  for (const name of names) {
    const entry = table.findByName(name);
    if (entry === undefined) reply.null();
    else writeInfo(reply, entry);
  }
}

function writeAll(table: CommandTable, reply: RespWriter): void {
  const entries = [...table.entries()];
  reply.arrayHeader(entries.length);
  for (const entry of entries) writeInfo(reply, entry);
}

function docs(table: CommandTable, args: CommandArguments, reply: RespWriter): void {
  const asked = namesFrom(args, 2).map((name) => table.findByName(name));
  writeAllDocs(
    asked.filter((entry) => entry !== undefined),
    reply,
  );
}

function writeAllDocs(entries: readonly CommandEntry[], reply: RespWriter): void {
  reply.mapHeader(entries.length);
  for (const entry of entries) writeDocs(reply, entry);
}

/** `COMMAND LIST [FILTERBY MODULE m | ACLCAT c | PATTERN p]`. */
function list(table: CommandTable, args: CommandArguments, reply: RespWriter): void {
  const matches = args.length === 2 ? (): boolean => true : listFilter(args);
  const names = [...table.entries()]
    .flatMap((entry) => (entry.action.type === "container" ? [entry, ...entry.action.subcommands] : [entry]))
    .filter(matches)
    .map(({ name }) => name);
  reply.arrayHeader(names.length);
  for (const name of names) reply.bulkText(name);
}

function listFilter(args: CommandArguments): (entry: CommandEntry) => boolean {
  if (args.length !== 5 || !isWord(args[2] as Uint8Array, "filterby")) throw syntaxError();
  const pattern = shortPattern(new TextEncoder().encode(textAt(args, 4).toLowerCase()));
  switch (keywordAt(args, 3)) {
    case "MODULE":
      return () => false;
    case "ACLCAT":
      return (entry) => categoriesOf(entry).includes(`@${textAt(args, 4).toLowerCase()}`);
    case "PATTERN":
      return (entry) => globMatches(pattern, new TextEncoder().encode(entry.name));
    default:
      throw syntaxError();
  }
}

function getKeys(table: CommandTable, args: CommandArguments, reply: RespWriter): void {
  const words = args.slice(2);
  const { entry } = table.find(words);
  if (entry === undefined) throw new Refusal("ERR Invalid command specified");
  if (entry.keys === undefined && entry.movableKeys === undefined) {
    throw new Refusal("ERR The command has no key arguments");
  }
  if (!hasArity(entry, words.length)) throw new Refusal("ERR Invalid number of arguments specified for command");
  const indexes = keyIndexes(entry, words);
  if (indexes.length === 0) throw new Refusal("ERR The command has no key arguments");
  reply.arrayHeader(indexes.length);
  for (const index of indexes) reply.bulk(words[index] as Uint8Array);
}

export function introspectionCommands(table: CommandTable): readonly CommandEntry[] {
  const subcommand = (
    name: string,
    syntax: string,
    arity: number,
    since: string,
    summary: string,
    run: (table: CommandTable, args: CommandArguments, reply: RespWriter) => void,
  ): CommandEntry => ({
    name: `command|${name}`,
    syntax,
    arity,
    flags: ["loading", "stale"],
    group: "server",
    categories: ["connection"],
    since,
    summary,
    complexity: "O(N) where N is the number of commands",
    action: {
      type: "local",
      run: (_: RespConnection, args, reply) => run(table, args, reply),
    },
  });
  const infoOfAll = madeOnce((reply) => writeAll(table, reply));
  const docsOfAll = madeOnce((reply) => writeAllDocs([...table.entries()], reply));
  const orAll =
    (some: typeof info, all: typeof infoOfAll): typeof info =>
    (_, args, reply) =>
      args.length === 2 ? all(reply) : some(table, args, reply);
  const filter = "[FILTERBY (MODULE name | ACLCAT category | PATTERN pattern)]";
  const subcommands = [
    subcommand("count", "", 2, "2.8.13", "Count the commands", (_, __, reply) =>
      reply.integer([...table.entries()].length),
    ),
    subcommand("docs", "[name [name ...]]", -2, "7.0.0", "Describe commands for people", orAll(docs, docsOfAll)),
    subcommand("info", "[name [name ...]]", -2, "2.8.13", "Describe commands for clients", orAll(info, infoOfAll)),
    subcommand("list", filter, -2, "7.0.0", "Name the commands", list),
    subcommand("getkeys", "command argument [argument ...]", -4, "2.8.13", "Extract the keys of a command", getKeys),
  ];
  const summary = "Describe all commands for clients";
  return [
    container(
      {
        ...{ name: "command", group: "server", since: "2.8.13", summary, arity: -1 },
        ...{ flags: ["loading", "stale"], categories: ["connection"] },
      },
      subcommands,
      infoOfAll,
    ),
  ];
}
