/**
 * Runs consecutive scripts or reads of one caller as one transaction, if the first has to wait for its keys anyway.
 * Otherwise a pipeline on a common key would get only one command through per transaction.
 *
 * The transaction is all or nothing. If it is refused, the commands run one by one, so they keep their order.
 */
import { QuipuError } from "@quipu/core";
import type { Operation, OutcomeValue, ReadOperation, TransactionCommand } from "@quipu/state";
import type { TransactionRunner } from "../transactions/coordinator.ts";
import { isImpossible } from "../transactions/request.ts";
import { scriptsMax, type Settle } from "../transactions/shared-transactions.ts";
import type { ReplyQueue } from "./reply-queue.ts";

interface Member {
  readonly index: number;
  /** Its slots that no earlier member has. */
  readonly slots: readonly number[];
  readonly take: () => Operation;
}

export type PipelineKind = "scripts" | "reads";

/** True for a GET, or for an MGET or EXISTS of a few keys. */
export function isSmallRead(read: ReadOperation): boolean {
  return read.type === "get" || ((read.type === "getMany" || read.type === "exists") && read.keys.length <= 16);
}

export class SharedPipeline {
  readonly #kind: PipelineKind;
  readonly #replyQueue: ReplyQueue;
  readonly #transactions: TransactionRunner;
  readonly #members: Member[] = [];
  readonly #slots = new Set<number>();
  /** The number of members whose turn has not come. The commands begin when it falls to 0. */
  #waiting = 0;

  constructor(kind: PipelineKind, replyQueue: ReplyQueue, transactions: TransactionRunner) {
    this.#kind = kind;
    this.#replyQueue = replyQueue;
    this.#transactions = transactions;
  }

  /** True if the caller's next request, which is of this kind, may join. */
  takes(kind: PipelineKind): boolean {
    const isLast = this.#members.at(-1)?.index === this.#replyQueue.nextIndex - 1;
    return kind === this.#kind && isLast && this.#waiting > 0 && this.#members.length < scriptsMax;
  }

  /** Adds the command at `index`. `take` returns it, and is called once. */
  add(index: number, named: readonly number[], take: () => Operation): void {
    const slots = named.filter((slot) => !this.#slots.has(slot));
    for (const slot of slots) this.#slots.add(slot);
    this.#members.push({ index, slots, take });
    this.#waiting += 1;
    const ready = (): void => {
      if (--this.#waiting === 0) this.#begin();
    };
    this.#replyQueue.cross(slots, () => this.#replyQueue.sendInTurn(index, ready));
  }

  #begin(): void {
    const operations = this.#members.map(({ take }) => take());
    if (operations.length === 1) return this.#runFrom(0, operations);
    this.#run({ type: "transaction", atomicity: "all", watches: [], conditions: [], operations }, (result) => {
      if (result instanceof QuipuError) {
        // A read is safe to repeat, and may not need the shard that failed.
        if (this.#kind === "reads" || isImpossible(result)) this.#runFrom(0, operations);
        else for (const at of operations.keys()) this.#answer(at, result);
      } else if (result.type !== "array") this.#runFrom(0, operations);
      else for (const [at, outcome] of result.items.entries()) this.#answer(at, outcome);
    });
  }

  #runFrom(at: number, operations: readonly Operation[]): void {
    const operation = operations[at];
    if (operation === undefined) return;
    this.#run(operation, (result) => {
      this.#answer(at, result);
      this.#runFrom(at + 1, operations);
    });
  }

  #run(command: Operation | TransactionCommand, settle: Settle): void {
    this.#transactions.run(command, settle, this.#replyQueue.user);
  }

  #answer(at: number, result: OutcomeValue | QuipuError): void {
    const replyQueue = this.#replyQueue;
    const { index } = this.#members[at] as Member;
    // Later members rely on the slots of earlier ones.
    if (at === this.#members.length - 1) for (const { slots } of this.#members.splice(0)) replyQueue.crossed(slots);
    replyQueue.settle(index, result);
  }
}
