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
import type { CommandEntry, CommandTable } from "../base/connection-interface.ts";
import { commandRows, container } from "../base/command-rows.ts";
import { type ReplyTree, setOf, writeMap, writeTree } from "../base/reply-tree.ts";

const categoriesOfGroup: Readonly<Partial<Record<CommandGroup, string>>> = {
  connection: "connection",
  generic: "keyspace",
  pubsub: "pubsub",
  hash: "hash",
  set: "set",
  "sorted-set": "sortedset",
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
    ["@set", own.has("set")],
    ["@sortedset", own.has("sortedset")],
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

function infoOf(entry: CommandEntry): ReplyTree {
  const subcommands = subcommandsOf(entry);
  const tips = setOf([]);
  return [
    entry.name,
    entry.arity,
    statusSet(entry.flags),
    ...(entry.keys ?? [0, 0, 0]),
    statusSet(categoriesOf(entry)),
    tips,
    setOf(keySpecificationsOf(entry)),
    subcommands.length === 0 ? setOf([]) : subcommands.map(infoOf),
  ];
}

function subcommandsOf(entry: CommandEntry): readonly CommandEntry[] {
  return entry.action.type === "container" ? entry.action.subcommands : [];
}

function statusSet(names: readonly string[]): ReplyTree {
  return setOf(names.map((name) => (reply) => reply.simpleString(name)));
}

function keySpecificationsOf(entry: CommandEntry): readonly ReplyTree[] {
  const { keys, keyCountAt, keyUse } = entry;
  if (keyCountAt !== undefined) {
    const counted = { type: "keynum", spec: { keynumidx: 0, firstkey: 1, keystep: 1 } };
    return (keyUse ?? []).map((use) => keySpecification(use, keyCountAt, counted));
  }
  if (keys === undefined) return [];
  const uses = keyUse ?? [hasFlag(entry, "write") ? "RW access update" : "RO access"];
  return uses.map((use, index) => {
    // If each key has its own use, each has a range of its own. Otherwise one range has all keys.
    const [first, last, keystep] = uses.length > 1 ? [keys[0] + index, keys[0] + index, 1] : keys;
    // In a key specification, the last key is relative to the first.
    const lastkey = last < 0 ? last : last - first;
    return keySpecification(use, first, { type: "range", spec: { lastkey, keystep, limit: 0 } });
  });
}

function keySpecification(use: string, index: number, findKeys: ReplyTree): ReplyTree {
  return { flags: statusSet(use.split(" ")), begin_search: { type: "index", spec: { index } }, find_keys: findKeys };
}

/** Caches the documentation of each command, because parsing its syntax takes longer than writing. */
const knownDocs = new WeakMap<CommandEntry, ReplyTree>();

function writeDocs(reply: RespWriter, entries: readonly CommandEntry[]): void {
  const fields = entries.map((entry) => [entry.name, knownDocs.get(entry) ?? docsOf(entry)] as const);
  writeMap(reply, fields);
}

function docsOf(entry: CommandEntry): ReplyTree {
  const { summary, since, group, complexity, syntax = "" } = entry;
  const inner = subcommandsOf(entry);
  const subcommands = inner.length === 0 ? undefined : (reply: RespWriter) => writeDocs(reply, inner);
  const docs = { summary, since, group, complexity, arguments: argumentDocs(readSyntax(syntax)), subcommands };
  knownDocs.set(entry, docs);
  return docs;
}

/** `counted` has the number of keys before these arguments, which is the index of the next key specification. */
function argumentDocs(all: readonly CommandArgument[], counted = { keys: 0 }): ReplyTree | undefined {
  if (all.length === 0) return undefined;
  return all.map(({ name, type, token, isOptional, isMultiple, parts }) => {
    const flags = [...(isOptional ? ["optional"] : []), ...(isMultiple ? ["multiple"] : [])];
    return {
      name,
      type,
      key_spec_index: type === "key" ? counted.keys++ : undefined,
      token,
      flags: flags.length === 0 ? undefined : statusSet(flags),
      arguments: argumentDocs(parts, counted),
    };
  });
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

/** `COMMAND LIST [FILTERBY MODULE m | ACLCAT c | PATTERN p]`. */
function list(table: CommandTable, args: CommandArguments, reply: RespWriter): void {
  const matches = args.length === 2 ? (): boolean => true : listFilter(args);
  const names = [...table.entries()]
    .flatMap((entry) => [entry, ...subcommandsOf(entry)])
    .filter(matches)
    .map(({ name }) => name);
  writeTree(reply, names);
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

const commandRow = {
  flags: ["loading", "stale"],
  group: "server",
  categories: ["connection"],
  since: "2.8.13",
} as const;

export function introspectionCommands(table: CommandTable): readonly CommandEntry[] {
  const infoOfAll = madeOnce((reply) => writeTree(reply, [...table.entries()].map(infoOf)));
  const docsOfAll = madeOnce((reply) => writeDocs(reply, [...table.entries()]));
  const named = (args: CommandArguments) => namesFrom(args, 2).map((name) => table.findByName(name));
  const subcommands = commandRows({ ...commandRow, complexity: "O(N) where N is the number of commands" }, [
    {
      name: "command|count",
      summary: "Count the commands",
      run: (_, __, reply) => reply.integer([...table.entries()].length),
    },
    {
      name: "command|docs",
      syntax: "[name [name ...]]",
      since: "7.0.0",
      summary: "Return command documentation",
      run(_, args, reply) {
        if (args.length === 2) return docsOfAll(reply);
        const entries = named(args).filter((entry) => entry !== undefined);
        writeDocs(reply, entries);
      },
    },
    {
      name: "command|info",
      syntax: "[name [name ...]]",
      summary: "Return command details",
      run(_, args, reply) {
        if (args.length === 2) return infoOfAll(reply);
        const infos = named(args).map((entry) => (entry === undefined ? null : infoOf(entry)));
        writeTree(reply, infos);
      },
    },
    {
      name: "command|list",
      syntax: "[FILTERBY (MODULE name | ACLCAT category | PATTERN pattern)]",
      since: "7.0.0",
      summary: "List command names",
      run: (_, args, reply) => list(table, args, reply),
    },
    {
      name: "command|getkeys",
      syntax: "command argument [argument ...]",
      summary: "Extract a command's keys",
      run: (_, args, reply) => getKeys(table, args, reply),
    },
  ]);
  const head = { ...commandRow, name: "command", arity: -1, summary: "Return details of all commands" };
  return [container(head, subcommands, infoOfAll)];
}
