/**
 * Transactions: atomic operations on several counters, on any shards of the cluster.
 *
 *   const [left] = await client.transaction((t) => {
 *     t.require("stock", { atLeast: 3n });
 *     return [t.add("stock", -3n), t.add("sold", 3n)];
 *   });
 */
import { checkOptions, type Int64, QuipuError } from "@quipu/core";
import { type ReplyValue, RespWriter } from "@quipu/protocol/resp";
import { checkKey, checkRecord, exactInt64, refuseOptions, wordText } from "./arguments.ts";
import {
  type ChangeOptions,
  digitsOf,
  type GrantOptions,
  grantOptions,
  grantWords,
  optionWords,
  refuseScript,
  type RevokeOptions,
  revokeWords,
} from "./commands.ts";
import {
  type Amounts,
  amountWords,
  checkComplete,
  holdCommand,
  type HoldOptions,
  holdOptions,
  releaseCommand,
  settleCommand,
  settlementOf,
} from "./hold.ts";
import {
  add,
  commandFor,
  type CommandReply,
  deleteCounter,
  get,
  grant,
  keepExpiry,
  type Operation,
  type OperationResult,
  readResult,
  revoke,
  set,
  type TransactionWords,
} from "./operations.ts";
import { transactionBytesMax, transactionOperationsMax } from "./limits.ts";
import { available } from "./reads.ts";
import type { GrantResult, RevokeResult, RuleResult, SettleResult } from "./results.ts";
import { type KeyRuleOptions, keyRuleOptions, setKeyRule, wordsOf } from "./rules.ts";
import type { Transport } from "./transport.ts";
import type { Unbooked } from "./unfinished.ts";

export interface TransactionOptions extends ChangeOptions {
  /**
   * The commit protocol if the counters are on several shards: two phases, or three, so that no single shard can block
   * the transaction once all are prepared. Default: the setting of the node.
   */
  readonly commitProtocol?: "2pc" | "3pc";
}

/**
 * A condition on a counter that is checked before any operation. A counter that does not exist counts as 0, except for
 * `exists`.
 */
export type Requirement =
  | { readonly exists: boolean }
  | { readonly equals: bigint | number }
  | { readonly atLeast: bigint | number }
  | { readonly atMost: bigint | number };

/** An operation of a transaction; `Result` is what it resolves with. */
export interface Step<Result> {
  /** The index of the step among the transaction's operations. */
  readonly index: number;
  /** Never set; only carries the type. */
  readonly result?: Result;
}

export type StepResults<Steps extends readonly Step<unknown>[]> = {
  readonly [Index in keyof Steps]: Steps[Index] extends Step<infer Result> ? Result : never;
};

/** Room for a few operations. Node.js takes so small a buffer from its pool. */
const usualBytes = 192;

/** Collects the operations of a transaction; nothing is sent until the `build` function returns. */
export class TransactionBuilder {
  /** @internal Its settlements of holds that were opened before it. */
  readonly settlements: Unbooked[] = [];
  /** The counters of the holds that it opens, by id. */
  #opened: Map<string, readonly string[]> | undefined = undefined;
  /** Words in multibulk form. Most transactions have no requirements. */
  #requirements: RespWriter | undefined = undefined;
  readonly #operations: RespWriter;
  readonly #allocate: Transport["allocate"];
  readonly #asked: Operation[] = [];
  #words = 0;
  #items = 0;
  readonly #keys: string[] = [];

  /** Use {@link Client.transaction}. */
  constructor(allocate: Transport["allocate"]) {
    this.#allocate = allocate;
    this.#operations = new RespWriter(3, allocate, usualBytes);
  }

  /**
   * Adds a condition. If it is not met, the transaction fails with PRECONDITION_FAILED and changes nothing.
   * @throws QuipuError KEY_TOO_LARGE, INVALID_ARGUMENT
   */
  require(key: string, requirement: Requirement): void {
    for (const condition of conditionsOf(requirement)) {
      const words = ["IF", key, ...condition];
      this.#begin(key);
      for (const word of words) (this.#requirements ??= new RespWriter(3, this.#allocate, usualBytes)).bulkText(word);
      this.#words += words.length;
    }
  }

  /** Adds `n`, which may be negative. A counter that does not exist counts as 0. Resolves to the value afterwards. */
  add(key: string, n: bigint | number = 1, options?: never): Step<bigint> {
    refuseOptions(options);
    return this.#operation(add, key, exactInt64(n));
  }

  /** Reads the value at this point of the transaction; 0n if the counter does not exist. */
  get(key: string): Step<bigint> {
    return this.#operation(get, key);
  }

  /** Sets the value; bounds and expiry stay. */
  set(key: string, value: bigint | number, options?: never): Step<void> {
    refuseOptions(options);
    return this.#command(set, ["SET", key, digitsOf(value), keepExpiry]);
  }

  /** Deletes the counter. Resolves to true if it existed. */
  delete(key: string, options?: never): Step<boolean> {
    refuseOptions(options);
    return this.#command(deleteCounter, ["DEL", key]);
  }

  /** See {@link Counter.available}. */
  available(key: string): Step<bigint | null> {
    return this.#command(available, ["Q.AVAILABLE", key]);
  }

  /** See {@link Counter.grant}. */
  grant(key: string, id: string, amount: bigint | number, options: GrantOptions = {}): Step<GrantResult> {
    checkOptions(options, grantOptions);
    return this.#command(grant, ["Q.GRANT", key, ...grantWords(id, amount, options)]);
  }

  /** See {@link Counter.revoke}. */
  revoke(key: string, id: string, options: RevokeOptions = {}): Step<RevokeResult> {
    checkOptions(options, { chargeback: true });
    return this.#command(revoke, ["Q.REVOKE", key, ...revokeWords(id, options)]);
  }

  /** See {@link Counter.setRule}. */
  setRule(key: string, rule: Omit<KeyRuleOptions, keyof ChangeOptions>): Step<RuleResult> {
    checkOptions(rule, keyRuleOptions);
    return this.#command(setKeyRule, ["Q.BOUND", key, ...wordsOf(rule)]);
  }

  /** Opens a hold, which {@link Client.holdById} finds by its id. Resolves to what is held, in the order of `amounts`. */
  hold(
    amounts: Amounts,
    options: Omit<HoldOptions, keyof ChangeOptions> & { readonly id: string },
  ): Step<readonly bigint[]> {
    checkOptions(options, holdOptions);
    const { id, forMs, owner, upTo = false } = options;
    const words = [digitsOf(forMs), ...optionWords("OWNER", owner), ...(upTo ? ["UPTO"] : []), ...amountWords(amounts)];
    this.#keys.push(...Object.keys(amounts));
    (this.#opened ??= new Map()).set(id, Object.keys(amounts));
    return this.#command(holdCommand, ["Q.HOLD", id, ...words]);
  }

  /** Settles the hold with this id. The whole transaction is then retried as described in {@link Hold.settle}. */
  settle(id: string, amounts?: Amounts, options?: never): Step<SettleResult> {
    refuseOptions(options);
    const settlement = settlementOf(id, amounts, false);
    const opened = this.#opened?.get(id);
    if (opened === undefined) this.settlements.push(settlement);
    else checkComplete(settlement, opened);
    const words = amountWords(amounts ?? {});
    this.#keys.push(...Object.keys(amounts ?? {}));
    return this.#command(settleCommand, ["Q.SETTLE", id, ...words]);
  }

  /** Releases the hold with this id. */
  release(id: string, options?: never): Step<void> {
    refuseOptions(options);
    return this.#command(releaseCommand, ["Q.RELEASE", id]);
  }

  /**
   * Runs any command of the Redis protocol whose first argument is the key, with its options: `run("SET", key, "5",
   * "EX", 60)`. Resolves to its reply.
   */
  run(name: string, key: string, ...rest: readonly (string | bigint | number)[]): Step<CommandReply> {
    refuseScript(wordText(name));
    const words = rest.map(wordText);
    const step = this.#command<CommandReply>(commandFor(name, words), [wordText(name), key, ...words]);
    // Only the server knows which arguments are keys.
    for (const word of words) this.#keys.push(word);
    return step;
  }

  /** @internal Returns the encoded transaction, or undefined if it is empty. */
  take(): TransactionWords | undefined {
    if (this.#keys.length === 0) return undefined;
    this.#requirements?.raw(this.#operations.take());
    const body = (this.#requirements ?? this.#operations).take();
    return { keys: this.#keys, words: this.#words, body, asked: this.#asked };
  }

  #command<Result>(
    operation: Operation,
    words: readonly [name: string, key: string, ...rest: readonly string[]],
  ): Step<Result> {
    this.#begin(words[1]);
    this.#operations.bulkText(`*${words.length}`);
    for (const word of words) this.#operations.bulkText(word);
    this.#words += words.length + 1;
    return { index: this.#asked.push(operation) - 1 };
  }

  #operation<Result>(operation: Operation, key: string, value?: Int64): Step<Result> {
    this.#begin(key);
    const words = this.#operations;
    words.raw(operation.word);
    words.bulkText(key);
    if (value !== undefined) words.bulkInteger(value);
    this.#words += value === undefined ? 2 : 3;
    return { index: this.#asked.push(operation) - 1 };
  }

  #begin(key: string): void {
    checkKey(key);
    this.#items += 1;
    if (this.#items > transactionOperationsMax) {
      throw new QuipuError("INVALID_ARGUMENT", `a transaction can have at most ${transactionOperationsMax} operations`);
    }
    if ((this.#requirements?.length ?? 0) + this.#operations.length > transactionBytesMax) {
      throw new QuipuError("INVALID_ARGUMENT", `a transaction can have at most ${transactionBytesMax} bytes`);
    }
    this.#keys.push(key);
  }
}

/** Converts the replies to one result for each operation. Throws if a reply is invalid. */
export function transactionResults(
  asked: readonly Operation[],
  replies: readonly ReplyValue[],
): readonly OperationResult[] {
  return asked.map((operation, index) => {
    const result = readResult(operation, replies[index]);
    // The transaction read a value that is not an integer. It was still committed, so the error must not say that
    // nothing changed.
    if (result instanceof QuipuError) {
      throw new QuipuError(result.code, `the transaction was committed, but: ${result.message}`, {
        outcome: "unknown",
      });
    }
    return result;
  });
}

/**
 * Checks that `build` returned an array of steps. Called before the transaction is sent, because an exception after the
 * commit would look like a failed transaction.
 */
export function checkSteps(steps: unknown): void {
  if (Array.isArray(steps) && steps.every((step: Step<unknown> | undefined) => typeof step?.index === "number")) return;
  // An unhandled rejection of that promise would end the process.
  Promise.resolve(steps).catch(() => undefined);
  const text = "the transaction callback must return an array of steps and cannot be async; nothing was done";
  throw new QuipuError("INVALID_ARGUMENT", text);
}

const comparisons: ReadonlyMap<string, string> = new Map([
  ["equals", "EQUALS"],
  ["atLeast", "ATLEAST"],
  ["atMost", "ATMOST"],
]);

/** Returns the words of each condition in a requirement. The type allows several, as in `{ atLeast: 1, atMost: 5 }`. */
function conditionsOf(requirement: Requirement): readonly (readonly string[])[] {
  checkRecord(requirement, "a requirement");
  const parts: readonly (readonly [string, unknown])[] = Object.entries(requirement);
  const wrong = (): never => {
    throw new QuipuError(
      "INVALID_ARGUMENT",
      "a requirement must have exists (true or false), equals, atLeast or atMost",
    );
  };
  if (parts.length === 0) wrong();
  return parts.map(([name, value]) => {
    if (name === "exists" && typeof value === "boolean") return [value ? "EXISTS" : "ABSENT"];
    return [comparisons.get(name) ?? wrong(), digitsOf(value as bigint)];
  });
}
