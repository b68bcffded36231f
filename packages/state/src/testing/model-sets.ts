/** Models sets and sorted sets as maps from member to score, which are sorted for each command. */
import { formatGeneral } from "@quipu/lua";
import type { ReadBy, WrittenBy } from "../operations/kind.ts";
import type { MemberEnd, MemberRange, ScoreConditions, setKinds } from "../operations/sets.ts";
import type { ModelState } from "./model-state.ts";
import { array, error, type Expected, integer, nil, text } from "./replies.ts";
import { textOf } from "./text.ts";

type Entry = readonly [member: string, score: number];

const inOrder = (members: ReadonlyMap<string, number>): Entry[] =>
  [...members].sort(([left, low], [right, high]) => (low < high || (low === high && left < right) ? -1 : 1));

const scoreReply = (score: number): Expected =>
  Number.isSafeInteger(score) && !Object.is(score, -0) ? integer(score) : text(formatGeneral(score, 17, false));

function within(entries: readonly Entry[], range: MemberRange): Entry[] {
  const rank = (given: number): number => (given < 0 ? given + entries.length : given);
  const lowest = Math.min(...entries.map(([, score]) => score));
  /** 1 if the entry is after the end, -1 if it is before, and 0 if it is the end. */
  const side = ([member, score]: Entry, end: MemberEnd): number => {
    if (end.type !== "member") return end.type === "first" ? 1 : -1;
    if (score > lowest || member > textOf(end.value)) return 1;
    return member < textOf(end.value) ? -1 : end.isIncluded ? 0 : NaN;
  };
  return entries.filter((entry, at) => {
    if (range.type === "rank") return at >= rank(range.start) && at <= rank(range.stop);
    if (range.type === "member") return side(entry, range.min) >= 0 && side(entry, range.max) <= 0;
    const [{ min, max }, [, score]] = [range, entry];
    return (
      (min.isIncluded ? score >= min.value : score > min.value) &&
      (max.isIncluded ? score <= max.value : score < max.value)
    );
  });
}

function isRefused(conditions: ScoreConditions, old: number | undefined, next: number): boolean {
  if (old === undefined) return conditions.ifPresent;
  return conditions.ifAbsent || (conditions.ifGreater && next <= old) || (conditions.ifLess && next >= old);
}

export function writeSet(state: ModelState, operation: WrittenBy<(typeof setKinds)[number]>): Expected {
  const [{ database }, key] = [operation, textOf(operation.key)];
  const type = "of" in operation ? operation.of : "zset";
  const old = state.get(database, key);
  const members = new Map(old?.members);
  const before = members.size;
  let changes = 0;
  const put = (member: string, score: number): void => {
    if (members.get(member) !== score) changes++;
    members.set(member, score + 0);
  };
  let reply: Expected;
  if (operation.type === "addMembers") {
    for (const { score, member } of operation.members) {
      const next = type === "set" ? 0 : score;
      if (!isRefused(operation.conditions, members.get(textOf(member)), next)) put(textOf(member), next);
    }
    reply = integer(operation.countsChanged ? changes : members.size - before);
  } else if (operation.type === "addToScore") {
    const present = members.get(textOf(operation.member));
    const next = (present ?? -0) + operation.increment;
    if (isRefused(operation.conditions, present, next)) return nil;
    if (Number.isNaN(next)) return error("NOT_FINITE");
    reply = scoreReply(next);
    if (next === present) return reply;
    put(textOf(operation.member), next);
  } else {
    const gone =
      "range" in operation
        ? within(inOrder(members), operation.range).map(([member]) => member)
        : operation.members.map(textOf);
    changes = gone.filter((member) => members.delete(member)).length;
    reply = integer(changes);
  }
  if ("conditions" in operation && state.refusal(database, key, "") !== undefined) return error("WRONG_TYPE");
  if (members.size === 0) state.remove(database, key);
  else if (changes > 0) state.change(database, key, { value: "", expiresAtMs: old?.expiresAtMs, type, members });
  return reply;
}

/** The model knows no order of a set, so it reads only whole ones. */
export function readSet(state: ModelState, operation: ReadBy<(typeof setKinds)[number]>): Expected {
  const members = state.get(operation.database, textOf(operation.key))?.members ?? new Map<string, number>();
  const all: Expected = { type: "keysInAnyOrder", keys: [...members.keys()] };
  const entries = inOrder(members);
  if (operation.type === "scanMembers") return array(integer(0), all);
  if (operation.type === "countMembers") return integer(within(entries, operation.range).length);
  if (operation.type === "findMember") {
    if (operation.what === "reverseRank") entries.reverse();
    const rank = entries.findIndex(([member]) => member === textOf(operation.member));
    if (operation.what === "presence") return integer(rank < 0 ? 0 : 1);
    return rank < 0 ? nil : operation.what === "score" ? scoreReply((entries[rank] as Entry)[1]) : integer(rank);
  }
  const { of, range, isReverse, offset, count, withScores } = operation;
  if (of === "set") return all;
  const found = offset < 0 ? [] : within(isReverse ? entries.reverse() : entries, range).slice(offset);
  const shown = found.slice(0, count < 0 ? undefined : count);
  return array(
    ...shown.flatMap(([member, score]) => (withScores ? [text(member), scoreReply(score)] : [text(member)])),
  );
}
