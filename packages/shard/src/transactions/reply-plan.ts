/**
 * Makes the replies to a command of the outcomes of its flat transaction (`flat-transaction.ts`): MGET over three shards is one for each key,
 * and its reply one list. There is one plan for each command.
 *
 * A plan needs nothing but the outcomes. A client that repeats a request under an idempotency key gets the stored outcomes of the first
 * time, and so the same reply.
 */
import { unreachable } from "@quipu/core";
import type { Operation, OutcomeValue } from "@quipu/state";
import { itemsOf, numberOf } from "./outcome-parts.ts";

/** How the outcomes of a command's operations become its reply. */
type Combination =
  /** The first outcome. Only Q.EXTEND has more than one. */
  | { readonly type: "same" }
  /** DEL, EXISTS, Q.RELEASE. */
  | { readonly type: "sum"; readonly isWrite: boolean }
  /** MGET, Q.AVAILABLE: one list of those that are the outcomes. */
  | { readonly type: "lists" }
  /** Q.HOLD: of each outcome the places of its amounts in the reply. */
  | { readonly type: "hold"; readonly places: readonly (readonly number[])[] }
  /** Q.SETTLE. */
  | { readonly type: "settle" }
  /** MSET. */
  | { readonly type: "set" }
  /** MSETNX: outcomes of SETs; none if one of the keys exists. */
  | { readonly type: "setIfNone" }
  /** RENAME: outcomes of the deletion and the new entry; none if the rename is not possible. */
  | { readonly type: "rename"; readonly ifAbsent: boolean };

/** The operations that do the work of one command. */
export interface Shares {
  readonly operations: readonly Operation[];
  readonly reply: Combination;
}

/** The reply is made of the next `count` outcomes, of which the first `probes` are those of probes. */
export type ReplyPlan = Combination & { readonly probes: number; readonly count: number };

type Refusal = Extract<OutcomeValue, { readonly type: "error" }>;

/** True if the command has several operations that change keys. */
export function isWholeOrNothing(plan: ReplyPlan): boolean {
  if (plan.count - plan.probes <= 1 || plan.type === "lists") return false;
  return plan.type !== "sum" || plan.isWrite;
}

/** The error that one shard would give for the whole command, if there is one. `own`: its outcomes. */
export function refusalOf(plan: ReplyPlan, own: readonly (OutcomeValue | undefined)[]): Refusal | undefined {
  const ofProbes = plan.type === "rename" ? refusalOfRename(own) : firstRefusal(own.slice(0, plan.probes));
  const done = own.slice(plan.probes);
  // One shard looks for room only when nothing else is wrong.
  const others = done.filter((each) => each?.type === "error" && each.code !== "OVERLOADED");
  return (
    ofProbes ?? (isCheckedByKind(plan) ? refusalByKind(done) : undefined) ?? firstRefusal(others) ?? firstRefusal(done)
  );
}

/** True if one shard looks at the types of all keys of the command, then at their rules, and only then at each value. */
export function isCheckedByKind(plan: ReplyPlan): boolean {
  return plan.type === "set" || plan.type === "setIfNone" || plan.type === "sum";
}

function refusalByKind(outcomes: readonly (OutcomeValue | undefined)[]): Refusal | undefined {
  return firstRefusal(outcomes, "WRONG_TYPE") ?? firstRefusal(outcomes, "ONLY_UP");
}

function firstRefusal(outcomes: readonly (OutcomeValue | undefined)[], code?: Refusal["code"]): Refusal | undefined {
  return outcomes.find((each): each is Refusal => each?.type === "error" && (code ?? each.code) === each.code);
}

/** The error that the probes of a RENAME have found. That the target is absent is none. */
export function refusalOfRename([source, target, description]: readonly (OutcomeValue | undefined)[]):
  | Refusal
  | undefined {
  const refusal = refusalByKind([source, target]) ?? firstRefusal([target], "KEY_TOO_LARGE");
  return refusal ?? (source?.type === "error" ? { type: "error", code: "NOT_FOUND" } : firstRefusal([description]));
}

/**
 * Before the outcomes that a coordinator stores under an idempotency key. No command has this outcome. So a reply that the only shard of the
 * keys has stored, before it was split, is told apart.
 */
const mark: OutcomeValue = { type: "error", code: "CONNECTION_LOST" };

/** What is stored for requests that are repeated. */
export function storedReply(outcomes: readonly OutcomeValue[]): OutcomeValue {
  return { type: "array", items: [mark, ...outcomes] };
}

/** The outcomes in a stored reply. Undefined: it is the reply itself. */
export function storedOutcomes(reply: OutcomeValue): readonly OutcomeValue[] | undefined {
  const [first, ...outcomes] = reply.type === "array" ? reply.items : [];
  return first?.type === "error" && first.code === "CONNECTION_LOST" ? outcomes : undefined;
}

/** True if a shard has answered a repeated request with such outcomes, with or without a description. */
export function hasStoredOutcomes(reply: OutcomeValue): boolean {
  return [reply, ...itemsOf(reply).slice(0, 1)].some((each) => storedOutcomes(each) !== undefined);
}

const ok: OutcomeValue = { type: "ok" };
const nil: OutcomeValue = { type: "nil" };
const zero: OutcomeValue = { type: "integer", value: 0 };
const one: OutcomeValue = { type: "integer", value: 1 };

export function makeReplies(plans: readonly ReplyPlan[], outcomes: readonly OutcomeValue[]): readonly OutcomeValue[] {
  let from = 0;
  return plans.map((plan) => {
    const own = outcomes.slice(from, from + plan.count);
    from += plan.count;
    return refusalOf(plan, own) ?? makeReply(plan, own.slice(plan.probes));
  });
}

function makeReply(plan: ReplyPlan, own: readonly OutcomeValue[]): OutcomeValue {
  switch (plan.type) {
    case "same":
      return own[0] ?? ok;
    case "sum":
      return { type: "integer", value: own.reduce((sum, each) => sum + numberOf(each), 0) };
    case "lists":
      return { type: "array", items: own.flatMap((each) => (each.type === "array" ? each.items : [])) };
    case "hold":
      return { type: "array", items: inOrder(plan.places, own) };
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

function inOrder(places: readonly (readonly number[])[], own: readonly OutcomeValue[]): readonly OutcomeValue[] {
  const items: OutcomeValue[] = [];
  for (const [at, placesOfOne] of places.entries()) {
    const values = itemsOf(own[at]);
    for (const [index, place] of placesOfOne.entries()) items[place] = values[index] ?? nil;
  }
  return items;
}

/**
 * Each entry of the hold has answered [SETTLED, LATE or GONE, place, value, place, value, …]. If one was late, the whole is; if a counter
 * is gone, the client has to know that first.
 * Integers are outcomes of amounts that the hold did not name; they take the places that are left.
 */
function settled(own: readonly OutcomeValue[]): OutcomeValue {
  const values: OutcomeValue[] = [];
  let state = nil;
  let rank = -1;
  for (const [first, ...placed] of own.map(itemsOf)) {
    if (first?.type !== "bytes") continue;
    const own = settleWords.indexOf(new TextDecoder().decode(first.value));
    if (own > rank) [state, rank] = [first, own];
    for (let at = 0; at + 1 < placed.length; at += 2) values[numberOf(placed[at])] = placed[at + 1] as OutcomeValue;
  }
  let place = 0;
  for (const outcome of own) {
    if (outcome.type !== "integer") continue;
    while (values[place] !== undefined) place++;
    values[place] = outcome;
  }
  return { type: "array", items: [state, ...values] };
}

const settleWords = ["SETTLED", "LATE", "GONE"];
