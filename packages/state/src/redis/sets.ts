/** Commands on sets and sorted sets (https://redis.io/docs/latest/commands/?group=sorted-set). */
import { int64Parse, stringOfBytes } from "@quipu/core";
import { numberOfText, textOfC } from "@quipu/lua";
import type { SetType } from "@quipu/tables/common/counter-entry";
import { setScoreEnd } from "../collections/sorted-set.ts";
import type { FindMember, MemberEnd, MemberRange, RangeEnd, ScoreConditions } from "../operations/sets.ts";
import { type CommandArguments, indexAt, keyAt, keywordAt, notAFloatText, Refusal, syntaxError } from "./arguments.ts";
import { scanOptions } from "./hashes.ts";
import { cursorAt } from "./keys.ts";
import { requestKeysMax } from "./limits.ts";
import { formatBulk, formatByContext, formatDoubles, formatInteger, showPairs, writeReply } from "./reply-format.ts";
import {
  type OperationCommand,
  type OperationRow,
  operationRows,
  type Plan,
  type PlanContext,
  type ShowOutcome,
} from "./rows.ts";

type Planner = OperationRow["plan"];

/** A longer word is no score. The exact decimal form of any double is shorter. */
const scoreBytesMax = 1_100;

/** Parses like C's `strtod`, which must use the whole text. NaN if the text is no number. */
function strtod(text: string): number {
  return /[\s\0]/.test(text.at(-1) ?? "") || text.includes("\0") ? NaN : (numberOfText(text) ?? NaN);
}

/** Reads the score of a member. As in Redis, it must not begin with a space, or be too large or small for a double. */
function scoreAt(args: CommandArguments, index: number): number {
  const word = args[index] as Uint8Array;
  const integer = int64Parse(word);
  if (typeof integer === "number") return integer;
  const text = word.length > scoreBytesMax ? "" : stringOfBytes(word);
  const score = /^\s/.test(text) ? NaN : strtod(text);
  const isOutOfRange = score === 0 ? /^[-+0.x]*[1-9]/i.test(text) : !Number.isFinite(score) && !/inf/i.test(text);
  if (Number.isNaN(score) || isOutOfRange) throw new Refusal(notAFloatText);
  return score;
}

/** Reads `5` or `(5`. Redis is less strict here than with the score of a member: an empty text is 0. */
function scoreEndAt(args: CommandArguments, index: number): RangeEnd<number> {
  const word = args[index] as Uint8Array;
  const integer = int64Parse(word);
  if (typeof integer === "number") return { value: integer, isIncluded: true };
  const whole = word.length > scoreBytesMax ? "nan" : textOfC(stringOfBytes(word));
  const isIncluded = !whole.startsWith("(");
  const text = isIncluded ? whole : whole.slice(1);
  const value = text === "-inf" ? -Infinity : text === "+inf" ? Infinity : text === "" ? 0 : strtod(text);
  if (Number.isNaN(value)) throw new Refusal("ERR min or max is not a float");
  return { value, isIncluded };
}

/** Reads `-`, `+`, `[member` or `(member`. */
function memberEndAt(args: CommandArguments, index: number): MemberEnd {
  const word = args[index] as Uint8Array;
  const sign = String.fromCharCode(word[0] ?? 0);
  if (sign === "[" || sign === "(") return { type: "member", value: word.subarray(1), isIncluded: sign === "[" };
  if ((sign === "-" || sign === "+") && (word[1] ?? 0) === 0) return { type: sign === "-" ? "first" : "last" };
  throw new Refusal("ERR min or max not valid string range item");
}

/** Reads the two words after the key. In reverse, the higher score or member comes first. */
function rangeOf(args: CommandArguments, type: MemberRange["type"], isReverse: boolean = false): MemberRange {
  if (type === "rank") return { type, start: indexAt(args, 2), stop: indexAt(args, 3) };
  const min = isReverse ? 3 : 2;
  if (type === "score") return { type, min: scoreEndAt(args, min), max: scoreEndAt(args, 5 - min) };
  return { type, min: memberEndAt(args, min), max: memberEndAt(args, 5 - min) };
}

const everyMember: MemberRange = { type: "rank", start: 0, stop: -1 };
const always: ScoreConditions = { ifAbsent: false, ifPresent: false, ifGreater: false, ifLess: false };

function refuseTooManyMembers(count: number): void {
  if (count > requestKeysMax)
    throw new Refusal(`ERR a command can include at most ${requestKeysMax} members; send fewer at once`);
}

function membersOf(args: CommandArguments): readonly Uint8Array[] {
  refuseTooManyMembers(args.length - 2);
  return args.slice(2);
}

const addOptions: readonly string[] = ["NX", "XX", "GT", "LT", "CH", "INCR"];

/** ZADD. ZINCRBY is the same with INCR; in Redis, too, its increment is first taken for an option. */
function planAdd(args: CommandArguments, { database }: PlanContext, given: string[]): Plan {
  let first = 2;
  for (; (args[first]?.length ?? Infinity) <= "INCR".length; first++) {
    const option = keywordAt(args, first);
    if (!addOptions.includes(option)) break;
    if (!given.includes(option)) given.push(option);
  }
  const count = (args.length - first) / 2;
  if (count === 0 || !Number.isInteger(count)) throw syntaxError();
  const conditions = given.length === 0 ? always : conditionsOf(given);
  const key = keyAt(args, 1);
  if (given.includes("INCR")) {
    if (count > 1) throw new Refusal("ERR INCR option supports a single increment-element pair");
    const [increment, member] = [scoreAt(args, first), args[first + 1] as Uint8Array];
    return { operation: { type: "addToScore", database, key, member, increment, conditions }, format: formatDoubles };
  }
  refuseTooManyMembers(count);
  const members = [];
  for (let at = first; at < args.length; at += 2)
    members.push({ score: scoreAt(args, at), member: args[at + 1] as Uint8Array });
  const countsChanged = given.includes("CH");
  return {
    operation: { type: "addMembers", database, key, of: "zset", members, conditions, countsChanged },
    format: formatInteger,
  };
}

function conditionsOf(given: readonly string[]): ScoreConditions {
  const [ifAbsent, ifPresent] = [given.includes("NX"), given.includes("XX")];
  const [ifGreater, ifLess] = [given.includes("GT"), given.includes("LT")];
  if (ifAbsent && ifPresent) throw new Refusal("ERR XX and NX options at the same time are not compatible");
  if (Number(ifAbsent) + Number(ifGreater) + Number(ifLess) > 1)
    throw new Refusal("ERR GT, LT, and/or NX options at the same time are not compatible");
  return { ifAbsent, ifPresent, ifGreater, ifLess };
}

const planAddToSet: Planner = (args, { database }) => {
  const [key, members] = [keyAt(args, 1), membersOf(args).map((member) => ({ score: 0, member }))];
  return {
    operation: { type: "addMembers", database, key, of: "set", members, conditions: always, countsChanged: false },
    format: formatInteger,
  };
};

function planRemove(of: SetType): Planner {
  return (args, { database }) => ({
    operation: { type: "removeMembers", database, key: keyAt(args, 1), of, members: membersOf(args) },
    format: formatInteger,
  });
}

function planRemoveRange(type: MemberRange["type"]): Planner {
  return (args, { database }) => ({
    operation: { type: "removeRange", database, key: keyAt(args, 1), range: rangeOf(args, type) },
    format: formatInteger,
  });
}

function planCount(of: SetType): Planner {
  return (args, { database }) => {
    const range = args.length === 2 ? everyMember : rangeOf(args, "score");
    return { operation: { type: "countMembers", database, key: keyAt(args, 1), of, range }, format: formatInteger };
  };
}

function planFind(of: SetType, what: FindMember["what"]): Planner {
  return (args, { database }) => ({
    operation: { type: "findMember", database, key: keyAt(args, 1), of, member: args[2] as Uint8Array, what },
    format: what === "score" ? formatDoubles : formatInteger,
  });
}

const showScores = showPairs(formatDoubles);

/** ZRANGE takes the kind of its range and its direction as options. The older commands have them in their names. */
function planRange(fixedType?: MemberRange["type"], isFixedReverse?: boolean): Planner {
  return (args, { database }) => {
    let [type, isReverse, withScores, offset, count] = [fixedType, isFixedReverse, false, 0, -1];
    for (let index = 4; index < args.length; index++) {
      const option = keywordAt(args, index);
      if (option === "WITHSCORES") withScores = true;
      else if (option === "LIMIT" && index + 2 < args.length)
        [offset, count] = [indexAt(args, ++index), indexAt(args, ++index)];
      else if (option === "REV" && isReverse === undefined) isReverse = true;
      else if (option === "BYSCORE" && type === undefined) type = "score";
      else if (option === "BYLEX" && type === undefined) type = "member";
      else throw syntaxError();
    }
    [type, isReverse] = [type ?? "rank", isReverse ?? false];
    if (type === "rank" && count !== -1)
      throw new Refusal("ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX");
    if (type === "member" && withScores)
      throw new Refusal("ERR syntax error, WITHSCORES not supported in combination with BYLEX");
    if (type === "rank") offset = 0;
    const [key, range] = [keyAt(args, 1), rangeOf(args, type, isReverse)];
    const operation = {
      type: "members",
      database,
      key,
      of: "zset",
      range,
      isReverse,
      offset,
      count,
      withScores,
    } as const;
    return withScores ? { operation, format: formatByContext, show: showScores } : { operation, format: formatBulk };
  };
}

const showSet: ShowOutcome = (reply, outcome) => {
  const items = outcome.type === "array" ? outcome.items : [];
  reply.setHeader(items.length);
  for (const item of items) writeReply(reply, item, formatBulk);
};

const planMembers: Planner = (args, { database }) => {
  const all = { range: everyMember, isReverse: false, offset: 0, count: -1, withScores: false };
  return {
    operation: { type: "members", database, key: keyAt(args, 1), of: "set", ...all },
    format: formatByContext,
    show: showSet,
  };
};

const planScan: Planner = (args, { database }) => {
  const cursor = cursorAt(args, 2, setScoreEnd - 1);
  const { count, pattern, withValues } = scanOptions(args);
  if (!withValues) throw syntaxError();
  return {
    operation: { type: "scanMembers", database, key: keyAt(args, 1), cursor, count, pattern },
    format: formatBulk,
  };
};

const forEach = "O(log(N)) for each member, where N is the size of the set";
const forRange = "O(log(N) + M) where N is the size of the set and M is the size of the range";
const adds = { flags: ["write", "denyoom", "fast"], complexity: forEach } as const;
const removes = {
  syntax: "key member [member ...]",
  flags: ["write", "fast"],
  keyUse: ["RW delete"],
  complexity: forEach,
} as const;
const removesRange = { flags: ["write"], keyUse: ["RW delete"], complexity: forRange } as const;
const counts = { syntax: "key", flags: ["readonly", "fast"], keyUse: ["RO"] } as const;
const finds = {
  syntax: "key member",
  flags: ["readonly", "fast"],
  complexity: "O(log(N)) where N is the size of the set",
} as const;
const lists = { flags: ["readonly"], complexity: forRange } as const;

export const sortedSetCommands: readonly OperationCommand[] = operationRows("sorted-set", [
  {
    ...adds,
    name: "zadd",
    syntax: "key [NX | XX] [GT | LT] [CH] [INCR] score member [score member ...]",
    keyUse: ["RW update"],
    since: "1.2.0",
    summary: "Add members to a sorted set, or change their scores",
    plan: (args, context) => planAdd(args, context, []),
  },
  {
    ...adds,
    name: "zincrby",
    syntax: "key decimal member",
    keyUse: ["RW access update"],
    since: "1.2.0",
    summary: "Increment a member's score",
    plan: (args, context) => planAdd(args, context, ["INCR"]),
  },
  { ...removes, name: "zrem", since: "1.2.0", summary: "Remove members from a sorted set", plan: planRemove("zset") },
  {
    ...removesRange,
    name: "zremrangebyscore",
    syntax: "key min max",
    since: "1.2.0",
    summary: "Remove the members between two scores",
    plan: planRemoveRange("score"),
  },
  {
    ...removesRange,
    name: "zremrangebyrank",
    syntax: "key start stop",
    since: "2.0.0",
    summary: "Remove the members between two ranks",
    plan: planRemoveRange("rank"),
  },
  { ...counts, name: "zcard", since: "1.2.0", summary: "Count the members of a sorted set", plan: planCount("zset") },
  {
    ...finds,
    name: "zcount",
    syntax: "key min max",
    since: "2.0.0",
    summary: "Count the members between two scores",
    plan: planCount("zset"),
  },
  { ...finds, name: "zscore", since: "1.2.0", summary: "Get a member's score", plan: planFind("zset", "score") },
  { ...finds, name: "zrank", since: "2.0.0", summary: "Get a member's rank", plan: planFind("zset", "rank") },
  {
    ...finds,
    name: "zrevrank",
    since: "2.0.0",
    summary: "Get a member's rank, highest score first",
    plan: planFind("zset", "reverseRank"),
  },
  {
    ...lists,
    name: "zrange",
    syntax: "key start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]",
    since: "1.2.0",
    summary: "Get members by rank, score or lexicographic range",
    plan: planRange(),
  },
  {
    ...lists,
    name: "zrevrange",
    syntax: "key start stop [WITHSCORES]",
    since: "1.2.0",
    summary: "Get members by rank, highest score first",
    plan: planRange("rank", true),
  },
  {
    ...lists,
    name: "zrangebyscore",
    syntax: "key min max [WITHSCORES] [LIMIT offset count]",
    since: "1.0.5",
    summary: "Get members by score",
    plan: planRange("score", false),
  },
  {
    ...lists,
    name: "zrevrangebyscore",
    syntax: "key max min [WITHSCORES] [LIMIT offset count]",
    since: "2.2.0",
    summary: "Get members by score, highest first",
    plan: planRange("score", true),
  },
]);

export const setCommands: readonly OperationCommand[] = operationRows("set", [
  {
    ...adds,
    name: "sadd",
    syntax: "key member [member ...]",
    keyUse: ["RW insert"],
    since: "1.0.0",
    summary: "Add members to a set",
    plan: planAddToSet,
  },
  { ...removes, name: "srem", since: "1.0.0", summary: "Remove members from a set", plan: planRemove("set") },
  { ...counts, name: "scard", since: "1.0.0", summary: "Count the members of a set", plan: planCount("set") },
  {
    ...finds,
    name: "sismember",
    keyUse: ["RO"],
    since: "1.0.0",
    summary: "Check set membership",
    plan: planFind("set", "presence"),
  },
  {
    ...lists,
    name: "smembers",
    syntax: "key",
    since: "1.0.0",
    summary: "Get all members of a set",
    complexity: "O(N) where N is the size of the set",
    plan: planMembers,
  },
  {
    ...lists,
    name: "sscan",
    syntax: "key cursor [MATCH pattern] [COUNT count]",
    since: "2.8.0",
    summary: "Iterate over the members of a set",
    plan: planScan,
  },
]);
