/**
 * Commands on hashes (https://redis.io/docs/latest/commands/?group=hash). Each field is a counter or string of its own,
 * so its operations are those of counters and strings, under the name of the field.
 */
import type { Int64 } from "@quipu/core";
import type { ExpiryChange } from "@quipu/tables/common/codec-fields";
import { fieldName, fieldNameBytes } from "@quipu/tables/common/field-name";
import type { KeyName } from "@quipu/tables/common/keys";
import { nil } from "@quipu/tables/common/outcome";
import { parseDecimal, stepsOfDecimal } from "../common/decimal.ts";
import type { ScanFields } from "../operations/hashes.ts";
import type { Operation } from "../operations/operations.ts";
import {
  type CommandArguments,
  expiryCleared,
  indexAt,
  int64At,
  keyAt,
  keywordAt,
  notAFloatText,
  Refusal,
  requireOptionValue,
  syntaxError,
  valueAt,
  wrongArity,
} from "./arguments.ts";
import { cursorAt } from "./keys.ts";
import { keyBytesMax, repeatedKeyBytesMax, repeatedKeyBytesMin, requestKeysMax, scanCountMax } from "./limits.ts";
import {
  formatBulk,
  formatByContext,
  formatInteger,
  formatStatus,
  formatWhetherSet,
  showPairs,
  writeReply,
} from "./reply-format.ts";
import { type OperationCommand, operationRows, type Plan, type PlanContext, type ShowOutcome } from "./rows.ts";
import { showLength } from "./strings.ts";

/** The name of the field at `index`. The hash is always the first argument. */
function fieldAt(args: CommandArguments, { database }: PlanContext, index: number): KeyName {
  const [key, field] = [args[1] as Uint8Array, args[index] as Uint8Array];
  const longest = keyBytesMax - fieldNameBytes;
  if (key.length + field.length > longest) {
    throw new Refusal(`ERR the key and field together are longer than ${longest} bytes`);
  }
  return fieldName(database, key, field);
}

/** Commands that take any number of fields, with the number of words for each. */
const wordsPerField: ReadonlyMap<string, number> = new Map([
  ["hdel", 1],
  ["hmget", 1],
  ["hmset", 2],
  ["hset", 2],
]);

/** Returns the number of a command's fields after the first. The name of each repeats the key. */
export function keyRepetitions(name: string, args: CommandArguments): number {
  const words = wordsPerField.get(name);
  return words === undefined ? 0 : Math.ceil((args.length - 2) / words) - 1;
}

/** Returns the bytes that the repetitions of the key add to the size of a command. */
export function repeatedKeyBytes(name: string, args: CommandArguments): number {
  return Math.max(args[1]?.length ?? 0, repeatedKeyBytesMin) * keyRepetitions(name, args);
}

/** Throws a Refusal if a request names too many fields. `bytes` is its {@link repeatedKeyBytes}. */
export function refuseTooManyFields(bytes: number): void {
  if (bytes <= repeatedKeyBytesMax) return;
  const limit = `${requestKeysMax} fields (fewer if the key is longer than ${repeatedKeyBytesMin} bytes)`;
  throw new Refusal(`ERR a request can include at most ${limit}; send fewer fields at once`);
}

function fieldsFrom(
  args: CommandArguments,
  context: PlanContext,
): Pick<Extract<Operation, { type: "delete" }>, "database" | "keys"> {
  refuseTooManyFields(repeatedKeyBytes("hmget", args));
  const names = args.slice(2).map((_, offset) => fieldAt(args, context, 2 + offset));
  return { database: (names[0] as KeyName).database, keys: names.map(({ key }) => key) };
}

function planAdd(args: CommandArguments, context: PlanContext): Plan {
  const delta: Int64 = int64At(args, 3);
  return { operation: { type: "add", ...fieldAt(args, context, 2), delta }, format: formatInteger };
}

function planSet(command: "hset" | "hmset") {
  return (args: CommandArguments, context: PlanContext): Plan => {
    if (args.length % 2 === 1) throw new Refusal(wrongArity(command));
    refuseTooManyFields(repeatedKeyBytes(command, args));
    const { database } = fieldAt(args, context, 2);
    const pairs: { key: Uint8Array; value: Uint8Array }[] = [];
    for (let index = 2; index < args.length; index += 2) {
      pairs.push({ key: fieldAt(args, context, index).key, value: valueAt(args, index + 1) });
    }
    return command === "hset"
      ? { operation: { type: "setFields", database, pairs }, format: formatInteger }
      : { operation: { type: "setMany", database, pairs, ifNoneExists: false }, format: formatStatus };
  };
}

function planSetIfAbsent(args: CommandArguments, context: PlanContext): Plan {
  const expiry: ExpiryChange = expiryCleared;
  const how = { value: valueAt(args, 3), condition: "ifAbsent", returnPrevious: false, expiry } as const;
  return { operation: { type: "set", ...fieldAt(args, context, 2), ...how }, format: formatWhetherSet };
}

/** Writes fields and values as a map in RESP3, and as an array in RESP2. */
const showMap: ShowOutcome = (reply, outcome) => {
  const items = outcome.type === "array" ? outcome.items : [];
  reply.mapHeader(items.length / 2);
  for (const item of items) writeReply(reply, item, formatBulk);
};

function planFields(what: "all" | "names" | "values") {
  return (args: CommandArguments, { database }: PlanContext): Plan => {
    const operation: Operation = { type: "fields", database, key: keyAt(args, 1), what };
    return what === "all" ? { operation, format: formatByContext, show: showMap } : { operation, format: formatBulk };
  };
}

/** Reads `[MATCH pattern] [COUNT count] [NOVALUES]` after a key and a cursor. */
export function scanOptions(args: CommandArguments): Pick<ScanFields, "count" | "pattern" | "withValues"> {
  let count = 10;
  let pattern: Uint8Array | null = null;
  let withValues = true;
  for (let index = 3; index < args.length; index++) {
    const option = keywordAt(args, index);
    if (option === "NOVALUES") {
      withValues = false;
      continue;
    }
    if (option !== "COUNT" && option !== "MATCH") throw syntaxError();
    index = requireOptionValue(args, index);
    if (option === "MATCH") pattern = args[index] as Uint8Array;
    else count = Number(int64At(args, index));
    if (count < 1) throw syntaxError();
  }
  return { count: Math.min(count, scanCountMax), pattern, withValues };
}

function planScan(args: CommandArguments, { database }: PlanContext): Plan {
  const page = { cursor: cursorAt(args, 2), ...scanOptions(args) };
  return { operation: { type: "scanFields", database, key: keyAt(args, 1), ...page }, format: formatBulk };
}

const showFirst: ShowOutcome = (reply, outcome) =>
  writeReply(reply, (outcome.type === "array" ? outcome.items[0] : undefined) ?? nil, formatBulk);

function planRandom(args: CommandArguments, { database }: PlanContext): Plan {
  const [count, withValues] = [args.length > 2 ? indexAt(args, 2) : 1, args.length > 3];
  if (withValues && (args.length > 4 || keywordAt(args, 3) !== "WITHVALUES")) throw syntaxError();
  const operation: Operation = { type: "randomFields", database, key: keyAt(args, 1), count, withValues };
  if (args.length === 3) return { operation, format: formatBulk };
  return { operation, format: formatByContext, show: withValues ? showPairs(formatBulk) : showFirst };
}

/** Unlike INCRBYFLOAT, Redis checks this increment before the key. */
function planAddDecimal(args: CommandArguments, context: PlanContext): Plan {
  const increment = args[3] as Uint8Array;
  // A long number is parsed only where its steps are counted.
  const parsed = increment.length <= 64 && stepsOfDecimal(increment) === 0 ? parseDecimal(increment) : undefined;
  if (parsed === "NOT_A_FLOAT") throw new Refusal(notAFloatText);
  if (parsed === "NOT_FINITE") throw new Refusal("ERR value is NaN or Infinity");
  return { operation: { type: "addDecimal", ...fieldAt(args, context, 2), increment }, format: formatBulk };
}

const changed = { flags: ["write", "denyoom", "fast"], keyUse: ["RW update"], since: "2.0.0" } as const;
const read = { flags: ["readonly", "fast"], since: "2.0.0" } as const;
const readAll = {
  syntax: "key",
  flags: ["readonly"],
  since: "2.0.0",
  complexity: "O(N) where N is the size of the hash",
} as const;

export const hashCommands: readonly OperationCommand[] = operationRows("hash", [
  {
    ...changed,
    name: "hincrby",
    syntax: "key field increment",
    keyUse: ["RW access update"],
    summary: "Increment a hash field by an integer",
    plan: planAdd,
  },
  {
    ...changed,
    name: "hincrbyfloat",
    syntax: "key field decimal",
    keyUse: ["RW access update"],
    since: "2.6.0",
    summary: "Increment a hash field by a float",
    plan: planAddDecimal,
  },
  {
    ...changed,
    name: "hset",
    syntax: "key field value [field value ...]",
    summary: "Set hash fields and return how many are new",
    complexity: "O(N) where N is the number of fields",
    plan: planSet("hset"),
  },
  {
    ...changed,
    name: "hmset",
    syntax: "key field value [field value ...]",
    summary: "Set hash fields",
    complexity: "O(N) where N is the number of fields",
    plan: planSet("hmset"),
  },
  {
    ...changed,
    name: "hsetnx",
    syntax: "key field value",
    keyUse: ["RW insert"],
    summary: "Set a hash field if it does not exist",
    plan: planSetIfAbsent,
  },
  {
    ...read,
    name: "hget",
    syntax: "key field",
    summary: "Get a hash field",
    plan: (args, context) => ({ operation: { type: "get", ...fieldAt(args, context, 2) }, format: formatBulk }),
  },
  {
    ...read,
    name: "hmget",
    syntax: "key field [field ...]",
    summary: "Get several hash fields",
    complexity: "O(N) where N is the number of fields",
    plan: (args, context) => ({ operation: { type: "getMany", ...fieldsFrom(args, context) }, format: formatBulk }),
  },
  {
    ...read,
    name: "hexists",
    syntax: "key field",
    keyUse: ["RO"],
    summary: "Check whether a hash field exists",
    plan: (args, context) => ({ operation: { type: "exists", ...fieldsFrom(args, context) }, format: formatInteger }),
  },
  {
    ...read,
    name: "hstrlen",
    syntax: "key field",
    keyUse: ["RO"],
    since: "3.2.0",
    summary: "Get the length of a field's value",
    plan: (args, context) => ({
      operation: { type: "lengthOf", ...fieldAt(args, context, 2) },
      format: formatByContext,
      show: showLength,
    }),
  },
  {
    name: "hdel",
    syntax: "key field [field ...]",
    flags: ["write", "fast"],
    keyUse: ["RW delete"],
    since: "2.0.0",
    summary: "Delete hash fields, and the hash once empty",
    complexity: "O(N) where N is the number of fields",
    plan: (args, context) => ({ operation: { type: "delete", ...fieldsFrom(args, context) }, format: formatInteger }),
  },
  {
    ...read,
    name: "hlen",
    syntax: "key",
    keyUse: ["RO"],
    summary: "Count the fields in a hash",
    plan: (args, { database }) => ({
      operation: { type: "countFields", database, key: keyAt(args, 1) },
      format: formatInteger,
    }),
  },
  { ...readAll, name: "hgetall", summary: "Get all fields and values of a hash", plan: planFields("all") },
  { ...readAll, name: "hkeys", summary: "Get all fields of a hash", plan: planFields("names") },
  { ...readAll, name: "hvals", summary: "Get all values of a hash", plan: planFields("values") },
  {
    ...readAll,
    name: "hrandfield",
    syntax: "key [count [WITHVALUES]]",
    since: "6.2.0",
    summary: "Get random fields of a hash",
    complexity: "O(N) where N is the count",
    plan: planRandom,
  },
  {
    name: "hscan",
    syntax: "key cursor [MATCH pattern] [COUNT count] [NOVALUES]",
    flags: ["readonly"],
    since: "2.8.0",
    summary: "Iterate over the fields of a hash",
    complexity: "O(1) for every call, O(N) for a complete iteration",
    plan: planScan,
  },
]);
