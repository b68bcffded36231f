/**
 * One command over several shards: makes attempts until one succeeds or is refused, and gives exactly one answer, in
 * time.
 */
import { type ErrorCode, InternalError, invariant, QuipuError } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import {
  type CommitProtocol,
  exhaustedOfSender,
  isCheckedByKind,
  isWholeOrNothing,
  keysForStep,
  type Operation,
  operationsOf,
  type Moment,
  type OutcomeValue,
  refusedAt,
  replyOf,
  type StepAnswer,
  type TransactionCommand,
  type TransactionId,
  type TransactionOnce,
  version2Level,
} from "@quipu/state";
import { hasAssumptions, revise, type Revision, wrongAssumption } from "./assumptions.ts";
import { type Amendment, Attempt, type AttemptResult, type AttemptFailure, type Votes } from "./attempt.ts";
import { type Branch, branchesOf, inEscrow } from "./branches.ts";
import { completeAbandoned, type AbandonedOptions } from "./recovery.ts";
import { slotsOf } from "./command-shares.ts";
import { type Assumption, Copier, flatten, type FlatTransaction, nothingAssumed } from "./flat-transaction.ts";
import { askHold, isHoldCommand, lastingHold, readsHoldsFirst } from "./hold-shares.ts";
import type { CoordinatorLimits } from "./limits.ts";
import { hasChanges, type ScriptPass, type SharedScripts } from "./script-shares.ts";
import type { Steps } from "./steps.ts";
import { threePhase, twoPhase } from "./commit-protocols.ts";
import type { Tidying } from "./tidying.ts";

export interface RequestOptions extends Pick<AbandonedOptions, "steps" | "clock" | "random"> {
  readonly tidying: Tidying;
  readonly scripts: SharedScripts;
  readonly limits: CoordinatorLimits;
  readonly protocol: CommitProtocol;
  readonly once: TransactionOnce | null;
  /** The command to run. The request makes its own copy. */
  readonly command: Operation | TransactionCommand;
  readonly user: string | undefined;
  readonly nextId: (primarySlot: number) => TransactionId;
  readonly settle: (result: OutcomeValue | QuipuError) => void;
}

const changed: OutcomeValue = { type: "nil" };
const notReplayed: OutcomeValue = { type: "integer", value: 0 };

/**
 * Converts the error of an attempt into a result. An attempt throws before it has decided anything, if the command is
 * impossible on the present shards.
 */
function failedBy(error: unknown): AttemptFailure {
  if (error instanceof QuipuError) return { type: "failed", error };
  throw error;
}

export class Request {
  readonly #options: RequestOptions;
  readonly #command: Operation | TransactionCommand;
  /** Monotonic time by which the caller gets an answer. */
  readonly untilMs: number;
  /** Approximate size of keys and values. */
  readonly bytes: number;
  /** The flat transaction of the present attempt. */
  #flat: FlatTransaction;
  /** The new assumptions, by command. Set if they have changed since `#flat` was made. */
  #revised: readonly Assumption[] | undefined;
  /** True if all shards vote, also on operations after one that fails, and the coordinator finds the refusal. */
  #isJoint = false;
  /** True once a shard may have refused to put the holds in escrow. */
  #isExclusive = false;
  readonly #hasScripts: boolean;
  /** Each amendment corrects at least one command. If there are more, the attempt gives its keys to others. */
  #amendmentsLeft = 0;
  #startedAtMs = 0;
  /**
   * The time allowed for an attempt. It grows if shards are slow, because another attempt of the same length would fail
   * too.
   */
  #attemptMs: number;
  #attempt: Attempt | undefined;
  #isAnswered = false;
  #hadConflict = false;
  /** True if another transaction has the same idempotency key, and is committed or may be. */
  #isPending = false;

  /** Throws INVALID_ARGUMENT for a command that is not possible over several shards. */
  constructor(options: RequestOptions) {
    this.#options = options;
    const { command, clock, limits } = options;
    this.#attemptMs = limits.attemptMs;
    this.untilMs = clock.monotonicMs() + limits.requestMs;
    const copier = new Copier(limits.bytesMax);
    this.#command = copier.copy(command);
    this.bytes = copier.bytes;
    this.#flat = flatten(this.#command, limits);
    this.#hasScripts = this.#flat.replies.some(({ type }) => type === "script");
  }

  /** Resolves when no step is in progress any more. The answer may come earlier. Never rejects. */
  async run(): Promise<void> {
    try {
      await this.#run();
    } catch (error) {
      // As if this coordinator had died: recovery ends what the shards have prepared.
      this.#answer(new InternalError(error, this.#attempt === undefined ? "definite" : "unknown"));
    }
  }

  async #run(): Promise<void> {
    const { steps, limits, random } = this.#options;
    let pauseMs = limits.pauseMs;
    let lessons = 2 * this.#flat.commands.length;
    while (!this.#isAnswered) {
      const result = await this.#try().catch(failedBy);
      if (await this.#isOver(result)) return;
      // Retry at once while commands may still correct their assumptions. After that many retries, other clients must
      // be changing the keys.
      if (result.type === "again" && result.because === "assumption" && lessons-- > 0) continue;
      await steps.pause(pauseMs + random.below(pauseMs + 1));
      pauseMs = Math.min(pauseMs * 2, limits.pauseMsMax);
    }
  }

  /**
   * Fails with `error`, unless an earlier request with the same idempotency key was executed. Resolves to false if a
   * new attempt is needed.
   */
  async #failUnlessDone(error: QuipuError): Promise<boolean> {
    const { once, steps, nextId } = this.#options;
    const known =
      once !== null && isImpossible(error)
        ? await earlierReplyOr(steps, once, nextId(keySlot(once.first.key)), error, this.untilMs)
        : error;
    if (!(known instanceof QuipuError)) return await this.#isRefused(known);
    this.#answer(known);
    return true;
  }

  /** Fails the request because its time is up: with INDOUBT if it may be committed, otherwise with a definite error. */
  giveUp(): void {
    const { requestMs } = this.#options.limits;
    if (this.#attempt?.isDeciding === true || this.#isPending) {
      this.#fail(
        "INDOUBT",
        `the shards did not respond within ${requestMs} ms, so the transaction may have been committed`,
      );
      return;
    }
    if (this.#attempt !== undefined) this.#attempt.isGivenUp = true;
    if (this.#hadConflict)
      this.#fail("ABORTED", `other transactions reserved the same keys for ${requestMs} ms; nothing was changed`);
    else this.#fail(this.#unanswered, `a shard did not respond within ${requestMs} ms; nothing was changed`);
  }

  get #isAtLimit(): boolean {
    return exhaustedOfSender(this.#options.user ?? null) !== 0;
  }

  /** The error code for a shard that does not answer. */
  get #unanswered(): "NOQUORUM" | "OVERLOADED" {
    const slots = this.#attempt?.options.branches.map(({ slot }) => slot) ?? [this.#flat.primarySlot];
    return this.#options.steps.isLeaderless(slots) ? "NOQUORUM" : "OVERLOADED";
  }

  async #try(): Promise<AttemptResult> {
    const { limits, steps, tidying, clock, random, nextId } = this.#options;
    if (readsHoldsFirst(this.#command)) {
      this.#revised = await this.#readHolds();
      if (this.#revised === undefined || this.#isAnswered) return { type: "again", because: "loss" };
    }
    const flat = this.#flattenAgain(false);
    const isJoint = (this.#isJoint ||= hasAssumptions(flat));
    // With two phases, the primary shard would show its outcomes only when it decides.
    const protocol = isJoint ? "three" : this.#options.protocol;
    const branches = branchesOf(isJoint ? { ...flat, atomicity: "each" } : flat, steps.map).map((branch) =>
      this.#isExclusive || steps.featureLevel([branch.slot]) < version2Level ? branch : inEscrow(branch),
    );
    const beganMs = clock.monotonicMs();
    const attemptMs = this.#attemptMs;
    const nowMs = steps.stampNowMs(branches.map(({ slot }) => slot));
    if (this.#startedAtMs === 0) this.#startedAtMs = nowMs;
    this.#attempt = new Attempt({
      steps,
      tidying,
      transaction: nextId(branches[0]?.slot ?? 0),
      protocol,
      branches,
      operationCount: flat.operations.length,
      startedAtMs: this.#startedAtMs,
      deadlineMs: nowMs + attemptMs,
      untilMs: this.untilMs,
      once: this.#onceOfWork(),
      user: this.#options.user,
      review: isJoint ? (outcomes) => this.#review(outcomes).catch(failedBy) : undefined,
    });
    this.#amendmentsLeft = 2 * flat.commands.length + 2;
    const result =
      protocol === "two"
        ? await twoPhase(this.#attempt)
        : await threePhase(this.#attempt, { random, nowMs: () => clock.monotonicMs() });
    // Reads have no decision. They belong to one moment only if no participant's clock had reached the deadline.
    const isLate = clock.monotonicMs() - beganMs > attemptMs - limits.clocksDifferMs;
    const hasOnlyRead = result.type === "unchanged" || (result.type === "done" && this.#attempt.isReadOnly);
    return hasOnlyRead && isLate ? { type: "again", because: "late" } : result;
  }

  /**
   * Reads the heads of the holds, and returns the assumption of each command; undefined if a shard does not answer. The
   * first attempt saves a round by using the local replicas, if they know the holds. If a split has divided a hold
   * since, or it has expired, its shard refuses that attempt.
   */
  async #readHolds(): Promise<readonly Assumption[] | undefined> {
    const { steps } = this.#options;
    const operations = operationsOf(this.#command);
    const heads = new Map<Operation, OutcomeValue | undefined>();
    const unknown = operations.filter(isHoldCommand).filter((command) => {
      const handler = steps.handlerOf(keySlot(command.key));
      const head = this.#attempt === undefined ? handler.machine?.read(askHold(command)) : undefined;
      heads.set(command, head);
      return lastingHold(head, handler.stampNowMs()) === undefined;
    });
    const asked = unknown.length === 0 ? [] : await steps.askEach(unknown.map(askHold));
    if (asked.some((head) => head === undefined || head.type === "error")) return undefined;
    unknown.forEach((command, at) => heads.set(command, asked[at]));
    return operations.map((operation) => {
      const head = heads.get(operation);
      return head === undefined ? nothingAssumed : { probed: [head], withheld: [] };
    });
  }

  /** Builds the operations for the next vote, from the findings of the last one and the present shards. */
  #flattenAgain(isSameAttempt: boolean): FlatTransaction {
    const { limits, steps } = this.#options;
    const [revised, { commands }] = [this.#revised, this.#flat];
    if (revised === undefined && commands.every(({ assumption }) => assumption === nothingAssumed)) return this.#flat;
    this.#revised = undefined;
    return (this.#flat = flatten(this.#command, limits, (index) => {
      const { operation, assumption } = commands[index] as FlatTransaction["commands"][number];
      const shards = new Set(slotsOf(operation).map((slot) => steps.shardOf(slot)));
      const { probed, withheld, run } = revised?.[index] ?? assumption;
      // In another attempt a script runs again, because it may have read the time.
      return { probed, withheld, isOnOneShard: shards.size === 1, run: isSameAttempt ? run : undefined };
    }));
  }

  /** Compares the votes with the assumptions, and runs scripts on the images that they have brought. */
  async #review(outcomes: Votes): Promise<AttemptFailure | Amendment | undefined> {
    const { scripts, once, steps } = this.#options;
    const attempt = this.#attempt as Attempt;
    const now = (): Moment => ({
      logTimeMs: attempt.logTimeMs,
      featureLevel: steps.featureLevel(attempt.participants),
    });
    const reviseWith = (pass?: ScriptPass): Revision => revise(this.#flat, outcomes, this.#isAtLimit, now, pass);
    const { assumptions, attemptFailure } = this.#hasScripts
      ? await scripts.withPass(now, once !== null, reviseWith)
      : reviseWith();
    this.#revised = assumptions;
    if (attemptFailure !== wrongAssumption) return attemptFailure;
    const run = this.#command.type === "transaction" ? undefined : assumptions[0]?.run;
    // An idempotency key needs the commit, to store the reply.
    if (once === null && run !== undefined && !hasChanges(run)) return { type: "unchanged", reply: run.reply };
    // If the time runs out after several amendments, no shard is to blame.
    this.#hadConflict ||= this.#amendmentsLeft < 2 * assumptions.length;
    if (this.#amendmentsLeft-- === 0) return attemptFailure;
    const flat = this.#flattenAgain(true);
    const branches = branchesOf({ ...flat, atomicity: "each" }, steps.map);
    return { type: "amend", branches, operationCount: flat.operations.length, once: this.#onceOfWork() };
  }

  /**
   * Returns the idempotency key for the present work: with its reply plan, and the counters of the holds that it settles
   * in full.
   */
  #onceOfWork(): TransactionOnce | null {
    const [{ once }, { plan, operations }] = [this.#options, this.#flat];
    if (once?.keys === undefined) return once && { ...once, plan };
    const held = operations.flatMap((each) =>
      each.type === "settle" && each.amounts === null
        ? each.counters.map((key) => ({ database: each.database, key }))
        : [],
    );
    return { ...once, plan, keys: held.length === 0 ? once.keys : keysForStep({ ...once.keys, held }) };
  }

  /** Handles the result of an attempt. Resolves to false if a new attempt is needed. */
  async #isOver(result: AttemptResult): Promise<boolean> {
    switch (result.type) {
      case "done": {
        const [found, planned] = [result.outcomes.length, this.#flat.operations.length];
        invariant(found === planned, `X2: ${found} outcomes for a reply plan of ${planned}`);
        const { reply, description } = replyOf(
          this.#flat.plan,
          result.outcomes,
          this.#options.once?.describes === true,
        );
        this.#answer(description === undefined ? reply : { type: "array", items: [reply, description, notReplayed] });
        return true;
      }
      case "doubt":
        this.#answer(result.error);
        return true;
      case "failed":
        return await this.#failUnlessDone(result.error);
      default:
        return await this.#isRefused(result);
    }
  }

  async #isRefused(attemptFailure: AttemptFailure): Promise<boolean> {
    switch (attemptFailure.type) {
      case "replied":
      case "unchanged":
        this.#answer(attemptFailure.reply);
        return true;
      case "changed":
        return await this.#refuse(changed);
      case "refused": {
        // Since the coordinator read the hold, it was created or has expired, or a transaction has reserved its counters.
        if (attemptFailure.code === "ABORTED") {
          this.#isExclusive = true;
          return false;
        }
        if (!this.#isJoint && this.#mayHideOther(attemptFailure)) {
          this.#isJoint = true;
          return false;
        }
        return await this.#refuse(this.#refusalOf(attemptFailure));
      }
      case "pending":
        await this.#carryOn(attemptFailure);
        return false;
      case "again":
        this.#hadConflict ||= attemptFailure.because === "conflict" || attemptFailure.because === "assumption";
        if (attemptFailure.because === "late")
          this.#attemptMs = Math.min(this.#attemptMs * 2, this.#options.limits.attemptMsMax);
        return false;
      default:
        return true;
    }
  }

  #refusalOf({ index, code, detail }: Extract<AttemptFailure, { readonly type: "refused" }>): OutcomeValue {
    const { unmet, plan, atomicity } = this.#flat;
    const failure: OutcomeValue = detail === undefined ? { type: "error", code } : { type: "error", code, detail };
    if (index < 0) return code === "PRECONDITION_FAILED" ? (unmet ?? failure) : failure;
    return plan.isArray && atomicity === "all" ? refusedAt(failure, this.#commandAt(index)) : failure;
  }

  /** Returns the index of the client's command to which the operation at this index belongs. */
  #commandAt(index: number): number {
    return this.#flat.replies.findIndex((plan) => index < plan.index + plan.count);
  }

  /**
   * True if the refusal may hide another one. A shard stops at its first error, but a single machine might have found
   * another error of the same command first.
   */
  #mayHideOther({ index, code }: Extract<AttemptFailure, { readonly type: "refused" }>): boolean {
    const at = this.#commandAt(index);
    const plan = this.#flat.replies[at];
    if (plan === undefined || index < 0 || code === "WRONG_TYPE") return false;
    if (code === "OVERLOADED") return this.#isAtLimit && isWholeOrNothing(plan);
    return isCheckedByKind(plan) && isWholeOrNothing(plan) && this.#flat.commands[at]?.operation.type !== "release";
  }

  /**
   * Answers with a refusal, and stores it under the idempotency key too. If a reply is stored already, that one counts.
   */
  async #refuse(reply: OutcomeValue): Promise<boolean> {
    const { steps } = this.#options;
    const once = this.#onceOfWork();
    const attempt = this.#attempt;
    // OVERLOADED is never stored.
    const isForLater = reply.type === "error" && reply.code === "OVERLOADED";
    if (once === null || attempt === undefined || isForLater) {
      this.#answer(reply);
      return true;
    }
    const { transaction, branches } = attempt.options;
    // The step must not overtake the abort, or it would find its own transaction pending.
    const result = await attempt.inTurn(branches[0] as Branch, () =>
      steps.insist(transaction.primarySlot, { type: "refuse", transaction, once, reply }, this.untilMs),
    );
    if (result.type === "replied" || result.type === "pending") return await this.#isRefused(result);
    this.#fail(
      this.#unanswered,
      "the transaction was rejected, but the reply could not be stored under its idempotency key; retry",
    );
    return true;
  }

  /**
   * Handles another transaction with the same idempotency key. The first call leaves its coordinator time to finish it;
   * later calls complete it.
   */
  async #carryOn(pending: Extract<AttemptFailure, { readonly type: "pending" }>): Promise<void> {
    if (this.#isPending)
      await completeAbandoned(pending, { ...this.#options, untilMs: this.untilMs, isPreparedHere: false });
    this.#isPending = true;
  }

  #answer(result: OutcomeValue | QuipuError): void {
    if (this.#isAnswered) return;
    this.#isAnswered = true;
    this.#options.settle(result);
  }

  #fail(code: "INDOUBT" | "ABORTED" | "NOQUORUM" | "OVERLOADED", message: string): void {
    this.#answer(new QuipuError(code, message));
  }
}

// Finds the original reply to a repeated command that can no longer be executed. It may have been executed while its
// keys were on one shard. A client that repeats it under its idempotency key must get that reply, and not an error that
// says that nothing was done.

const lastingCodes: ReadonlySet<ErrorCode> = new Set(["INVALID_ARGUMENT", "VALUE_TOO_LARGE"]);

/**
 * True if every repetition would get this error too. After other errors the client tries again, and finds its reply
 * then.
 */
export function isImpossible({ code }: QuipuError): boolean {
  return lastingCodes.has(code);
}

/**
 * Resolves to the reply or pending transaction that an earlier request left under the idempotency key; to `refusal` if
 * there was none; or to INDOUBT if its shard does not answer.
 */
export async function earlierReplyOr(
  steps: Steps,
  once: TransactionOnce,
  transaction: TransactionId,
  refusal: QuipuError,
  untilMs: number,
): Promise<Extract<StepAnswer, { readonly type: "replied" | "pending" }> | QuipuError> {
  // This step does not replace a reply that is stored already.
  const reply = { type: "error", code: refusal.code } as const;
  const result = await steps.insist(transaction.primarySlot, { type: "refuse", transaction, once, reply }, untilMs);
  if (result.type === "pending") return result;
  if (result.type !== "replied") return unknownReply(refusal);
  return result.reply.type === "error" && result.reply.code === refusal.code ? refusal : result;
}

export function unknownReply({ message }: QuipuError): QuipuError {
  return new QuipuError(
    "INDOUBT",
    `${message}; however, an earlier request with this idempotency key may have been applied, so retry`,
  );
}
