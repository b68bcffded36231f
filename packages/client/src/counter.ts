/** One counter: an exact signed 64-bit integer under a key, always returned as a bigint. */
import { type Int64, QuipuError } from "@quipu/core";
import { checkKey, checkRecord, notInt64, toInt64 } from "./arguments.ts";
import type { Reject, Resolve } from "./batch.ts";
import {
  type ChangeOptions,
  digitsOf,
  type ExpiryOptions,
  expiryWords,
  needsOwnRequest,
  sendAlone,
  sendChange,
} from "./commands.ts";
import type { Dispatcher } from "./dispatcher.ts";
import { type HistoryOptions, readHistory } from "./history.ts";
import {
  add,
  addWithin,
  compareAndSet,
  deleteCounter,
  get,
  keepExpiry,
  type Operation,
  set,
  setBounds,
  throttle,
  whether,
} from "./operations.ts";
import { infoOf } from "./reads.ts";
import type {
  AddWithinResult,
  Bounds,
  CompareAndSetResult,
  CounterHistory,
  CounterInfo,
  ThrottleResult,
} from "./results.ts";
import type { SlowRequests } from "./slow-requests.ts";

/** Sent instead of an expected value: the counter must not exist. */
const mustBeAbsent = "~";

export interface SetOptions extends ChangeOptions, ExpiryOptions {}

export interface AddWithinOptions extends ChangeOptions, ExpiryOptions {
  /** The lowest and the highest result of this call. The counter's own bounds hold as well. */
  readonly min?: bigint | number;
  readonly max?: bigint | number;
  /** If the result would be outside: true adds as much as possible, false (the default) adds nothing. */
  readonly saturate?: boolean;
  /** Keep an expiry that the counter has already. So the first call of a period decides when it ends. */
  readonly onlyIfNoExpiry?: boolean;
}

export interface ThrottleOptions extends ChangeOptions {
  /** How many tokens come back in each period. */
  readonly count: bigint | number;
  readonly periodSeconds: bigint | number;
  /** How many calls may follow one at once. Default: `count` - 1, so that all of a period may come at once. */
  readonly maxBurst?: bigint | number;
  /** How many tokens to take: 1 by default. 0 only looks, and a negative number gives tokens back. */
  readonly quantity?: bigint | number;
}

export interface BoundsOptions extends ChangeOptions {
  /**
   * The new bound. Null removes it, `rule` returns to that of the rule for such counters, and without a value it stays.
   */
  readonly min?: bigint | number | "rule" | null;
  readonly max?: bigint | number | "rule" | null;
  /** Set the bounds even if the present value is outside. Then it can only change towards them. */
  readonly force?: boolean;
}

export interface ExpireOptions extends ChangeOptions, ExpiryOptions {
  /** Only if the counter has no expiry, has some, or if the new one is later or earlier than the present one. */
  readonly onlyIf?: "none" | "some" | "later" | "earlier";
}

export interface RenameOptions extends ChangeOptions {
  /** Do nothing if a counter has the new key already. Without this, it is replaced. */
  readonly onlyIfAbsent?: boolean;
}

const expireConditions = { none: "NX", some: "XX", later: "GT", earlier: "LT" } as const;

/** The codes with which each method can fail are in `failures.ts` ({@link FailureCode}). */
export class Counter {
  readonly key: string;
  readonly #dispatcher: Dispatcher;
  readonly #slow: SlowRequests;

  /** Use {@link Client.counter}. */
  constructor(key: string, dispatcher: Dispatcher, slow: SlowRequests) {
    checkKey(key);
    this.key = key;
    this.#dispatcher = dispatcher;
    this.#slow = slow;
  }

  /**
   * Adds `n`, which may be negative, exactly once. An absent counter counts as 0.
   * @returns the value afterwards
   * @throws QuipuError OUT_OF_BOUNDS, OVERFLOW, NOT_AN_INTEGER: nothing changed
   */
  add(n: bigint | number = 1, options?: ChangeOptions): Promise<bigint> {
    if (needsOwnRequest(options)) return this.#change(add, options, () => ["INCRBY", digitsOf(n)]);
    return this.#submit<bigint>(add, 1, toInt64(n));
  }

  /**
   * Adds `n` if the result is within limits that this call gives, and can set the expiry: for rate limits and quotas.
   * `applied` in the result is 0n if it was not added.
   * @throws QuipuError OUT_OF_BOUNDS (of the counter's own bounds), OVERFLOW, NOT_AN_INTEGER: nothing changed
   */
  async addWithin(n: bigint | number, options: AddWithinOptions = {}): Promise<AddWithinResult> {
    const { min, max, saturate = false, onlyIfNoExpiry = false } = options;
    return await this.#change(addWithin, options, () => [
      "INCREX",
      "BYINT",
      digitsOf(n),
      ...(min === undefined ? [] : ["LBOUND", digitsOf(min)]),
      ...(max === undefined ? [] : ["UBOUND", digitsOf(max)]),
      ...(saturate ? ["SATURATE"] : []),
      ...expiryWords(options),
      ...(onlyIfNoExpiry ? ["ENX"] : []),
    ]);
  }

  /**
   * Takes a token from a bucket that fills at a constant rate: for rate limits without a fixed window. The key is that of the bucket, which
   * is no number to count with.
   * @throws QuipuError NOT_AN_INTEGER, OUT_OF_BOUNDS: the key is used for something else
   */
  async throttle(options: ThrottleOptions): Promise<ThrottleResult> {
    const { count, periodSeconds, maxBurst, quantity = 1 } = options;
    return await this.#change(throttle, options, () => [
      "CL.THROTTLE",
      maxBurst === undefined ? String(BigInt(digitsOf(count)) - 1n) : digitsOf(maxBurst),
      digitsOf(count),
      digitsOf(periodSeconds),
      digitsOf(quantity),
    ]);
  }

  /** The current value, including the effect of this client's earlier calls; 0n if the counter does not exist. */
  get(): Promise<bigint> {
    return this.#submit<bigint>(get, 0);
  }

  /** Value, version, bounds and expiry; null if the counter does not exist. */
  info(): Promise<CounterInfo | null> {
    return sendAlone(this.#dispatcher, infoOf(this.key), ["Q.INFO", this.key]);
  }

  /**
   * The last changes: when, by how much, and by which request. It takes seconds, and comes from the server's archive, which gets each change
   * some seconds later. Other calls do not wait for it, and `requestTimeoutMs` is not its limit.
   * @throws QuipuError NOT_FOUND (the server has no archive, or that has no backup), OVERLOADED (it takes longer than a minute)
   */
  async history(options: HistoryOptions = {}): Promise<CounterHistory> {
    checkRecord(options);
    return await readHistory(this.#slow, this.key, options);
  }

  /**
   * Sets the value. The bounds stay, and so does the expiry, unless the options have a new one.
   * @throws QuipuError OUT_OF_BOUNDS: nothing changed
   */
  set(value: bigint | number, options: SetOptions = {}): Promise<void> {
    return this.#change(set, options, () => {
      const expiry = expiryWords(options);
      return ["SET", digitsOf(value), ...(expiry.length === 0 ? [keepExpiry] : expiry)];
    });
  }

  /**
   * Sets `value` if the current value is `expected` (null: if the counter does not exist), and returns the value
   * afterwards.
   */
  compareAndSet(
    expected: bigint | number | null,
    value: bigint | number,
    options?: ChangeOptions,
  ): Promise<CompareAndSetResult> {
    if (needsOwnRequest(options)) {
      const words = (): Words => ["Q.CAS", expected === null ? mustBeAbsent : digitsOf(expected), digitsOf(value)];
      return this.#change(compareAndSet, options, words);
    }
    const exact = expected === null ? null : toInt64(expected);
    return this.#submit<CompareAndSetResult>(compareAndSet, 2, exact, toInt64(value));
  }

  /** Removes the counter with its bounds and expiry. Resolves to true if it existed. */
  delete(options?: ChangeOptions): Promise<boolean> {
    if (needsOwnRequest(options)) return this.#change(deleteCounter, options, () => ["DEL"]);
    return this.#submit<boolean>(deleteCounter, 0);
  }

  /**
   * Sets or removes bounds, which no change can leave. A counter that does not exist is created with the value 0. Only admins may go past the
   * bounds of its rule; others get NOT_PERMITTED.
   * @throws QuipuError BOUND_EXCLUDES_VALUE (the present value is outside, and there is no `force`), NOT_AN_INTEGER
   */
  async setBounds(options: BoundsOptions): Promise<Bounds> {
    const { min, max, force = false } = options;
    return await this.#change(setBounds, options, () => [
      "Q.BOUND",
      ...(min === undefined ? [] : ["MIN", boundWord(min)]),
      ...(max === undefined ? [] : ["MAX", boundWord(max)]),
      ...(force ? ["FORCE"] : []),
    ]);
  }

  /** Sets when the counter expires. Resolves to false if it does not exist, or if the condition is not met. */
  expire(options: ExpireOptions): Promise<boolean> {
    return this.#change(whether, options, () => {
      const [unit, time] = expiryWords(options);
      if (unit === undefined || time === undefined) {
        throw new QuipuError("INVALID_ARGUMENT", "give expiresInMs or expiresAtMs; persist() removes an expiry");
      }
      const condition = options.onlyIf === undefined ? [] : [expireConditions[options.onlyIf]];
      return [unit === "PX" ? "PEXPIRE" : "PEXPIREAT", time, ...condition];
    });
  }

  /** Removes the expiry. Resolves to false if the counter does not exist, or has none. */
  persist(options: ChangeOptions = {}): Promise<boolean> {
    return this.#change(whether, options, () => ["PERSIST"]);
  }

  /**
   * Gives the counter another key, with its value, bounds and expiry. Resolves to false if there is a counter with the
   * new key and the options have `onlyIfAbsent`.
   * @throws QuipuError NOT_FOUND: there is no counter with this key
   */
  async renameTo(key: string, options: RenameOptions = {}): Promise<boolean> {
    checkRecord(options);
    // The two keys may be on different shards, so a session cannot recognize a repetition.
    const idempotencyKey = options.idempotencyKey ?? crypto.randomUUID();
    return await this.#change(whether, { ...options, idempotencyKey }, () => {
      checkKey(key);
      return [options.onlyIfAbsent === true ? "RENAMENX" : "RENAME", key];
    });
  }

  /** `words`: the command without the key, which is the second word. What it throws becomes the rejection. */
  async #change<Result>(operation: Operation, options: ChangeOptions, words: () => Words): Promise<Result> {
    const [name, ...rest] = words();
    return await sendChange(this.#dispatcher, operation, [name, this.key, ...rest], options);
  }

  /** Sends `count` arguments after the key; an undefined one is not a valid 64-bit integer. */
  #submit<Result>(operation: Operation, count: 0 | 1 | 2, first?: Int64 | null, second?: Int64): Promise<Result> {
    return new Promise<Result>((resolve, reject) => {
      if ((count > 0 && first === undefined) || (count > 1 && second === undefined)) {
        reject(notInt64());
        return;
      }
      // The batch resolves each kind of operation with the type that its method returns.
      const words = this.#dispatcher.begin(operation, this.key, 2 + count, resolve as Resolve, reject as Reject);
      if (words === undefined) return;
      words.raw(operation.word);
      words.bulkText(this.key);
      if (first === null) words.bulkText(mustBeAbsent);
      else if (first !== undefined) words.bulkInteger(first);
      if (second !== undefined) words.bulkInteger(second);
    });
  }
}

function boundWord(bound: bigint | number | "rule" | null): string {
  if (bound === null) return "NONE";
  return bound === "rule" ? "RULE" : digitsOf(bound);
}

type Words = readonly [name: string, ...rest: readonly string[]];
