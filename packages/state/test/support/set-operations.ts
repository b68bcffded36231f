/** Operations on sets and sorted sets for fast-check, as a protocol server makes them. */
import fc from "fast-check";
import type { Operation } from "../../src/operations/operations.ts";
import type { MemberRange } from "../../src/operations/sets.ts";
import { anyBytes, bytesOf, type Fields, wildFields } from "./fields.ts";

/** Two long members and two others are too many for one page. */
const tameMember = fc.constantFrom("", "a", "7", "x".repeat(2_000), "y".repeat(2_000), "z".repeat(2_000)).map(bytesOf);
const score = fc.constantFrom(0, 0, 1, 2, -1, 0.1, Infinity, -Infinity);
const flag = fc.boolean();
const small = fc.integer({ min: -3, max: 3 });
const of = fc.constantFrom("zset", "zset", "set");
const always = { ifAbsent: false, ifPresent: false, ifGreater: false, ifLess: false };
const conditions = fc.oneof(
  { weight: 3, arbitrary: fc.constant(always) },
  { weight: 1, arbitrary: fc.record({ ifAbsent: flag, ifPresent: flag, ifGreater: flag, ifLess: flag }) },
);

function rangeOf(member: fc.Arbitrary<Uint8Array>): fc.Arbitrary<MemberRange> {
  const scoreEnd = fc.record({ value: score, isIncluded: flag });
  const memberEnd = fc.oneof(
    fc.constantFrom({ type: "first" }, { type: "last" }),
    fc.record({ type: fc.constant("member"), value: member, isIncluded: flag }),
  );
  return fc.oneof(
    fc.record({ type: fc.constant("rank"), start: small, stop: small }),
    fc.record({ type: fc.constant("score"), min: scoreEnd, max: scoreEnd }),
    fc.record({ type: fc.constant("member"), min: memberEnd, max: memberEnd }),
  );
}

export function setWrites(fields: Fields): fc.Arbitrary<Operation> {
  const { database, key } = fields;
  const member = fields === wildFields ? anyBytes : tameMember;
  const members = fc.array(fc.record({ score, member }), { minLength: 1, maxLength: 8 });
  const add = fc.record({
    type: fc.constant("addMembers"),
    database,
    key,
    of,
    members,
    conditions,
    countsChanged: flag,
  });
  return fc.oneof(
    add,
    add,
    fc.record({ type: fc.constant("addToScore"), database, key, member, increment: score, conditions }),
    fc.record({ type: fc.constant("removeMembers"), database, key, of, members: fc.array(member, { maxLength: 4 }) }),
    fc.record({ type: fc.constant("removeRange"), database, key, range: rangeOf(member) }),
  );
}

export function setReads(fields: Fields): fc.Arbitrary<Operation> {
  const { database, key } = fields;
  const member = fields === wildFields ? anyBytes : tameMember;
  const [sorted, range] = [{ database, key, of: fc.constant("zset") }, rangeOf(member)];
  return fc.oneof(
    fc.record({ type: fc.constant("countMembers"), ...sorted, range }),
    fc.record({
      type: fc.constant("findMember"),
      ...sorted,
      member,
      what: fc.constantFrom("score", "rank", "reverseRank"),
    }),
    fc.record({ type: fc.constant("findMember"), database, key, of, member, what: fc.constant("presence") }),
    fc.record({
      type: fc.constant("members"),
      ...sorted,
      range,
      isReverse: flag,
      offset: fc.constantFrom(0, 0, 1, -1),
      count: small,
      withScores: flag,
    }),
    fc
      .record({ database, key })
      .map((name) => ({ type: "scanMembers", ...name, cursor: 0, count: 10, pattern: null }) as const),
  );
}
