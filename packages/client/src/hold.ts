/**
 * Holds: amounts of counters that are reserved for a limited time, such as stock in a basket or credit for a job.
 *
 *   await using basket = await client.hold({ "stock:7": -2n }, { forMs: 600_000 });
 *   if (await pay()) await basket.settle();
 *
 * A hold that is not settled when the scope ends is released. If the process dies, the hold expires after `forMs`.
 */
/// <reference lib="esnext.disposable" preserve="true" />
import { checkOptions, namedResult, type OptionNames, QuipuError } from "@quipu/core";
import { checkKey, checkRecord, checkText, isLonger } from "./arguments.ts";
import {
  type ChangeOptions,
  changeOptions,
  digitsOf,
  needsOwnRequest,
  outerWords,
  sendAlone,
  sendChange,
  withFence,
} from "./commands.ts";
import { type Lanes, slotOf } from "./lanes.ts";
import { integersIn, invalidReply, itemsOf, type Operation, operation, readInteger, textOf } from "./operations.ts";
import { holdInfoOf } from "./reads.ts";
import { type HoldInfo, PartResult, type PastWindow, SettleResult } from "./results.ts";

/** The amount to add to each counter, by key. Negative amounts subtract. */
export type Amounts = Readonly<Record<string, bigint | number>>;

export interface HoldOptions extends ChangeOptions {
  /** How long to hold the amounts, in milliseconds. */
  readonly forMs: number;
  /**
   * The name of the hold, by which other processes can settle it and this request can be retried. Default: the key of
   * the first counter with a random suffix, so that any user who may change that counter may use the hold. Required
   * with an `idempotencyKey`.
   */
  readonly id?: string;
  /** A name for the holder, which `Q.HOLDS` shows. */
  readonly owner?: string;
  /**
   * If true, holds a smaller amount (but not zero) where a counter has less available. {@link Hold.amounts} says how
   * much.
   */
  readonly upTo?: boolean;
}

export const holdOptions: OptionNames<Omit<HoldOptions, keyof ChangeOptions>> = {
  forMs: true,
  id: true,
  owner: true,
  upTo: true,
};

export const allHoldOptions: OptionNames<HoldOptions> = { ...changeOptions, ...holdOptions };

/** Returns an operation on a hold, which changes several counters and a table of its own. */
function holdOperation(name: string, read: Operation["read"]): Operation {
  return { ...operation(name, read), weight: 32, isAtomic: true };
}

/** Q.HOLD. Its result is the held amounts, in the order of the request. */
export const holdCommand: Operation = holdOperation("Q.HOLD", (reply) => {
  const amounts = integersIn(reply);
  return amounts.every((amount) => typeof amount === "bigint") ? amounts : invalidReply;
});

export const settleCommand: Operation = holdOperation("Q.SETTLE", (reply) => {
  const { state, rest } = namedResult("settle", itemsOf(reply));
  const [values, pastWindows, unbooked]: [bigint[], PastWindow[], [string, bigint][]] = [[], [], []];
  for (const item of rest) {
    const past = Array.isArray(item) ? namedResult("pastBooking", itemsOf(item)) : undefined;
    const amount = readInteger(past?.amount ?? item);
    if (typeof amount !== "bigint") return invalidReply;
    if (past === undefined) values.push(amount);
    else if (past.windowEndMs === null) unbooked.push([textOf(past.key) ?? "", amount]);
    else pastWindows.push({ key: textOf(past.key) ?? "", amount, windowEndMs: Number(past.windowEndMs) });
  }
  const word = textOf(state);
  if (word === "OPEN") return new PartResult({ values, pastWindows, unbooked: Object.fromEntries(unbooked) });
  return word === "SETTLED" || word === "LATE"
    ? new SettleResult({ isLate: word === "LATE", values, pastWindows })
    : invalidReply;
});

const growCommand: Operation = holdOperation("Q.GROW", holdCommand.read);

export const releaseCommand: Operation = holdOperation("Q.RELEASE", (reply) =>
  typeof reply === "number" ? undefined : invalidReply,
);

const extendCommand: Operation = operation("Q.EXTEND", (reply) =>
  typeof reply === "number" ? BigInt(reply) : invalidReply,
);

/**
 * A reservation on one or more counters. It stays open until you settle it, release it or it expires. Use `await using`
 * to release it at the end of the scope.
 *
 * For a stream, increase it with {@link Hold.grow} and settle usage with {@link Hold.settlePart}. All amounts are
 * totals since the hold was opened, so a retried or late call never counts twice.
 */
export class Hold implements AsyncDisposable {
  readonly id: string;
  /** The total for each counter, by key, as opened or last grown. Empty for a handle from {@link Client.holdById}. */
  readonly amounts: ReadonlyMap<string, bigint>;
  readonly #amounts: Map<string, bigint>;
  readonly #lanes: Lanes;
  /** True if all its counters are known to be in the slot of its id. */
  readonly #isTogether: boolean;
  #isOver = false;

  /** Use {@link Client.hold} or {@link Client.holdById}. */
  constructor(id: string, amounts: Map<string, bigint>, lanes: Lanes, isTogether = false) {
    this.#isTogether = isTogether;
    this.id = id;
    this.amounts = this.#amounts = amounts;
    this.#lanes = lanes;
  }

  /**
   * Closes the hold and adds the held amounts, or `amounts` if given, to the counters. The remainder is released. After
   * {@link Hold.settlePart}, `amounts` are totals that include the earlier parts.
   * @throws QuipuError OUT_OF_BOUNDS (the amount exceeds the hold or the hold has expired, and not enough is
   * available), INVALID_ARGUMENT (the opposite sign, or less than is already settled), GONE (a counter was flushed or
   * has expired): the hold remains. HOLD_ENDED (already settled or released, and not under this `idempotencyKey`),
   * NO_HOLD (it ended more than an hour ago)
   */
  async settle(amounts?: Amounts, options: ChangeOptions = {}): Promise<SettleResult> {
    const result = await this.#change<SettleResult>(settleCommand, amountWords(amounts ?? {}), options, amounts ?? {});
    this.#isOver = true;
    return result;
  }

  /**
   * Settles the usage so far and keeps the hold open. If the process dies, that much stays settled. Only the increase
   * in `totals` is added, and a lower total changes nothing. Held amounts are always settled. If an excess cannot be
   * covered, the call still succeeds and reports it in `unbooked`.
   * @throws QuipuError HOLD_ENDED (including after expiry, when {@link Hold.settle} can still settle the totals),
   * NO_HOLD, GONE, INVALID_ARGUMENT (the opposite sign, or a counter that is not in the hold)
   */
  async settlePart(totals: Amounts, options: ChangeOptions = {}): Promise<PartResult> {
    return await this.#change(settleCommand, ["PART", ...amountWords(totals)], options, totals);
  }

  /**
   * Increases the hold to `totals`, all or nothing. A lower total changes nothing, and the expiry is unchanged (see
   * {@link Hold.extend}). The increase counts toward the current window. Resolves to the totals, in key order.
   * @throws QuipuError OUT_OF_BOUNDS (not enough is available; the hold is unchanged), and as {@link Hold.settlePart}
   */
  async grow(totals: Amounts, options: ChangeOptions = {}): Promise<readonly bigint[]> {
    const grown = await this.#change<readonly bigint[]>(growCommand, amountWords(totals), options, totals);
    for (const [at, key] of Object.keys(totals).entries())
      if (this.#amounts.has(key)) this.#amounts.set(key, grown[at] as bigint);
    return grown;
  }

  /**
   * Closes the hold and makes its amounts available again. Partial settlements are kept.
   * @throws QuipuError HOLD_ENDED, NO_HOLD
   */
  async release(options: ChangeOptions = {}): Promise<void> {
    await this.#change<undefined>(releaseCommand, [], options);
    this.#isOver = true;
  }

  /**
   * Extends the hold to `forMs` milliseconds from now; it is never shortened. Resolves to its end, in milliseconds
   * since the Unix epoch.
   * @throws QuipuError HOLD_ENDED, NO_HOLD
   */
  async extend(forMs: number, options: ChangeOptions = {}): Promise<number> {
    checkOptions(options, changeOptions);
    const words = [...givenWords(options), "Q.EXTEND", this.id, digitsOf(forMs)];
    // Sending it twice is harmless.
    return Number(await sendAlone<bigint>(this.#lanes, extendCommand, withFence([this.id], options.fence), words));
  }

  /** Looks up the state and the amounts. Null if there is no such hold, or it ended more than an hour ago. */
  info(): Promise<HoldInfo | null> {
    return sendAlone(this.#lanes, holdInfoOf(this.id), this.id, ["Q.HOLDINFO", this.id]);
  }

  /** Releases the hold unless it has been settled. Never fails: a hold that cannot be released now expires later. */
  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#isOver) return;
    try {
      await this.release();
    } catch (error) {
      if (!(error instanceof QuipuError)) throw error;
    }
  }

  /** Sends a change of the hold, exactly once. `more` has any other counters that the command changes. */
  #change<Result>(
    command: Operation,
    words: readonly string[],
    options: ChangeOptions,
    more: Amounts = {},
  ): Promise<Result> {
    checkOptions(options, changeOptions);
    const others = Object.keys(more).filter((key) => !this.amounts.has(key));
    const isTogether = this.#isTogether && (others.length === 0 || areTogether([this.id, ...others]));
    // A session detects a retry only within one shard.
    const idempotencyKey = options.idempotencyKey ?? (isTogether ? undefined : this.#lanes.uniqueId());
    const terms = idempotencyKey === undefined ? options : { ...options, idempotencyKey };
    return sendChange(this.#lanes, command, [command.name, this.id, ...words], terms, [
      ...this.amounts.keys(),
      ...others,
    ]);
  }
}

/** True if the keys have the same hash slot, and so are certainly on the same shard. */
function areTogether(keys: readonly string[]): boolean {
  const slot = slotOf(keys[0] ?? "");
  return keys.every((key, at) => at === 0 || slotOf(key) === slot);
}

/**
 * Returns the words for an idempotency key or a fence only if the options have one. For commands that are safe to retry
 * without a key.
 */
function givenWords(options: ChangeOptions): readonly string[] {
  return needsOwnRequest(options) ? outerWords(options) : [];
}

export function amountWords(amounts: Amounts): readonly string[] {
  checkRecord(amounts, "the amounts");
  const words: string[] = [];
  for (const key of Object.keys(amounts)) {
    checkKey(key);
    words.push("ADD", key, digitsOf(amounts[key] as bigint | number));
  }
  return words;
}

export async function openHold(lanes: Lanes, amounts: Amounts, terms: HoldOptions): Promise<Hold> {
  const { forMs, id: given, owner, upTo = false } = terms;
  if (terms.idempotencyKey !== undefined && given === undefined) {
    const text =
      "a hold with an idempotencyKey also needs an id: with a random id, a retry would be a different request";
    throw new QuipuError("INVALID_ARGUMENT", text);
  }
  const keys = Object.keys(amounts);
  const id = given ?? newId(keys[0] ?? "", lanes.uniqueId());
  checkText(id, "a hold id");
  if (owner !== undefined) checkText(owner, "a hold owner");
  const options = [...(owner === undefined ? [] : ["OWNER", owner]), ...(upTo ? ["UPTO"] : [])];
  const words = ["Q.HOLD", id, digitsOf(forMs), ...options, ...amountWords(amounts)] as const;
  // A session covers only one slot. Outside of it, a retry gets the same reply while the hold is open.
  const isTogether = areTogether([id, ...keys]);
  const held: readonly bigint[] = await (needsOwnRequest(terms) || isTogether
    ? sendChange<readonly bigint[]>(lanes, holdCommand, words, terms, keys)
    : sendAlone<readonly bigint[]>(lanes, holdCommand, [id, ...keys], words));
  const totals = new Map<string, bigint>();
  keys.forEach((key, index) => totals.set(key, held[index] as bigint));
  return new Hold(id, totals, lanes, isTogether);
}

/** The maximum length of the start of a generated id. An id has at most 255 bytes, and the random suffix takes 37. */
const idStartBytesMax = 218;

/**
 * Generates the id of a hold. It begins with the key, so that user rights and prefix rules apply to it. If possible it
 * also has the key's slot, so that a hold on one counter needs only one shard.
 */
function newId(key: string, suffix: string): string {
  for (const start of [key, `${key}:{${key}}`]) {
    if (isLonger(start, idStartBytesMax)) break;
    const id = `${start}:${suffix}`;
    if (areTogether([id, key])) return id;
  }
  return `${startOf(key)}:${suffix}`;
}

/** Returns as many whole characters of the key as fit at the start of an id. */
function startOf(key: string): string {
  return key.slice(0, new TextEncoder().encodeInto(key, new Uint8Array(idStartBytesMax)).read);
}
