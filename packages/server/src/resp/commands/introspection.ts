/** `COMMAND …`: describes the command table to clients (https://redis.io/docs/latest/commands/command/). */
import { type RespVersion, RespWriter } from "@quipu/protocol";
import { globMatches } from "@quipu/state";
import {
  type CommandArgument,
  type CommandArguments,
  type CommandGroup,
  hasArity,
  hasFlag,
  isWord,
  keyIndexes,
  keywordAt,
  readSyntax,
  Refusal,
  syntaxError,
  textAt,
} from "@quipu/state/redis";
import { namesFrom, shortPattern } from "../base/command-arguments.ts";
import type { CommandEntry, CommandTable, RespConnection } from "../base/connection-interface.ts";
import { container } from "../base/container.ts";

const categoriesOfGroup: Readonly<Partial<Record<CommandGroup, string>>> = {
  connection: "connection",
  generic: "keyspace",
  pubsub: "pubsub",
  hash: "hash",
  quipu: "quipu",
  scripting: "scripting",
  string: "string",
  transactions: "transaction",
};

/** Returns a command's ACL categories, in Redis' order. They follow from its flags and group. */
function categoriesOf(entry: CommandEntry): readonly string[] {
  const isFast = hasFlag(entry, "fast");
  const group = categoriesOfGroup[entry.group];
  const own = new Set<string | undefined>(entry.categories ?? [group]);
  if (entry.group === "cluster" && isFast) own.add("connection");
  const isAdmin = hasFlag(entry, "admin") || own.has("admin");
  const candidates: readonly (readonly [category: string, applies: boolean])[] = [
    ["@keyspace", own.has("keyspace")],
    ["@read", hasFlag(entry, "readonly") && !own.has("scripting")],
    ["@write", hasFlag(entry, "write")],
    ["@hash", own.has("hash")],
    ["@string", own.has("string")],
    ["@pubsub", own.has("pubsub")],
    ["@admin", isAdmin],
    ["@fast", isFast],
    ["@slow", !isFast],
    ["@blocking", hasFlag(entry, "blocking")],
    ["@dangerous", isAdmin || own.has("dangerous")],
    ["@connection", own.has("connection")],
    ["@transaction", own.has("transaction")],
    ["@scripting", own.has("scripting")],
    ["@quipu", own.has("quipu")],
  ];
  return candidates.filter(([, applies]) => applies).map(([category]) => category);
}

function writeInfo(reply: RespWriter, entry: CommandEntry): void {
  const [first, last, step] = entry.keys ?? [0, 0, 0];
  reply.arrayHeader(10);
  reply.bulkText(entry.name);
  reply.integer(entry.arity);
  writeStatusSet(reply, entry.flags);
  reply.integer(first);
  reply.integer(last);
  reply.integer(step);
  writeStatusSet(reply, categoriesOf(entry));
  reply.setHeader(0);
  writeKeySpecifications(reply, entry);
  const subcommands = subcommandsOf(entry);
  if (subcommands.length === 0) reply.setHeader(0);
  else {
    reply.arrayHeader(subcommands.length);
    for (const subcommand of subcommands) writeInfo(reply, subcommand);
  }
}

function subcommandsOf(entry: CommandEntry): readonly CommandEntry[] {
  return entry.action.type === "container" ? entry.action.subcommands : [];
}

function writeStatusSet(reply: RespWriter, names: readonly string[]): void {
  reply.setHeader(names.length);
  for (const name of names) reply.simpleString(name);
}

function writeKeySpecifications(reply: RespWriter, entry: CommandEntry): void {
  if (entry.keyCountAt !== undefined) return writeCountedKeys(reply, entry, entry.keyCountAt);
  if (entry.keys === undefined) return reply.setHeader(0);
  const [first, last, step] = entry.keys;
  const uses = entry.keyUse ?? [hasFlag(entry, "write") ? "RW access update" : "RO access"];
  reply.setHeader(uses.length);
  uses.forEach((use, index) => {
    // If each key has its own use, each has a range of its own. Otherwise one range has all keys.
    const range = uses.length > 1 ? ([first + index, first + index, 1] as const) : ([first, last, step] as const);
    writeKeySpecification(reply, use.split(" "), range);
  });
}

/** Writes the key specifications of a command whose keys are preceded by their count. */
function writeCountedKeys(reply: RespWriter, { keyUse = [] }: CommandEntry, countAt: number): void {
  reply.setHeader(keyUse.length);
  for (const use of keyUse) {
    writeSpecificationHead(reply, use.split(" "), countAt);
    writeTextPair(reply, "type", "keynum");
    reply.bulkText("spec");
    reply.mapHeader(3);
    for (const [name, value] of [
      ["keynumidx", 0],
      ["firstkey", 1],
      ["keystep", 1],
    ] as const) {
      reply.bulkText(name);
      reply.integer(value);
    }
  }
}

function writeKeySpecification(
  reply: RespWriter,
  use: readonly string[],
  [first, last, step]: readonly [number, number, number],
): void {
  writeSpecificationHead(reply, use, first);
  writeTextPair(reply, "type", "range");
  reply.bulkText("spec");
  reply.mapHeader(3);
  reply.bulkText("lastkey");
  // In a key specification, the last key is relative to the first.
  reply.integer(last < 0 ? last : last - first);
  reply.bulkText("keystep");
  reply.integer(step);
  reply.bulkText("limit");
  reply.integer(0);
}

/** Writes the start of a key specification, up to the content of `find_keys`. */
function writeSpecificationHead(reply: RespWriter, use: readonly string[], from: number): void {
  reply.mapHeader(3);
  reply.bulkText("flags");
  writeStatusSet(reply, use);
  reply.bulkText("begin_search");
  reply.mapHeader(2);
  writeTextPair(reply, "type", "index");
  reply.bulkText("spec");
  reply.mapHeader(1);
  reply.bulkText("index");
  reply.integer(from);
  reply.bulkText("find_keys");
  reply.mapHeader(2);
}

function writeTextPair(reply: RespWriter, name: string, value: string): void {
  reply.bulkText(name);
  reply.bulkText(value);
}

/** Caches the parsed syntax of each command, because parsing takes longer than writing. */
const readArguments = new WeakMap<CommandEntry, readonly CommandArgument[]>();

function argumentsOf(entry: CommandEntry): readonly CommandArgument[] {
  const known = readArguments.get(entry);
  if (known !== undefined) return known;
  const all = readSyntax(entry.syntax ?? "");
  readArguments.set(entry, all);
  return all;
}

function writeDocs(reply: RespWriter, entry: CommandEntry): void {
  const subcommands = subcommandsOf(entry);
  const all = argumentsOf(entry);
  reply.bulkText(entry.name);
  reply.mapHeader(4 + Number(all.length > 0) + Number(subcommands.length > 0));
  writeTextPair(reply, "summary", entry.summary);
  writeTextPair(reply, "since", entry.since);
  writeTextPair(reply, "group", entry.group);
  writeTextPair(reply, "complexity", entry.complexity);
  if (all.length > 0) writeArguments(reply, all, { keys: 0 });
  if (subcommands.length === 0) return;
  reply.bulkText("subcommands");
  reply.mapHeader(subcommands.length);
  for (const subcommand of subcommands) writeDocs(reply, subcommand);
}

/**
 * Writes arguments for COMMAND DOCS. `counted` is the number of keys before them, which is the index of the next key
 * specification.
 */
function writeArguments(reply: RespWriter, all: readonly CommandArgument[], counted: { keys: number }): void {
  reply.bulkText("arguments");
  reply.arrayHeader(all.length);
  for (const { name, type, token, isOptional, isMultiple, parts } of all) {
    const flags = [...(isOptional ? ["optional"] : []), ...(isMultiple ? ["multiple"] : [])];
    const fieldCount = [type === "key", token !== undefined, flags.length > 0, parts.length > 0].filter(Boolean).length;
    reply.mapHeader(2 + fieldCount);
    writeTextPair(reply, "name", name);
    writeTextPair(reply, "type", type);
    if (type === "key") {
      reply.bulkText("key_spec_index");
      reply.integer(counted.keys++);
    }
    if (token !== undefined) writeTextPair(reply, "token", token);
    if (flags.length > 0) {
      reply.bulkText("flags");
      writeStatusSet(reply, flags);
    }
    if (parts.length > 0) writeArguments(reply, parts, counted);
  }
}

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
