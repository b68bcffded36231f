/** One counter: an exact signed 64-bit integer under a key, always returned as a bigint. */
import { type KeyRule, type KeyRuleOptions, keyRuleOptions, readKeyRule, setKeyRule, wordsOf } from "./rules.ts";
import { checkOptions, type Int64, type OptionNames, QuipuError } from "@quipu/core";
import { checkKey, notInt64, toInt64 } from "./arguments.ts";
import {
  type ChangeOptions,
  changeOptions,
  digitsOf,
  type ExpiryOptions,
  expiryOptions,
  expiryWords,
  type GrantOptions,
  grantOptions,
  grantWords,
  type RevokeOptions,
  revokeWords,
  sendAlone,
  sendChange,
  sendOnce,
} from "./commands.ts";
import { type CallOptions, callOptions, checkLimit } from "./deadline.ts";
import { type HistoryOptions, readHistory, type Searches } from "./history.ts";
import {
  add,
  addWithin,
  compareAndSet,
  deleteCounter,
  get,
  grant,
  keepExpiry,
  type Operation,
  revoke,
  set,
  throttle,
  whether,
} from "./operations.ts";
import { available, infoOf } from "./reads.ts";
import type {
  AddWithinResult,
  CompareAndSetResult,
  CounterHistory,
  CounterInfo,
  GrantResult,
  KeyWindows,
  RevokeResult,
  RuleResult,
  ThrottleResult,
} from "./results.ts";
import type { Reject, Resolve, Transport } from "./transport.ts";
import { rangeOptions, rangeWords, readWindows, type WindowRange } from "./windows.ts";

/** Sent instead of an expected value: the counter must not exist. */
const mustBeAbsent = "~";

export interface SetOptions extends ChangeOptions, ExpiryOptions {}

export interface AddWithinOptions extends ChangeOptions, ExpiryOptions {
  /** The lowest and the highest allowed result of this call. The counter's own bounds apply as well. */
  readonly min?: bigint | number;
  readonly max?: bigint | number;
  /**
   * What to do if the result would be outside the limits: true adds as much as possible, and false (the default) adds
   * nothing.
   */
  readonly saturate?: boolean;
  /** If true, an existing expiry is kept, so the first call of a period decides when the period ends. */
  readonly onlyIfNoExpiry?: boolean;
}

export interface ThrottleOptions extends ChangeOptions {
  /** The number of tokens that are refilled in each period. */
  readonly count: bigint | number;
  readonly periodSeconds: bigint | number;
  /**
   * The number of extra calls allowed immediately after one call. Default: `count` - 1, so that a whole period's tokens
   * can be taken at once.
   */
  readonly maxBurst?: bigint | number;
  /** The number of tokens to take; 1 by default. 0 only reads the state, and a negative number returns tokens. */
  readonly quantity?: bigint | number;
}

export interface ExpireOptions extends ChangeOptions, ExpiryOptions {
  /**
   * Sets the expiry only if the counter has no expiry (`none`), has one (`some`), or if the new expiry is `later` or
   * `earlier` than the current one.
   */
  readonly onlyIf?: "none" | "some" | "later" | "earlier";
}

export interface RenameOptions extends ChangeOptions {
  /** If true, does nothing when a counter with the new key exists. By default, that counter is replaced. */
  readonly onlyIfAbsent?: boolean;
}

const expireConditions = { none: "NX", some: "XX", later: "GT", earlier: "LT" } as const;

/**
 * A handle for one counter, an exact signed 64-bit integer. {@link FailureCode} lists the codes with which each method
 * can fail.
 */
export class Counter {
  readonly key: string;
  readonly #transport: Transport;
  readonly #slow: Searches;

  /** Use {@link Client.counter}. */
  constructor(key: string, transport: Transport, slow: Searches) {
    checkKey(key);
    this.key = key;
    this.#transport = transport;
    this.#slow = slow;
  }

  /**
   * Adds `n`, which may be negative, exactly once. An absent counter counts as 0.
   * @returns the value afterwards
   * @throws QuipuError OUT_OF_BOUNDS, OVERFLOW, NOT_AN_INTEGER: nothing changed
   */
  add(n: bigint | number = 1, options?: ChangeOptions): Promise<bigint> {
    if (options !== undefined || this.#transport.session === undefined)
      return this.#change(add, options ?? {}, changeOptions, () => ["INCRBY", digitsOf(n)]);
    return this.#submit<bigint>(add, 1, toInt64(n));
  }

  /**
   * Adds `n` if the result is within the limits given in `options`, and can set the expiry. Meant for rate limits and
   * quotas. `applied` in the result is 0n if nothing was added.
   * @throws QuipuError OUT_OF_BOUNDS (of the counter's own bounds), OVERFLOW, NOT_AN_INTEGER: nothing changed
   */
  async addWithin(n: bigint | number, options: AddWithinOptions = {}): Promise<AddWithinResult> {
    const { min, max, saturate = false, onlyIfNoExpiry = false } = options;
    const names = {
      ...changeOptions,
      ...expiryOptions,
      min: true,
      max: true,
      saturate: true,
      onlyIfNoExpiry: true,
    } as const;
    return await this.#change(addWithin, options, names, () => [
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
   * Takes a token from a bucket that refills at a constant rate, for rate limits without a fixed window. The key stores
   * the bucket's state, so do not also use it as a counter.
   * @throws QuipuError NOT_AN_INTEGER, OUT_OF_BOUNDS: the key is used for something else
   */
  async throttle(options: ThrottleOptions): Promise<ThrottleResult> {
    const { count, periodSeconds, maxBurst, quantity = 1 } = options;
    const names = { ...changeOptions, count: true, periodSeconds: true, maxBurst: true, quantity: true } as const;
    return await this.#change(throttle, options, names, () => [
      "CL.THROTTLE",
      maxBurst === undefined ? String(BigInt(digitsOf(count)) - 1n) : digitsOf(maxBurst),
      digitsOf(count),
      digitsOf(periodSeconds),
      digitsOf(quantity),
    ]);
  }

  /** Reads the current value, including the effect of this client's earlier calls; 0n if the counter does not exist. */
  get(options?: CallOptions): Promise<bigint> {
    return this.#submit<bigint>(get, 0, undefined, undefined, options);
  }

  /**
   * Adds credit once per `id`, such as a payment id. Grants that expire soonest are spent first. Grants that never
   * expire are spent last, oldest first.
   * @throws QuipuError IDEMPOTENCY_MISMATCH (the id was used for a different amount), INVALID_ARGUMENT (the amount is
   * not positive, the expiry has passed or is not after the start, or the counter does not accept grants),
   * OUT_OF_BOUNDS: nothing changed
   */
  grant(id: string, amount: bigint | number, options: GrantOptions & ChangeOptions = {}): Promise<GrantResult> {
    return this.#change(grant, options, { ...changeOptions, ...grantOptions }, () => [
      "Q.GRANT",
      ...grantWords(id, amount, options),
    ]);
  }

  /**
   * Revokes the unused credit of the grant `id` once, for example after a refund. Other grants are unaffected, and open
   * holds can still spend what they hold. If the grant has not arrived yet, it adds nothing when it does.
   * @throws QuipuError NOT_AN_INTEGER, OVERFLOW: nothing changed
   */
  revoke(id: string, options: RevokeOptions & ChangeOptions = {}): Promise<RevokeResult> {
    return this.#change(revoke, options, { ...changeOptions, chargeback: true }, () => [
      "Q.REVOKE",
      ...revokeWords(id, options),
    ]);
  }

  /** Reads the usage of the open window and of each kept window ({@link RuleProperties.keep}). */
  async windows(range: WindowRange & CallOptions = {}): Promise<KeyWindows> {
    checkOptions(range, { ...rangeOptions, ...callOptions });
    return await sendAlone(
      this.#transport,
      readWindows,
      this.key,
      ["Q.WINDOWS", this.key, ...rangeWords(range)],
      range,
    );
  }

  /**
   * Reads the available amount, excluding held amounts. For a quota, that is the room below its maximum. For a stock,
   * it is the amount above its minimum, or above 0. A quota is a counter that has a maximum, and either has windows or
   * has no minimum.
   * @returns null if there is no limit: for a quota with `max: null`, or a counter with windows and no bounds
   */
  async available(options: CallOptions = {}): Promise<bigint | null> {
    checkOptions(options, callOptions);
    return await sendAlone(this.#transport, available, this.key, ["Q.AVAILABLE", this.key], options);
  }

  /** Reads the value, bounds, expiry, holds and grants. Null if the counter does not exist, unless it is a quota. */
  async info(options: CallOptions = {}): Promise<CounterInfo | null> {
    checkOptions(options, callOptions);
    return await sendAlone(this.#transport, infoOf(this.key), this.key, ["Q.INFO", this.key], options);
  }

  /**
   * Reads the latest changes: when, by how much, and by which request. They come from the server's archive, which is a
   * few seconds behind, and reading them takes seconds. Other calls do not wait for this one. It has no deadline
   * unless you pass `timeoutMs`.
   * @throws QuipuError NOT_FOUND (the server has no archive, or the archive has no backup), OVERLOADED (it takes longer
   * than a minute)
   */
  async history(options: HistoryOptions = {}): Promise<CounterHistory> {
    checkOptions(options, { sinceMs: true, untilMs: true, limit: true, ...callOptions });
    checkLimit(options);
    return await this.#transport.unfinished.wait(readHistory(this.#slow, this.key, options), options, "definite");
  }

  /**
   * Sets the value. Keeps the bounds, and keeps the expiry unless the options set a new one.
   * @throws QuipuError OUT_OF_BOUNDS, KEPT (the rule has `keep`, so only additions are allowed): nothing changed
   */
  set(value: bigint | number, options: SetOptions = {}): Promise<void> {
    return this.#change(set, options, { ...changeOptions, ...expiryOptions }, () => {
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
    if (options !== undefined || this.#transport.session === undefined) {
      const words = (): Words => ["Q.CAS", expected === null ? mustBeAbsent : digitsOf(expected), digitsOf(value)];
      return this.#change(compareAndSet, options ?? {}, changeOptions, words);
    }
    const exact = expected === null ? null : toInt64(expected);
    return this.#submit<CompareAndSetResult>(compareAndSet, 2, exact, toInt64(value));
  }

  /**
   * Deletes the counter and its expiry, but keeps its key rule. Resolves to true if it existed.
   * @throws QuipuError HELD, KEPT (the rule has `keep`: use {@link Customer.erase})
   */
  delete(options: ChangeOptions = {}): Promise<boolean> {
    return this.#change(deleteCounter, options, changeOptions, () => ["DEL"]);
  }

  /**
   * Changes this key's bounds and warnings, for example to apply one customer's plan. The rule outlives windows, expiry
   * and `delete`. The value is kept even if it is outside the new bounds, and no counter is created.
   * @throws QuipuError NOT_AN_INTEGER; NOT_PERMITTED without the `--rules` permission for the key
   */
  setRule(options: KeyRuleOptions): Promise<RuleResult> {
    return this.#change(setKeyRule, options, { ...changeOptions, ...keyRuleOptions }, () => [
      "Q.BOUND",
      ...wordsOf(options),
    ]);
  }

  /** Reads this key's rule. Null if only prefix rules apply. */
  async rule(options: CallOptions = {}): Promise<KeyRule | null> {
    checkOptions(options, callOptions);
    return await readKeyRule(this.#transport, this.key, options);
  }

  /** Deletes the rule for this one key. Resolves to false if there was none. */
  async deleteRule(options: ChangeOptions = {}): Promise<boolean> {
    checkOptions(options, changeOptions);
    return await sendChange(this.#transport, whether, ["Q.RULE", "DEL", this.key, "EXACT"], options, [], this.key);
  }

  /** Sets when the counter expires. Resolves to false if it does not exist, or if the condition is not met. */
  expire(options: ExpireOptions): Promise<boolean> {
    return this.#change(whether, options, { ...changeOptions, ...expiryOptions, onlyIf: true }, () => {
      const [unit, time] = expiryWords(options);
      if (unit === undefined || time === undefined) {
        throw new QuipuError("INVALID_ARGUMENT", "pass expiresInMs or expiresAtMs; use persist() to remove an expiry");
      }
      const condition = options.onlyIf === undefined ? [] : [expireConditions[options.onlyIf]];
      return [unit === "PX" ? "PEXPIRE" : "PEXPIREAT", time, ...condition];
    });
  }

  /** Removes the expiry. Resolves to false if the counter does not exist, or has none. */
  persist(options: ChangeOptions = {}): Promise<boolean> {
    return this.#change(whether, options, changeOptions, () => ["PERSIST"]);
  }

  /**
   * Renames the counter, keeping its value and expiry but not its rule. Resolves to false if `onlyIfAbsent` is set and
   * the new key exists.
   * @throws QuipuError NOT_FOUND: the counter does not exist
   */
  async renameTo(key: string, options: RenameOptions = {}): Promise<boolean> {
    checkOptions(options, { ...changeOptions, onlyIfAbsent: true });
    checkKey(key);
    const words = [options.onlyIfAbsent === true ? "RENAMENX" : "RENAME", this.key, key] as const;
    // The two keys may be on different shards, so a session cannot detect a retry.
    return await sendOnce(this.#transport, whether, [this.key, key], words, options);
  }

  /**
   * Sends a change. `words` returns the command without the key, which is inserted as the second word. If `words`
   * throws, the promise rejects.
   */
  async #change<Result, Options extends ChangeOptions>(
    operation: Operation,
    options: Options,
    names: OptionNames<NoInfer<Options>>,
    words: () => Words,
  ): Promise<Result> {
    checkOptions(options, names);
    const [name, ...rest] = words();
    return await sendChange(this.#transport, operation, [name, this.key, ...rest], options);
  }

  /**
   * Queues a short operation with `count` arguments after the key. An undefined argument stands for an invalid 64-bit
   * integer, and rejects the call.
   */
  #submit<Result>(
    operation: Operation,
    count: 0 | 1 | 2,
    first?: Int64 | null,
    second?: Int64,
    options?: CallOptions,
  ): Promise<Result> {
    return new Promise<Result>((resolve, reject) => {
      if (options !== undefined) checkOptions(options, callOptions);
      if ((count > 0 && first === undefined) || (count > 1 && second === undefined)) {
        reject(notInt64());
        return;
      }
      // The batch resolves each kind of operation with the type that its method returns.
      const words = this.#transport.begin(
        operation,
        this.key,
        2 + count,
        resolve as Resolve,
        reject as Reject,
        this.key.length,
        // Without a session, only `get` comes here.
        this.#transport.session === undefined ? "command" : "session",
        options,
      );
      if (words === undefined) return;
      words.raw(operation.word);
      words.bulkText(this.key);
      if (first === null) words.bulkText(mustBeAbsent);
      else if (first !== undefined) words.bulkInteger(first);
      if (second !== undefined) words.bulkInteger(second);
    });
  }
}

type Words = readonly [name: string, ...rest: readonly string[]];
