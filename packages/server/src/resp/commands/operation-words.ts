/**
 * Parses lists of operations, for clients that send several at once: Q.TRANSACTION, the SDK's batches (Q.BATCH) and
 * HTTP.
 *
 *   ADD stock -3  GETDEL offer  *5 SET price 7 EX 60
 *
 * Each operation is a command of the table in `state/redis/`, whose row says how it is parsed and answered, so a new row
 * works here at once. An operation takes its command's minimum number of words. With options, a leading `*n` gives the
 * number of words. It is also required where the next operation could be read as more arguments.
 */
import { customerCommands } from "./customers.ts";
import { exactFormAt, keyRuleCommands } from "./key-rules.ts";
import { type Int64, int64Parse, SeededRandom } from "@quipu/core";
import type { Operation } from "@quipu/state";
import {
  type CommandArgument,
  type CommandArguments,
  hasArity,
  hasFlag,
  isWord,
  keyIndexes,
  nameAt,
  type OperationCommand,
  operationCommands,
  type Plan,
  type PlanContext,
  readSyntax,
  Refusal,
  refuseTooManyFields,
  repeatedKeyBytes,
  requestKeysMax,
} from "@quipu/state/redis";
import { type PlannedReply, plannedReplyOf } from "../base/planned-reply.ts";

/**
 * The operation commands that name their keys or their channel, by name. Commands on whole databases cannot be in a
 * transaction over shards.
 */
const byName = new Map(
  [...operationCommands, ...keyRuleCommands, ...customerCommands]
    .filter(({ keys, group }) => keys !== undefined || group === "pubsub")
    .flatMap((entry) => [entry.name, entry.shortName ?? entry.name].map((name) => [name, entry] as const)),
);

/**
 * The entries of `byName` with names of up to four letters, by the name packed into one number. The SDK's batches have
 * thousands of such names.
 */
const byPackedName = new Map(
  [...byName]
    .filter(([name]) => name.length <= 4)
    .map(([name, entry]) => [pack(new TextEncoder().encode(name)), entry]),
);

/**
 * Packs a name into one number, in lower case. Bit 5 makes a letter lower case, and turns no other byte into a letter.
 */
function pack(name: Uint8Array): number {
  let packed = 0;
  for (let at = 0; at < name.length; at++) packed = (packed << 8) | (name[at] as number) | 0x20;
  return packed;
}

function entryAt(args: CommandArguments, index: number): OperationCommand | undefined {
  const word = args[index];
  if (word !== undefined && word.length <= 4) return byPackedName.get(pack(word));
  return byName.get(nameAt(args, index) ?? "") ?? exactFormAt(args, index);
}

const asterisk = 42;

interface FoundOperation {
  readonly entry: OperationCommand;
  /** The words of the operation, the command's name first. */
  readonly words: CommandArguments;
  /** Index of the first word. */
  readonly start: number;
  /** Index after the last word. */
  readonly end: number;
}

/** Returns the `n` of a word `*n`, or undefined if the word is not a count. */
export function countAt(args: CommandArguments, at: number): Int64 | undefined {
  return args[at]?.[0] === asterisk ? int64Parse(args[at] as Uint8Array, 1) : undefined;
}

/** Returns the operation that begins at `at`, or undefined if there is none or words are missing. */
function findOperation(args: CommandArguments, at: number): FoundOperation | undefined {
  const counted = countAt(args, at);
  const start = counted === undefined ? at : at + 1;
  const entry = entryAt(args, start);
  if (entry === undefined) return undefined;
  const count = counted === undefined ? Math.abs(entry.arity) : Number(counted);
  const end = start + count;
  if (!hasArity(entry, count) || end > args.length) return undefined;
  return { entry, words: args.slice(start, end), start, end };
}

/** Returns the arguments with which a command can go on after its minimum number of words. */
function continuationsOf({ syntax = "" }: OperationCommand): readonly CommandArgument[] {
  const all = readSyntax(syntax);
  const lastRequired = all.findLastIndex(({ isOptional }) => !isOptional);
  return all.filter(({ isMultiple }, at) => at > lastRequired || (at === lastRequired && isMultiple)).flatMap(startsOf);
}

function startsOf(argument: CommandArgument): readonly CommandArgument[] {
  const { type, token, parts, isMultiple } = argument;
  if (token !== undefined || parts.length === 0) return [argument];
  return (type === "oneof" ? parts : parts.slice(0, 1)).flatMap((part) => startsOf({ ...part, isMultiple }));
}

const continuations = new Map([...byName.values()].map((entry) => [entry, continuationsOf(entry)]));

/** True if the word after an operation without a count may as well be its argument, as in `Q.SETTLE job ADD credit -30`. */
function isAmbiguous(args: CommandArguments, { entry, end }: FoundOperation): boolean {
  if (entry.arity > 0 || end === args.length) return false;
  const possible = continuations.get(entry) ?? [];
  const argumentAt = (at: number): CommandArgument | undefined => {
    const word = args[at];
    return (
      word &&
      possible.find(({ token, type, isMultiple }) =>
        token === undefined ? isMultiple && type !== "double" : isWord(word, token.toLowerCase()),
      )
    );
  };
  const next = argumentAt(end);
  if (next?.type !== "pure-token") return next !== undefined;
  // In `SET a 1 GET b`, GET cannot be the option of SET, because nothing begins with `b`.
  return end + 1 === args.length || argumentAt(end + 1) !== undefined || findOperation(args, end + 1) !== undefined;
}

/** The indexes of all keys of the operations from `from` on. */
export function keysOfOperations(args: CommandArguments, from: number): readonly number[] {
  const indexes: number[] = [];
  let found = findOperation(args, from);
  for (; found !== undefined; found = findOperation(args, found.end)) {
    const { entry, words, start } = found;
    for (const index of keyIndexes(entry, words)) indexes.push(start + index);
  }
  return indexes;
}

/** The words of each operation from `from` on, with the full name of its command. */
export function splitOperations(args: CommandArguments, from: number): readonly NamedWords[] {
  const operations: NamedWords[] = [];
  for (let found = findOperation(args, from); found !== undefined; found = findOperation(args, found.end)) {
    operations.push({ name: found.entry.name, words: found.words });
  }
  return operations;
}

export interface NamedWords {
  /** The command's name, in lower case. */
  readonly name: string;
  readonly words: CommandArguments;
}

/** Commands on named keys only use the database of the context. */
const random = new SeededRandom(0);

function refuseIfOnlyAlone(entry: OperationCommand): void {
  if (hasFlag(entry, "no_multi"))
    throw new Refusal(`ERR ${entry.name.toUpperCase()} is not allowed in a transaction; send it separately`);
}

/** Plans a single operation, with `size` as a part of a transaction. Throws a Refusal that says what is wrong. */
export function planOperation(words: CommandArguments, database: number, size?: RequestSize): Plan {
  const entry = entryAt(words, 0);
  if (entry === undefined || !hasArity(entry, words.length)) {
    throw new Refusal("ERR this command takes no keys, or is missing arguments");
  }
  if (size !== undefined) {
    refuseIfOnlyAlone(entry);
    refuseTooManyKeys((size.keys += keyIndexes(entry, words).length));
    refuseTooManyFields((size.repeatedKeyBytes += repeatedKeyBytes(entry.name, words)));
  }
  return entry.action.plan(words, { database, random });
}

/** The totals of the commands of one request that were planned so far. The limits are for all of them together. */
export interface RequestSize {
  keys: number;
  repeatedKeyBytes: number;
}

export function refuseTooManyKeys(count: number): void {
  if (count <= requestKeysMax) return;
  throw new Refusal(`ERR a command or transaction can use at most ${requestKeysMax} keys; send fewer keys at once`);
}

/** A list of operations, each with its planned reply. */
export class OperationList {
  readonly operations: Operation[] = [];
  readonly replies: PlannedReply[] = [];
  readonly #context: PlanContext;
  readonly #owner: string;
  #repeatedKeyBytes = 0;

  /** `owner` names the kind of list in error messages. A transaction also refuses commands that cannot be undone. */
  constructor(database: number, owner: "batch" | "transaction") {
    this.#context = { database, random };
    this.#owner = owner;
  }

  /**
   * Reads the operation that begins at `at`. Returns where the next one begins. Throws a Refusal that says what is
   * wrong.
   */
  read(args: CommandArguments, at: number): number {
    const found = findOperation(args, at);
    if (found === undefined) {
      const index = this.operations.length;
      throw new Refusal(`ERR operation ${index} of the ${this.#owner} takes no keys, or is missing arguments`);
    }
    if (found.start === at && isAmbiguous(args, found)) {
      const name = found.entry.name.toUpperCase();
      throw new Refusal(
        `ERR operation ${this.operations.length} of the ${this.#owner} is ambiguous: the next words may be more arguments of ${name}; prefix ` +
          "it with its word count, as in *5 SET price 7 EX 60",
      );
    }
    this.#repeatedKeyBytes += repeatedKeyBytes(found.entry.name, found.words);
    refuseTooManyFields(this.#repeatedKeyBytes);
    const plan = found.entry.action.plan(found.words, this.#context);
    if (this.#owner === "transaction") refuseIfOnlyAlone(found.entry);
    // Erasing takes several commands, and a batch is one.
    if (plan.operation.type === "erase") throw new Refusal("ERR Q.ERASE is not allowed in a batch; send it separately");
    this.push(plan.operation, plannedReplyOf(plan));
    return found.end;
  }

  push(operation: Operation, reply: PlannedReply): void {
    this.operations.push(operation);
    this.replies.push(reply);
  }
}
