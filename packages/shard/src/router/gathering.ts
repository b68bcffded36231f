/** Combines the answers of several shards into one reply. */
import { type Int64, InternalError, invariant, type Lsn, QuipuError } from "@quipu/core";
import type { SlotSet } from "@quipu/routing";
import { defaultLimits, outcomeBytes, type OutcomeValue } from "@quipu/state";
import { type Caller, type HandlerRequest, SentBack } from "../requests/caller.ts";

export interface ShardAnswer {
  readonly shard: number;
  readonly outcome: OutcomeValue | QuipuError;
}

interface ShardRequest<Request> {
  readonly shard: number;
  readonly request: Request;
}

export class Gathering<Request> {
  readonly #requests: readonly ShardRequest<Request>[];
  readonly #outcomes: (OutcomeValue | QuipuError | undefined)[];
  readonly #finish: (answers: readonly ShardAnswer[]) => void;
  readonly #flush: () => void;
  readonly #askAgain: AskAgain | undefined;
  #missing: number;

  /** Calls `finish` once, when all shards have answered, with the answers in the order of `requests`. */
  constructor(
    requests: readonly ShardRequest<Request>[],
    finish: (answers: readonly ShardAnswer[]) => void,
    flush: () => void,
    askAgain?: AskAgain,
  ) {
    this.#askAgain = askAgain;
    this.#requests = requests;
    this.#outcomes = requests.map(() => undefined);
    this.#missing = requests.length;
    this.#finish = finish;
    this.#flush = flush;
  }

  /** Calls `submit` for each request, with a caller that takes the shard's answer for `user`. */
  ask(user: string | undefined, submit: (shard: number, from: Caller, request: Request) => void): void {
    this.#requests.forEach(({ shard, request }, index) => submit(shard, new ShardCaller(this, index, user), request));
  }

  answered(index: number, outcome: OutcomeValue | QuipuError): void {
    invariant(this.#outcomes[index] === undefined, `shard ${this.#requests[index]?.shard} has answered twice`);
    this.#outcomes[index] = outcome;
    this.#missing -= 1;
    if (this.#missing > 0) return;
    this.#finish(
      this.#outcomes.map((each, at) => ({
        shard: (this.#requests[at] as ShardRequest<Request>).shard,
        outcome: each as OutcomeValue | QuipuError,
      })),
    );
  }

  /** Called if the shard was split before it executed its part. */
  sentBack(index: number, request: HandlerRequest<Lsn>, slots: SlotSet): void {
    const answered = (outcome: OutcomeValue | QuipuError): void => {
      this.answered(index, outcome);
      this.flush();
    };
    if (this.#askAgain === undefined) answered(new SentBack());
    else this.#askAgain(request, slots, answered);
  }

  flush(): void {
    if (this.#missing === 0) this.#flush();
  }
}

/** Resends a part to the shards that now own `slots`, and combines their answers. */
export type AskAgain = (
  request: HandlerRequest<Lsn>,
  slots: SlotSet,
  answered: (outcome: OutcomeValue | QuipuError) => void,
) => void;

/** A caller that receives the answer of one shard. */
class ShardCaller implements Caller {
  readonly user: string | undefined;
  readonly #gathering: Pick<Gathering<unknown>, "answered" | "flush" | "sentBack">;
  readonly #index: number;

  constructor(
    gathering: Pick<Gathering<unknown>, "answered" | "flush" | "sentBack">,
    index: number,
    user: string | undefined,
  ) {
    this.user = user;
    this.#gathering = gathering;
    this.#index = index;
  }

  deliverInteger(_tag: number, value: Int64): void {
    this.#gathering.answered(this.#index, { type: "integer", value });
  }

  deliver(_tag: number, outcome: OutcomeValue): void {
    this.#gathering.answered(this.#index, outcome);
  }

  fail(_tag: number, error: QuipuError): void {
    this.#gathering.answered(this.#index, error);
  }

  localReply(): void {}

  flush(): void {
    this.#gathering.flush();
  }

  sentBack(request: HandlerRequest<Lsn>, slots: SlotSet): void {
    this.#gathering.sentBack(this.#index, request, slots);
  }
}

/**
 * Combines the outcomes, or returns the first error if a shard refused or failed. `changes`: the request changes data.
 * If one shard failed and others did their work, the error is INDOUBT, because the request was done in part.
 */
export function joinAnswers(
  answers: readonly ShardAnswer[],
  changes: boolean,
  combine: (outcomes: readonly OutcomeValue[]) => OutcomeValue,
): OutcomeValue | QuipuError {
  const outcomes: OutcomeValue[] = [];
  let failure: OutcomeValue | QuipuError | undefined;
  let isUnknown = false;
  for (const { outcome } of answers) {
    const hasFailed = outcome instanceof QuipuError;
    isUnknown ||= hasFailed ? outcome.outcome === "unknown" : outcome.type === "error" && outcome.code === "INDOUBT";
    if (hasFailed || outcome.type === "error") failure ??= outcome;
    else outcomes.push(outcome);
  }
  try {
    // Each shard has checked the size of its own reply only. The reply to a change is given up only if it is far too long.
    const bytes = outcomes.reduce((sum, outcome) => sum + outcomeBytes(outcome), 0);
    if (bytes > defaultLimits.readBytesMax * (changes ? 4 : 1)) failure ??= { type: "error", code: "VALUE_TOO_LARGE" };
    if (failure === undefined) return combine(outcomes);
  } catch (error) {
    return new InternalError(error, changes ? "unknown" : "definite");
  }
  if (!changes || (outcomes.length === 0 && !isUnknown)) return failure;
  if (outcomes.length === answers.length)
    return new QuipuError("INDOUBT", "the request was executed, but its reply is too long");
  const reason = failure instanceof QuipuError ? failure.message : failure.type === "error" ? failure.code : "";
  return new QuipuError(
    "INDOUBT",
    `${outcomes.length} of ${answers.length} shards executed the request, another did not: ${reason}`,
  );
}
