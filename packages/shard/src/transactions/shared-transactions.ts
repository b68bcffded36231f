/**
 * Runs the commands of several clients as one transaction over shards.
 *
 * - Scripts collect while the batch before them runs. A script keeps its keys for four rounds, so a key that many
 *   clients share would otherwise take only one script in that time.
 * - Transactions that only add, and commands on holds, collect until the end of the turn, and then share their steps.
 */
import { type Clock, QuipuError } from "@quipu/core";
import {
  type Command,
  eachKey,
  isEscrowOperation,
  type Operation,
  operationsOf,
  type OutcomeValue,
  spansSlots,
  type TransactionCommand,
} from "@quipu/state";
import { budgetCodes } from "./assumptions.ts";
import { isImpossible } from "./request.ts";

export type Settle = (result: OutcomeValue | QuipuError) => void;

interface Call {
  /** A script, those of a pipeline, a command on a hold, or a transaction that only adds and holds. */
  readonly command: Operation | TransactionCommand;
  readonly user: string | undefined;
  readonly settle: Settle;
}

/** The scripts of a batch share the steps of one request. So many usual ones fit. */
export const scriptsMax = 64;
/** A batch that takes longer is waiting for something, so the next one begins beside it. */
const waitMsMax = 100;

/** True for a script on several slots that is small enough for a batch. No other limit counts its bytes while it waits. */
export function isSmallScript(command: Command): boolean {
  if (command.type !== "runScript" || !spansSlots(command)) return false;
  const { keys, args } = command;
  return keys.length <= 16 && [...keys, ...args].reduce((sum, { length }) => sum + 16 + length, 0) <= 4_096;
}

/** The most keys that additions and commands on holds may name to be worth sharing. */
const smallKeysMax = 16;

/** True for a few additions and commands on holds, with short keys. */
function areAdditions(operations: readonly Operation[]): boolean {
  if (operations.length > 8 || !operations.every(isEscrowOperation)) return false;
  const keys: Uint8Array[] = [];
  for (const operation of operations) eachKey(operation, (_, key) => void keys.push(key));
  return keys.length <= smallKeysMax && keys.every(({ length }) => length <= 512);
}

/**
 * True for a small script, for the transaction that the router makes of several (`shared-pipeline.ts`), for a small
 * command on a hold, and for a small transaction that has only those and additions.
 */
export function mayShare(command: Operation | TransactionCommand): boolean {
  if (command.type !== "transaction") return isSmallScript(command) || areAdditions([command]);
  const { atomicity, watches, conditions, operations, protocol } = command;
  if (watches.length + conditions.length > 0 || operations.length < 2 || protocol !== undefined) return false;
  // In a MULTI, a command on a hold needs its keys exclusively.
  if (areAdditions(operations)) return atomicity === "all" || operations.every(({ type }) => type === "add");
  return atomicity === "all" && operations.length <= scriptsMax && operations.every(isSmallScript);
}

export class SharedTransactions {
  readonly #clock: Pick<Clock, "setTimer" | "endOfTurn">;
  readonly #run: (command: Operation | TransactionCommand, settle: Settle, user: string | undefined) => void;
  /** For each user and set of shards with a batch in progress: the calls of the next one. */
  readonly #next = new Map<string, Call[]>();

  constructor(
    clock: Pick<Clock, "setTimer" | "endOfTurn">,
    run: (command: Operation | TransactionCommand, settle: Settle, user: string | undefined) => void,
  ) {
    this.#clock = clock;
    this.#run = run;
  }

  /** Runs a command, which must own its bytes. It shares a batch only with those of its kind that need the same `shards`. */
  add(call: Call, shards: readonly number[]): void {
    const name = `${atomicityOf(call.command)} ${kindOf(call.command)} ${shards.join()} ${call.user ?? ""}`;
    const next = this.#next.get(name);
    if (next === undefined) return this.#begin(name, [call]);
    next.push(call);
    if (next.reduce((sum, { command }) => sum + countOf(command), 0) >= scriptsMax) this.#begin(name, next);
  }

  #begin(name: string, calls: readonly Call[]): void {
    const [first] = calls;
    if (first === undefined) return void this.#next.delete(name);
    const next: Call[] = [];
    this.#next.set(name, next);
    const goOn = (): void => {
      if (this.#next.get(name) === next) this.#begin(name, next);
    };
    const operations = calls.flatMap(({ command }) => operationsOf(command));
    const cancel = kindOf(first.command) === "script" ? this.#clock.setTimer(waitMsMax, goOn) : undefined;
    if (cancel === undefined) this.#clock.endOfTurn(goOn);
    const atomicity = atomicityOf(first.command);
    const batch = { type: "transaction", atomicity, watches: [], conditions: [], operations } as const;
    const settle: Settle = (result) => {
      cancel?.();
      if (calls.length === 1) first.settle(result);
      else {
        let at = 0;
        for (const call of calls) {
          this.#settleOne(call, result, at);
          at += countOf(call.command);
        }
      }
      goOn();
    };
    this.#run(calls.length === 1 ? first.command : batch, settle, first.user);
  }

  /** A command runs again, alone, if it has changed nothing and the others may have caused its error. */
  #settleOne({ command, user, settle }: Call, result: OutcomeValue | QuipuError, at: number): void {
    if (result instanceof QuipuError) {
      const isOfOthers = isImpossible(result) || (result.code === "ABORTED" && areAdditions(operationsOf(command)));
      return isOfOthers ? this.#run(command, settle, user) : settle(result);
    }
    if (command.type === "transaction") {
      if (result.type !== "array") return this.#run(command, settle, user);
      return settle({ type: "array", items: result.items.slice(at, at + countOf(command)) });
    }
    const own = result.type === "array" ? result.items[at] : undefined;
    if (own === undefined || (own.type === "error" && budgetCodes.includes(own.code))) this.#run(command, settle, user);
    else settle(own);
  }
}

function kindOf(command: Call["command"]): "script" | "add" | "hold" {
  const operations = operationsOf(command);
  if (operations[0]?.type === "runScript") return "script";
  return operations.every(({ type }) => type === "add") ? "add" : "hold";
}

function atomicityOf(command: Call["command"]): TransactionCommand["atomicity"] {
  return command.type === "transaction" ? command.atomicity : command.type === "runScript" ? "each" : "all";
}

function countOf(command: Call["command"]): number {
  return command.type === "transaction" ? command.operations.length : 1;
}
