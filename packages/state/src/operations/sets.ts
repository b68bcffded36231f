/** The operations on sets and sorted sets. */
import { codec } from "@quipu/core";
import { formatGeneral, fractionSteps } from "@quipu/lua";
import { bytesList, bytesOrNull, keyFields, listOf } from "@quipu/tables/common/codec-fields";
import { collectionValue, type SetType } from "@quipu/tables/common/counter-entry";
import type { KeyName } from "@quipu/tables/common/keys";
import {
  array,
  bytes,
  failure,
  integer,
  isZero,
  itemBytes,
  nil,
  type OutcomeValue,
  textOutcome,
  unmet,
} from "@quipu/tables/common/outcome";
import type { State } from "@quipu/tables/state";
import { notACounter } from "../access/apply-run.ts";
import { refusalOfStep } from "../access/bounds.ts";
import { listSteps, slotPageKeys } from "../access/key-search.ts";
import { scoreInSet, SortedSet } from "../collections/sorted-set.ts";
import { globMatches } from "../common/glob.ts";
import { pageBytesMax } from "./databases.ts";
import { define, oneKey, type OperationOf } from "./kind.ts";

const setFields = { ...keyFields, of: codec.oneOf(["set", "zset"]) };
const onSet = { stepsMax: Infinity, keys: oneKey, on: ({ of }: { readonly of: SetType }) => of } as const;
const onSortedSet = { ...onSet, on: "zset" } as const;

const scoreCodec = codec.checked(codec.f64, (score) => Number.isNaN(score) && "a score is not a number");

/** One end of a range. */
export interface RangeEnd<Value> {
  readonly value: Value;
  readonly isIncluded: boolean;
}

const scoreEnd = codec.struct<RangeEnd<number>>({ value: scoreCodec, isIncluded: codec.flag });
/** A member, or the place before or after all members. */
const memberEnd = codec.union("type", {
  first: [0, {}],
  last: [1, {}],
  member: [2, { value: codec.bytes, isIncluded: codec.flag }],
});
const rangeCodec = codec.union("type", {
  /** Both ranks are included. Negative ones count from the end. */
  rank: [0, { start: codec.safeInteger, stop: codec.safeInteger }],
  score: [1, { min: scoreEnd, max: scoreEnd }],
  /** As in Redis, this has a meaning only if all members have the same score. */
  member: [2, { min: memberEnd, max: memberEnd }],
});

export type MemberEnd = codec.ValueOf<typeof memberEnd>;
export type MemberRange = codec.ValueOf<typeof rangeCodec>;

/** Returns the ranks `[from, to)` of a range. It is empty if `from` is not less. */
function ranksOf(set: SortedSet, range: MemberRange): readonly [from: number, to: number] {
  const { size } = set;
  if (range.type === "rank") {
    const { start, stop } = range;
    return [start < 0 ? Math.max(0, size + start) : start, Math.min(size, (stop < 0 ? size + stop : stop) + 1)];
  }
  if (range.type === "score") {
    const { min, max } = range;
    return [set.rankOfScore(min.value, !min.isIncluded), set.rankOfScore(max.value, max.isIncluded)];
  }
  let score = 0;
  set.each(0, 1, (_, first) => (score = first));
  const rankOf = (end: MemberEnd, isMax: boolean): number =>
    end.type === "member" ? set.rankOf(score, end.value, end.isIncluded === isMax) : end.type === "first" ? 0 : size;
  return [rankOf(range.min, false), rankOf(range.max, true)];
}

/** An integer, or the text that Redis 7.0 gives: 17 significant digits. Throws OutOfSteps. */
function scoreOutcome({ budget }: State, score: number): OutcomeValue {
  if (Number.isSafeInteger(score) && !Object.is(score, -0)) return integer(score);
  budget.spend(fractionSteps);
  return textOutcome(formatGeneral(score, 17, false));
}

/** ZADD's NX, XX, GT and LT. */
export type ScoreConditions = Readonly<Record<"ifAbsent" | "ifPresent" | "ifGreater" | "ifLess", boolean>>;

const conditionsCodec = codec.bits(["ifAbsent", "ifPresent", "ifGreater", "ifLess"]);

function allows(conditions: ScoreConditions, present: number | undefined, next: number): boolean {
  if (present === undefined) return !conditions.ifPresent;
  return !(conditions.ifAbsent || (conditions.ifGreater && next <= present) || (conditions.ifLess && next >= present));
}

/** Stores new members or scores. A key under bounds cannot have any, because the bounds would not hold for them. */
function commitAdded(state: State, name: KeyName, set: SortedSet): OutcomeValue | undefined {
  if (state.counters.rules.inherited(name.database, name.key).rate !== null) return notACounter;
  if (refusalOfStep(state.counters, name, set.id, collectionValue) !== null)
    return failure("WRONG_TYPE", { type: "collection", problem: "bounded" });
  if (set.size > state.limits.membersMax) return failure("VALUE_TOO_LARGE", { type: "collection", problem: "full" });
  return set.commit();
}

const longMember = failure("VALUE_TOO_LARGE", { type: "collection", problem: "longMember" });

/** ZADD, SADD: integer, how many members are new, and with `countsChanged` also have a new score. All or nothing. */
const addMembers = define("addMembers", {
  ...setFields,
  /** A set ignores the scores. */
  members: listOf(codec.struct({ score: scoreCodec, member: codec.bytes })),
  conditions: conditionsCodec,
  countsChanged: codec.flag,
}).writes({
  ...onSet,
  opcode: 54,
  apply(state, operation) {
    const { of, members, conditions, countsChanged } = operation;
    const set = new SortedSet(state, operation, of);
    const before = set.size;
    let changed = 0;
    for (const { score, member } of members) {
      if (member.length > state.limits.memberBytesMax) return longMember;
      const present = set.scoreOf(member);
      const next = of === "set" ? scoreInSet(member) : score;
      if (next === present || !allows(conditions, present, next)) continue;
      if (present !== undefined) set.remove(present, member);
      set.add(next, member);
      changed++;
    }
    return commitAdded(state, operation, set) ?? integer(countsChanged ? changed : set.size - before);
  },
});

/** ZINCRBY, ZADD INCR: the new score | nil if a condition is not met | error NOT_FINITE for the sum of both infinities. */
const addToScore = define("addToScore", {
  ...keyFields,
  member: codec.bytes,
  increment: scoreCodec,
  conditions: conditionsCodec,
}).writes({
  ...onSortedSet,
  opcode: 55,
  apply(state, operation) {
    const { member, increment, conditions } = operation;
    if (member.length > state.limits.memberBytesMax) return longMember;
    const set = new SortedSet(state, operation, "zset");
    const present = set.scoreOf(member);
    const next = present === undefined ? increment : present + increment;
    if (!allows(conditions, present, next)) return unmet(nil);
    if (Number.isNaN(next)) return failure("NOT_FINITE", { type: "collection", problem: "score" });
    const outcome = scoreOutcome(state, next);
    if (next === present) return outcome;
    if (present !== undefined) set.remove(present, member);
    set.add(next, member);
    return commitAdded(state, operation, set) ?? outcome;
  },
});

/** ZREM, SREM: integer, how many were members. */
const removeMembers = define("removeMembers", { ...setFields, members: bytesList }).writes({
  ...onSet,
  opcode: 56,
  apply(state, operation) {
    const set = new SortedSet(state, operation, operation.of);
    const before = set.size;
    for (const member of operation.members) {
      const score = set.scoreOf(member);
      if (score !== undefined) set.remove(score, member);
    }
    return set.commit() ?? integer(before - set.size);
  },
});

/** ZREMRANGEBYSCORE, ZREMRANGEBYRANK: integer, how many members were in the range. */
const removeRange = define("removeRange", { ...keyFields, range: rangeCodec }).writes({
  ...onSortedSet,
  opcode: 57,
  apply(state, operation) {
    const set = new SortedSet(state, operation, "zset");
    const [from, to] = ranksOf(set, operation.range);
    set.removeRange(from, to);
    return set.commit() ?? integer(Math.max(0, to - from));
  },
});

/** ZCARD, ZCOUNT, SCARD: integer. */
const countMembers = define("countMembers", { ...setFields, range: rangeCodec }).reads({
  ...onSet,
  opcode: 80,
  evaluate(state, operation) {
    const [from, to] = ranksOf(new SortedSet(state, operation, operation.of), operation.range);
    return integer(Math.max(0, to - from));
  },
  hits: (outcome) => (isZero(outcome) ? 0 : 1),
});

/** SISMEMBER: integer 1 or 0. ZSCORE, ZRANK, ZREVRANK: the score or the rank | nil. */
const findMember = define("findMember", {
  ...setFields,
  member: codec.bytes,
  what: codec.oneOf(["presence", "score", "rank", "reverseRank"]),
}).reads({
  ...onSet,
  opcode: 81,
  evaluate(state, operation) {
    const { of, member, what } = operation;
    const set = new SortedSet(state, operation, of);
    const score = set.scoreOf(member);
    if (what === "presence") return integer(Number(score !== undefined));
    if (score === undefined) return nil;
    if (what === "score") return scoreOutcome(state, score);
    const rank = set.rankOf(score, member);
    return integer(what === "rank" ? rank : set.size - 1 - rank);
  },
});

export type FindMember = OperationOf<typeof findMember>;

/** ZRANGE and its older forms, SMEMBERS: array of members, or of members and scores in turn. */
const members = define("members", {
  ...setFields,
  range: rangeCodec,
  /** True for the highest score first. Ranks then count from there too. */
  isReverse: codec.flag,
  /** The members of the range to skip. If it is negative, all are skipped. */
  offset: codec.safeInteger,
  /** The most members to return. Negative for all. */
  count: codec.safeInteger,
  withScores: codec.flag,
}).reads({
  ...onSet,
  opcode: 82,
  returnsValues: () => true,
  evaluate(state, operation, bytesMax) {
    const { of, range, isReverse, offset, count, withScores } = operation;
    const set = new SortedSet(state, operation, of);
    let [from, to] = ranksOf(set, range);
    if (isReverse && range.type === "rank") [from, to] = [set.size - to, set.size - from];
    const length = Math.min(to - from - offset, count < 0 ? Infinity : count);
    if (offset < 0 || length <= 0) return array([]);
    state.budget.spend(length * listSteps);
    const first = isReverse ? to - offset - length : from + offset;
    const items: OutcomeValue[] = [];
    let bytesLeft = bytesMax;
    set.each(first, first + length, (member, score) => {
      bytesLeft -= member.length + (withScores ? 2 : 1) * itemBytes;
      if (withScores && isReverse) items.push(scoreOutcome(state, score));
      items.push(bytes(member));
      if (withScores && !isReverse) items.push(scoreOutcome(state, score));
    });
    return bytesLeft < 0 ? failure("VALUE_TOO_LARGE") : array(isReverse ? items.reverse() : items);
  },
});

/** SSCAN: array [next cursor (integer, 0 = done), array of members]. */
const scanMembers = define("scanMembers", {
  ...keyFields,
  /** The score of the next member: see {@link scoreInSet}. */
  cursor: codec.varint,
  count: codec.varint,
  pattern: bytesOrNull,
}).reads({
  ...onSet,
  on: "set",
  opcode: 83,
  returnsValues: () => true,
  evaluate(state, operation, bytesMax) {
    const { cursor, count, pattern } = operation;
    const set = new SortedSet(state, operation, "set");
    const items: OutcomeValue[] = [];
    // A small set comes as a whole, as in Redis.
    let [left, size, last, next] = [Math.max(slotPageKeys, count), 0, -1, 0];
    const visit = (member: Uint8Array, score: number): void => {
      // A cursor cannot separate members with the same score.
      if ((left-- <= 0 || size > pageBytesMax) && score !== last) next ||= score;
      if (next !== 0) return;
      state.budget.spend(listSteps);
      [last, size] = [score, size + itemBytes + member.length];
      if (pattern === null || globMatches(pattern, member, state.budget)) items.push(bytes(member));
    };
    for (let rank = set.rankOfScore(cursor, false); rank < set.size; rank += slotPageKeys) {
      set.each(rank, rank + slotPageKeys, visit);
      if (next !== 0) break;
    }
    return size > bytesMax ? failure("VALUE_TOO_LARGE") : array([integer(next), array(items)]);
  },
});

export const setKinds = [
  addMembers,
  addToScore,
  removeMembers,
  removeRange,
  countMembers,
  findMember,
  members,
  scanMembers,
];
