/**
 * The rows of the command table. A row says how a command is checked and described to clients. A row of a command on
 * data also has a plan: how its words become one operation, and how the outcome becomes its reply.
 */
import { invariant, type Random } from "@quipu/core";
import type { OutcomeValue } from "@quipu/tables/common/outcome";
import type { Operation } from "../operations/operations.ts";
import type { CommandArguments } from "./arguments.ts";
import type { ReplyFormat, ReplyWriter } from "./reply-format.ts";

/** Flags with the names of COMMAND INFO. `no_multi`: not allowed inside MULTI. `no_auth`: allowed before AUTH. */
export type CommandFlag =
  | "readonly"
  | "write"
  | "denyoom"
  | "admin"
  | "noscript"
  | "loading"
  | "stale"
  | "fast"
  | "no_auth"
  | "no_multi"
  | "movablekeys"
  | "skip_slowlog"
  | "blocking"
  | "allow_busy"
  | "skip_monitor"
  | "pubsub"
  | "no_mandatory_keys";

/** Categories of Redis' access control lists that do not follow from the flags. */
export type CommandCategory =
  | "admin"
  | "keyspace"
  | "hash"
  | "string"
  | "connection"
  | "transaction"
  | "dangerous"
  | "quipu";

export type CommandGroup =
  | "connection"
  | "server"
  | "hash"
  | "set"
  | "sorted-set"
  | "string"
  | "generic"
  | "transactions"
  | "cluster"
  | "scripting"
  | "pubsub"
  | "quipu";

/** Everything about a command but what it does. */
export interface CommandDescription {
  /** Lower case; a subcommand is `client|id`. */
  readonly name: string;
  /** A shorter name, which only Q.TRANSACTION and Q.BATCH know. */
  readonly shortName?: string;
  /** The command's arguments in the format of {@link readSyntax}. */
  readonly syntax?: string;
  /** The number of words, including the name. A negative number is a minimum. */
  readonly arity: number;
  readonly flags: readonly CommandFlag[];
  /** First key, last key (negative: from the end), step between keys. */
  readonly keys?: readonly [first: number, last: number, step: number];
  /**
   * The command's use of its keys, in the terms of COMMAND INFO, such as `RW access update`. One text for all keys, or
   * one for each.
   */
  readonly keyUse?: readonly string[];
  /** Index of a number that says how many keys follow it. */
  readonly keyCountAt?: number;
  /** Indexes of the keys, if `keys` cannot describe them. */
  movableKeys?(args: CommandArguments): readonly number[];
  readonly group: CommandGroup;
  /** Replaces the categories that follow from the group. */
  readonly categories?: readonly CommandCategory[];
  readonly since: string;
  readonly summary: string;
  readonly complexity: string;
}

export function hasArity(entry: Pick<CommandDescription, "arity">, wordCount: number): boolean {
  return entry.arity >= 0 ? wordCount === entry.arity : wordCount >= -entry.arity;
}

export function hasFlag(entry: Pick<CommandDescription, "flags">, flag: CommandFlag): boolean {
  return entry.flags.includes(flag);
}

/** The indexes of the keys among the words of a command. */
export function keyIndexes(
  entry: Pick<CommandDescription, "keys" | "movableKeys">,
  args: CommandArguments,
): readonly number[] {
  if (entry.movableKeys !== undefined) return entry.movableKeys(args);
  if (entry.keys === undefined) return [];
  const [first, last, step] = entry.keys;
  const end = last < 0 ? args.length + last : last;
  const indexes: number[] = [];
  for (let index = first; index <= end; index += step) indexes.push(index);
  return indexes;
}

/** An operation of the state machine, and the format of the reply. */
export interface Plan<Writer = ReplyWriter> {
  readonly operation: Operation;
  readonly format: ReplyFormat;
  /** Set with {@link formatByContext}. */
  readonly show?: ShowOutcome<Writer>;
}

/** Writes the reply for an outcome that is not an error. */
export type ShowOutcome<Writer = ReplyWriter> = (reply: Writer, outcome: OutcomeValue) => void;

/** The context that a plan can use in addition to the command's arguments. */
export interface PlanContext {
  readonly database: number;
  /** In a script, these numbers follow from its place in the log. */
  readonly random: Random;
  /** The level in force, in a script. Other commands are checked against it when they are applied. */
  readonly featureLevel?: number | undefined;
  /** The subscribers of this node. Absent in scripts, whose results must be the same on every node. */
  readonly subscribers?: { receiversOf(channel: Uint8Array, isSharded: boolean): number } | undefined;
}

/** A command that is one operation. */
export interface OperationCommand extends CommandDescription {
  readonly action: { readonly type: "state"; readonly plan: OperationRow["plan"] };
}

type Derived = "arity" | "keys" | "group" | "complexity" | "action";

export interface OperationRow
  extends Omit<OperationCommand, Derived>, Partial<Pick<OperationCommand, "keys" | "group" | "complexity">> {
  /** Has no side effects, so it may be called again for the same command. Throws a Refusal if the words are invalid. */
  readonly plan: (args: CommandArguments, context: PlanContext) => Plan;
}

/**
 * Completes the rows: arity and key positions follow from the syntax. `group` is the default for rows that name none.
 */
export function operationRows(group: CommandGroup, rows: readonly OperationRow[]): readonly OperationCommand[] {
  return rows.map(({ plan, ...row }) => {
    const keys = keysIn(readSyntax(row.syntax ?? ""), nameWords(row.name));
    return {
      group,
      complexity: "O(1)",
      ...row,
      arity: arityOf(row),
      ...(keys === undefined ? {} : { keys }),
      action: { type: "state", plan },
    };
  });
}

/** Derives the arity of a command from its syntax. */
export function arityOf({ name, syntax = "" }: Pick<CommandDescription, "name" | "syntax">): number {
  const all = readSyntax(syntax);
  const words = nameWords(name) + leastWords(all);
  return all.some(({ isOptional, isMultiple }) => isOptional || isMultiple) ? -words : words;
}

/** The name of a subcommand has two words. */
const nameWords = (name: string): number => (name.includes("|") ? 2 : 1);

/**
 * Derives the key positions. Keys come before all other arguments: one, two, or any number, perhaps each with its
 * value.
 */
function keysIn([argument, next]: readonly CommandArgument[], first: number): CommandDescription["keys"] {
  if (argument?.type === "block" && argument.parts[0]?.type === "key") return [first, -1, argument.parts.length];
  if (argument?.type !== "key") return undefined;
  return argument.isMultiple ? [first, -1, 1] : [first, next?.type === "key" ? first + 1 : first, 1];
}

// Parses the arguments of a command from one usage line, such as `key value [NX | XX] [EX seconds | PX milliseconds]`.
// COMMAND DOCS, HELP and the test of arities read the same line, so they cannot disagree.
//
// Upper-case words are literal; lower-case words stand for values. `[…]` is optional, `a | b` is a choice, `(…)` is a
// group, and `key [key ...]` or `[key ...]` repeats.

/** The type of an argument, with the names of COMMAND DOCS. */
export type ArgumentType =
  | "key"
  | "string"
  | "integer"
  | "double"
  | "pattern"
  | "unix-time"
  | "pure-token"
  | "oneof"
  | "block";

export interface CommandArgument {
  readonly name: string;
  readonly type: ArgumentType;
  /** The word before the value, or the whole argument. */
  readonly token?: string;
  readonly isOptional: boolean;
  readonly isMultiple: boolean;
  /** The parts of `oneof` and `block`. */
  readonly parts: readonly CommandArgument[];
}

/** Types by the name of the value. Other values are strings. */
const typesByName: Readonly<Record<string, ArgumentType>> = {
  key: "key",
  newkey: "key",
  pattern: "pattern",
  decimal: "double",
  score: "double",
  "unix-time-seconds": "unix-time",
  "unix-time-milliseconds": "unix-time",
  ...Object.fromEntries(
    [
      "seconds",
      "milliseconds",
      "count",
      "increment",
      "decrement",
      "cursor",
      "index",
      "integer",
      "clientid",
      "max_burst",
      "period",
      "quantity",
      "slot",
    ].map((name) => [name, "integer" as const]),
  ),
};

const plain = { isOptional: false, isMultiple: false, parts: [] } as const;

class SyntaxReader {
  readonly #words: readonly string[];
  #at = 0;

  constructor(syntax: string) {
    this.#words = syntax.match(/\.\.\.|[[\]()|]|[^[\]()|\s]+/g) ?? [];
  }

  /** Reads up to the end or the closing bracket. */
  all(): readonly CommandArgument[] {
    const choices = [this.#sequence()];
    while (this.#take("|")) choices.push(this.#sequence());
    const [first] = choices;
    return choices.length === 1 && first !== undefined ? first : [group("oneof", choices.map(asOne))];
  }

  get isAtEnd(): boolean {
    return this.#at === this.#words.length;
  }

  #take(word: string): boolean {
    if (this.#words[this.#at] !== word) return false;
    this.#at += 1;
    return true;
  }

  #sequence(): readonly CommandArgument[] {
    const sequence: CommandArgument[] = [];
    while (!this.isAtEnd && !["|", "]", ")", "..."].includes(this.#words[this.#at] as string)) {
      if (this.#take("[")) this.#optional(sequence);
      else sequence.push(this.#argument());
    }
    return sequence;
  }

  /** `[key ...]` after `key` means that the key can be repeated. */
  #optional(before: CommandArgument[]): void {
    const inner = asOne(this.all());
    const isMultiple = this.#take("...");
    invariant(this.#take("]"), `no ] in the usage ${this.#words.join(" ")}`);
    const count = inner.type === "block" && isMultiple ? inner.parts.length : 1;
    const repeated = before.slice(-count);
    if (isMultiple && repeated.length === count && asOne(repeated).name === inner.name) {
      before.splice(-count, count, { ...inner, isMultiple });
    } else before.push({ ...inner, isOptional: true, isMultiple });
  }

  #argument(): CommandArgument {
    if (this.#take("(")) {
      const inner = asOne(this.all());
      invariant(this.#take(")"), `no ) in the usage ${this.#words.join(" ")}`);
      return inner;
    }
    const word = this.#words[this.#at++] as string;
    if (!isToken(word)) return { ...plain, name: word, type: typesByName[word] ?? "string" };
    const next = this.#words[this.#at];
    const hasValue = next !== undefined && (next === "(" || (/^[a-z]/.test(next) && !isToken(next)));
    if (hasValue) return { ...this.#argument(), token: word };
    return { ...plain, name: word.toLowerCase(), type: "pure-token", token: word };
  }
}

function isToken(word: string): boolean {
  return word === word.toUpperCase() && /[A-Z0-9*]/.test(word);
}

function group(type: "oneof" | "block", parts: readonly CommandArgument[]): CommandArgument {
  return { ...plain, name: parts.map(({ name }) => name).join("_"), type, parts };
}

function asOne(sequence: readonly CommandArgument[]): CommandArgument {
  const [first] = sequence;
  return sequence.length === 1 && first !== undefined ? first : group("block", sequence);
}

export function readSyntax(syntax: string): readonly CommandArgument[] {
  const reader = new SyntaxReader(syntax);
  const all = reader.all();
  invariant(reader.isAtEnd, `a bracket too many in the usage ${syntax}`);
  return all;
}

/** Returns the minimum number of words that these arguments take. */
export function leastWords(all: readonly CommandArgument[]): number {
  return all.reduce((sum, argument) => sum + (argument.isOptional ? 0 : wordsOf(argument)), 0);
}

function wordsOf({ type, token, parts }: CommandArgument): number {
  if (type === "pure-token") return 1;
  const value =
    type === "oneof" ? Math.min(...parts.map((part) => leastWords([part]))) : type === "block" ? leastWords(parts) : 1;
  return value + (token === undefined ? 0 : 1);
}
