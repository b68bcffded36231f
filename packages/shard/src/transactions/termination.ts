/**
 * Decides three-phase transactions, for the first coordinator and for nodes that recover them. A decision is final once
 * a majority of the participants has pre-committed it under one attempt (E3PC, Keidar and Dolev 1995). A recovering
 * node first gets a majority to ignore lower attempts, and continues with the value of the highest attempt among them,
 * as in Paxos.
 */
import type { Random } from "@quipu/core";
import { restoredAttempt, type TransactionId } from "@quipu/state";
import type { StepResult, Steps } from "./steps.ts";

export interface Proposal {
  readonly transaction: TransactionId;
  readonly deadlineMs: number;
  /** All slots that take part. Majorities count slots, because shards may be split. */
  readonly participants: readonly number[];
}

export interface Verdict {
  readonly commit: boolean;
  /** The log time of the decision, chosen by the first coordinator; 0 for an abort. */
  readonly decidedAtMs: number;
}

const abort: Verdict = { commit: false, decidedAtMs: 0 };

type Promised = Extract<StepResult, { readonly type: "promised" }>;

interface Poll {
  /** Set if a participant knows the decision. */
  readonly verdict: Verdict | undefined;
  readonly promised: readonly Promised[];
  readonly hasMajority: boolean;
  /** The number of participants that do not know the transaction. */
  readonly slotsUnknown: number;
  /** The highest attempt that a participant has promised to another node. */
  readonly outbidBy: number;
}

/** Asks all participants. Resolves when one knows the decision, a majority has promised, or all have answered. */
function poll(
  steps: Steps,
  participants: readonly number[],
  attempt: number,
  ask: (slot: number) => Promise<StepResult>,
): Promise<Poll> {
  return new Promise((resolve) => {
    const promised: Promised[] = [];
    const groups = steps.byShard(participants);
    const needed = attempt > restoredAttempt ? participants.length : Math.floor(participants.length / 2) + 1;
    let outstanding = groups.length;
    let slotsPromised = 0;
    let slotsUnknown = 0;
    let outbidBy = 0;
    const heard = (result: StepResult, slots: number): void => {
      outstanding -= 1;
      if (result.type === "promised") {
        promised.push(result);
        slotsPromised += slots;
      } else if (result.type === "unknown") slotsUnknown += slots;
      else if (result.type === "outbid") outbidBy = Math.max(outbidBy, result.attempt);
      const verdict = verdictIn(result);
      const hasMajority = slotsPromised >= needed;
      if (verdict === undefined && !hasMajority && outstanding > 0) return;
      resolve({ verdict, promised, hasMajority, slotsUnknown, outbidBy });
    };
    for (const own of groups) void ask(own[0]).then((result) => heard(result, own.length));
  });
}

function verdictIn(result: StepResult): Verdict | undefined {
  if (result.type === "committed") return { commit: true, decidedAtMs: result.decidedAtMs };
  return result.type === "aborted" ? abort : undefined;
}

/**
 * Proposes a decision under `attempt`. Resolves to undefined if no majority has accepted it; another attempt may then
 * decide differently.
 */
export async function preCommit(
  steps: Steps,
  proposal: Proposal,
  attempt: number,
  value: Verdict,
): Promise<Verdict | undefined> {
  const { transaction, deadlineMs, participants } = proposal;
  const { commit, decidedAtMs } = value;
  const { verdict, hasMajority } = await poll(steps, participants, attempt, (slot) =>
    steps.send(slot, { type: "preCommit", transaction, attempt, commit, decidedAtMs, deadlineMs }),
  );
  return verdict ?? (hasMajority ? value : undefined);
}

export interface TerminateOptions {
  readonly random: Random;
  readonly untilMs: number;
  readonly nowMs: () => number;
  /**
   * True if the caller has an unfinished reservation of the transaction. No participant can then have forgotten a
   * commit yet, so one that does not know the transaction has never voted for it.
   */
  readonly isPreparedHere: boolean;
}

/**
 * Runs the termination protocol and returns the decision. Resolves to undefined if no majority answered in time, or if
 * the transaction has ended meanwhile, so that all participants have forgotten it.
 */
export async function terminate(
  steps: Steps,
  proposal: Proposal,
  { random, untilMs, nowMs, isPreparedHere }: TerminateOptions,
): Promise<Verdict | undefined> {
  const { transaction, deadlineMs, participants } = proposal;
  for (let attempt = 1; ;) {
    const number = attempt;
    const answers = await poll(steps, participants, number, (slot) =>
      steps.send(slot, { type: "attempt", transaction, attempt: number, deadlineMs }),
    );
    if (answers.verdict !== undefined) return answers.verdict;
    if (answers.slotsUnknown > 0 && isPreparedHere) return abort;
    if (answers.slotsUnknown === participants.length) return undefined;
    if (answers.hasMajority) {
      const value = number > restoredAttempt ? abort : valueOf(answers.promised);
      const verdict = await preCommit(steps, proposal, number, value);
      if (verdict !== undefined) return verdict;
    }
    // Two nodes that recover the same transaction outbid each other until one of them is faster.
    const pauseMs = 10 + random.below(50);
    if (nowMs() + pauseMs > untilMs) return undefined;
    await steps.pause(pauseMs);
    attempt = Math.max(attempt, answers.outbidBy) + 1;
  }
}

/**
 * Returns the value of the highest accepted attempt. If there is none, nothing can have been decided, and the result is
 * an abort.
 */
function valueOf(promised: readonly Promised[]): Verdict {
  let highest = -1;
  let value = abort;
  for (const { accepted } of promised) {
    if (accepted === null || accepted.attempt <= highest) continue;
    highest = accepted.attempt;
    value = accepted;
  }
  return value;
}
