/** The calls of a client that work over any transport. */
import { checkOptions, QuipuError } from "@quipu/core";
import { prefixPattern, type ReplyValue } from "@quipu/protocol/resp";
import { checkKey, checkText, refuseOptions } from "./arguments.ts";
import {
  type ChangeOptions,
  changeOptions,
  type CommandWords,
  digitsOf,
  optionWords,
  runCommand,
  sendAlone,
  underKey,
  withFence,
} from "./commands.ts";
import { Counter } from "./counter.ts";
import { Customer } from "./customer.ts";
import { type CallOptions, callOptions, isOwnLimit, type Limit } from "./deadline.ts";
import { Hash } from "./hash.ts";
import type { Searches } from "./history.ts";
import {
  type Amounts,
  Hold,
  type HoldOptions,
  allHoldOptions,
  checkCompleteById,
  openHold,
  patientTerms,
} from "./hold.ts";
import { type Operation, type Reply, transaction, type TransactionWords } from "./operations.ts";
import type { Passes } from "./passes/keeper.ts";
import { Plans, type PlansOptions } from "./plans.ts";
import { availableMany, foundInfoOf, type FoundKeys, listHolds, listLocks, readMany, scan } from "./reads.ts";
import { type CounterInfo, type HoldInfo, type KeyWindows, type ListedLock, withJson } from "./results.ts";
import {
  deleteRule,
  type KeyRule,
  type ListedRule,
  listRules,
  readKeyRule,
  type RuleOptions,
  type RuleProperties,
  setRule,
} from "./rules.ts";
import {
  checkSteps,
  type Step,
  type StepResults,
  TransactionBuilder,
  type TransactionOptions,
  transactionResults,
} from "./transaction.ts";
import type { Resolve, Transport } from "./transport.ts";
import type { Unbooked } from "./unfinished.ts";
import { type FoundWindows, rangeOptions, rangeWords, scanWindows, type WindowRange } from "./windows.ts";

/** `timeoutMs` applies to each request of the iteration. */
export interface ListOptions extends CallOptions {
  /** The prefix of the keys to list. Default: all counters. */
  readonly prefix?: string;
}

export interface WindowListOptions extends ListOptions, WindowRange {}

export interface HoldListOptions extends CallOptions {
  /** Lists only holds on this counter, with only their amount of it. Required if the user may not read all keys. */
  readonly key?: string;
  readonly owner?: string;
  /** Lists only holds that have been open for this many milliseconds. */
  readonly olderThanMs?: number;
  /** The maximum number of holds to list. Default 100, at most 10,000. */
  readonly limit?: number;
}

export interface LockListOptions extends CallOptions {
  /** The prefix of the names. Required if the user may not read all keys. */
  readonly prefix?: string;
  readonly owner?: string;
  /** The maximum number of entries to list. Default 100. */
  readonly limit?: number;
}

/**
 * The number of keys that one request of `list` scans: the minimum at first, and up to the maximum if few keys have the
 * prefix.
 */
const searchedKeysMin = 100;
const searchedKeysMax = 10_000;

/**
 * The calls that need no connection of their own. Each change is applied once, however often it is retried. Calls reject
 * with a QuipuError, whose `outcome` tells if the change may have been made.
 */
export class BaseClient {
  readonly #transport: Transport;
  readonly #passes: Passes;
  readonly #searches: Searches;

  /** Use {@link connect}. */
  constructor(transport: Transport, passes: Passes, searches: Searches) {
    this.#transport = transport;
    this.#passes = passes;
    this.#searches = searches;
  }

  /**
   * Returns the plans whose counters begin with `prefix`. Sends no request.
   * @throws QuipuError INVALID_ARGUMENT (not 1 to 48 bytes, or it has a brace)
   */
  plans(prefix: string = "api:", options: PlansOptions = {}): Plans {
    return new Plans(prefix, options, this.#transport, this.#passes, (key) => this.counter(key));
  }

  /**
   * Returns the counter with this key. Sends no request, and the counter need not exist.
   * @throws QuipuError KEY_TOO_LARGE, INVALID_ARGUMENT (the key has a lone surrogate, which UTF-8 cannot represent)
   */
  counter(key: string, options?: never): Counter {
    refuseOptions(options);
    return new Counter(key, this.#transport, this.#searches);
  }

  /**
   * Returns the hash with this key: a group of counters, such as those of one page or customer. Sends no request. To
   * delete the hash or set its expiry, use `counter(key)`.
   * @throws as {@link Client.counter}
   */
  hash(key: string, options?: never): Hash {
    refuseOptions(options);
    return new Hash(key, this.#transport);
  }

  /**
   * Returns the customer with this name: a hash tag such as `{acme}`, or a prefix and a hash tag such as `use:{acme}`.
   * Sends no request.
   * @throws as {@link Client.counter}
   */
  customer(name: string, options?: never): Customer {
    refuseOptions(options);
    return new Customer(name, this.#transport);
  }

  /**
   * Runs the steps that `build` returns atomically and exactly once. Steps run in order, and their results have the
   * same order.
   * @throws QuipuError PRECONDITION_FAILED (a requirement is not met), OUT_OF_BOUNDS, OVERFLOW, NOT_AN_INTEGER,
   * ABORTED (other transactions reserved the counters for too long): nothing changed
   */
  async transaction<const Steps extends readonly Step<unknown>[]>(
    build: (transaction: TransactionBuilder) => Steps,
    options: TransactionOptions = {},
  ): Promise<StepResults<Steps>> {
    checkOptions(options, { ...changeOptions, commitProtocol: true });
    const builder = new TransactionBuilder(this.#transport.allocate);
    const steps = build(builder);
    checkSteps(steps);
    const words = builder.take();
    const replies = words === undefined ? [] : await this.#commit(words, builder.settlements, options);
    const results = transactionResults(words?.asked ?? [], replies);
    return withJson(steps.map(({ index }) => results[index])) as StepResults<Steps>;
  }

  /**
   * Runs any command of the Redis protocol whose first argument is the key, exactly once like every call: `run(["SET",
   * "name", "Anna", "EX", 60])`. Words may be text, numbers or bytes. Resolves to the reply as the server sends it: a
   * string value as its bytes. A command with several keys needs the same hash tag in all, or an `idempotencyKey`.
   * A script (`EVAL`) always needs an `idempotencyKey`.
   */
  async run(words: CommandWords, options: ChangeOptions = {}): Promise<Reply> {
    checkOptions(options, changeOptions);
    return await runCommand(this.#transport, words, options);
  }

  #commit(
    encoded: TransactionWords,
    settlements: readonly Unbooked[],
    options: TransactionOptions,
  ): Promise<readonly ReplyValue[]> {
    if (settlements.length === 0) return this.#send(encoded, options);
    const settle = async (): Promise<readonly ReplyValue[]> => {
      const unchecked = settlements.filter(({ amounts }) => amounts !== null);
      if (unchecked.length > 0) await Promise.all(unchecked.map((each) => checkCompleteById(this.#transport, each)));
      return await this.#send(encoded, patientTerms(options));
    };
    return this.#transport.unfinished.finish(settle, options, settlements);
  }

  #send(encoded: TransactionWords, options: TransactionOptions & Limit): Promise<readonly ReplyValue[]> {
    return new Promise((resolve, reject) => {
      const { keys, words, body } = encoded;
      const { commitProtocol, idempotencyKey, fence } = options;
      const { session } = this.#transport;
      const take = resolve as Resolve;
      const hasOptions = commitProtocol !== undefined || idempotencyKey !== undefined || fence !== undefined;
      if (!hasOptions && !isOwnLimit(options) && session?.share(encoded, take, reject) === true) return;
      const once =
        idempotencyKey === undefined && session !== undefined ? undefined : underKey(this.#transport, idempotencyKey);
      const head = [
        ...(once === undefined ? [transaction.name] : [...once.head, "Q.TRANSACTION"]),
        ...(commitProtocol === undefined ? [] : ["PROTOCOL", commitProtocol]),
        ...(fence === undefined ? [] : ["IF", fence.name, "LOCKED", digitsOf(fence.token)]),
      ];
      for (const word of head) checkText(word, "a transaction option");
      const count = head.length + words;
      const all = withFence(keys, fence);
      const out = this.#transport.begin(
        transaction,
        all,
        count,
        take,
        reject,
        body.length,
        once?.sending ?? "session",
        options,
      );
      for (const word of head) out?.bulkText(word);
      out?.raw(body);
    });
  }

  /**
   * Reserves amounts of counters for a limited time, all or nothing: `{ "stock:7": -2n }` holds two of the stock.
   * Settle the hold to add the amounts to the counters. Otherwise it is released at the end of an `await using` scope.
   * @throws QuipuError OUT_OF_BOUNDS (not enough is available), HOLD_ENDED or IDEMPOTENCY_MISMATCH (the id was used
   * before)
   */
  async hold(amounts: Amounts, options: HoldOptions): Promise<Hold> {
    checkOptions(options, allHoldOptions);
    return await openHold(this.#transport, amounts, options);
  }

  /** Lists open holds, oldest first. The server scans every hold, so use {@link Hold.info} to look one up by id. */
  async holds(options: HoldListOptions = {}): Promise<readonly HoldInfo[]> {
    checkOptions(options, { key: true, owner: true, olderThanMs: true, limit: true, ...callOptions });
    const { key, owner, olderThanMs, limit } = options;
    const filter = [...optionWords("KEY", key), ...optionWords("OWNER", owner), ...optionWords("OLDER", olderThanMs)];
    return await sendAlone(
      this.#transport,
      listHolds,
      key ?? [],
      ["Q.HOLDS", ...filter, ...optionWords("COUNT", limit)],
      options,
    );
  }

  /** Lists lock holders and waiters. */
  async locks(options: LockListOptions = {}): Promise<readonly ListedLock[]> {
    checkOptions(options, { prefix: true, owner: true, limit: true, ...callOptions });
    const { prefix = "", owner, limit } = options;
    checkText(prefix, "a prefix");
    const filter = ["MATCH", prefixPattern(prefix), ...optionWords("OWNER", owner), ...optionWords("COUNT", limit)];
    return await sendAlone(this.#transport, listLocks, [], ["Q.LOCKS", ...filter], options);
  }

  /** Returns a handle for a hold created by another call or process. Sends no request. */
  holdById(id: string, options?: never): Hold {
    refuseOptions(options);
    checkText(id, "a hold id");
    return new Hold(id, new Map(), this.#transport);
  }

  /**
   * Sets the rule for all counters whose key begins with `prefix`, including those that do not exist yet. Properties
   * that you omit stay as they are. `rule` may also be text, as {@link rules} returns it. Only admins may call this.
   * @throws QuipuError BOUND_EXCLUDES_VALUE: counters break the rule; the message names some
   */
  async setRule(prefix: string, rule: RuleProperties | string, options: RuleOptions = {}): Promise<void> {
    checkOptions(options, { force: true, ...callOptions });
    await setRule(this.#transport, prefix, rule, options);
  }

  /** Deletes the rule of a prefix. Resolves to false if there was none. */
  async deleteRule(prefix: string, options: RuleOptions = {}): Promise<boolean> {
    checkOptions(options, { force: true, ...callOptions });
    return await deleteRule(this.#transport, prefix, options);
  }

  /** Lists the rules whose prefix begins with `prefix`. */
  async rules(prefix: string = "", options: CallOptions = {}): Promise<readonly ListedRule[]> {
    checkOptions(options, callOptions);
    return await listRules(this.#transport, prefix, options);
  }

  /** Reads up to 16,384 counters at one point in time. Missing counters are 0n. */
  getMany(keys: readonly string[], options: CallOptions = {}): Promise<readonly bigint[]> {
    return this.#readAll(readMany, keys, options);
  }

  /** Reads the available amounts of several counters at one point in time. See {@link Counter.available}. */
  available(keys: readonly string[], options: CallOptions = {}): Promise<readonly (bigint | null)[]> {
    return this.#readAll(availableMany, keys, options);
  }

  async #readAll<Item>(read: Operation, keys: readonly string[], options: CallOptions): Promise<readonly Item[]> {
    checkOptions(options, callOptions);
    if (typeof keys === "string") throw new QuipuError("INVALID_ARGUMENT", "pass the keys as an array");
    if (keys.length === 0) return [];
    for (const key of keys) checkKey(key);
    return await sendAlone(this.#transport, read, keys, [read.name, ...keys], options);
  }

  /**
   * Lists counters, in no particular order. A counter that exists throughout the iteration appears exactly once; others
   * may be missing. Users who cannot read all keys must pass one of their own prefixes.
   */
  list(options: ListOptions = {}): AsyncGenerator<CounterInfo, void, undefined> {
    return this.#scan<CounterInfo>(["SCAN"], options, (key) =>
      sendAlone(this.#transport, foundInfoOf(key), key, ["Q.INFO", key], options),
    );
  }

  /** Lists the rules for single keys ({@link Counter.setRule}), in the same way as {@link list}. */
  keyRules(options: ListOptions = {}): AsyncGenerator<KeyRule, void, undefined> {
    return this.#scan(["Q.RULE", "SCAN"], options, (key) => readKeyRule(this.#transport, key, options));
  }

  /**
   * Lists the windows of all counters with a prefix ({@link Counter.windows}), in the same way as {@link list}. Each
   * counter that has a window in the range appears once, even if that window closes during the iteration.
   */
  async *windows(options: WindowListOptions = {}): AsyncGenerator<KeyWindows, void, undefined> {
    checkOptions(options, { prefix: true, ...rangeOptions, ...callOptions });
    const filter = [...matchWords(options), ...rangeWords(options)];
    let cursor = "0";
    do {
      const page: FoundWindows = await sendAlone(
        this.#transport,
        scanWindows,
        [],
        ["Q.WINDOWSCAN", cursor, ...filter],
        options,
      );
      yield* page.keys;
      cursor = page.cursor;
    } while (cursor !== "0");
  }

  async *#scan<Item>(
    command: readonly string[],
    options: ListOptions,
    read: (key: string) => Promise<Item | null>,
  ): AsyncGenerator<Item, void, undefined> {
    checkOptions(options, { prefix: true, ...callOptions });
    const match = matchWords(options);
    let cursor = "0";
    let count = searchedKeysMin;
    do {
      const words = [...command, cursor, ...match, "COUNT", String(count)];
      const found = await sendAlone<FoundKeys>(this.#transport, scan, [], words, options);
      const infos = found.keys.map(read);
      for (const info of await Promise.all(infos)) if (info !== null) yield info;
      // If few keys have the prefix, scan more at a time.
      count = infos.length < searchedKeysMin ? Math.min(searchedKeysMax, count * 2) : searchedKeysMin;
      cursor = found.cursor;
    } while (cursor !== "0");
  }
}

function matchWords({ prefix = "" }: ListOptions): readonly string[] {
  checkText(prefix, "a prefix");
  return prefix === "" ? [] : ["MATCH", prefixPattern(prefix)];
}
