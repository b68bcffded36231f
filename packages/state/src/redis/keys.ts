/** Commands on keys with any value: existence, deletion, listing. */
import { type KeyType, keyTypes } from "@quipu/tables/common/counter-entry";
import { scanCursorEnd } from "@quipu/tables/storage/slot-lists";
import {
  type CommandArguments,
  int64At,
  keyAt,
  keysFrom,
  keywordAt,
  Refusal,
  requireOptionValue,
  syntaxError,
  textAt,
  valueAt,
} from "./arguments.ts";
import { scanCountMax } from "./limits.ts";
import { formatBulk, formatInteger, formatScanOfNothing, formatType } from "./reply-format.ts";
import { type OperationCommand, operationRows, type Plan, type PlanContext } from "./rows.ts";

/** The default COUNT of SCAN, as in Redis. */
const scanCountDefault = 10;

/** `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]`. Every node accepts the cursor, at any time. */
export function planScan(args: CommandArguments, { database }: PlanContext): Plan {
  const cursor = cursorAt(args, 1);
  let count = scanCountDefault;
  let pattern: Uint8Array | null = null;
  let format = formatBulk;
  let of: KeyType | undefined;
  for (let index = 2; index < args.length; index += 2) {
    const option = keywordAt(args, index);
    const value = requireOptionValue(args, index);
    if (option === "COUNT") {
      count = Number(int64At(args, value));
      if (count < 1) throw syntaxError();
    } else if (option === "MATCH") {
      pattern = args[value] as Uint8Array;
    } else if (option === "TYPE") {
      const type = textAt(args, value).toLowerCase();
      of = keyTypes.find((each) => each === type);
      format = of === undefined ? formatScanOfNothing : formatBulk;
    } else {
      throw syntaxError();
    }
  }
  const page = { cursor, count: Math.min(count, scanCountMax), pattern };
  return { operation: { type: "scan", database, ...page, ...(of === undefined ? {} : { of }) }, format };
}

/** Parses a cursor. Redis accepts unsigned 64-bit decimals; one above Quipu's last cursor means the end. */
export function cursorAt(args: CommandArguments, index: number, end: number = scanCursorEnd): number {
  const text = textAt(args, index);
  if (!/^\d{1,20}$/.test(text) || BigInt(text) > 0xffff_ffff_ffff_ffffn) throw new Refusal("ERR invalid cursor");
  return Math.min(Number(text), end);
}

function planDelete(args: CommandArguments, { database }: PlanContext): Plan {
  return { operation: { type: "delete", database, keys: keysFrom(args, 1) }, format: formatInteger };
}

/** `DELEX key [IFEQ value | IFNE value]`. Without a condition it is DEL. */
function planDeleteIf(args: CommandArguments, context: PlanContext): Plan {
  if (args.length === 2) return planDelete(args, context);
  const condition = keywordAt(args, 2);
  if (args.length !== 4 || (condition !== "IFEQ" && condition !== "IFNE")) throw syntaxError();
  const isEqual = condition === "IFEQ";
  const on = { database: context.database, key: keyAt(args, 1) };
  return { operation: { type: "deleteIf", ...on, value: valueAt(args, 3), isEqual }, format: formatInteger };
}

function planExists(args: CommandArguments, { database }: PlanContext): Plan {
  return { operation: { type: "exists", database, keys: keysFrom(args, 1) }, format: formatInteger };
}

/** Plans RENAME or RENAMENX. The new key has the same bounds and expiry, even on another shard. */
function planRename(ifAbsent: boolean) {
  return (args: CommandArguments, { database }: PlanContext): Plan => ({
    operation: { type: "rename", database, key: keyAt(args, 1), target: keyAt(args, 2), ifAbsent },
    format: formatInteger,
  });
}

export const keyCommands: readonly OperationCommand[] = operationRows("generic", [
  {
    name: "del",
    syntax: "key [key ...]",
    flags: ["write"],
    keyUse: ["RM delete"],
    since: "1.0.0",
    summary: "Delete keys",
    complexity: "O(N) where N is the number of keys",
    plan: planDelete,
  },
  {
    name: "delex",
    syntax: "key [IFEQ value | IFNE value]",
    flags: ["write", "fast"],
    keyUse: ["RW delete variable_flags"],
    group: "string",
    since: "8.4.0",
    summary: "Delete a key depending on its value",
    plan: planDeleteIf,
  },
  {
    name: "unlink",
    syntax: "key [key ...]",
    flags: ["write", "fast"],
    keyUse: ["RM delete"],
    since: "4.0.0",
    summary: "Delete keys",
    complexity: "O(N) where N is the number of keys",
    plan: planDelete,
  },
  {
    name: "exists",
    syntax: "key [key ...]",
    flags: ["readonly", "fast"],
    keyUse: ["RO"],
    since: "1.0.0",
    summary: "Count how many of the keys exist",
    complexity: "O(N) where N is the number of keys",
    plan: planExists,
  },
  {
    name: "touch",
    syntax: "key [key ...]",
    flags: ["readonly", "fast"],
    keyUse: ["RO"],
    since: "3.2.1",
    summary: "Count how many of the keys exist",
    complexity: "O(N) where N is the number of keys",
    plan: planExists,
  },
  {
    name: "rename",
    syntax: "key newkey",
    flags: ["write"],
    keyUse: ["RW access delete", "OW update"],
    since: "1.0.0",
    summary: "Rename a key, overwriting the destination",
    plan: planRename(false),
  },
  {
    name: "renamenx",
    syntax: "key newkey",
    flags: ["write", "fast"],
    keyUse: ["RW access delete", "OW insert"],
    since: "1.0.0",
    summary: "Rename a key if the new name is unused",
    plan: planRename(true),
  },
  {
    name: "type",
    syntax: "key",
    flags: ["readonly", "fast"],
    keyUse: ["RO"],
    since: "1.0.0",
    summary: "Get a key's type",
    plan: (args, { database }) => ({
      operation: { type: "typeOf", database, key: keyAt(args, 1) },
      format: formatType,
    }),
  },
  {
    name: "keys",
    syntax: "pattern",
    flags: ["readonly"],
    categories: ["keyspace", "dangerous"],
    since: "1.0.0",
    summary: "Find all keys that match a pattern",
    complexity: "O(N) where N is the number of keys in the database",
    plan: (args, { database }) => ({
      operation: { type: "keys", database, pattern: args[1] as Uint8Array },
      format: formatBulk,
    }),
  },
  {
    name: "scan",
    syntax: "cursor [MATCH pattern] [COUNT count] [TYPE type]",
    flags: ["readonly"],
    since: "2.8.0",
    summary: "Iterate over the keys",
    complexity: "O(1) for every call, O(N) for a complete iteration",
    plan: planScan,
  },
  {
    name: "randomkey",
    flags: ["readonly"],
    since: "1.0.0",
    summary: "Return a random key",
    plan: (_, { database, random }) => ({
      operation: { type: "randomKey", database, choice: random.uint32() },
      format: formatBulk,
    }),
  },
  {
    name: "dbsize",
    flags: ["readonly", "fast"],
    group: "server",
    categories: ["keyspace"],
    since: "1.0.0",
    summary: "Count the keys in the selected database",
    plan: (_, { database }) => ({ operation: { type: "databaseSize", database }, format: formatInteger }),
  },
]);
