/**
 * Completes transactions of coordinators that did not finish them in time. Every node with a replica of a shard does
 * this for the shard, its leader first. Nothing is decided here (`abandoned.ts`), so several nodes may work on the same
 * transaction.
 */
import type { Clock, Random } from "@quipu/core";
import type { TransactionInProgress } from "@quipu/state";
import { Controller, type ControllerMonitor } from "../common/controller.ts";
import { completeAbandoned, type AbandonedOptions } from "./abandoned.ts";
import { transactionText } from "./listing.ts";
import type { Steps } from "./steps.ts";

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

  constructor(options: RecoveryOptions) {
    this.#options = options;
    this.#loop = new Controller(options, {
      name: "transaction recovery",
      intervalMs: checkIntervalMs,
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
    const { shards } = steps.map;
    // Each shard has its share, so that no shard uses up all places.
    const share = Math.max(1, Math.floor(inProgressMax / shards.length));
    for (const shard of shards) this.#checkShard(shard, share, nowMs);
  }

  #checkShard(shard: number, share: number, nowMs: number): void {
    const { steps, rankOf } = this.#options;
    const handler = steps.handlerOfShard(shard);
    const { machine } = handler;
    // A node may have hundreds of shards without transactions. Other nodes recover the shards without a replica here.
    if (machine?.hasTransactions !== true) return;
    const overdueMs = handler.stampNowMs() - graceMs - rankOf(shard) * staggerMs;
    let left = share - (this.#inProgress.get(shard)?.size ?? 0);
    // Start with the transactions that were not tried yet.
    for (const isRetry of this.#resting.size === 0 ? [false] : [false, true]) {
      for (const entry of machine.transactions) {
        if (left <= 0) return;
        if (entry.deadlineMs > overdueMs) continue;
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
    const isPrimary = steps.shardOf(transaction.primarySlot) === shard;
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
