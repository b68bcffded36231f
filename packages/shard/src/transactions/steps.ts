/** Sends the steps of transactions to their shards, and returns the answers. */
import { type Clock, type Int64, InternalError, QuipuError, sleep } from "@quipu/core";
import { keySlot, type ShardMap } from "@quipu/routing";
import {
  decodeStepAnswer,
  itemsOf,
  type KeyName,
  type Operation,
  type OutcomeValue,
  type StepAnswer,
  type TransactionCommand,
  type TransactionStep,
} from "@quipu/state";
import { type Caller, ReturnedError, type ShardHandler, summaryOf } from "../requests/caller.ts";
import type { ShardSet } from "../requests/shard-set.ts";
import type { CoordinatorLimits } from "./limits.ts";

export type StepResult =
  | StepAnswer
  /** The shard did not answer. `error.outcome` says whether it may still execute the step. */
  | { readonly type: "lost"; readonly error: QuipuError };

/** True if the step is too long for a record, so that it would fail again. */
export function isTooLong(result: StepResult): boolean {
  return result.type === "lost" && result.error.code === "VALUE_TOO_LARGE";
}

/** True if the shard was split, and the step was certainly not executed. */
export function isReturned(result: StepResult): boolean {
  return result.type === "lost" && result.error instanceof ReturnedError;
}

/** A caller that receives the answer to one step. Outcomes never change, so the answer may be kept. */
class StepCaller implements Caller {
  readonly user: string | undefined;
  readonly #answered: (outcome: OutcomeValue) => void;
  readonly #failed: (error: QuipuError) => void;

  constructor(answered: (outcome: OutcomeValue) => void, failed: (error: QuipuError) => void, user?: string) {
    this.user = user;
    this.#answered = answered;
    this.#failed = failed;
  }

  deliverInteger(_tag: number, value: Int64): void {
    this.#answered({ type: "integer", value });
  }

  deliver(_tag: number, outcome: OutcomeValue): void {
    this.#answered(outcome);
  }

  fail(_tag: number, error: QuipuError): void {
    this.#failed(error);
  }

  localReply(): void {}

  flush(): void {}

  /** Other shards may own the step's keys now, so the transaction is divided again. */
  returned(): void {
    this.#failed(new ReturnedError());
  }
}

/** Decodes the answer to a step. It never throws, because a replica calls it in the middle of a record. */
function resultOf(outcome: OutcomeValue): StepResult {
  // The step was applied on another node, but its answer was too long to send. It must not count as refused.
  if (outcome.type === "error" && outcome.code === "INDOUBT") {
    return { type: "lost", error: new QuipuError("INDOUBT", "a shard's response was too long to forward") };
  }
  try {
    return decodeStepAnswer(outcome);
  } catch (error) {
    return { type: "lost", error: new InternalError(error, "unknown") };
  }
}

/**
 * The longest wait for the steps of one turn before the next ones are sent. A slower step is waiting for something
 * else, such as the network or another transaction.
 */
const turnMsMax = 40;

/** The longest pause before a step is sent again to a shard that is overloaded. */
const overloadPauseMsMax = 1_000;

export class Steps {
  readonly #shards: ShardSet;
  readonly #clock: Clock;
  readonly keysPerTurn: number;
  readonly #repeatMs: number;
  /** Steps of large transactions, in the order of arrival. Each calls `end` when it has its answer. */
  readonly #waiting: { readonly keys: number; readonly start: (end: () => void) => void }[] = [];
  #isTakingTurns = false;
  #isClosed = false;
  /** Number of steps sent, for documentation and statistics. */
  sent = 0;

  constructor(shards: ShardSet, clock: Clock, { repeatMs, keysPerTurn }: CoordinatorLimits) {
    this.keysPerTurn = keysPerTurn;
    this.#shards = shards;
    this.#clock = clock;
    this.#repeatMs = repeatMs;
  }

  /** Stops repeating steps. */
  close(): void {
    this.#isClosed = true;
  }

  get map(): ShardMap {
    return this.#shards.map;
  }

  shardOf(slot: number): number {
    return this.#shards.map.shardOf(slot);
  }

  handlerOf(slot: number): ShardHandler {
    return this.handlerOfShard(this.shardOf(slot));
  }

  handlerOfShard(shard: number): ShardHandler {
    return this.#shards.handler(shard);
  }

  /** True if one of these shards has no leader, so that it does not answer. */
  isLeaderless(slots: readonly number[]): boolean {
    return slots.some((slot) => this.#shards.isLeaderless?.(this.shardOf(slot)) === true);
  }

  send(slot: number, step: TransactionStep, user?: string): Promise<StepResult> {
    this.sent += 1;
    return new Promise((resolve) => {
      const caller = new StepCaller(
        (outcome) => resolve(resultOf(outcome)),
        (error) => resolve({ type: "lost", error }),
        user,
      );
      this.handlerOf(slot).submit(caller, 0, { type: "write", command: step });
    });
  }

  /**
   * Sends a step with the work of a branch. If its slots are on several shards by now, no single shard can do the work,
   * and the result is `lost` with ReturnedError, as after a split. So it is if shards were merged since the map `planned`,
   * because two branches might then meet on one shard.
   */
  sendWork(
    slots: readonly number[],
    step: TransactionStep,
    user: string | undefined,
    planned: ShardMap,
  ): Promise<StepResult> {
    const [slot] = slots;
    const isWhole = slot !== undefined && slots.every((other) => this.shardOf(other) === this.shardOf(slot));
    return isWhole && planned.mergeCount === this.map.mergeCount
      ? this.send(slot, step, user)
      : Promise.resolve({ type: "lost", error: new ReturnedError() });
  }

  /**
   * Calls `send` for a step of a large transaction with about `keys` keys, after the steps that wait already. Between
   * the steps, the commands of other clients get into the logs. Otherwise they would wait for all shards and phases
   * together (docs/design/state-machine.md#step-budget).
   */
  async inTurn<Result>(keys: number, send: () => Promise<Result>): Promise<Result> {
    const end = await new Promise<() => void>((start) => {
      this.#waiting.push({ keys, start });
      if (!this.#isTakingTurns) void this.#takeTurns();
    });
    return await send().finally(end);
  }

  async #takeTurns(): Promise<void> {
    this.#isTakingTurns = true;
    while (this.#waiting.length > 0) {
      // Pause twice: after long work, the first timer is due before the sockets are read.
      await this.pause(1);
      await this.pause(1);
      let keys = 0;
      const beyond = this.#waiting.findIndex((step, at) => (keys += step.keys) > this.keysPerTurn && at > 0);
      const steps = this.#waiting.splice(0, beyond < 0 ? this.#waiting.length : beyond);
      const answered = Promise.all(steps.map(({ start }) => new Promise<void>((end) => start(end))));
      await Promise.race([answered, this.pause(turnMsMax)]);
    }
    this.#isTakingTurns = false;
  }

  /**
   * Sends each operation to the shard that has its key now, with one command for each shard. Returns the outcomes in
   * the order of the operations, with undefined for those that got no answer.
   */
  async askEach(operations: readonly (Operation & KeyName)[]): Promise<readonly (OutcomeValue | undefined)[]> {
    const outcomes = new Map<Operation, OutcomeValue | undefined>();
    const asked = this.byShardOf(operations, ({ key }) => keySlot(key)).map(async (own) => {
      const command: TransactionCommand = {
        type: "transaction",
        watches: [],
        conditions: [],
        atomicity: "each",
        operations: own,
      };
      const items = itemsOf(await this.#ask(own[0].key, command));
      for (const [at, operation] of own.entries()) outcomes.set(operation, items[at]);
    });
    await Promise.all(asked);
    return operations.map((operation) => outcomes.get(operation));
  }

  /** Sends an operation to the shard of its key. Resolves to undefined if it gets no answer. */
  ask(operation: Operation & KeyName): Promise<OutcomeValue | undefined> {
    return this.#ask(operation.key, operation);
  }

  #ask(key: Uint8Array, command: Operation | TransactionCommand): Promise<OutcomeValue | undefined> {
    return new Promise((resolve) => {
      this.handlerOf(keySlot(key)).submit(new StepCaller(resolve, () => resolve(undefined)), 0, {
        type: "write",
        command,
      });
    });
  }

  /** Groups slots by their shard. */
  byShard(slots: readonly number[]): readonly (readonly [first: number, ...others: number[]])[] {
    return this.byShardOf(slots, (slot) => slot);
  }

  /** Groups items by the shard of their slot. A split can change the groups, so they are valid until the next await. */
  byShardOf<Item>(items: readonly Item[], slotOf: (item: Item) => number): readonly (readonly [Item, ...Item[]])[] {
    const groups = new Map<number, [Item, ...Item[]]>();
    for (const item of items) {
      const shard = this.shardOf(slotOf(item));
      const group = groups.get(shard);
      if (group === undefined) groups.set(shard, [item]);
      else group.push(item);
    }
    return [...groups.values()];
  }

  /** Sends a step until the shard answers or `untilMs` (monotonic) is reached. The step must be repeatable. */
  async insist(slot: number, step: TransactionStep, untilMs: number): Promise<StepResult> {
    for (;;) {
      const result = await this.#repeat(slot, step, untilMs);
      if (!isReturned(result)) return result;
      await this.pause(0);
    }
  }

  /**
   * Like {@link Steps.insist}, for every shard that has some of the slots. If one is split meanwhile, parent and child
   * both get the step, because each has a part of the branch.
   */
  async insistAll(slots: readonly number[], step: TransactionStep, untilMs: number): Promise<readonly StepResult[]> {
    const groups = slots.length === 1 ? [slots] : this.byShard(slots);
    if (groups.length !== 1) return (await Promise.all(groups.map((own) => this.insistAll(own, step, untilMs)))).flat();
    const result = await this.#repeat(slots[0] as number, step, untilMs);
    if (!isReturned(result)) return [result];
    await this.pause(0);
    return await this.insistAll(slots, step, untilMs);
  }

  /** Repeats a step until it is answered, the time is up, or the shard was split. */
  async #repeat(slot: number, step: TransactionStep, untilMs: number): Promise<StepResult> {
    for (let pauseMs = this.#repeatMs; ;) {
      const result = await this.send(slot, step);
      if (isReturned(result)) return result;
      if ((result.type !== "lost" && result.type !== "failed") || isTooLong(result)) return result;
      const leftMs = untilMs - this.#clock.monotonicMs();
      if (this.#isClosed || leftMs < this.#repeatMs) return result;
      await this.pause(Math.min(pauseMs, leftMs));
      // At a fixed pace, the repetitions of many transactions would keep a full queue full.
      const isFull = result.type === "lost" && result.error.code === "OVERLOADED";
      pauseMs = isFull ? Math.min(2 * pauseMs, overloadPauseMsMax) : this.#repeatMs;
    }
  }

  pause(ms: number): Promise<void> {
    return sleep(this.#clock, ms);
  }

  /**
   * The latest log time of these shards, as far as this node has applied their logs or heard of them. It covers all
   * answers that the node has received.
   */
  logTimeMs(slots: readonly number[]): number {
    return slots.reduce((latest, slot) => Math.max(latest, summaryOf(this.handlerOf(slot)).logTimeMs), 0);
  }

  /** Returns the highest feature level that is known to be in force on one of these shards. */
  featureLevel(slots: readonly number[]): number {
    return slots.reduce((highest, slot) => Math.max(highest, summaryOf(this.handlerOf(slot)).featureLevel), 0);
  }

  /** Estimates the latest timestamp that the next records of these shards will get. */
  stampNowMs(slots: readonly number[]): number {
    return slots.reduce((latest, slot) => Math.max(latest, this.handlerOf(slot).stampNowMs()), 0);
  }
}
