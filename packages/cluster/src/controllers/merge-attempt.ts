/**
 * One attempt to merge a shard, on a node with a replica of the source (docs/design/sharding.md#merges):
 *
 *   begin → send all entries, and again those that change → make the merge certain → drain and freeze the source
 *     → send the rest
 *
 * An attempt that fails leaves nothing that the next one needs. It begins anew, also if the source is frozen by then.
 */
import { type Clock, QuipuError, sleep } from "@quipu/core";
import type { ShardMerge } from "@quipu/routing";
import { type Shard, submit } from "@quipu/shard";
import type { CounterMachine, MergeExport, MergeStep } from "@quipu/state";
import { readRetained, type StateStore } from "@quipu/store";
import type { NodeShards } from "../shards/node-shards.ts";
import type { Topology } from "../topology/topology.ts";

export interface MergeAttemptOptions {
  readonly merge: ShardMerge;
  /** A number that no other attempt has. */
  readonly attempt: number;
  /** The serving replica of the source. */
  readonly source: Shard;
  readonly shards: NodeShards;
  readonly store: StateStore;
  readonly topology: Topology;
  readonly clock: Clock;
  readonly isClosed: () => boolean;
  /** The usual size of the entries in one record. */
  readonly stepBytes?: number | undefined;
}

/** About 500 counters. They take the target a millisecond or two, by which they delay its clients. */
const stepBytesDefault = 16 * 1024;
/** A step is up to this much larger if clients have changed much, or wait for the frozen source. */
const stepFactorMax = 8;
/** The pause before a step is sent again. */
const repeatMs = 10;
/** An attempt ends if a step gets no answer in this many tries. */
const triesMax = 20;
/** The time for nodes to learn that the merge is certain. They then complete their transactions without delay. */
const noticeMs = 300;
/**
 * Locks travel while the source is frozen, at about 10 µs each. And after a failed attempt, one record of the target
 * discards all holds and locks. More would make clients time out.
 */
const holdsAndLocksMax = 200_000;

/** The reason why a merge should be cancelled, if it still can be. */
export class MergeRefused extends QuipuError {
  constructor(text: string) {
    super("OVERLOADED", text);
  }
}

export class MergeAttempt {
  readonly #options: MergeAttemptOptions;
  readonly #machine: CounterMachine;
  readonly #stepBytes: number;
  #number = 0;
  #isOver = false;
  #sharedRulesVersion: number | undefined;

  constructor(options: MergeAttemptOptions) {
    this.#options = options;
    this.#machine = options.source.machine;
    this.#stepBytes = options.stepBytes ?? stepBytesDefault;
  }

  /** Resolves when the target has the slots. Rejects with a QuipuError if the attempt cannot go on. */
  async run(): Promise<void> {
    const { merge, attempt, store, topology, clock } = this.#options;
    const machine = this.#machine;
    this.#refuseIfTooLarge();
    while (!(await this.#send({ type: "begin", attempt }))) await this.#pause();
    const entries = machine.beginExport(merge.sourceSlots);
    try {
      const sendFull = async (): Promise<void> => {
        this.#refuseIfOverrun(entries);
        await this.#announceRules();
        for (let left = entries.byteLength; left >= this.#stepBytes; left -= stepFactorMax * this.#stepBytes)
          await this.#import(entries, false);
      };
      await readRetained(store, machine, (entry) => entries.addRetained(entry), sendFull);
      if (await this.#catchUp(entries)) return;
      this.#refuseIfTooLarge();
      this.#refuseIfOverrun(entries);
      const { map } = await topology.change({ type: "commitMerge", id: merge.id });
      if (map?.merges.find(({ id }) => id === merge.id)?.phase !== "certain") throw ended("the merge is over");
      for (const fromMs = clock.monotonicMs() + noticeMs; !(await this.#catchUp(entries));) {
        const rulesVersion = this.#sharedRulesVersion;
        if (clock.monotonicMs() >= fromMs && !machine.awaitsTransactions && rulesVersion !== undefined)
          await this.#send({ type: "freeze", flushes: entries.flushes, rulesVersion });
        if (!machine.isFrozen) await this.#pause();
      }
    } finally {
      this.#isOver = true;
      entries.close();
    }
  }

  /**
   * Once the merge is certain, tells the target which rules the source has, until it has the same (M10). The nodes bring
   * new rules to the shard that lacks them.
   */
  async #announceRules(): Promise<void> {
    const { version } = this.#machine.rules.list;
    if (version === this.#sharedRulesVersion || !this.#isCertain) return;
    this.#sharedRulesVersion = (await this.#send({ type: "rules", version })) ? version : undefined;
  }

  get #isCertain(): boolean {
    const { topology, merge } = this.#options;
    return this.#machine.isFrozen || topology.map?.merges.find(({ id }) => id === merge.id)?.phase === "certain";
  }

  #refuseIfTooLarge(): void {
    const { holdEntries, lockContenders } = this.#machine.statistics;
    if (holdEntries + lockContenders <= holdsAndLocksMax || this.#isCertain) return;
    const what = `shard ${this.#options.merge.source} has more than ${holdsAndLocksMax} open holds and locks`;
    throw new MergeRefused(`${what}; try again when it has fewer`);
  }

  #refuseIfOverrun({ isOverrun }: MergeExport): void {
    if (!isOverrun) return;
    const what = `shard ${this.#options.merge.source} accumulated too many ended holds or idempotency keys during the copy`;
    throw new MergeRefused(`${what}; try again when it is less busy`);
  }

  /** Sends entries until the target lacks only the latest changes. Resolves to true if that has completed the merge. */
  async #catchUp(entries: MergeExport): Promise<boolean> {
    for (;;) {
      await this.#announceRules();
      this.#requireSource();
      if (entries.isOutdated) throw ended("the shard was flushed");
      this.#refuseIfOverrun(entries);
      const { isFrozen } = this.#machine;
      const isUpToDate = entries.fill((isFrozen ? stepFactorMax / 2 : 1) * this.#stepBytes);
      if (!isUpToDate) await this.#importAll(entries, false);
      else if (isFrozen || entries.byteLength > 0) await this.#importAll(entries, isFrozen);
      if (isUpToDate) return isFrozen;
    }
  }

  /** The steps of one round go together. They are several if the clients change much, who then have to wait for them. */
  #importAll(entries: MergeExport, isLast: boolean): Promise<unknown> {
    const steps: Promise<void>[] = [];
    while (entries.byteLength > stepFactorMax * this.#stepBytes) steps.push(this.#import(entries, false));
    return Promise.all([...steps, this.#import(entries, isLast)]);
  }

  async #import(entries: MergeExport, isLast: boolean): Promise<void> {
    const step: MergeStep = {
      type: "import",
      attempt: this.#options.attempt,
      number: ++this.#number,
      timeMs: this.#machine.logTimeMs,
      ...entries.origin,
      mayRefuse: !this.#isCertain,
      isLast,
      entries: entries.take(stepFactorMax * this.#stepBytes),
    };
    while (!(await this.#send(step))) await this.#pause();
  }

  /** Sends a step until it is answered. Resolves to false if the shard wants it again. */
  async #send(step: MergeStep): Promise<boolean> {
    const { merge, shards } = this.#options;
    for (let tries = 1; ; tries++) {
      this.#requireSource();
      if (step.type === "freeze" && this.#machine.isFrozen) return true;
      const handler = step.type === "freeze" ? this.#options.source.handler : shards.handler(merge.target);
      const answer = await submit(handler, { type: "merge", merge, step }).catch((error: unknown) => {
        if (!(error instanceof QuipuError) || tries === triesMax) throw error;
      });
      const outcome = answer?.outcome;
      if (outcome === undefined) await sleep(this.#options.clock, tries * repeatMs);
      else if (outcome.type !== "error") return outcome.type === "ok";
      else if (outcome.code === "OVERLOADED")
        throw new MergeRefused(`shard ${merge.target} is low on memory or disk space; see quipu status`);
      else throw ended(`its step "${step.type}" failed with ${outcome.code}`);
    }
  }

  #pause(): Promise<void> {
    return sleep(this.#options.clock, repeatMs);
  }

  #requireSource(): void {
    const { source, isClosed } = this.#options;
    if (this.#isOver || isClosed() || !source.isServing || source.machine !== this.#machine)
      throw ended("the replica has stopped");
  }
}

function ended(why: string): QuipuError {
  return new QuipuError("ABORTED", `a merge attempt failed: ${why}`);
}
