/**
 * Builds the reply to a transaction over shards from its plan and its outcomes. The coordinator does that for the
 * client, and the primary shard for the idempotency key.
 */
import { unreachable } from "@quipu/core";
import { array, integer, nil, ok, one, type OutcomeValue, zero } from "@quipu/tables/common/outcome";
import type { Combination, CommandPlan, ReplyPlan } from "@quipu/tables/common/reply-plan";
import { compareBytes } from "@quipu/tables/common/store-key";
import type { IndexedOutcome } from "@quipu/tables/transactions/answers";
import { bytesOf, itemsOf, numberOf } from "../common/outcome-parts.ts";
import type { Operation } from "../operations/operations.ts";
import { refusalOfRenamedKeys } from "../operations/rename.ts";

/** The operations that do the work of one command. */
export interface Shares {
  readonly operations: readonly Operation[];
  readonly reply: Combination;
  /** True if the coordinator has found that the command has no effects, and replies with a refusal. */
  readonly isRefused?: boolean;
}

type Refusal = Extract<OutcomeValue, { readonly type: "error" }>;

/** True if the command has several operations that change keys. */
export function isWholeOrNothing(plan: CommandPlan): boolean {
  if (plan.count - plan.probes <= 1 || plan.type === "lists") return false;
  return plan.type !== "sum" || plan.isWrite;
}

/** Returns the error that a single shard would give for the whole command, if any. `own` are the command's outcomes. */
export function refusalOf(plan: CommandPlan, own: readonly (OutcomeValue | undefined)[]): Refusal | undefined {
  const ofProbes = plan.type === "rename" ? refusalOfRename(own) : firstRefusal(own.slice(0, plan.probes));
  const done = own.slice(plan.probes);
  // A single shard checks for room only if nothing else is wrong.
  const others = done.filter((each) => each?.type === "error" && each.code !== "OVERLOADED");
  return (
    ofProbes ?? (isCheckedByKind(plan) ? refusalByKind(done) : undefined) ?? firstRefusal(others) ?? firstRefusal(done)
  );
}

/** True if a single shard checks the types of all keys of the command, then their rules, and only then each value. */
export function isCheckedByKind(plan: CommandPlan): boolean {
  return plan.type === "set" || plan.type === "setIfNone" || plan.type === "sum";
}

function refusalByKind(outcomes: readonly (OutcomeValue | undefined)[]): Refusal | undefined {
  return firstRefusal(outcomes, "WRONG_TYPE") ?? firstRefusal(outcomes, "ONLY_UP") ?? firstRefusal(outcomes, "KEPT");
}

function firstRefusal(outcomes: readonly (OutcomeValue | undefined)[], code?: Refusal["code"]): Refusal | undefined {
  return outcomes.find((each): each is Refusal => each?.type === "error" && (code ?? each.code) === each.code);
}

/** Returns the error that the probes of a RENAME have found, if any. */
export function refusalOfRename([source, target, description]: readonly (OutcomeValue | undefined)[]):
  | Refusal
  | undefined {
  // A voided finish replaces the outcomes of probes too. That does not mean that the source was missing.
  return firstRefusal([source], "INDOUBT") ?? refusalOfRenamedKeys(source, target) ?? firstRefusal([description]);
}

/** If the request `describes` its counter, the last command is the one that the coordinator has added for that. */
export function replyOf(
  { commands, isArray }: ReplyPlan,
  outcomes: readonly OutcomeValue[],
  describes: boolean,
): { readonly reply: OutcomeValue; readonly description: OutcomeValue | undefined } {
  const replies: OutcomeValue[] = [];
  let next = 0;
  const passUntil = (end: number): void => {
    for (; next < end && next < outcomes.length; next++) replies.push(outcomes[next] as OutcomeValue);
  };
  for (const plan of commands) {
    passUntil(plan.index);
    const own = outcomes.slice(next, (next += plan.count));
    replies.push(refusalOf(plan, own) ?? makeReply(plan, own.slice(plan.probes)));
  }
  passUntil(outcomes.length);
  const description = describes ? replies.pop() : undefined;
  return { reply: isArray ? array(replies) : (replies[0] ?? nil), description };
}

function makeReply(plan: CommandPlan, own: readonly OutcomeValue[]): OutcomeValue {
  switch (plan.type) {
    case "same":
      return own[0] ?? ok;
    case "sum":
      return integer(own.reduce((sum, each) => sum + numberOf(each), 0));
    case "lists":
      return array(own.flatMap(itemsOf));
    case "hold":
      return array(inOrder(plan.indexes.flatMap((indexes, at) => placed(indexes, itemsOf(own[at])))));
    case "script":
      return plan.reply ?? itemsOf(own[0])[0] ?? nil;
    case "settle":
      return settled(own);
    case "set":
      return ok;
    case "setIfNone":
      return own.length > 0 ? one : zero;
    case "rename":
      if (own.length === 0) return zero;
      return plan.ifAbsent ? one : ok;
    default:
      return unreachable(plan);
  }
}

function placed(indexes: readonly number[], values: readonly OutcomeValue[]): readonly IndexedOutcome[] {
  return indexes.map((index, at) => ({ index, outcome: values[at] ?? nil }));
}

/** Puts the outcomes at their indexes, and the `others` at the remaining ones. Wrong places leave no gaps. */
function inOrder(outcomes: readonly IndexedOutcome[], others: readonly OutcomeValue[] = []): readonly OutcomeValue[] {
  const items = [...others];
  for (const { index, outcome } of outcomes.toSorted((left, right) => left.index - right.index))
    items.splice(index, 0, outcome);
  return items;
}

/**
 * Builds the reply to Q.SETTLE. Each entry of the hold has answered [SETTLED, LATE or OPEN, index, value, index, value, …,
 * past bookings], all with the same word. Integers are outcomes of amounts that the hold did not name; they take
 * the remaining indexes.
 */
function settled(own: readonly OutcomeValue[]): OutcomeValue {
  const values: IndexedOutcome[] = [];
  const past: OutcomeValue[] = [];
  let state = nil;
  for (const [first, ...items] of own.map(itemsOf)) {
    if (first?.type !== "bytes") continue;
    if (state === nil) state = first;
    let at = 0;
    for (; items[at]?.type === "integer"; at += 2)
      values.push({ index: numberOf(items[at]), outcome: items[at + 1] ?? nil });
    past.push(...items.slice(at));
  }
  past.sort((left, right) => compareBytes(bytesOf(itemsOf(left)[0]), bytesOf(itemsOf(right)[0])));
  const unnamed = own.filter(({ type }) => type === "integer");
  return array([state, ...inOrder(values, unnamed), ...past]);
}
