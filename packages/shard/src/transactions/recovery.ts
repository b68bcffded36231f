/**
 * Completes transactions of coordinators that did not finish them in time. Every node with a replica of a shard does
 * this for the shard, its leader first. Only the shards' logs decide, so several nodes may work on the same
 * transaction.
 */
import type { Clock, Random } from "@quipu/core";
import type { CommitProtocol, OutcomeValue, IndexedOutcome, TransactionId, TransactionInProgress } from "@quipu/state";
import { Controller, type ControllerMonitor, longRestMs } from "../common/controller.ts";
import { isTooLong, type Steps } from "./steps.ts";
import { terminate, type Verdict } from "./termination.ts";

/**
 * The interval between checks. With it and two rounds of the log, reservations end at most 2 s after their deadline.
 */
const checkIntervalMs = 300;
/**
 * The time after the deadline that a coordinator that has just decided gets to finish. If another node is faster, the
 * coordinator does not get the reply.
 */
const graceMs = 400;
/** The additional wait of a node for each rank after the leader. */
const staggerMs = 400;
/**
 * The maximum number of transactions that one node completes at a time. After a node has died, its transactions need
 * several rounds.
 */
const inProgressMax = 512;
/** The time for which the node repeats steps to a shard that does not answer. */
const timeoutMs = 2_000;
/**
 * The first pause before a transaction is tried again. It doubles each time, up to `restMsMax`. Otherwise thousands of
 * transactions of one shard without a majority would leave no room for others.
 */
const restMs = 250;
const restMsMax = 8_000;

/** A transaction that could not be completed yet. */
interface Resting {
  readonly untilMs: number;
  readonly restedMs: number;
}

export interface RecoveryOptions {
  readonly steps: Steps;
  readonly clock: Clock;
  readonly random: Random;
  /** Returns this node's rank among the nodes that maintain the shard: 0 for its leader. */
  readonly rankOf: (shard: number) => number;
  /** Gets the failures of the background work. */
  readonly monitor?: ControllerMonitor | undefined;
}

export class Recovery {
  readonly #options: RecoveryOptions;
  readonly #loop: Controller;
  /** By shard: the transactions that are being completed, as `shard:transaction`. */
  readonly #inProgress = new Map<number, Set<string>>();
  /**
   * The pause of each tried transaction, by `shard:transaction`. An entry is deleted if the transaction is not tried
   * again.
   */
  readonly #resting = new Map<string, Resting>();
  /** By shard: the result of the last {@link #lagsOf}, unless it was empty. */
  readonly #lags = new Map<number, ReadonlyMap<string, number>>();

  constructor(options: RecoveryOptions) {
    this.#options = options;
    this.#loop = new Controller(options, {
      name: "transaction recovery",
      intervalMs: checkIntervalMs,
      restMs: longRestMs,
      wokenBy: "transactions",
      reconcile: () => this.check(),
    });
  }

  close(): Promise<void> {
    return this.#loop.close();
  }

  /** Starts to complete the transactions that are overdue in the log time of their shards. */
  check(): void {
    const { steps, clock } = this.#options;
    const nowMs = clock.monotonicMs();
    for (const [name, { untilMs }] of this.#resting) if (nowMs > untilMs + restMsMax) this.#resting.delete(name);
    steps.map.prune(this.#inProgress, this.#lags);
    const { shards } = steps.map;
    // Each shard has its share, so that no shard uses up all places.
    const share = Math.max(1, Math.floor(inProgressMax / shards.length));
    for (const shard of shards) this.#checkShard(shard, share, nowMs);
  }

  #checkShard(shard: number, share: number, nowMs: number): void {
    const { steps, rankOf, monitor } = this.#options;
    const handler = steps.handlerOfShard(shard);
    const { machine } = handler;
    // A node may have hundreds of shards without transactions. Other nodes recover the shards without a replica here.
    if (machine?.hasTransactions !== true) return void this.#lags.delete(shard);
    const lags = this.#lagsOf(shard, machine.transactions, handler.stampNowMs());
    const overdueMs = handler.stampNowMs() - graceMs - rankOf(shard) * staggerMs;
    let left = share - (this.#inProgress.get(shard)?.size ?? 0);
    // Start with the transactions that were not tried yet.
    for (const isRetry of this.#resting.size === 0 ? [false] : [false, true]) {
      for (const entry of machine.transactions) {
        // Its deadline and the pauses between attempts end without an event.
        monitor?.activity.stir("transactions");
        if (left <= 0) return;
        const lagMs = lags?.get(transactionText(entry.transaction)) ?? 0;
        if (entry.deadlineMs - lagMs > overdueMs) continue;
        const name = `${shard}:${transactionText(entry.transaction)}`;
        const resting = this.#resting.get(name);
        if ((resting !== undefined) !== isRetry || nowMs < (resting?.untilMs ?? 0)) continue;
        const inProgress = this.#inProgress.get(shard) ?? new Set();
        if (inProgress.has(name)) continue;
        this.#inProgress.set(shard, inProgress.add(name));
        left -= 1;
        void this.#carryOn(shard, entry).finally(() => this.#tried(shard, name));
      }
    }
  }

  /**
   * Finds the transactions that began, by their own times, after this node first saw them, and returns that difference for
   * each. Their times come from a shard whose log time is ahead, as after jumps of clocks. Their keys must not stay
   * reserved until this shard has caught up, and it is safe to end a transaction before its deadline.
   */
  #lagsOf(
    shard: number,
    entries: Iterable<TransactionInProgress>,
    logTimeMs: number,
  ): ReadonlyMap<string, number> | undefined {
    const known = this.#lags.get(shard);
    const lags = new Map<string, number>();
    for (const { transaction, startedAtMs } of entries) {
      const lagMs = known?.get(transactionText(transaction)) ?? startedAtMs - logTimeMs;
      if (lagMs > 0) lags.set(transactionText(transaction), lagMs);
    }
    if (lags.size === 0) this.#lags.delete(shard);
    else this.#lags.set(shard, lags);
    return this.#lags.get(shard);
  }

  /** Sets the pause before the next try, in case the transaction is still not complete. */
  #tried(shard: number, name: string): void {
    this.#inProgress.get(shard)?.delete(name);
    const restedMs = Math.min(restMsMax, 2 * (this.#resting.get(name)?.restedMs ?? restMs / 2));
    this.#resting.set(name, { untilMs: this.#options.clock.monotonicMs() + restedMs, restedMs });
  }

  async #carryOn(shard: number, entry: TransactionInProgress): Promise<void> {
    const { steps, clock, random } = this.#options;
    const untilMs = clock.monotonicMs() + timeoutMs;
    const options: AbandonedOptions = { steps, clock, random, untilMs, isPreparedHere: entry.state === "prepared" };
    const { transaction, protocol, slot: here } = entry;
    // After a merge, a participant of two phases may be on the shard of the primary slot.
    const isPrimary = protocol === "two" ? entry.role === "primary" : steps.shardOf(transaction.primarySlot) === shard;
    if (isPrimary && entry.state !== "prepared") await completeAbandoned(entry, options);
    else if (entry.state === "finished") await forgetIfComplete(entry, here, options);
    else if (protocol === "three") await completeAbandoned(entry, options);
    else await finishHere(entry, here, options);
  }
}

/** Ends the transaction on this shard only. The replicas of the other shards do the same for theirs. */
async function finishHere(
  entry: TransactionInProgress,
  here: number,
  { steps, untilMs }: AbandonedOptions,
): Promise<void> {
  const { transaction, deadlineMs } = entry;
  const decision = await steps.insist(transaction.primarySlot, { type: "resolve", transaction, deadlineMs }, untilMs);
  const commit = decision.type === "committed";
  // "unknown": if it were committed, it could not be forgotten before this shard has finished.
  if (!commit && decision.type !== "aborted" && decision.type !== "unknown") return;
  const decidedAtMs = commit ? decision.decidedAtMs : 0;
  await steps.insist(here, { type: "finish", transaction, commit, decidedAtMs, deadlineMs }, untilMs);
}

/**
 * Lets the shard forget a finished transaction once the primary shard has stored the reply. That is the case if the
 * primary shard no longer knows the transaction.
 */
async function forgetIfComplete(
  entry: TransactionInProgress,
  here: number,
  { steps, untilMs }: AbandonedOptions,
): Promise<void> {
  const { transaction, protocol, deadlineMs, decidedAtMs } = entry;
  const question =
    protocol === "two"
      ? ({ type: "resolve", transaction, deadlineMs } as const)
      : ({ type: "finish", transaction, commit: true, decidedAtMs, deadlineMs } as const);
  const answer = await steps.insist(transaction.primarySlot, question, untilMs);
  if (answer.type === "unknown") await steps.send(here, { type: "forget", transactions: [transaction] });
}

// Completes a transaction of another coordinator, which has died or is slow. The decision is in the log of the primary
// shard, or with a majority of the participants; nothing is decided here. So several nodes may do this at the same
// time, even together with the coordinator.

export interface Abandoned {
  readonly transaction: TransactionId;
  readonly protocol: CommitProtocol;
  readonly deadlineMs: number;
  /** All slots in which something may be left to finish, those of the primary shard first. */
  readonly participants: readonly number[];
}

export interface AbandonedOptions {
  readonly steps: Steps;
  readonly clock: Clock;
  readonly random: Random;
  /** The monotonic time after which no step is repeated. */
  readonly untilMs: number;
  /** True if the caller has a reservation of the transaction (`termination.ts`). */
  readonly isPreparedHere: boolean;
}

interface Decision extends Verdict {
  /** Outcomes of the primary shard's branch, if that shard has decided. */
  readonly outcomes: readonly IndexedOutcome[];
}

/** Completes an abandoned transaction. Resolves to false if a shard that is needed did not answer in time. */
export async function completeAbandoned(abandoned: Abandoned, options: AbandonedOptions): Promise<boolean> {
  const { transaction, protocol, participants, deadlineMs } = abandoned;
  const { steps, untilMs } = options;
  const decision = protocol === "two" ? await askPrimary(abandoned, options) : await askMajority(abandoned, options);
  if (decision === undefined) return false;
  const { commit, decidedAtMs } = decision;
  const step = { type: "finish", transaction, commit, decidedAtMs, deadlineMs } as const;
  // With two phases, the primary shard did its work when it decided.
  const toFinish = participants.slice(commit && protocol === "two" ? 1 : 0);
  const results = await steps.insistAll(toFinish, step, untilMs);
  if (results.some(({ type }) => type === "lost" || type === "failed")) return false;
  if (!commit) return true;
  const outcomes = [...decision.outcomes];
  for (const result of results) if (result.type === "committed") outcomes.push(...result.outcomes);
  const isWhole = results.every(({ type }) => type === "committed");
  return await tidy(abandoned, isWhole ? byIndex(outcomes) : null, options);
}

/**
 * Asks the primary shard for the decision. It answers "unknown" for transactions that are complete, so reservations
 * that are still left belong to an aborted one.
 */
async function askPrimary(abandoned: Abandoned, { steps, untilMs }: AbandonedOptions): Promise<Decision | undefined> {
  const { transaction, deadlineMs } = abandoned;
  const result = await steps.insist(transaction.primarySlot, { type: "resolve", transaction, deadlineMs }, untilMs);
  if (result.type === "committed") return { commit: true, ...result };
  const isAborted = result.type === "aborted" || result.type === "unknown";
  return isAborted ? { commit: false, decidedAtMs: 0, outcomes: [] } : undefined;
}

async function askMajority(abandoned: Abandoned, options: AbandonedOptions): Promise<Decision | undefined> {
  const { steps, clock, random, untilMs, isPreparedHere } = options;
  const nowMs = (): number => clock.monotonicMs();
  const verdict = await terminate(steps, abandoned, { random, untilMs, nowMs, isPreparedHere });
  return verdict && { ...verdict, outcomes: [] };
}

/** Returns the outcomes by index. Null if some are missing, which happens only if no shard has to remember them. */
function byIndex(placed: readonly IndexedOutcome[]): readonly OutcomeValue[] | null {
  const items: OutcomeValue[] = [];
  for (const { index, outcome } of placed) items[index] = outcome;
  return Object.keys(items).length === items.length ? items : null;
}

async function tidy(
  abandoned: Abandoned,
  outcomes: readonly OutcomeValue[] | null,
  options: AbandonedOptions,
): Promise<boolean> {
  const { transaction, participants } = abandoned;
  const { steps, untilMs } = options;
  const complete = { type: "complete", transactions: [{ transaction, outcomes }] } as const;
  const completed = await steps.insist(transaction.primarySlot, complete, untilMs);
  if (isTooLong(completed) && outcomes !== null) return await tidy(abandoned, null, options);
  if (completed.type === "lost" || completed.type === "failed") return false;
  for (const [slot] of steps.byShard(participants.slice(1))) {
    void steps.send(slot, { type: "forget", transactions: [transaction] });
  }
  return true;
}

// Lists transactions over several shards that are in progress, as far as the replicas of this node know them.

export interface ListedTransaction {
  /** `slot-node-incarnation-number`. It never changes, and is the same on every node. */
  readonly id: string;
  readonly protocol: CommitProtocol;
  /** `prepared`: this node knows no decision. `committed`: decided, but not complete on all shards. */
  readonly state: "prepared" | "committed";
  /** Log time since the first attempt. */
  readonly ageMs: number;
  /** Time until other nodes may complete the transaction. Negative if they may already. */
  readonly remainingMs: number;
  readonly participants: readonly ListedParticipant[];
}

export interface ListedParticipant {
  readonly shard: number;
  readonly isPrimary: boolean;
  /** The state on this shard. Null if the shard does not know the transaction yet, or not any more. */
  readonly state: TransactionInProgress["state"] | null;
}

function transactionText({ primarySlot, node, incarnation, number }: TransactionId): string {
  return `${primarySlot}-${node}-${incarnation}-${number}`;
}

/** Finds a transaction by its id as text. */
export function findInProgress(steps: Steps, id: string): TransactionInProgress | undefined {
  for (const shard of steps.map.shards) {
    for (const entry of steps.handlerOfShard(shard).machine?.transactions ?? []) {
      if (transactionText(entry.transaction) === id) return entry;
    }
  }
  return undefined;
}

/** Lists at most `countMax` transactions, the oldest first. */
export function listInProgress(steps: Steps, countMax: number): readonly ListedTransaction[] {
  const found = new Map<
    string,
    { readonly first: TransactionInProgress; readonly states: Map<number, TransactionInProgress["state"]> }
  >();
  for (const shard of steps.map.shards) {
    for (const entry of steps.handlerOfShard(shard).machine?.transactions ?? []) {
      const id = transactionText(entry.transaction);
      const known = found.get(id) ?? { first: entry, states: new Map() };
      known.states.set(shard, entry.state);
      found.set(id, known);
    }
  }
  return [...found]
    .sort(([, left], [, right]) => left.first.startedAtMs - right.first.startedAtMs)
    .slice(0, countMax)
    .map(([id, { first, states }]) => {
      const { protocol, startedAtMs, deadlineMs, transaction, participants } = first;
      const nowMs = steps.stampNowMs([transaction.primarySlot]);
      const primary = steps.shardOf(transaction.primarySlot);
      return {
        id,
        protocol,
        state: [...states.values()].some((state) => state !== "prepared") ? "committed" : "prepared",
        ageMs: nowMs - startedAtMs,
        remainingMs: deadlineMs - nowMs,
        participants: steps.byShard(participants).map(([slot]) => {
          const shard = steps.shardOf(slot);
          return { shard, isPrimary: shard === primary, state: states.get(shard) ?? null };
        }),
      };
    });
}
