/**
 * Runs consecutive commands of one caller as one transaction. Otherwise a pipeline on a common key would get only one
 * command through per transaction.
 *
 * - Scripts and reads collect while the first has to wait for its keys anyway.
 * - Transactions that only add also collect until the end of the turn. Their replies keep their order, so if some had to
 *   wait for others on the same slots, all would wait.
 *
 * If the transaction is refused, the commands run one by one, so they keep their order.
 */
import { type Clock, QuipuError } from "@quipu/core";
import {
  type Operation,
  operationsOf,
  type OutcomeValue,
  type ReadOperation,
  type TransactionCommand,
} from "@quipu/state";
import type { TransactionRunner } from "../transactions/coordinator.ts";
import { isImpossible } from "../transactions/request.ts";
import { scriptsMax, type Settle } from "../transactions/shared-transactions.ts";
import type { ReplyQueue } from "./reply-queue.ts";

export type PipelineCommand = Operation | TransactionCommand;

interface Member {
  readonly index: number;
  /** Its slots that no earlier member has. */
  readonly slots: readonly number[];
  readonly take: () => PipelineCommand;
}

/** Transactions that only add are of the kind of their atomicity. */
export type PipelineKind = "scripts" | "reads" | TransactionCommand["atomicity"];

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
  /** The index of the caller's last request, as long as only members and local replies have come. */
  #lastIndex = -1;

  constructor(
    kind: PipelineKind,
    replyQueue: ReplyQueue,
    transactions: TransactionRunner,
    clock: Pick<Clock, "endOfTurn">,
  ) {
    this.#kind = kind;
    this.#replyQueue = replyQueue;
    this.#transactions = transactions;
    if (kind === "scripts" || kind === "reads") return;
    this.#waiting = 1;
    clock.endOfTurn(() => {
      try {
        this.#ready();
      } catch (error) {
        replyQueue.abort(error);
      }
    });
  }

  /** Lets commands join after the local reply at `index`, such as the QUEUED of a MULTI. */
  pass(index: number): void {
    if (this.#lastIndex === index - 1) this.#lastIndex = index;
  }

  /** True if the caller's next request, which is of this kind, may join. */
  takes(kind: PipelineKind): boolean {
    const isLast = this.#lastIndex === this.#replyQueue.nextIndex - 1;
    return kind === this.#kind && isLast && this.#waiting > 0 && this.#members.length < scriptsMax;
  }

  /** Adds the command at `index`. `take` returns it, and is called once. */
  add(index: number, named: readonly number[], take: () => PipelineCommand): void {
    const slots = named.filter((slot) => !this.#slots.has(slot));
    for (const slot of slots) this.#slots.add(slot);
    this.#members.push({ index, slots, take });
    this.#waiting += 1;
    this.#lastIndex = index;
    this.#replyQueue.cross(slots, () => this.#replyQueue.sendInTurn(index, this.#ready));
  }

  readonly #ready = (): void => {
    if (--this.#waiting === 0) this.#begin();
  };

  #begin(): void {
    const commands = this.#members.map(({ take }) => take());
    if (commands.length <= 1) return this.#runFrom(0, commands);
    const atomicity = this.#kind === "each" ? "each" : "all";
    const operations = commands.flatMap(operationsOf);
    this.#run({ type: "transaction", atomicity, watches: [], conditions: [], operations }, (result) => {
      if (result instanceof QuipuError) {
        // A read is safe to repeat, and may not need the shard that failed.
        const isOfOthers = isImpossible(result) || (result.code === "CONFLICT" && this.#kind !== "scripts");
        if (this.#kind === "reads" || isOfOthers) this.#runFrom(0, commands);
        else for (const at of commands.keys()) this.#answer(at, result);
      } else if (result.type !== "array") this.#runFrom(0, commands);
      else this.#answerEach(commands, result.items);
    });
  }

  #answerEach(commands: readonly PipelineCommand[], outcomes: readonly OutcomeValue[]): void {
    let end = 0;
    for (const [at, command] of commands.entries()) {
      if (command.type !== "transaction") this.#answer(at, outcomes[end++] as OutcomeValue);
      else this.#answer(at, { type: "array", items: outcomes.slice(end, (end += command.operations.length)) });
    }
  }

  #runFrom(at: number, commands: readonly PipelineCommand[]): void {
    const command = commands[at];
    if (command === undefined) return;
    this.#run(command, (result) => {
      this.#answer(at, result);
      this.#runFrom(at + 1, commands);
    });
  }

  #run(command: PipelineCommand, settle: Settle): void {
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
