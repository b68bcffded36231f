/**
 * Sends the steps of one decision under shared limits (`shared-steps.ts` in the package `state`). Only the step on the
 * customer's shard decides, so only its fate matters to the client:
 *
 *   the ticket is lost     nothing was decided: a definite error
 *   the decision is lost   its own error, which may be unknown
 *   the follow is lost     the decision stands
 *
 * `HoldParts` finds the ticket or the part that a lost step leaves behind.
 */
import { InternalError, QuipuError } from "@quipu/core";
import {
  decideShared,
  isDecision,
  type Operation,
  type OutcomeValue,
  type SharedSteps,
  type SharingNode,
} from "@quipu/state";
import type { Caller } from "../requests/caller.ts";
import { defaultCoordinatorLimits } from "../transactions/limits.ts";
import type { Decision, Decisions } from "./decisions.ts";

export type Result = OutcomeValue | QuipuError;

export interface SharedDecisionOptions {
  readonly customerSlot: number;
  readonly sharedSlot: number;
  readonly user: string | undefined;
  /** Sends a step to the customer's shard, after the caller's earlier commands. Its result goes to `resume`. */
  readonly sendOwn: (step: Decision) => void;
  readonly settle: (result: Result) => void;
}

/** As long as an attempt of a transaction: if its node dies, a ticket keeps its amounts from others for this time. */
const ticketMs = defaultCoordinatorLimits.attemptMs;

export class SharedDecision implements Caller, SharingNode {
  readonly user: string | undefined;
  readonly #decision: Decision;
  readonly #decisions: Decisions;
  readonly #options: SharedDecisionOptions;
  #steps: SharedSteps<OutcomeValue> | undefined;
  /** The step in flight. */
  #step: Operation | undefined;
  /** The definite failure of the step on the customer's shard, which the client gets once the ticket is given back. */
  #failure: QuipuError | undefined;

  constructor(decision: Decision, decisions: Decisions, options: SharedDecisionOptions) {
    this.#decision = decision;
    this.#decisions = decisions;
    this.#options = options;
    this.user = options.user;
  }

  /** `first` is the outcome on the customer's shard, if the decision has been there already. */
  begin(first: OutcomeValue | undefined): void {
    this.#steps = decideShared(this.#decision, this, first);
    this.#advance({ type: "nil" });
  }

  /** Takes the result of the step in flight. */
  resume(result: Result): void {
    const step = this.#step as Operation;
    const { settle } = this.#options;
    const isUnknown =
      result instanceof QuipuError
        ? result.outcome === "unknown"
        : result.type === "error" && result.code === "INDOUBT";
    if (isUnknown && step.type === "takeTicket") return settle(unansweredTicket());
    if (isUnknown && isDecision(step)) return settle(result);
    if (!(result instanceof QuipuError)) return this.#advance(result);
    if (step.type !== "followPass") this.#failure = result;
    this.#advance({ type: "error", code: result.code });
  }

  /** It never throws, because a replica calls it in the middle of a record. */
  #advance(outcome: OutcomeValue): void {
    let next: IteratorResult<Operation, OutcomeValue>;
    try {
      next = (this.#steps as SharedSteps<OutcomeValue>).next(outcome);
    } catch (error) {
      return this.#options.settle(new InternalError(error, "unknown"));
    }
    if (next.done === true) return this.#options.settle(this.#failure ?? next.value);
    this.#step = next.value;
    if (isDecision(next.value)) this.#options.sendOwn(next.value);
    else this.#sendShared();
  }

  #sendShared(): void {
    const request = { type: "write", command: this.#step as Operation } as const;
    this.#decisions.handlerOf(this.#options.sharedSlot).submit(this, 0, request);
  }

  // SharingNode

  uniqueId(): Uint8Array {
    return this.#decisions.uniqueId();
  }

  untilMs(): number {
    return this.#decisions.handlerOf(this.#options.customerSlot).stampNowMs() + ticketMs;
  }

  // Caller, for the steps on the shared slot

  deliverInteger(): void {}

  deliver(_tag: number, outcome: OutcomeValue): void {
    this.resume(outcome);
  }

  fail(_tag: number, error: QuipuError): void {
    this.resume(error);
  }

  localReply(): void {}

  flush(): void {}

  returned(): void {
    this.#sendShared();
  }
}

function unansweredTicket(): QuipuError {
  return new QuipuError("OVERLOADED", "the shard of the shared limits did not answer; nothing was changed, retry");
}
