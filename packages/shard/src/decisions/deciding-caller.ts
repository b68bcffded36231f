/**
 * Stands in for a caller from its first decision on. A decision under shared limits takes several steps, so this keeps
 * the order that a shard or the router would keep otherwise:
 *
 * - The caller gets its replies in the order of its requests.
 * - Decisions with the same id run in order. Others don't wait for each other.
 * - Any other request waits for earlier decisions on its slots, and later requests wait behind it.
 *
 * The decision of a caller that has no order to keep goes to the shard's leader (docs/design/plans.md#asking-the-leader).
 */
import { type Int64, InternalError, type Lsn, NumberMap, QuipuError } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import {
  isDecision,
  keyText,
  needsShared,
  operationsOf,
  type OutcomeValue,
  type ReadOperation,
  sharedNameOf,
  verdictOf,
} from "@quipu/state";
import type { Caller, HandlerRequest, RequestHandler } from "../requests/caller.ts";
import { commandOf, reachOf, type Request } from "../router/reach.ts";
import { isHoldCommand } from "../transactions/hold-shares.ts";
import type { Decision, Decisions } from "./decisions.ts";
import { type Result, SharedDecision } from "./shared-decision.ts";

const localReply = Symbol("localReply");
type Answer = Int64 | Result | typeof localReply;

/** Tags start again after this one, because they have 32 bits. */
const tagMask = 2 ** 30 - 1;

/** One request of the caller. */
interface Turn {
  readonly tag: number;
  decision: Decision | undefined;
  /** True if the leader may have applied the decision, or may still apply it. */
  isInDoubt: boolean;
  answer: Answer | undefined;
  next: Turn | undefined;
}

/** A request that waits. `command` is a copy. */
interface Parked {
  readonly turn: Turn;
  readonly request: OrderedRequest;
  /** Gives back its share of the memory for parked commands. */
  readonly release: () => void;
}

type OrderedRequest = Exclude<HandlerRequest<Lsn>, { readonly type: "localReply" | "readAfter" }>;

export class DecidingCaller implements Caller {
  routing: Caller["routing"];
  /** Submits to the handler behind. */
  forward: RequestHandler["submit"];
  readonly #caller: Caller;
  readonly #decisions: Decisions;
  /** The requests without a reply, as a list. */
  #first: Turn | undefined;
  #last: Turn | undefined;
  /** What the handler has not answered yet, by its tag there. */
  readonly #sent = new NumberMap<Turn | SharedDecision>();
  #nextTag = 0;
  /** The number of shared decisions in progress on each slot. */
  readonly #busySlots = new NumberMap<number>();
  /** By customer and id: the shared decisions that wait for the one in progress. */
  #waitingById: Map<string, SharedDecision[]> | undefined;
  readonly #parked: Parked[] = [];
  #isUnparking = false;
  #owesFlush = false;

  constructor(caller: Caller, decisions: Decisions, forward: RequestHandler["submit"]) {
    this.#caller = caller;
    this.#decisions = decisions;
    this.forward = forward;
  }

  get user(): string | undefined {
    return this.#caller.user;
  }

  get client(): Caller["client"] {
    return this.#caller.client;
  }

  submit(tag: number, request: OrderedRequest | { readonly type: "localReply" }): void {
    const turn: Turn = { tag, decision: undefined, isInDoubt: false, answer: undefined, next: undefined };
    if (this.#last === undefined) this.#first = turn;
    else this.#last.next = turn;
    this.#last = turn;
    if (request.type === "localReply") this.#settle(turn, localReply);
    else if (this.#parked.length === 0 && !this.#mustWait(request)) this.#start(turn, request);
    else this.#park(turn, request);
  }

  #start(turn: Turn, request: OrderedRequest): void {
    if (request.type === "write" && isDecision(request.command)) {
      const decision = (turn.decision = request.command);
      const sharedName = this.#decisions.sharedNameOf(decision);
      if (sharedName !== undefined) {
        if (this.#decisions.hasTooManyShared) this.#settle(turn, tooManyShared());
        else this.#share(turn, decision, sharedName, undefined);
        return;
      }
      const mayLeave = this.#caller.isSingle === true && decision.id !== null;
      const asked = mayLeave ? this.#decisions.askLeader(decision, this.user) : undefined;
      if (asked !== undefined) return void asked.then((result) => this.#heardLeader(turn, decision, result));
    }
    this.#send(turn, request);
  }

  #heardLeader(turn: Turn, decision: Decision, result: Result): void {
    if (result instanceof QuipuError) {
      // Its id makes it safe to repeat.
      turn.isInDoubt = result.outcome === "unknown";
      this.#send(turn, { type: "write", command: decision });
    } else if (needsShared(result)) this.#share(turn, decision, sharedNameOf(decision.key), result);
    else this.#settle(turn, result);
  }

  #send(receiver: Turn | SharedDecision, request: OrderedRequest): void {
    const tag = this.#nextTag;
    this.#nextTag = (tag + 1) & tagMask;
    this.#sent.set(tag, receiver);
    this.forward(this, tag, request);
  }

  // Shared limits

  /** `first` is the outcome on the customer's shard, if the decision has been there already. */
  #share(turn: Turn, decision: Decision, sharedName: Uint8Array, first: OutcomeValue | undefined): void {
    const slots = [keySlot(decision.key), keySlot(sharedName)] as const;
    const id = decision.id === null || first !== undefined ? undefined : idTextOf(decision, decision.id);
    const shared: SharedDecision = new SharedDecision(decision, this.#decisions, {
      customerSlot: slots[0],
      sharedSlot: slots[1],
      user: this.user,
      sendOwn: (command) => this.#send(shared, { type: "write", command }),
      settle: (result) => {
        this.#count(slots, -1);
        if (id !== undefined) this.#beginNext(id);
        this.#unpark();
        this.#settle(turn, result);
      },
    });
    this.#count(slots, 1);
    const waiting = id === undefined ? undefined : this.#waitingById?.get(id);
    if (waiting !== undefined) return void waiting.push(shared);
    if (id !== undefined) (this.#waitingById ??= new Map()).set(id, []);
    shared.begin(first);
  }

  #count(slots: readonly number[], change: 1 | -1): void {
    this.#decisions.sharedCount += change;
    for (const slot of slots) {
      const count = (this.#busySlots.get(slot) ?? 0) + change;
      if (count === 0) this.#busySlots.delete(slot);
      else this.#busySlots.set(slot, count);
    }
  }

  #beginNext(id: string): void {
    const next = this.#waitingById?.get(id)?.shift();
    if (next === undefined) this.#waitingById?.delete(id);
    // Later, or a series of decisions that fail at once would exhaust the stack.
    else void Promise.resolve().then(() => next.begin(undefined));
  }

  #mustWait(request: OrderedRequest): boolean {
    if (this.#busySlots.size === 0) return false;
    if (request.type === "write" && isDecision(request.command)) {
      if (this.#decisions.sharedNameOf(request.command) !== undefined) return false;
    }
    const command = commandOf(request);
    const { slots, isWhole } = reachOf(this.#decisions.map, command);
    return isWhole || slots.some((slot) => this.#busySlots.has(slot)) || operationsOf(command).some(isHoldCommand);
  }

  #park(turn: Turn, request: OrderedRequest): void {
    try {
      const { copy, release } = this.#decisions.parked.hold<Request>(commandOf(request));
      const isRead = request.type === "read" || request.type === "readInOrder";
      const own = isRead
        ? { ...request, operation: copy as ReadOperation }
        : ({ type: "write", command: copy } as const);
      this.#parked.push({ turn, request: own, release });
    } catch (error) {
      this.#settle(turn, new InternalError(error, "definite"));
    }
  }

  #unpark(): void {
    if (this.#isUnparking) return;
    this.#isUnparking = true;
    for (let next = this.#parked[0]; next !== undefined && !this.#mustWait(next.request); next = this.#parked[0]) {
      this.#parked.shift();
      next.release();
      this.#start(next.turn, next.request);
    }
    this.#isUnparking = false;
  }

  // Caller

  deliverInteger(tag: number, value: Int64): void {
    this.#answer(this.#take(tag) as Turn, value);
  }

  deliver(tag: number, outcome: OutcomeValue): void {
    const receiver = this.#take(tag);
    if (receiver instanceof SharedDecision) return receiver.resume(outcome);
    const { decision } = receiver;
    if (decision === undefined || !needsShared(outcome)) this.#answer(receiver, outcome);
    else this.#share(receiver, decision, sharedNameOf(decision.key), outcome);
  }

  fail(tag: number, error: QuipuError): void {
    const receiver = this.#take(tag);
    if (receiver instanceof SharedDecision) receiver.resume(error);
    else this.#answer(receiver, error);
  }

  /** Local replies need no handler. */
  localReply(): void {}

  flush(): void {
    if (!this.#owesFlush) return;
    this.#owesFlush = false;
    this.#caller.flush();
  }

  #take(tag: number): Turn | SharedDecision {
    const receiver = this.#sent.get(tag) as Turn | SharedDecision;
    this.#sent.delete(tag);
    return receiver;
  }

  /** Takes an answer after which no handler flushes. */
  #settle(turn: Turn, answer: Answer): void {
    this.#answer(turn, answer);
    if (this.#first === undefined) this.flush();
    else if (this.#owesFlush) this.#decisions.flushInTurn(this);
  }

  /** Delivers replies up to the first request without an answer. The caller may submit more requests meanwhile. */
  #answer(turn: Turn, given: Answer): void {
    // A refusal leaves no trace that would stop the leader's copy.
    const answer = turn.isInDoubt && !isAllowed(given as Result) ? unansweredLeader() : given;
    turn.answer = answer;
    if (turn.decision !== undefined && (answer as OutcomeValue).type === "array")
      this.#decisions.onDecision?.(turn.decision, answer as OutcomeValue);
    const caller = this.#caller;
    for (let first = this.#first; first?.answer !== undefined; first = this.#first) {
      const { tag, answer: reply } = first;
      this.#first = first.next;
      if (first.next === undefined) this.#last = undefined;
      this.#owesFlush = true;
      if (typeof reply === "number" || typeof reply === "bigint") caller.deliverInteger(tag, reply);
      else if (reply === localReply) caller.localReply(tag);
      else if (reply instanceof QuipuError) caller.fail(tag, reply);
      else caller.deliver(tag, reply);
    }
  }
}

function idTextOf({ database, key }: Decision, id: Uint8Array): string {
  return keyText(database, key) + keyText(0, id);
}

function isAllowed(result: Result): boolean {
  return !(result instanceof QuipuError) && result.type === "array" && verdictOf(result) === "ALLOWED";
}

function unansweredLeader(): QuipuError {
  return new QuipuError("INDOUBT", "the shard's leader did not answer; the decision may have been made");
}

function tooManyShared(): QuipuError {
  return new QuipuError("OVERLOADED", "too many decisions under shared limits are in progress; nothing was changed");
}
