/**
 * Commands on holds: reserve amounts of counters now, and settle or release them later. A hold that expires is
 * released.
 *
 *   Q.HOLD cart:17:a 600000 ADD stock:7 -2      Q.SETTLE cart:17:a      Q.RELEASE cart:17:a
 */
import { defaultLimits } from "@quipu/tables/common/limits";
import { array, type OutcomeValue } from "@quipu/tables/common/outcome";
import type { Amount } from "@quipu/tables/holds/hold";
import { areDistinct } from "../holds/open-hold.ts";
import {
  type CommandArguments,
  int64At,
  integerAt,
  isWord,
  keyAt,
  keysFrom,
  keywordAt,
  Refusal,
  syntaxError,
  textAt,
} from "./arguments.ts";
import { formatByContext, formatInteger, writeReply } from "./reply-format.ts";
import { type OperationCommand, operationRows, type Plan, type PlanContext, type ShowOutcome } from "./rows.ts";

const {
  holdLifetimeMaxMs: lifetimeMaxMs,
  holdNameBytesMax: nameBytesMax,
  holdCountersMax: countersMax,
  holdKeyBytesMax: keyBytesMax,
} = defaultLimits;

const isAdd = (args: CommandArguments, at: number): boolean => isWord(args[at] as Uint8Array, "add");

/** Parses repeated `ADD key increment`, from index `from` to the end. */
function amountsFrom(args: CommandArguments, from: number): readonly Amount[] {
  const amounts: Amount[] = [];
  for (let at = from; at < args.length; at += 3) {
    if (!isAdd(args, at)) throw new Refusal(`ERR expected ADD key increment, not ${textAt(args, at)}`);
    if (at + 2 >= args.length) throw new Refusal("ERR ADD needs a key and an increment");
    amounts.push({ key: keyAt(args, at + 1), delta: int64At(args, at + 2) });
  }
  checkCount(amounts);
  if (!areDistinct(amounts)) throw new Refusal("ERR a hold can include each counter only once; combine the amounts");
  return amounts;
}

function lifetimeAt(args: CommandArguments, index: number): number {
  const ms = integerAt(args, index, "ERR the hold duration must be a number of milliseconds, such as 600000");
  if (ms <= 0) throw new Refusal("ERR a hold must last at least one millisecond");
  if (ms > lifetimeMaxMs) throw new Refusal("ERR a hold can last at most 366 days");
  return ms;
}

function idAt(args: CommandArguments, index: number): Uint8Array {
  return nameAt(args, index, "id");
}

function nameAt(args: CommandArguments, index: number, what: "id" | "owner"): Uint8Array {
  const name = args[index];
  if (name === undefined) throw syntaxError();
  if (name.length === 0 && what === "id") throw new Refusal("ERR the hold id is empty");
  if (name[0] === 0 && what === "id") throw new Refusal("ERR the hold id cannot start with a zero byte");
  if (name.length > nameBytesMax) throw new Refusal(`ERR the hold ${what} can be at most ${nameBytesMax} bytes`);
  return name;
}

/** `Q.HOLD id milliseconds [OWNER owner] [UPTO] ADD key increment …`. Replies with the amount held of each counter. */
function planHold(args: CommandArguments, { database }: PlanContext): Plan {
  const key = idAt(args, 1);
  const lifetimeMs = lifetimeAt(args, 2);
  let owner: Uint8Array | null = null;
  let upTo = false;
  let at = 3;
  for (; at < args.length && !isAdd(args, at); at++) {
    const option = keywordAt(args, at);
    if (option === "UPTO" && !upTo) upTo = true;
    else if (option === "OWNER" && owner === null) owner = nameAt(args, ++at, "owner");
    else throw new Refusal(`ERR expected OWNER, UPTO or ADD, not ${textAt(args, at)}`);
  }
  const amounts = amountsFrom(args, at);
  if (amounts.length === 0) throw new Refusal("ERR a hold needs at least one ADD key increment");
  if (amounts.some(({ delta }) => delta === 0)) throw new Refusal("ERR a hold amount cannot be 0");
  const spread = null;
  return {
    operation: { type: "hold", database, key, lifetimeMs, owner, upTo, amounts, spread },
    format: formatInteger,
  };
}

function checkCount(amounts: readonly Amount[]): void {
  if (amounts.length > countersMax) throw new Refusal(`ERR a hold can include at most ${countersMax} counters`);
  if (amounts.reduce((sum, { key }) => sum + key.length, 0) > keyBytesMax) {
    throw new Refusal(`ERR the keys of a hold can be at most ${keyBytesMax} bytes in total`);
  }
}

const alone = { counters: [], indexes: [], parts: 0 };

/** `Q.SETTLE id [PART] [ADD key total …]`. */
function planSettle(args: CommandArguments, { database }: PlanContext): Plan {
  const key = idAt(args, 1);
  if (args.length === 2 || !isWord(args[2] as Uint8Array, "part")) {
    const amounts = args.length === 2 ? null : amountsFrom(args, 2);
    const { counters, indexes, parts } = alone;
    return { operation: { type: "settle", database, key, amounts, counters, indexes, parts }, format: formatInteger };
  }
  if (args.length === 3) throw new Refusal("ERR PART needs at least one ADD key total");
  const amounts = amountsFrom(args, 3);
  return { operation: { type: "settle", step: "part", database, key, amounts, ...alone }, format: formatInteger };
}

/** `Q.GROW id ADD key total …`. Replies with the total that the hold now has of each counter. */
function planGrow(args: CommandArguments, { database }: PlanContext): Plan {
  const operation = {
    type: "settle",
    step: "grow",
    database,
    key: idAt(args, 1),
    amounts: amountsFrom(args, 2),
  } as const;
  return { operation: { ...operation, ...alone }, format: formatByContext, show: showTotals };
}

const showTotals: ShowOutcome = (reply, outcome) =>
  writeReply(reply, outcome.type === "array" ? array(outcome.items.slice(1)) : outcome, formatInteger);

/** Returns the indexes of the id and the counters. There may be other words between them. */
function keysOf(args: CommandArguments): readonly number[] {
  let at = 2;
  // The owner may be the word ADD.
  while (at < args.length && !isAdd(args, at)) at += keywordAt(args, at) === "OWNER" ? 2 : 1;
  const indexes = [1];
  for (; at + 1 < args.length; at += 3) indexes.push(at + 1);
  return indexes;
}

function planList(args: CommandArguments, { database }: PlanContext): Plan {
  let counter: Uint8Array | null = null;
  let owner: Uint8Array | null = null;
  let olderThanMs: number | undefined;
  let count: number | undefined;
  for (let at = 1; at < args.length; at += 2) {
    const option = keywordAt(args, at);
    if (at + 1 >= args.length) throw syntaxError();
    if (option === "KEY" && counter === null) counter = keyAt(args, at + 1);
    else if (option === "OWNER" && owner === null) owner = nameAt(args, at + 1, "owner");
    else if (option === "OLDER" && olderThanMs === undefined) olderThanMs = integerAt(args, at + 1);
    else if (option === "COUNT" && count === undefined) count = integerAt(args, at + 1);
    else throw syntaxError();
  }
  if ((olderThanMs ?? 0) < 0 || (count ?? 1) < 1) throw syntaxError();
  const wanted = { counter, owner, olderThanMs: olderThanMs ?? 0, count: Math.min(count ?? listedUsually, listedMax) };
  return { operation: { type: "holdsList", database, ...wanted }, format: formatInteger };
}

/** The default number of holds in one reply of Q.HOLDS. */
const listedUsually = 100;
const listedMax = 10_000;

/** The names of the items that the operation `info` returns. Later versions may add more at the end. */
const infoNames = [
  "value",
  "version",
  "min",
  "max",
  "expires-at-ms",
  "held",
  "available",
  "adding",
  "room",
  "holds",
  "grants",
] as const;

/**
 * Writes the reply to `Q.INFO key`: a map, or null. The value is an integer or a byte string; properties that the key
 * does not have are null.
 */
const showInfo: ShowOutcome = (reply, outcome) => {
  if (outcome.type !== "array") return reply.null();
  reply.mapHeader(infoNames.length);
  for (const [index, name] of infoNames.entries()) {
    const item = outcome.items[index] as OutcomeValue;
    reply.bulkText(name);
    if (name === "expires-at-ms" && item.type === "integer" && item.value < 0) reply.null();
    else writeReply(reply, item, formatInteger);
  }
};

/** Writes the reply to Q.AVAILABLE: the amount for one key, an array for several. */
const showAvailable: ShowOutcome = (reply, outcome) => {
  const [first] = outcome.type === "array" ? outcome.items : [];
  const isOne = outcome.type === "array" && outcome.items.length === 1 && first !== undefined;
  writeReply(reply, isOne ? first : outcome, formatInteger);
};

export const holdCommands: readonly OperationCommand[] = operationRows("quipu", [
  {
    name: "q.hold",
    syntax: "key milliseconds [OWNER owner] [UPTO] ADD key increment [ADD key increment ...]",
    flags: ["write", "denyoom", "movablekeys"],
    movableKeys: keysOf,
    since: "1.0.0",
    summary: "Reserve amounts until they are settled, released or expired",
    complexity: "O(N) where N is the number of counters",
    plan: planHold,
  },
  {
    name: "q.settle",
    syntax: "key [PART] [ADD key increment [ADD key increment ...]]",
    flags: ["write", "denyoom", "movablekeys"],
    movableKeys: keysOf,
    since: "1.0.0",
    summary: "Settle a hold with its held amounts or other totals; PART keeps it open",
    complexity: "O(N) where N is the number of counters",
    plan: planSettle,
  },
  {
    name: "q.grow",
    syntax: "key ADD key increment [ADD key increment ...]",
    flags: ["write", "denyoom", "movablekeys"],
    movableKeys: keysOf,
    since: "1.0.0",
    summary: "Increase an open hold's totals",
    complexity: "O(N) where N is the number of counters",
    plan: planGrow,
  },
  {
    name: "q.release",
    syntax: "key",
    flags: ["write", "fast"],
    since: "1.0.0",
    summary: "Release a hold's amounts",
    plan: (args, { database }) => ({
      operation: { type: "release", database, key: idAt(args, 1), parts: 0 },
      format: formatInteger,
    }),
  },
  {
    name: "q.extend",
    syntax: "key milliseconds",
    flags: ["write", "fast"],
    since: "1.0.0",
    summary: "Extend a hold, measured from now",
    plan: (args, { database }) => ({
      operation: { type: "extend", database, key: idAt(args, 1), lifetimeMs: lifetimeAt(args, 2) },
      format: formatInteger,
    }),
  },
  {
    name: "q.holds",
    syntax: "[KEY counter] [OWNER owner] [OLDER milliseconds] [COUNT count]",
    flags: ["readonly"],
    since: "1.0.0",
    summary: "List open holds, oldest first",
    complexity: "O(N) where N is the number of holds",
    plan: planList,
  },
  {
    name: "q.info",
    syntax: "key",
    flags: ["readonly", "fast"],
    since: "1.0.0",
    summary: "Show a counter's value, held and available amounts, bounds, grants and hold count",
    plan: (args, { database }) => ({
      operation: { type: "info", database, key: keyAt(args, 1) },
      format: formatByContext,
      show: showInfo,
    }),
  },
  {
    name: "q.available",
    syntax: "key [key ...]",
    flags: ["readonly", "fast"],
    since: "1.0.0",
    summary: "Get the available stock or quota, excluding held amounts",
    complexity: "O(N) where N is the number of keys",
    plan: (args, { database }) => ({
      operation: { type: "available", database, keys: keysFrom(args, 1) },
      format: formatByContext,
      show: showAvailable,
    }),
  },
]);
