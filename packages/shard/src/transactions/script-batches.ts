/**
 * Runs the scripts of several clients as one transaction over shards. A script keeps its keys for four rounds, so a key
 * that many clients share would otherwise take only one script in that time.
 */
import { type Clock, QuipuError } from "@quipu/core";
import type { Operation, OutcomeValue, ScriptOperation, TransactionCommand } from "@quipu/state";
import { budgetCodes } from "./assumptions.ts";
import { isImpossible } from "./request.ts";

export type Settle = (result: OutcomeValue | QuipuError) => void;

interface Call {
  readonly script: Operation;
  readonly user: string | undefined;
  readonly settle: Settle;
}

/** The scripts of a batch share the steps of one request. So many usual ones fit. */
const scriptsMax = 64;
/** A batch that takes longer is waiting for something, so the next one begins beside it. */
const waitMsMax = 100;

/** True if a call is small enough for a batch. No other limit counts its bytes while it waits. */
export function isSmall({ keys, args }: ScriptOperation): boolean {
  return keys.length <= 16 && [...keys, ...args].reduce((sum, { length }) => sum + 16 + length, 0) <= 4_096;
}

export class ScriptBatches {
  readonly #clock: Pick<Clock, "setTimer">;
  readonly #run: (command: Operation | TransactionCommand, settle: Settle, user: string | undefined) => void;
  /** For each user and set of shards with a batch in progress: the scripts of the next one. */
  readonly #next = new Map<string, Call[]>();

  constructor(
    clock: Pick<Clock, "setTimer">,
    run: (command: Operation | TransactionCommand, settle: Settle, user: string | undefined) => void,
  ) {
    this.#clock = clock;
    this.#run = run;
  }

  /** Runs a script, which must own its bytes. It shares a batch only with scripts that need the same `shards`. */
  add(call: Call, shards: readonly number[]): void {
    const name = `${shards.join()} ${call.user ?? ""}`;
    const next = this.#next.get(name);
    if (next === undefined) this.#begin(name, [call]);
    else if (next.push(call) === scriptsMax) this.#begin(name, next);
  }

  #begin(name: string, calls: readonly Call[]): void {
    const [first] = calls;
    if (first === undefined) return void this.#next.delete(name);
    const next: Call[] = [];
    this.#next.set(name, next);
    const goOn = (): void => {
      if (this.#next.get(name) === next) this.#begin(name, next);
    };
    const cancel = this.#clock.setTimer(waitMsMax, goOn);
    const operations = calls.map(({ script }) => script);
    const batch = { type: "transaction", atomicity: "each", watches: [], conditions: [], operations } as const;
    const settle: Settle = (result) => {
      cancel();
      if (calls.length === 1) first.settle(result);
      else for (const [at, call] of calls.entries()) this.#settleOne(call, result, at);
      goOn();
    };
    this.#run(calls.length === 1 ? first.script : batch, settle, first.user);
  }

  /** A script runs again, alone, if it has changed nothing and the others may have caused its error. */
  #settleOne({ script, user, settle }: Call, result: OutcomeValue | QuipuError, at: number): void {
    if (result instanceof QuipuError) return isImpossible(result) ? this.#run(script, settle, user) : settle(result);
    const own = result.type === "array" ? result.items[at] : undefined;
    if (own === undefined || (own.type === "error" && budgetCodes.includes(own.code))) this.#run(script, settle, user);
    else settle(own);
  }
}
