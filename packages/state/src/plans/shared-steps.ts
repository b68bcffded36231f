/**
 * The steps by which a node decides under shared limits, on one shard or many (docs/design/plans.md#shared-limits). Each
 * generator yields operations on one slot, and gets their outcomes. If one has an unknown outcome, the node gives the
 * generator up, and {@link recoverShared} ends its work.
 */
import { namedResult, resultItems, stringOfBytes } from "@quipu/core";
import { prefixOfCustomer } from "@quipu/tables/common/customer-name";
import type { KeyName } from "@quipu/tables/common/keys";
import { array, failure, integer, isZero, nil, type OutcomeValue, textOutcome } from "@quipu/tables/common/outcome";
import { idOfPart } from "@quipu/tables/holds/hold";
import { planHoldName, planHoldOf } from "@quipu/tables/holds/pass";
import { sharedTag } from "@quipu/tables/rules/plans";
import { bytesOf, itemsOf, numberOf } from "../common/outcome-parts.ts";
import { type Verdict, verdicts } from "./gauge.ts";
import { headOf, type Question, questionOf } from "./head.ts";
import { type Admit, isSame, type Report } from "./request.ts";
import type { FollowPass, TakeTicket } from "./shared.ts";
import { verdictOutcomes } from "./verdict.ts";

type Step = Admit | Report | TakeTicket | FollowPass | ({ readonly type: "passHead" } & KeyName);
export type SharedSteps<Result> = Generator<Step, Result, OutcomeValue>;

/** What the steps need of their node. */
export interface SharingNode {
  /** Returns an id that no node has used, of at most 64 bytes. */
  uniqueId(): Uint8Array;
  /** Returns the log time until which a ticket that is taken now may be used: a few seconds from now. */
  untilMs(): number;
}

/** The attempts at a ticket while only other tickets are in the way, and at an operation whose pass keeps changing. */
const attemptsMax = 3;
/** Later than the time of any ticket: the operation has its outcome, so nothing else will use the ticket. */
const decidedAtMs = Number.MAX_SAFE_INTEGER;

const sharedTagBytes = textOutcome(sharedTag).value;

/** Returns the name of the shared limits of a customer, which routes their operations. */
export function sharedNameOf(customer: Uint8Array): Uint8Array {
  const prefix = prefixOfCustomer(customer);
  const name = new Uint8Array(prefix.length + sharedTagBytes.length);
  name.set(prefix);
  name.set(sharedTagBytes, prefix.length);
  return name;
}

/**
 * Completes a decision whose outcome `needsShared`, or begins one for which the node expects that: an admission then
 * saves a step. Returns the client's answer.
 */
export function* decideShared(
  given: Admit | Report,
  node: SharingNode,
  first?: OutcomeValue,
): SharedSteps<OutcomeValue> {
  const operation = given.id === null ? { ...given, id: node.uniqueId(), isMomentary: true as const } : given;
  const { database, meters, attributes } = operation;
  const names = {
    database,
    key: sharedNameOf(given.key),
    pass: planHoldName("pass", given.key, operation.id as Uint8Array),
  };
  const kind = { isReport: given.type === "report", isLease: given.type === "admit" && given.isLease === true };
  let outcome = first ?? (given.type === "report" ? yield given : nil);
  let question: Question | undefined = outcome === nil ? { meters, attributes, revision: 0 } : questionOf(outcome);
  for (let attempt = 1; attempt <= attemptsMax; attempt++) {
    const taken = question && (yield* takeTicket({ ...names, ...question, ...kind }, node));
    if (taken?.outcome.type === "error") return taken.outcome;
    const [judged, wouldRefuse] = itemsOf(taken?.outcome);
    const isRefused = judged !== undefined && verdictOf(judged) !== "ALLOWED";
    if (taken !== undefined) {
      const answer = { untilMs: taken.untilMs, revision: question?.revision ?? 0, isRefused };
      outcome = yield { ...operation, shared: { ...answer, wouldRefuse: itemsOf(wouldRefuse).map(numberOf) } };
    }
    const { decision, head, endMs } = headOf(outcome);
    const ticket = taken === undefined || (isRefused && given.type === "admit") ? null : taken.ticket;
    const followed =
      ticket === null && head === null
        ? undefined
        : yield { type: "followPass", ...names, ticket, head, headAtMs: decidedAtMs, endMs };
    question = questionOf(outcome);
    if (question !== undefined) continue;
    // A repeated admission stays allowed, whatever the shared limits would say now.
    const isRepeated = given.type === "admit" && head !== null && isRefused;
    return decision.type === "error" ? decision : joined(decision, isRepeated ? undefined : judged, followed);
  }
  return failure("ABORTED");
}

interface Taken {
  readonly ticket: Uint8Array;
  readonly untilMs: number;
  readonly outcome: OutcomeValue;
}

function* takeTicket(wanted: Omit<TakeTicket, "type" | "ticket" | "untilMs">, node: SharingNode): SharedSteps<Taken> {
  for (let attempt = 1; ; attempt++) {
    const ticket = planHoldName("ticket", wanted.key, node.uniqueId());
    const untilMs = node.untilMs();
    const outcome = yield { type: "takeTicket", ...wanted, ticket, untilMs };
    const [, , isTight] = itemsOf(outcome);
    if (isTight === undefined || isZero(isTight) || wanted.isReport || attempt === attemptsMax)
      return { ticket, untilMs, outcome };
  }
}

export const verdictOf = (decision: OutcomeValue): Verdict => stringOfBytes(bytesOf(itemsOf(decision)[0])) as Verdict;

/** Joins the customer's decision, the verdicts of the shared limits, and what they have left afterwards. */
function joined(own: OutcomeValue, judged: OutcomeValue | undefined, followed: OutcomeValue | undefined): OutcomeValue {
  const mine = namedResult("decision", itemsOf(own));
  const shared = namedResult("decision", itemsOf(judged));
  const after = namedResult("decision", itemsOf(followed)).rest;
  const rank = Math.max(
    verdicts.indexOf(verdictOf(own)),
    judged === undefined ? 0 : verdicts.indexOf(verdictOf(judged)),
  );
  const verdict = verdicts[rank] as Verdict;
  const retryAfterMs =
    verdict === "WAIT" ? integer(Math.max(numberOf(mine.retryAfterMs), numberOf(shared.retryAfterMs))) : nil;
  const rows = (after.length > 0 ? after : shared.rest).map((row) => {
    const fields = namedResult("decidedLimit", itemsOf(row));
    const before = shared.rest.find((each) => isSame(bytesOf(itemsOf(each)[0]), bytesOf(fields.name)));
    const { refusal = nil } = namedResult("decidedLimit", itemsOf(before));
    return array([...(resultItems("decidedLimit", { ...fields, refusal }) as OutcomeValue[]), ...fields.rest]);
  });
  const head = { verdict: verdictOutcomes[verdict], plan: mine.plan ?? nil, isOpen: mine.isOpen ?? nil, retryAfterMs };
  return array([...resultItems("decision", head), ...mine.rest, ...rows]);
}

/**
 * Brings an overdue ticket or part up to date with its pass `primary`, or lets an overdue lease lapse. Returns false if it
 * has to be asked again.
 */
export function* recoverShared({ database, key: name }: KeyName, primary: Uint8Array): SharedSteps<boolean> {
  if (planHoldOf(name) === "pass") return (yield lapseOf(database, name)).type !== "error";
  const answer = yield { type: "passHead", database, key: primary };
  if (answer.type !== "array") return false;
  const [headAtMs, head, endMs] = answer.items;
  const outcome = yield {
    type: "followPass",
    database,
    key: sharedNameOf(idOfPart(primary) ?? primary),
    pass: primary,
    ticket: planHoldOf(name) === "ticket" ? name : null,
    head: head?.type === "bytes" ? head.value : null,
    headAtMs: numberOf(headAtMs),
    endMs: numberOf(endMs),
  };
  return outcome.type !== "error";
}

/** Returns the report by which the lease with this name lapses. */
export function lapseOf(database: number, name: Uint8Array): Report {
  const shown = idOfPart(name) as Uint8Array;
  const keyBytes = shown.indexOf(0x7d) + 1; // }
  const [key, id] = [shown.slice(0, keyBytes), shown.slice(keyBytes + 1)];
  return {
    type: "report",
    step: "lapse",
    database,
    key,
    id,
    meters: [],
    attributes: [],
    bornAtMs: null,
    lifetimeMs: 1,
  };
}
