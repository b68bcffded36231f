/**
 * Builds the reply to a command from the outcomes of its flat transaction (`flat-transaction.ts`). For example, an MGET
 * over three shards becomes one operation for each key, and its reply is one list. There is one plan for each command.
 *
 * A plan needs nothing but the outcomes. A client that repeats a request under an idempotency key gets the stored
 * outcomes of the first time, and so the same reply.
 */
import { unreachable } from "@quipu/core";
import { type Operation, type OutcomeValue, refusalOfRenamedKeys } from "@quipu/state";
import { bytesOf, itemsOf, numberOf } from "./outcome-parts.ts";

/** The way in which the outcomes of a command's operations become its reply. */
type Combination =
  /** The first outcome. Only Q.EXTEND has more than one. */
  | { readonly type: "same" }
  /** DEL, EXISTS, Q.RELEASE. */
  | { readonly type: "sum"; readonly isWrite: boolean }
  /** MGET, Q.AVAILABLE: each outcome is a list, and the reply is their concatenation. */
  | { readonly type: "lists" }
  /** Q.HOLD: `places` has, for each outcome, the places of its amounts in the reply. */
  | { readonly type: "hold"; readonly places: readonly (readonly number[])[] }
  /** A script. `reply` is set if this coordinator has run it; otherwise the first outcome has the reply. */
  | { readonly type: "script"; readonly reply: OutcomeValue | undefined }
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

/** Returns the error that a single shard would give for the whole command, if any. `own` are the command's outcomes. */
export function refusalOf(plan: ReplyPlan, own: readonly (OutcomeValue | undefined)[]): Refusal | undefined {
  const ofProbes = plan.type === "rename" ? refusalOfRename(own) : firstRefusal(own.slice(0, plan.probes));
  const done = own.slice(plan.probes);
  // A single shard checks for room only if nothing else is wrong.
  const others = done.filter((each) => each?.type === "error" && each.code !== "OVERLOADED");
  return (
    ofProbes ?? (isCheckedByKind(plan) ? refusalByKind(done) : undefined) ?? firstRefusal(others) ?? firstRefusal(done)
  );
}

/** True if a single shard checks the types of all keys of the command, then their rules, and only then each value. */
export function isCheckedByKind(plan: ReplyPlan): boolean {
  return plan.type === "set" || plan.type === "setIfNone" || plan.type === "sum";
}

function refusalByKind(outcomes: readonly (OutcomeValue | undefined)[]): Refusal | undefined {
  return firstRefusal(outcomes, "WRONG_TYPE") ?? firstRefusal(outcomes, "ONLY_UP");
}

function firstRefusal(outcomes: readonly (OutcomeValue | undefined)[], code?: Refusal["code"]): Refusal | undefined {
  return outcomes.find((each): each is Refusal => each?.type === "error" && (code ?? each.code) === each.code);
}

/** Returns the error that the probes of a RENAME have found, if any. */
export function refusalOfRename([source, target, description]: readonly (OutcomeValue | undefined)[]):
  | Refusal
  | undefined {
  return refusalOfRenamedKeys(source, target) ?? firstRefusal([description]);
}

/**
 * The marker before the outcomes that a coordinator stores under an idempotency key. No command has this outcome, so it
 * tells them apart from a reply that a single shard stored before it was split.
 */
const mark: OutcomeValue = { type: "error", code: "CONNECTION_LOST" };

/** Returns the value that is stored under an idempotency key for these outcomes. */
export function storedReply(outcomes: readonly OutcomeValue[]): OutcomeValue {
  return { type: "array", items: [mark, ...outcomes] };
}

/** Returns the outcomes in a stored reply, or undefined if a single shard has stored the final reply itself. */
export function storedOutcomes(reply: OutcomeValue): readonly OutcomeValue[] | undefined {
  const [first, ...outcomes] = reply.type === "array" ? reply.items : [];
  return first?.type === "error" && first.code === "CONNECTION_LOST" ? outcomes : undefined;
}

/**
 * True if a shard has answered a repeated request with outcomes that a coordinator stored, with or without a
 * description.
 */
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

function inOrder(places: readonly (readonly number[])[], own: readonly OutcomeValue[]): readonly OutcomeValue[] {
  const items: OutcomeValue[] = [];
  for (const [at, placesOfOne] of places.entries()) {
    const values = itemsOf(own[at]);
    for (const [index, place] of placesOfOne.entries()) items[place] = values[index] ?? nil;
  }
  return items;
}

/**
 * Builds the reply to Q.SETTLE. Each entry of the hold has answered [SETTLED or LATE, place, value, place, value, …,
 * past bookings], all with the same word. Integers are outcomes of amounts that the hold did not name; they take
 * the remaining places.
 */
function settled(own: readonly OutcomeValue[]): OutcomeValue {
  const values: OutcomeValue[] = [];
  const past: OutcomeValue[] = [];
  let state = nil;
  for (const [first, ...items] of own.map(itemsOf)) {
    if (first?.type !== "bytes") continue;
    if (state === nil) state = first;
    let at = 0;
    for (; items[at]?.type === "integer"; at += 2) values[numberOf(items[at])] = items[at + 1] as OutcomeValue;
    past.push(...items.slice(at));
  }
  past.sort((left, right) => Buffer.compare(bytesOf(itemsOf(left)[0]), bytesOf(itemsOf(right)[0])));
  let place = 0;
  for (const outcome of own) {
    if (outcome.type !== "integer") continue;
    while (values[place] !== undefined) place++;
    values[place] = outcome;
  }
  return { type: "array", items: [state, ...values, ...past] };
}
