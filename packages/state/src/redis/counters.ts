/**
 * Commands on counters: `INCR` and similar ones, `INCREX` as in Redis 8.8, `CL.THROTTLE` as in redis-cell, and Quipu's
 * own `Q.CAS`.
 */
import { type Int64, int64Compare, int64Negate } from "@quipu/core";
import type { ExpiryChange } from "@quipu/tables/common/codec-fields";
import { isThrottleRate } from "../operations/buckets.ts";
import type { AddWithin, CompareAndSet } from "../operations/counters.ts";
import type { WriteOperation } from "../operations/operations.ts";
import {
  type CommandArguments,
  expiryAt,
  expiryCleared,
  expiryKept,
  int64At,
  isExpiryUnit,
  isWord,
  keyAt,
  keywordAt,
  notAFloatText,
  notAnIntegerText,
  Refusal,
  requireOptionValue,
  syntaxError,
  textAt,
  wrongArity,
} from "./arguments.ts";
import { formatBulk, formatDoubles, formatInteger } from "./reply-format.ts";
import { type OperationCommand, operationRows, type Plan, type PlanContext } from "./rows.ts";

function planAdd(args: CommandArguments, database: number, delta: Int64): Plan {
  return { operation: { type: "add", database, key: keyAt(args, 1), delta }, format: formatInteger };
}

function planDecrementBy(args: CommandArguments, { database }: PlanContext): Plan {
  const delta = int64Negate(int64At(args, 2));
  if (delta === undefined) throw new Refusal("ERR decrement would overflow");
  return planAdd(args, database, delta);
}

interface IncrexOptions {
  readonly isDecimal: boolean;
  /** The index of the increment among the arguments. Undefined for the default increment of 1. */
  readonly by: number | undefined;
  readonly lower: number | undefined;
  readonly upper: number | undefined;
  readonly saturate: boolean;
  readonly expiry: ExpiryChange;
  readonly expiryOnlyIfNone: boolean;
}

/** `[BYFLOAT n | BYINT n] [LBOUND n] [UBOUND n] [SATURATE] [EX s | PX ms | EXAT s | PXAT ms | PERSIST] [ENX]`. */
function readIncrexOptions(args: CommandArguments): IncrexOptions {
  const indexes = new Map<string, number>();
  let saturate = false;
  let expiryOnlyIfNone = false;
  let expiry: ExpiryChange | undefined;
  for (let index = 2; index < args.length; index++) {
    const option = keywordAt(args, index);
    if (option === "BYINT" || option === "BYFLOAT" || option === "LBOUND" || option === "UBOUND") {
      const slot = option.startsWith("BY") ? "BY" : option;
      if (indexes.has(slot)) throw syntaxError();
      indexes.set(slot, requireOptionValue(args, index));
      indexes.set(option, index + 1);
      index += 1;
    } else if (option === "SATURATE" && !saturate) {
      saturate = true;
    } else if (option === "ENX" && !expiryOnlyIfNone) {
      expiryOnlyIfNone = true;
    } else if (option === "PERSIST" && expiry === undefined) {
      expiry = expiryCleared;
    } else if (isExpiryUnit(option) && expiry === undefined) {
      index = requireOptionValue(args, index);
      expiry = expiryAt(args, index, option, "increx");
    } else {
      throw syntaxError();
    }
  }
  if (expiryOnlyIfNone && expiry === expiryCleared) throw syntaxError();
  if (expiryOnlyIfNone && expiry === undefined) throw new Refusal("ERR ENX flag requires an expiration");
  return {
    isDecimal: indexes.has("BYFLOAT"),
    by: indexes.get("BY"),
    lower: indexes.get("LBOUND"),
    upper: indexes.get("UBOUND"),
    saturate,
    expiry: expiry ?? expiryKept,
    expiryOnlyIfNone,
  };
}

function planIncrex(args: CommandArguments, { database }: PlanContext): Plan {
  const key = keyAt(args, 1);
  const options = readIncrexOptions(args);
  const { saturate, expiry, expiryOnlyIfNone } = options;
  const by = options.isDecimal ? decimalBy(args, options) : integerBy(args, options);
  const operation: WriteOperation = { type: "addWithin", database, key, by, saturate, expiry, expiryOnlyIfNone };
  return { operation, format: options.isDecimal ? formatDoubles : formatInteger };
}

function integerBy(args: CommandArguments, { by, lower, upper }: IncrexOptions): AddWithin["by"] {
  const bounds = {
    lower: lower === undefined ? null : int64At(args, lower),
    upper: upper === undefined ? null : int64At(args, upper),
  };
  if (bounds.lower !== null && bounds.upper !== null && int64Compare(bounds.lower, bounds.upper) > 0) {
    throw new Refusal(crossedBoundsText);
  }
  return { type: "integer", delta: by === undefined ? 1 : int64At(args, by, notAnIntegerText), ...bounds };
}

function decimalBy(args: CommandArguments, { by, lower, upper }: IncrexOptions): AddWithin["by"] {
  const bounds = {
    lower: lower === undefined ? null : decimalAt(args, lower),
    upper: upper === undefined ? null : decimalAt(args, upper),
  };
  if (lower !== undefined && upper !== undefined && Number(textAt(args, lower)) > Number(textAt(args, upper))) {
    throw new Refusal(crossedBoundsText);
  }
  return { type: "decimal", increment: decimalAt(args, by as number), ...bounds };
}

const crossedBoundsText = "ERR LBOUND can't be greater than UBOUND";

/** Returns a decimal argument after checking only that it is a number. The state machine parses the exact decimal. */
function decimalAt(args: CommandArguments, index: number): Uint8Array {
  const text = textAt(args, index);
  if (!/^[+-]?(\d+(\.\d*)?|\.\d+)([eE][+-]?\d+)?$/.test(text)) throw new Refusal(notAFloatText);
  return args[index] as Uint8Array;
}

/**
 * `Q.CAS key expected value`. `~` as expected value: the key must not exist. Replies [1 if it was as expected,
 * otherwise 0, the value afterwards].
 */
function planCompareAndSet(args: CommandArguments, { database }: PlanContext): Plan {
  const expected: CompareAndSet["expected"] = isWord(args[2] as Uint8Array, "~")
    ? { type: "absent" }
    : { type: "value", value: int64At(args, 2) };
  const operation = {
    type: "compareAndSet",
    database,
    key: keyAt(args, 1),
    expected,
    value: int64At(args, 3),
  } as const;
  return { operation, format: formatInteger };
}

/** `CL.THROTTLE key max_burst count period [quantity]`, as in the module redis-cell. */
function planThrottle(args: CommandArguments, { database, featureLevel }: PlanContext): Plan {
  if (args.length > 6) throw new Refusal(wrongArity("cl.throttle"));
  const rate = { maxBurst: int64At(args, 2), count: int64At(args, 3), periodSeconds: int64At(args, 4) };
  if (!isThrottleRate(rate, featureLevel)) throw new Refusal(noSuchRateText);
  const quantity = args.length === 6 ? int64At(args, 5) : 1;
  return { operation: { type: "throttle", database, key: keyAt(args, 1), ...rate, quantity }, format: formatInteger };
}

const noSuchRateText =
  "ERR count and period must be at least 1, max_burst must be at least 0, and the bucket must refill within 100 years";

export const counterCommands: readonly OperationCommand[] = operationRows("string", [
  {
    name: "incr",
    syntax: "key",
    flags: ["write", "denyoom", "fast"],
    since: "1.0.0",
    summary: "Increment an integer by one",
    plan: (args, { database }) => planAdd(args, database, 1),
  },
  {
    name: "decr",
    syntax: "key",
    flags: ["write", "denyoom", "fast"],
    since: "1.0.0",
    summary: "Decrement an integer by one",
    plan: (args, { database }) => planAdd(args, database, -1),
  },
  {
    name: "incrby",
    shortName: "add",
    syntax: "key increment",
    flags: ["write", "denyoom", "fast"],
    since: "1.0.0",
    summary: "Increment an integer by an amount",
    plan: (args, { database }) => planAdd(args, database, int64At(args, 2)),
  },
  {
    name: "decrby",
    syntax: "key decrement",
    flags: ["write", "denyoom", "fast"],
    since: "1.0.0",
    summary: "Decrement an integer by an amount",
    plan: planDecrementBy,
  },
  {
    name: "incrbyfloat",
    syntax: "key decimal",
    flags: ["write", "denyoom", "fast"],
    since: "2.6.0",
    summary: "Increment a float by an amount",
    plan: (args, { database }) => ({
      operation: { type: "addDecimal", database, key: keyAt(args, 1), increment: args[2] as Uint8Array },
      format: formatBulk,
    }),
  },
  {
    name: "increx",
    syntax:
      "key [BYFLOAT decimal | BYINT integer] [LBOUND lowerbound] [UBOUND upperbound] [SATURATE] [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | PERSIST] [ENX]",
    flags: ["write", "denyoom", "fast"],
    since: "8.8.0",
    summary: "Increment a number within bounds and set its expiration",
    plan: planIncrex,
  },
  {
    name: "cl.throttle",
    syntax: "key max_burst count period [quantity]",
    flags: ["write", "denyoom", "fast"],
    group: "quipu",
    since: "1.0.0",
    summary: "Rate-limit with a token bucket",
    plan: planThrottle,
  },
  {
    name: "q.cas",
    shortName: "cas",
    syntax: "key expected value",
    flags: ["write", "denyoom", "fast"],
    group: "quipu",
    since: "1.0.0",
    summary: "Set a counter if it has the expected value (~ means absent)",
    plan: planCompareAndSet,
  },
]);
