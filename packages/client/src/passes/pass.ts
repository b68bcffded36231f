/** A pass, as applications use it: the answer to an admission, and the handle of the work that it has admitted. */
/// <reference lib="esnext.disposable" preserve="true" />
import {
  type DecisionProblem,
  decisionHeaders,
  decisionProblem,
  decisionStatus,
  QuipuError,
  type Verdict,
} from "@quipu/core";
import type { Admission, Decision, LeasedLimit, LimitState, MeterAmounts, Pairs } from "./decision.ts";
import { checkedAmount, invalid, namesOf } from "./input.ts";
import type { Work } from "./job.ts";

const done: Promise<void> = Promise.resolve();

/**
 * The answer to {@link Plans.admit}. If it is allowed, count the work with {@link Pass.use}, and end it with
 * {@link Pass.finish} or `await using`. Until then the pass renews itself, reports its usage about every second, and
 * grows its estimates.
 */
export class Pass implements AsyncDisposable {
  readonly allowed: boolean;
  /** Why no decision came in time, or undefined if one did. With `ifUnavailable: "allow"`, the pass is allowed anyway. */
  readonly outage: QuipuError | undefined;
  readonly #admission: Admission;
  readonly #decision: Decision;
  /** Undefined if it is refused. */
  readonly #job: Work | undefined;
  #signal: AbortSignal | undefined = undefined;
  #ended: Promise<void> | undefined = undefined;
  /** Set while usage may follow the end of the pass: the job that takes it, unless that one is ending too. */
  #sequel: Work | undefined = undefined;

  /** Use {@link Plans.admit}. */
  constructor(admission: Admission, decision: Decision, job: Work | undefined, outage?: QuipuError) {
    this.allowed = job !== undefined;
    this.outage = outage;
    this.#admission = admission;
    this.#decision = decision;
    this.#job = job;
  }

  get customer(): string {
    return this.#admission.customer;
  }

  /** With the customer, it lets another process finish the pass: see {@link Pass.detach}. */
  get id(): string {
    return (this.#job?.admission ?? this.#admission).id;
  }

  get verdict(): Verdict {
    return this.#decision.verdict;
  }

  /** Null after an {@link Pass.outage}. */
  get plan(): string | null {
    return this.#decision.plan;
  }

  /** The time after which a retry can succeed. Null unless the verdict is WAIT. */
  get retryAfterMs(): number | null {
    return this.#decision.retryAfterMs;
  }

  /** The limits as of the admission. It includes shared and unenforced ones, so do not send it to end users. */
  get limits(): readonly LimitState[] {
    return this.#decision.limits;
  }

  /** The HTTP status for your own caller: 200, 429, 402 (it has to pay) or 503 (no decision came in time). */
  get status(): 200 | 402 | 429 | 503 {
    return decisionStatus(this.verdict);
  }

  /** `RateLimit`, `RateLimit-Policy` and, for a refusal that may pass, `Retry-After`. */
  get headers(): Record<string, string> {
    return decisionHeaders(this.#decision);
  }

  /** The body of a refusal, whose media type is `application/problem+json`. Undefined if the request is allowed. */
  get problem(): DecisionProblem | undefined {
    return decisionProblem(this.#decision);
  }

  /**
   * Aborts when the work should stop: it has used all that its quotas and credit allow (the reason has the code
   * OUT_OF_BOUNDS), no more usage can be booked, or middleware has lost the caller. Rates and outages never abort it.
   */
  get signal(): AbortSignal {
    if (this.#signal !== undefined) return this.#signal;
    const controller = new AbortController();
    const job = this.#job;
    if (job === undefined) controller.abort(new QuipuError("OUT_OF_BOUNDS", `the pass was refused: ${this.verdict}`));
    else if (job.stopReason !== undefined) controller.abort(job.stopReason);
    else job.onStop = (reason) => controller.abort(reason);
    return (this.#signal = controller.signal);
  }

  /** Returns the response to a refused request, with all headers and a problem document. If allowed, it has no body. */
  response(): Response {
    const { status, headers, problem } = this;
    if (problem === undefined) return new Response(null, { status, headers });
    headers["Content-Type"] = "application/problem+json";
    return new Response(JSON.stringify(problem), { status, headers });
  }

  /**
   * Adds to the usage of the pass. It does not wait for the server. `use({})` only shows that the work goes on.
   * @throws QuipuError INVALID_ARGUMENT (a bad name or amount; the other amounts count), HOLD_ENDED (after `finish`)
   */
  use(amounts: MeterAmounts): void {
    if (this.#sequel?.isEnding === true) this.#sequel = this.#sequel.sequel();
    const job = this.#sequel ?? this.#job;
    if (job === undefined) throw invalid(`the pass was refused (${this.verdict}): check pass.allowed before the work`);
    if (job.isEnding) throw new QuipuError("HOLD_ENDED", "the pass is finished, so this usage is not booked");
    let failure: unknown;
    for (const name of namesOf(amounts, "use")) {
      try {
        job.use(name, checkedAmount(amounts[name], "use", name));
      } catch (error) {
        failure ??= error;
      }
    }
    job.touch();
    if (failure !== undefined) throw failure as QuipuError;
  }

  /**
   * Books the usage, and gives back the slot and the rest of the estimates. Calling it again, or on a refused pass, is
   * harmless. It waits through a failover, and the client goes on trying even if it rejects after six minutes. With
   * `ifUnavailable: "allow"`, it waits only about as long as the admission would.
   * @throws QuipuError INVALID_ARGUMENT (the plans lack a meter that was used; the others are booked), HOLD_ENDED
   * (another process has finished the pass with less usage), CONNECTION_LOST
   */
  finish(): Promise<void> {
    return (this.#ended ??= this.#end("FINISH"));
  }

  /**
   * Reports the usage so far and leaves the pass to another process, which ends it with {@link Plans.finish}. It keeps
   * its slot and estimates for the `forMs` of its admission, and can be finished for a day after that.
   */
  detach(): Promise<void> {
    return (this.#ended ??= this.#end("LEAVE"));
  }

  #end(ending: "FINISH" | "LEAVE"): Promise<void> {
    this.#sequel = undefined;
    return this.#job?.end(ending) ?? done;
  }

  /** @internal A handler cannot know when middleware or a closing client ends its pass, so its later usage is booked too. */
  allowLateUsage(): void {
    this.#sequel = this.#job;
  }

  /** @internal Finishes the pass for middleware, unless the handler has ended it. */
  endWithResponse(isComplete: boolean): void {
    const job = this.#job;
    if (job === undefined || this.#ended !== undefined) return;
    // First, so that a listener can still count the usage so far.
    if (!isComplete) job.stop(new QuipuError("CANCELED", "the response was cut off"));
    if (job.isEnding) return;
    this.#ended = done;
    job.endUnheard("FINISH");
  }

  /** @internal The limits of a lease. Undefined after an outage. */
  get leasedLimits(): readonly LeasedLimit[] | undefined {
    return this.#decision.leasedLimits;
  }

  /** @internal Finishes a lease. One without usage is canceled, so that it starts no window. */
  finishWith(totals: Pairs): void {
    const job = this.#job as Work;
    for (let at = 0; at < totals.length; at += 2) job.use(totals[at] as string, totals[at + 1] as number);
    job.endUnheard(totals.some((each) => typeof each === "number" && each > 0) ? "FINISH" : "CANCEL");
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.finish();
  }

  /** Has the decision, with amounts as decimal strings. */
  toJSON(): object {
    const { allowed, customer, id, verdict, plan, retryAfterMs, limits } = this;
    return { allowed, customer, id, verdict, plan, retryAfterMs, limits };
  }
}
