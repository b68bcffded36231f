/**
 * One attempt to run a transaction: the steps that both protocols share. It collects the votes, releases reservations
 * if the attempt fails, and tells all participants the decision. `commit-protocols.ts` has the
 * protocols.
 */
import { QuipuError } from "@quipu/core";
import {
  type CommitProtocol,
  defaultLimits,
  type FinishCommand,
  outcomeBytes,
  type OutcomeValue,
  type IndexedOutcome,
  type PrepareCommand,
  type StepAnswer,
  type TransactionId,
  type TransactionOnce,
} from "@quipu/state";
import type { Branch } from "./branches.ts";
import { isReturned, type StepResult, type Steps } from "./steps.ts";
import type { Tidying } from "./tidying.ts";

/** The reason why an attempt failed. No shard has changed anything, and none will. */
export type AttemptFailure =
  /**
   * Make a new attempt: an older transaction was in the way, the shards took too long, a step was lost, or an
   * assumption of the coordinator was wrong (see `revise`).
   */
  | { readonly type: "again"; readonly because: "conflict" | "late" | "loss" | "assumption" }
  | { readonly type: "changed" }
  /** There is nothing to commit: a script without an idempotency key has changed nothing. */
  | { readonly type: "unchanged"; readonly reply: OutcomeValue }
  | Extract<StepAnswer, { readonly type: "refused" }>
  | Extract<StepAnswer, { readonly type: "replied" | "pending" }>
  /** A shard accepts no commands at the moment. */
  | { readonly type: "failed"; readonly error: QuipuError };

export type AttemptResult =
  | AttemptFailure
  /** The outcomes of all operations, by index. */
  | { readonly type: "done"; readonly outcomes: readonly OutcomeValue[] }
  /** The transaction is committed, or may be, but its reply is not known. */
  | { readonly type: "doubt"; readonly error: QuipuError };

export type Votes = readonly (OutcomeValue | undefined)[];

/** Work that replaces the prepared work, because the votes have corrected an assumption. */
export interface Amendment {
  readonly type: "amend";
  readonly branches: readonly Branch[];
  readonly operationCount: number;
  readonly once: TransactionOnce | null;
}

export interface AttemptOptions {
  readonly steps: Steps;
  readonly tidying: Tidying;
  readonly transaction: TransactionId;
  readonly protocol: CommitProtocol;
  readonly branches: readonly Branch[];
  readonly operationCount: number;
  readonly startedAtMs: number;
  readonly deadlineMs: number;
  /** The monotonic time after which no step is repeated for the caller. */
  readonly untilMs: number;
  readonly once: TransactionOnce | null;
  /** The user who sent the command. The steps that contain its work carry the name to the logs. */
  readonly user: string | undefined;
  /**
   * Called when all participants have voted yes, with the outcomes by index. Outcomes of additions are still undefined.
   * Resolves to a reason to stop, to other work, or to undefined if the transaction may commit.
   */
  readonly review: ((outcomes: Votes) => Promise<AttemptFailure | Amendment | undefined>) | undefined;
}

/**
 * Each shard limits only its own outcomes, so the coordinator limits their sum. The margin is for the short outcomes that
 * a single shard gives beyond its limit.
 */
const voteBytesMax = defaultLimits.outcomeBytesMax + 1024 * 1024;

export class Attempt {
  readonly options: AttemptOptions;
  /** The shard map by which the branches were made. */
  readonly map: Steps["map"];
  /**
   * All slots in which something may be left to finish, those of the primary shard first. After a split, they may be on
   * more shards.
   */
  readonly participants: readonly number[];
  /** True if all branches only read. False if there is an idempotency key, because the reply has to be stored. */
  isReadOnly: boolean;
  #amendsAtMs: number | undefined;
  #once: TransactionOnce | null;
  #outcomes: (OutcomeValue | undefined)[];
  readonly #isLarge: boolean;
  /** The size of the outcomes in all votes so far. */
  #voteBytes = 0;
  /** Participants that may have reserved something. */
  #holders: Branch[] = [];
  /** True once the caller was told that nothing was changed, so that the transaction must not commit. */
  isGivenUp = false;
  /** True from the point at which only the shards know whether the transaction commits. */
  isDeciding = false;

  constructor(options: AttemptOptions) {
    this.options = options;
    this.#once = options.once;
    this.map = options.steps.map;
    // With two phases, the primary shard does its work when it decides, so there is nothing to finish in its other
    // slots.
    const [primary, ...others] = options.branches;
    const ofPrimary = (options.protocol === "two" ? primary?.slots.slice(0, 1) : primary?.slots) ?? [];
    this.participants = ofPrimary.concat(...others.map(({ slots }) => slots));
    this.isReadOnly = options.once === null && options.branches.every((branch) => branch.isReadOnly);
    this.#outcomes = new Array<undefined>(options.operationCount).fill(undefined);
    this.#isLarge = options.branches.reduce((sum, branch) => sum + keysOf(branch), 0) > options.steps.keysPerTurn;
  }

  /**
   * Calls `send` for a step that executes or finishes the work of a branch: at once, unless the transaction is large.
   */
  inTurn<Result>(branch: Branch, send: () => Promise<Result>): Promise<Result> {
    return this.#isLarge ? this.options.steps.inTurn(keysOf(branch), send) : send();
  }

  /**
   * Prepares the branches. Resolves to undefined if all have voted yes. Otherwise the attempt has failed, and its
   * reservations are released. `before` is a refusal that is already known.
   */
  async prepare(branches: readonly Branch[], before?: AttemptFailure): Promise<AttemptFailure | undefined> {
    const { review } = this.options;
    this.#holders.push(...branches);
    let failure = await this.#votesOf(branches, before, undefined);
    while (failure === undefined && review !== undefined && !this.isGivenUp) {
      const finding = await review(this.#outcomes);
      if (finding === undefined) break;
      failure = finding.type === "amend" ? await this.#amend(finding) : finding;
    }
    if (this.isGivenUp) failure ??= { type: "again", because: "loss" };
    if (failure !== undefined) this.abort();
    return failure;
  }

  async #amend({ branches, operationCount, once }: Amendment): Promise<AttemptFailure | undefined> {
    // Recovery and the majority of a decision depend on the participants.
    if (slotsText(branches) !== slotsText(this.#holders)) return { type: "again", because: "assumption" };
    this.#holders = [...branches];
    this.#outcomes = Array.from({ length: operationCount });
    this.#once = once;
    this.#voteBytes = 0;
    this.isReadOnly &&= branches.every((branch) => branch.isReadOnly);
    return await this.#votesOf(branches, undefined, this.logTimeMs);
  }

  #votesOf(
    branches: readonly Branch[],
    before: AttemptFailure | undefined,
    amendsAtMs: number | undefined,
  ): Promise<AttemptFailure | undefined> {
    return new Promise((resolve) => {
      let outstanding = branches.length;
      if (outstanding === 0) resolve(undefined);
      let worst = before;
      for (const branch of branches) {
        void this.#prepareOne(branch, amendsAtMs).then((vote) => {
          outstanding -= 1;
          if (vote !== undefined) worst = worst === undefined ? vote : toReport(worst, vote);
          if (outstanding === 0 || endsAtOnce(vote)) resolve(worst);
        });
      }
    });
  }

  async #prepareOne(branch: Branch, amendsAtMs: number | undefined): Promise<AttemptFailure | undefined> {
    const { steps, protocol, transaction, startedAtMs, deadlineMs, once, user } = this.options;
    const isPrimary = branch.slot === transaction.primarySlot;
    const prepare: PrepareCommand = {
      type: "prepare",
      transaction,
      startedAtMs,
      deadlineMs,
      work: branch.work,
      protocol,
      participants: this.participants,
      remembers: once !== null || protocol === "three",
      once: isPrimary ? this.#once : null,
    };
    const step = amendsAtMs === undefined ? prepare : ({ ...prepare, type: "amend", atMs: amendsAtMs } as const);
    const result = await this.inTurn(branch, () => steps.sendWork(branch.slots, step, user, this.map));
    if (result.type === "prepared") {
      for (const { outcome } of result.outcomes) this.#voteBytes += outcomeBytes(outcome);
      if (this.#voteBytes > voteBytesMax) return { type: "refused", index: -1, code: "VALUE_TOO_LARGE" };
      this.take(result.outcomes);
      return undefined;
    }
    // If it is unknown whether the shard received the prepare, the shard may still reserve something.
    if (amendsAtMs === undefined && (result.type !== "lost" || result.error.outcome === "definite"))
      this.#holders = this.#holders.filter((holder) => holder !== branch);
    // The shard counts only its own conditions.
    const index = result.type === "refused" ? branch.conditionIndexes[-1 - result.index] : undefined;
    return failureOf(result.type === "refused" && index !== undefined ? { ...result, index } : result);
  }

  /** The time at which scripts and amendments run. It is fixed at the first call, which must follow the first votes. */
  get logTimeMs(): number {
    return (this.#amendsAtMs ??= this.options.steps.logTimeMs(this.participants));
  }

  take(outcomes: readonly IndexedOutcome[]): void {
    for (const { index, outcome } of outcomes) this.#outcomes[index] = outcome;
  }

  /**
   * Aborts the prepared branches without waiting. A shard that does not get the abort asks for the decision after the
   * deadline.
   */
  abort(): void {
    for (const branch of this.#holders) void this.#finishBranch(branch, false, 0);
    this.#holders = [];
  }

  #finishBranch(branch: Branch, commit: boolean, decidedAtMs: number): Promise<readonly StepResult[]> {
    const { steps, transaction, deadlineMs, untilMs } = this.options;
    const step: FinishCommand = { type: "finish", transaction, commit, decidedAtMs, deadlineMs };
    return this.inTurn(branch, () => steps.insistAll(branch.slots, step, untilMs));
  }

  /**
   * Finishes a committed transaction. Resolves when all shards that change something have done so; the rest follows
   * later.
   */
  async finish(decidedAtMs: number): Promise<AttemptResult> {
    const { tidying, transaction, once, protocol } = this.options;
    const finishOne = async (branch: Branch): Promise<boolean> => {
      const results = await this.#finishBranch(branch, true, decidedAtMs);
      for (const result of results) if (result.type === "committed") this.take(result.outcomes);
      return results.every(({ type }) => type === "committed" || type === "unknown");
    };
    const all = this.#holders.map((branch) => ({ branch, finished: finishOne(branch) }));
    const written = await Promise.all(all.filter(({ branch }) => !branch.isReadOnly).map(({ finished }) => finished));
    // Listings do not wait for reservations, and must not miss an acknowledged key.
    const result = written.includes(false)
      ? this.doubt("the transaction is committed, but a shard has not applied it yet")
      : this.#result();
    void Promise.all(all.map(({ finished }) => finished)).then((finished) => {
      if (finished.includes(false)) return;
      const remembering = once === null && protocol === "two" ? [] : this.participants.slice(1);
      tidying.add({
        transaction,
        outcomes: once === null || result.type !== "done" ? null : result.outcomes,
        remembering,
      });
    });
    return result;
  }

  #result(): AttemptResult {
    const outcomes = this.#outcomes.filter((outcome) => outcome !== undefined);
    if (outcomes.length === this.#outcomes.length) return { type: "done", outcomes };
    return this.doubt("the transaction is committed, but a shard did not send its results in time");
  }

  doubt(why: string): AttemptResult {
    return { type: "doubt", error: new QuipuError("INDOUBT", why) };
  }

  /**
   * Ends a read-only transaction after all participants are prepared. All its keys are reserved at this moment, so the
   * reads belong to one point in time, and there is nothing to decide.
   */
  release(): AttemptResult {
    this.abort();
    return this.#result();
  }
}

/** Returns the approximate number of keys that the branch names. */
function keysOf({ work }: Branch): number {
  return work.operations.length + work.conditions.length + work.watches.length;
}

function slotsText(branches: readonly Branch[]): string {
  return branches.map(({ slots }) => Uint16Array.from(slots).sort().join()).join(" ");
}

/**
 * True if the vote ends the attempt at once. A refusal does not, because all votes are needed to choose among several
 * refusals.
 */
function endsAtOnce(vote: AttemptFailure | undefined): boolean {
  return vote !== undefined && vote.type !== "refused" && vote.type !== "changed";
}

/**
 * Returns the failure to report: a stored reply before a refusal, and a refusal before a conflict. Among two refusals,
 * the first in the order of the command wins.
 */
function toReport(left: AttemptFailure, right: AttemptFailure): AttemptFailure {
  const difference = weightOf(left) - weightOf(right);
  if (difference !== 0) return difference > 0 ? left : right;
  return left.type === "refused" && right.type === "refused" && right.index < left.index ? right : left;
}

function weightOf({ type }: AttemptFailure): number {
  return ["again", "failed", "refused", "changed", "pending", "replied"].indexOf(type);
}

/** Converts an answer other than "yes" into the reason why the attempt fails. */
export function failureOf(result: StepResult): AttemptFailure {
  switch (result.type) {
    case "changed":
    case "refused":
    case "replied":
    case "pending":
      return result;
    case "die":
      return { type: "again", because: "conflict" };
    case "failed":
      if (result.code === "ABORTED") return { type: "again", because: "conflict" };
      return { type: "refused", index: 0, code: result.code };
    case "lost":
      if (isReturned(result)) return { type: "again", because: "loss" };
      // The attempt never sends a lost prepare again; a new attempt has a new transaction id.
      if (result.error.outcome === "definite") return { type: "failed", error: result.error };
      return { type: "again", because: "loss" };
    default:
      // The deadline has passed, or another node has aborted the transaction.
      return { type: "again", because: "late" };
  }
}
