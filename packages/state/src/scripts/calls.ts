/**
 * Runs the commands that a script calls. They are parsed and answered by the same rows as those of clients (`redis/`).
 * So a change of such a row changes what a logged script computes, and needs a feature level.
 */
import { type Int64, SeededRandom, stringOfBytes } from "@quipu/core";
import { LuaTable, type Runtime, type Value } from "@quipu/lua";
import type { OutcomeValue } from "@quipu/tables/common/outcome";
import { scriptErrorText } from "../common/fields-text.ts";
import type { Operation } from "../operations/operations.ts";
import { Refusal } from "../redis/arguments.ts";
import { keyRepetitions } from "../redis/hashes.ts";
import { memorySubcommands, objectSubcommands } from "../redis/objects.ts";
import { formatInteger, type ReplyWriter, writeReply } from "../redis/reply-format.ts";
import { hasArity, keyIndexes, type OperationCommand } from "../redis/rows.ts";
import { operationCommands } from "../redis/table.ts";

/** The commands that scripts can call: those of Redis that name their keys or their channel. */
const callable: ReadonlyMap<string, OperationCommand> = new Map(
  [...operationCommands, ...objectSubcommands, ...memorySubcommands]
    .filter(({ name, keys, group }) => (keys !== undefined || group === "pubsub") && !name.startsWith("q."))
    .map((command) => [command.name, command]),
);

/** Redis commands that scripts may not call, neither in Redis nor here. */
const refused: ReadonlySet<string> = new Set(
  (
    "acl auth client cluster config debug discard eval eval_ro evalsha evalsha_ro exec fcall flushall flushdb hello info " +
    "latency monitor multi psubscribe quit reset role script select shutdown slowlog subscribe unsubscribe unwatch wait watch"
  ).split(" "),
);

/** An error quotes this many bytes of an unknown name, as for clients. */
const quotedBytesMax = 128;

/** Never used, because the commands name their keys. */
const random = new SeededRandom(0);

/** No plan reads the name of its command. */
const noName = new Uint8Array(0);

const lowerCaseNames: ReadonlyMap<string, string> = new Map(
  [...callable.keys(), "time"].flatMap((name) =>
    [name, name.toUpperCase()].map((spelling) => [spelling, name] as const),
  ),
);

/** For the usual spellings it makes no new string, which each map would have to hash. */
export function lowerCaseName(word: string): string {
  return lowerCaseNames.get(word) ?? word.toLowerCase();
}

export interface CallContext {
  /** Throws a Refusal. */
  apply(operation: Operation): OutcomeValue;
  database(): number;
  featureLevel(): number;
  /** The time of the script, in µs since 1970. */
  timeUs(): number;
  /** Returns the bytes of a word. Do not change them. */
  bytesOf(word: string): Uint8Array;
}

export function wrongCount(): Refusal {
  return new Refusal("ERR Wrong number of args calling Redis command from script");
}

/** Returns a table with one field, which is how Lua has errors and statuses. */
export function field(name: "err" | "ok", text: string): LuaTable {
  const table = new LuaTable();
  table.set(name, text);
  return table;
}

/**
 * Runs a command and returns its reply. `name` is in lower case, and each character of `words` stands for one byte.
 * Throws a Refusal or OutOfSteps.
 */
export function runCall(name: string, words: readonly string[], context: CallContext, runtime: Runtime): Value {
  const command = callable.get(name) ?? callable.get(`${name}|${words[1]?.toLowerCase() ?? ""}`);
  if (command === undefined) {
    const isRefused = refused.has(name) || name.startsWith("q.");
    throw new Refusal(
      isRefused
        ? "ERR This Redis command is not allowed from script"
        : `ERR Unknown Redis command called from script: '${words[0]?.slice(0, quotedBytesMax) ?? ""}'`,
    );
  }
  if (!hasArity(command, words.length)) throw wrongCount();
  const args = words.map((word, at) => (at === 0 ? noName : context.bytesOf(word)));
  // A command on a hash copies its key once for each field.
  const keyBytes = keyIndexes(command, args).reduce((sum, index) => sum + (words[index]?.length ?? 0), 0);
  runtime.walkString(keyBytes * (1 + keyRepetitions(name, args)));
  const { operation, format, show } = command.action.plan(args, {
    database: context.database(),
    featureLevel: context.featureLevel(),
    random,
  });
  const outcome = context.apply(operation);
  if (outcome.type === "error") throw new Refusal(scriptErrorText(outcome));
  if (outcome.type === "integer" && format === formatInteger) return Number(outcome.value);
  const reply = new LuaReply();
  if (show === undefined) writeReply(reply, outcome, format);
  else show(reply, outcome);
  return reply.value;
}

/** Builds the Lua value of a reply in RESP2 (https://redis.io/docs/latest/develop/programmability/lua-api/). */
class LuaReply implements ReplyWriter {
  readonly version = 2;
  value: Value;
  /** The arrays that still lack items, the innermost last. */
  readonly #open: { readonly items: Value[]; readonly count: number }[] = [];

  simpleString(text: string): void {
    this.#put(field("ok", text));
  }

  error(text: string): void {
    throw new Refusal(text);
  }

  integer(value: Int64): void {
    this.#put(Number(value));
  }

  double(value: number): void {
    this.#put(String(value));
  }

  bulk(bytes: Uint8Array): void {
    this.#put(stringOfBytes(bytes));
  }

  bulkText(text: string): void {
    this.#put(text);
  }

  bulkInteger(value: Int64): void {
    this.#put(String(value));
  }

  null(): void {
    this.#put(false);
  }

  arrayHeader(count: number): void {
    if (count === 0) this.#put(new LuaTable([]));
    else this.#open.push({ items: [], count });
  }

  setHeader(count: number): void {
    this.arrayHeader(count);
  }

  mapHeader(count: number): void {
    this.arrayHeader(2 * count);
  }

  #put(value: Value): void {
    const array = this.#open.at(-1);
    if (array === undefined) this.value = value;
    else if (array.items.push(value) === array.count) {
      this.#open.pop();
      this.#put(new LuaTable(array.items));
    }
  }
}
