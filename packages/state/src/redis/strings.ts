/** Commands on strings: `GET`, `SET` and similar ones (https://redis.io/docs/latest/commands/?group=string). */
import type { ExpiryChange } from "@quipu/tables/common/codec-fields";
import type { WriteOperation } from "../operations/operations.ts";
import {
  type CommandArguments,
  expiryAt,
  expiryCleared,
  expiryKept,
  type ExpiryUnit,
  isExpiryUnit,
  indexAt,
  keyAt,
  keysFrom,
  keywordAt,
  Refusal,
  requireOptionValue,
  syntaxError,
  valueAt,
  wrongArity,
} from "./arguments.ts";
import { formatBulk, formatByContext, formatInteger, formatStatus, formatWhetherSet } from "./reply-format.ts";
import { type OperationCommand, operationRows, type Plan, type PlanContext, type ShowOutcome } from "./rows.ts";

type SetOperation = Extract<WriteOperation, { readonly type: "set" }>;

/** The expiry options of SET and GETEX. If an option is repeated, its last value counts, as in Redis. */
type ExpiryOption = "KEEPTTL" | "PERSIST" | ExpiryUnit;

interface ChosenExpiry {
  readonly option: ExpiryOption;
  /** The index of the option's value, which is parsed after all options are checked. */
  readonly valueIndex: number;
}

/** Parses the expiry option at `index`. Throws a Refusal if a different one came earlier. */
function expiryOptionAt(args: CommandArguments, index: number, earlier: ChosenExpiry | undefined): ChosenExpiry {
  const option = keywordAt(args, index);
  if (option !== "KEEPTTL" && option !== "PERSIST" && !isExpiryUnit(option)) throw syntaxError();
  if (earlier !== undefined && earlier.option !== option) throw syntaxError();
  return { option, valueIndex: isExpiryUnit(option) ? requireOptionValue(args, index) : index };
}

function chosenExpiry(args: CommandArguments, { option, valueIndex }: ChosenExpiry, command: string): ExpiryChange {
  if (option === "KEEPTTL") return expiryKept;
  return option === "PERSIST" ? expiryCleared : expiryAt(args, valueIndex, option, command);
}

function planSet(args: CommandArguments, { database }: PlanContext): Plan {
  let condition: SetOperation["condition"] = "always";
  let returnPrevious = false;
  let chosen: ChosenExpiry | undefined;
  for (let index = 3; index < args.length; index++) {
    const option = keywordAt(args, index);
    if (option === "NX" && condition !== "ifPresent") condition = "ifAbsent";
    else if (option === "XX" && condition !== "ifAbsent") condition = "ifPresent";
    else if (option === "GET") returnPrevious = true;
    else if (option === "PERSIST") throw syntaxError();
    else {
      chosen = expiryOptionAt(args, index, chosen);
      index = chosen.valueIndex;
    }
  }
  const operation: SetOperation = {
    type: "set",
    database,
    key: keyAt(args, 1),
    value: valueAt(args, 2),
    condition,
    returnPrevious,
    expiry: chosen === undefined ? expiryCleared : chosenExpiry(args, chosen, "set"),
  };
  return { operation, format: returnPrevious ? formatBulk : formatStatus };
}

/** SETNX, GETSET and others are SET with fixed options. */
function planPlainSet(
  args: CommandArguments,
  database: number,
  valueIndex: number,
  options: Partial<Pick<SetOperation, "condition" | "returnPrevious" | "expiry">>,
  format: number,
): Plan {
  const operation: SetOperation = {
    type: "set",
    database,
    key: keyAt(args, 1),
    value: valueAt(args, valueIndex),
    condition: "always",
    returnPrevious: false,
    expiry: expiryCleared,
    ...options,
  };
  return { operation, format };
}

function planSetExpiring(unit: ExpiryUnit, command: string) {
  return (args: CommandArguments, { database }: PlanContext): Plan =>
    planPlainSet(args, database, 3, { expiry: expiryAt(args, 2, unit, command) }, formatStatus);
}

function planGetAndExpire(args: CommandArguments, { database }: PlanContext): Plan {
  const key = keyAt(args, 1);
  if (args.length === 2) return { operation: { type: "get", database, key }, format: formatBulk };
  let chosen: ChosenExpiry | undefined;
  for (let index = 2; index < args.length; index++) {
    chosen = expiryOptionAt(args, index, chosen);
    if (chosen.option === "KEEPTTL") throw syntaxError();
    index = chosen.valueIndex;
  }
  const expiry = chosen === undefined ? expiryKept : chosenExpiry(args, chosen, "getex");
  return { operation: { type: "getAndExpire", database, key, expiry }, format: formatBulk };
}

function planSetMany(command: "mset" | "msetnx") {
  return (args: CommandArguments, { database }: PlanContext): Plan => {
    if (args.length % 2 === 0) throw new Refusal(wrongArity(command));
    const pairs: { key: Uint8Array; value: Uint8Array }[] = [];
    for (let index = 1; index < args.length; index += 2) {
      pairs.push({ key: keyAt(args, index), value: valueAt(args, index + 1) });
    }
    const ifNoneExists = command === "msetnx";
    return {
      operation: { type: "setMany", database, pairs, ifNoneExists },
      format: ifNoneExists ? formatInteger : formatStatus,
    };
  };
}

/** Writes the length of a value: the reply to STRLEN and HSTRLEN. */
export const showLength: ShowOutcome = (reply, outcome) =>
  reply.integer(outcome.type === "integer" ? outcome.value : 0);

export const stringCommands: readonly OperationCommand[] = operationRows("string", [
  {
    name: "get",
    syntax: "key",
    flags: ["readonly", "fast"],
    since: "1.0.0",
    summary: "Get a key's value",
    plan: (args, { database }) => ({
      operation: { type: "get", database, key: keyAt(args, 1) },
      format: formatBulk,
    }),
  },
  {
    name: "set",
    syntax:
      "key value [NX | XX] [GET] [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | KEEPTTL]",
    flags: ["write", "denyoom"],
    keyUse: ["RW access update variable_flags"],
    since: "1.0.0",
    summary: "Set a key's value",
    plan: planSet,
  },
  {
    name: "setnx",
    syntax: "key value",
    flags: ["write", "denyoom", "fast"],
    keyUse: ["OW insert"],
    since: "1.0.0",
    summary: "Set a key if it does not exist",
    plan: (args, { database }) => planPlainSet(args, database, 2, { condition: "ifAbsent" }, formatWhetherSet),
  },
  {
    name: "setex",
    syntax: "key seconds value",
    flags: ["write", "denyoom"],
    keyUse: ["OW update"],
    since: "2.0.0",
    summary: "Set a key with an expiration in seconds",
    plan: planSetExpiring("EX", "setex"),
  },
  {
    name: "psetex",
    syntax: "key milliseconds value",
    flags: ["write", "denyoom"],
    keyUse: ["OW update"],
    since: "2.6.0",
    summary: "Set a key with an expiration in milliseconds",
    plan: planSetExpiring("PX", "psetex"),
  },
  {
    name: "append",
    syntax: "key value",
    flags: ["write", "denyoom", "fast"],
    keyUse: ["RW insert"],
    since: "2.0.0",
    summary: "Append a value to a key",
    complexity: "O(N) where N is the length of the value",
    plan: (args, { database }) => ({
      operation: { type: "append", database, key: keyAt(args, 1), value: valueAt(args, 2) },
      format: formatInteger,
    }),
  },
  {
    name: "getrange",
    syntax: "key start end",
    flags: ["readonly"],
    since: "2.4.0",
    summary: "Get a substring of a value",
    plan: (args, { database }) => ({
      operation: { type: "getRange", database, key: keyAt(args, 1), start: indexAt(args, 2), end: indexAt(args, 3) },
      format: formatBulk,
    }),
  },
  {
    name: "strlen",
    syntax: "key",
    flags: ["readonly", "fast"],
    keyUse: ["RO"],
    since: "2.2.0",
    summary: "Get a value's length",
    plan: (args, { database }) => ({
      operation: { type: "lengthOf", database, key: keyAt(args, 1) },
      format: formatByContext,
      show: showLength,
    }),
  },
  {
    name: "getset",
    syntax: "key value",
    flags: ["write", "denyoom", "fast"],
    since: "1.0.0",
    summary: "Set a key and return its old value",
    plan: (args, { database }) => planPlainSet(args, database, 2, { returnPrevious: true }, formatBulk),
  },
  {
    name: "getdel",
    syntax: "key",
    flags: ["write", "fast"],
    keyUse: ["RW access delete"],
    since: "6.2.0",
    summary: "Get a key's value and delete it",
    plan: (args, { database }) => ({
      operation: { type: "getAndDelete", database, key: keyAt(args, 1) },
      format: formatBulk,
    }),
  },
  {
    name: "getex",
    syntax: "key [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | PERSIST]",
    flags: ["write", "fast"],
    since: "6.2.0",
    summary: "Get a key's value and optionally set its expiration",
    plan: planGetAndExpire,
  },
  {
    name: "mget",
    syntax: "key [key ...]",
    flags: ["readonly", "fast"],
    since: "1.0.0",
    summary: "Get the values of several keys",
    complexity: "O(N) where N is the number of keys to retrieve",
    plan: (args, { database }) => ({
      operation: { type: "getMany", database, keys: keysFrom(args, 1) },
      format: formatBulk,
    }),
  },
  {
    name: "mset",
    syntax: "key value [key value ...]",
    flags: ["write", "denyoom"],
    keyUse: ["OW update"],
    since: "1.0.1",
    summary: "Set several keys",
    complexity: "O(N) where N is the number of keys to set",
    plan: planSetMany("mset"),
  },
  {
    name: "msetnx",
    syntax: "key value [key value ...]",
    flags: ["write", "denyoom"],
    keyUse: ["OW insert"],
    since: "1.0.1",
    summary: "Set several keys if none of them exists",
    complexity: "O(N) where N is the number of keys to set",
    plan: planSetMany("msetnx"),
  },
]);
