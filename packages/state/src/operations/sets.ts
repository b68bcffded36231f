/** The operations on sets and sorted sets. */
import { codec, type Codec } from "@quipu/core";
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
import { refusalOfStep } from "../access/bounds.ts";
import { listSteps, slotPageKeys } from "../access/key-search.ts";
import { scoreInSet, SortedSet } from "../collections/sorted-set.ts";
import { globMatches } from "../common/glob.ts";
import { pageBytesMax } from "./databases.ts";
import { type Kinds, oneKey, type ReadKind, type WriteKind } from "./kind.ts";

interface OnSet extends KeyName {
  readonly of: SetType;
}

const setFields: codec.Fields<OnSet> = { ...keyFields, of: codec.oneOf(["set", "zset"]) };
const onSet = { level: 1, stepsMax: Infinity, keys: oneKey, on: ({ of }: OnSet) => of } as const;
const onSortedSet = { ...onSet, on: "zset" } as const;

const scoreCodec = codec.checked(codec.f64, (score) => Number.isNaN(score) && "a score is not a number");

/** One end of a range. */
export interface RangeEnd<Value> {
  readonly value: Value;
  readonly isIncluded: boolean;
}

/** A member, or the place before or after all members. */
export type MemberEnd =
  | { readonly type: "first" }
  | { readonly type: "last" }
  | ({ readonly type: "member" } & RangeEnd<Uint8Array>);

export type MemberRange =
  /** Both ranks are included. Negative ones count from the end. */
  | { readonly type: "rank"; readonly start: number; readonly stop: number }
  | { readonly type: "score"; readonly min: RangeEnd<number>; readonly max: RangeEnd<number> }
  /** As in Redis, this has a meaning only if all members have the same score. */
  | { readonly type: "member"; readonly min: MemberEnd; readonly max: MemberEnd };

const scoreEnd = codec.struct<RangeEnd<number>>({ value: scoreCodec, isIncluded: codec.flag });
const memberEnd = codec.union<MemberEnd>("type", {
  first: [0, {}],
  last: [1, {}],
  member: [2, { value: codec.bytes, isIncluded: codec.flag }],
});
const rangeCodec: Codec<MemberRange> = codec.union<MemberRange>("type", {
  rank: [0, { start: codec.safeInteger, stop: codec.safeInteger }],
  score: [1, { min: scoreEnd, max: scoreEnd }],
  member: [2, { min: memberEnd, max: memberEnd }],
});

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
  if (refusalOfStep(state.counters, name, set.id, collectionValue) !== null)
    return failure("WRONG_TYPE", { type: "collection", problem: "bounded" });
  if (set.size > state.limits.membersMax) return failure("VALUE_TOO_LARGE", { type: "collection", problem: "full" });
  return set.commit();
}

const longMember = failure("VALUE_TOO_LARGE", { type: "collection", problem: "longMember" });

export interface AddMembers extends OnSet {
  readonly type: "addMembers";
  /** A set ignores the scores. */
  readonly members: readonly { readonly score: number; readonly member: Uint8Array }[];
  readonly conditions: ScoreConditions;
  readonly countsChanged: boolean;
}

/** ZADD, SADD: integer, how many members are new, and with `countsChanged` also have a new score. All or nothing. */
export const addMembers: WriteKind<AddMembers> = {
  ...onSet,
  opcode: 54,
  mode: "write",
  encoding: {
    ...setFields,
    members: listOf(codec.struct({ score: scoreCodec, member: codec.bytes })),
    conditions: conditionsCodec,
    countsChanged: codec.flag,
  },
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
};

export interface AddToScore extends KeyName {
  readonly type: "addToScore";
  readonly member: Uint8Array;
  readonly increment: number;
  readonly conditions: ScoreConditions;
}

/** ZINCRBY, ZADD INCR: the new score | nil if a condition is not met | error NOT_FINITE for the sum of both infinities. */
export const addToScore: WriteKind<AddToScore> = {
  ...onSortedSet,
  opcode: 55,
  mode: "write",
  encoding: { ...keyFields, member: codec.bytes, increment: scoreCodec, conditions: conditionsCodec },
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
};

export interface RemoveMembers extends OnSet {
  readonly type: "removeMembers";
  readonly members: readonly Uint8Array[];
}

/** ZREM, SREM: integer, how many were members. */
export const removeMembers: WriteKind<RemoveMembers> = {
  ...onSet,
  opcode: 56,
  mode: "write",
  encoding: { ...setFields, members: bytesList },
  apply(state, operation) {
    const set = new SortedSet(state, operation, operation.of);
    const before = set.size;
    for (const member of operation.members) {
      const score = set.scoreOf(member);
      if (score !== undefined) set.remove(score, member);
    }
    return set.commit() ?? integer(before - set.size);
  },
};

export interface RemoveRange extends KeyName {
  readonly type: "removeRange";
  readonly range: MemberRange;
}

/** ZREMRANGEBYSCORE, ZREMRANGEBYRANK: integer, how many members were in the range. */
export const removeRange: WriteKind<RemoveRange> = {
  ...onSortedSet,
  opcode: 57,
  mode: "write",
  encoding: { ...keyFields, range: rangeCodec },
  apply(state, operation) {
    const set = new SortedSet(state, operation, "zset");
    const [from, to] = ranksOf(set, operation.range);
    set.removeRange(from, to);
    return set.commit() ?? integer(Math.max(0, to - from));
  },
};

export interface CountMembers extends OnSet {
  readonly type: "countMembers";
  readonly range: MemberRange;
}

/** ZCARD, ZCOUNT, SCARD: integer. */
export const countMembers: ReadKind<CountMembers> = {
  ...onSet,
  opcode: 80,
  mode: "read",
  encoding: { ...setFields, range: rangeCodec },
  evaluate(state, operation) {
    const [from, to] = ranksOf(new SortedSet(state, operation, operation.of), operation.range);
    return integer(Math.max(0, to - from));
  },
  hits: (outcome) => (isZero(outcome) ? 0 : 1),
};

export interface FindMember extends OnSet {
  readonly type: "findMember";
  readonly member: Uint8Array;
  readonly what: "presence" | "score" | "rank" | "reverseRank";
}

/** SISMEMBER: integer 1 or 0. ZSCORE, ZRANK, ZREVRANK: the score or the rank | nil. */
export const findMember: ReadKind<FindMember> = {
  ...onSet,
  opcode: 81,
  mode: "read",
  encoding: { ...setFields, member: codec.bytes, what: codec.oneOf(["presence", "score", "rank", "reverseRank"]) },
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
};

export interface Members extends OnSet {
  readonly type: "members";
  readonly range: MemberRange;
  /** True for the highest score first. Ranks then count from there too. */
  readonly isReverse: boolean;
  /** The members of the range to skip. If it is negative, all are skipped. */
  readonly offset: number;
  /** The most members to return. Negative for all. */
  readonly count: number;
  readonly withScores: boolean;
}

/** ZRANGE and its older forms, SMEMBERS: array of members, or of members and scores in turn. */
export const members: ReadKind<Members> = {
  ...onSet,
  opcode: 82,
  mode: "read",
  returnsValues: () => true,
  encoding: {
    ...setFields,
    range: rangeCodec,
    isReverse: codec.flag,
    offset: codec.safeInteger,
    count: codec.safeInteger,
    withScores: codec.flag,
  },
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
};

export interface ScanMembers extends KeyName {
  readonly type: "scanMembers";
  /** The score of the next member: see {@link scoreInSet}. */
  readonly cursor: number;
  readonly count: number;
  readonly pattern: Uint8Array | null;
}

/** SSCAN: array [next cursor (integer, 0 = done), array of members]. */
export const scanMembers: ReadKind<ScanMembers> = {
  ...onSet,
  on: "set",
  opcode: 83,
  mode: "read",
  returnsValues: () => true,
  encoding: { ...keyFields, cursor: codec.varint, count: codec.varint, pattern: bytesOrNull },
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
};

export type SetKind =
  | typeof addMembers
  | typeof addToScore
  | typeof removeMembers
  | typeof removeRange
  | typeof countMembers
  | typeof findMember
  | typeof members
  | typeof scanMembers;

export const setKinds: Kinds<SetKind> = {
  addMembers,
  addToScore,
  removeMembers,
  removeRange,
  countMembers,
  findMember,
  members,
  scanMembers,
};
