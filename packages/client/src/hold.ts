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
  sendAlone,
  sendChange,
  sendOnce,
} from "./commands.ts";
import { type CallOptions, callOptions, type Limit, patienceMs, patiently } from "./deadline.ts";
import { ignoreFailure } from "./failures.ts";
import { slotOf } from "./key-slot.ts";
import { integersIn, invalidReply, itemsOf, type Operation, operation, readInteger, textOf } from "./operations.ts";
import { holdInfoOf } from "./reads.ts";
import { isOutage } from "./reply-errors.ts";
import { type HoldInfo, PartResult, type PastWindow, SettleResult } from "./results.ts";
import { holdEndsOf, sendSpread } from "./spread-holds.ts";
import type { Transport } from "./transport.ts";
import type { Unbooked } from "./unfinished.ts";
import { WaitGroup } from "./wait-group.ts";

/** The amount to add to each counter, by key. Negative amounts subtract. */
export type Amounts = Readonly<Record<string, bigint | number>>;

export interface HoldOptions extends ChangeOptions {
  /** How long to hold the amounts, in milliseconds. */
  readonly forMs: number;
  /**
   * The name of the hold, by which other processes can settle it and this request can be retried. Default: the key of
   * the first counter with a random suffix, so that any user who may change that counter may use the hold. Required
   * with an `idempotencyKey`. If the call fails with an unknown outcome, the hold is released in the
   * background. Only one with an id stays after a time-out, so that you can retry the call.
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
  const fields = { values, pastWindows, unbooked: Object.fromEntries(unbooked) };
  if (word === "OPEN") return new PartResult(fields);
  return word === "SETTLED" || word === "LATE"
    ? new SettleResult({ isLate: word === "LATE", ...fields })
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
  readonly #transport: Transport;
  /** True if all its counters are known to be in the slot of its id. */
  readonly #isTogether: boolean;
  /** True once it has ended, or a settlement may end it. */
  #isOver = false;
  /** The settlements in progress, which a release must not overtake. */
  readonly #bookings = new WaitGroup();

  /** Use {@link Client.hold} or {@link Client.holdById}. */
  constructor(id: string, amounts: Map<string, bigint>, transport: Transport, isTogether = false) {
    this.#isTogether = isTogether;
    this.id = id;
    this.amounts = this.#amounts = amounts;
    this.#transport = transport;
  }

  /**
   * Closes the hold and adds the held amounts, or `amounts` if given, to the counters. The remainder is released. After
   * {@link Hold.settlePart}, `amounts` are totals that include the earlier parts. They must name every counter of the
   * hold, with 0 if nothing of it was used.
   *
   * A settlement is retried for six minutes, so that it outlasts a failover. `timeoutMs` and `signal` end only your
   * wait: it goes on in the background, and {@link Client.close} names it if it fails.
   * @throws QuipuError OUT_OF_BOUNDS (the amount exceeds the hold or the hold has expired, and not enough is
   * available), INVALID_ARGUMENT (a missing counter, the opposite sign, or less than is already settled), GONE (below
   * feature level 3, a counter was flushed or has expired): the hold remains. HOLD_ENDED (already settled or released,
   * and not under this `idempotencyKey`), NO_HOLD (it ended more than an hour ago)
   */
  async settle(amounts?: Amounts, options: ChangeOptions = {}): Promise<SettleResult> {
    checkOptions(options, changeOptions);
    const settlement = settlementOf(this.id, amounts, false);
    checkComplete(settlement, this.amounts.keys());
    const words = amountWords(amounts ?? {});
    return await this.#transport.unfinished.finish(
      () => this.#book<SettleResult>(settlement, words, options),
      options,
      [settlement],
    );
  }

  /**
   * Settles the usage so far and keeps the hold open. If the process dies, that much stays settled. Only the increase
   * in `totals` is added, and a lower total changes nothing. Held amounts are always settled. If an excess cannot be
   * covered, the call still succeeds and reports it in `unbooked`. It is retried like {@link Hold.settle}.
   * @throws QuipuError HOLD_ENDED (including after expiry, when {@link Hold.settle} can still settle the totals),
   * NO_HOLD, GONE, INVALID_ARGUMENT (the opposite sign, or a counter that is not in the hold)
   */
  async settlePart(totals: Amounts, options: ChangeOptions = {}): Promise<PartResult> {
    checkOptions(options, changeOptions);
    const words = ["PART", ...amountWords(totals)];
    const settlement = settlementOf(this.id, totals, true);
    return await this.#transport.unfinished.finish(() => this.#book<PartResult>(settlement, words, options), options, [
      settlement,
    ]);
  }

  /**
   * Increases the hold to `totals`, all or nothing. A lower total changes nothing, and the expiry is unchanged (see
   * {@link Hold.extend}). The increase counts toward the current window. Resolves to the totals, in key order.
   * @throws QuipuError OUT_OF_BOUNDS (not enough is available; the hold is unchanged), and as {@link Hold.settlePart}
   */
  async grow(totals: Amounts, options: ChangeOptions = {}): Promise<readonly bigint[]> {
    checkOptions(options, changeOptions);
    const grown = await this.#change<readonly bigint[]>(growCommand, amountWords(totals), options, totals);
    for (const [at, key] of Object.keys(totals).entries())
      if (this.#amounts.has(key)) this.#amounts.set(key, grown[at] as bigint);
    return grown;
  }

  /**
   * Closes the hold and makes its amounts available again. Partial settlements are kept. If the call times out or is
   * canceled, the release goes on in the background.
   * @throws QuipuError HOLD_ENDED, NO_HOLD
   */
  async release(options: ChangeOptions = {}): Promise<void> {
    checkOptions(options, changeOptions);
    const release = async (): Promise<void> => {
      if (this.#bookings.size > 0) await this.#bookings.wait();
      await this.#change<undefined>(releaseCommand, [], patientTerms(options));
    };
    const { timeoutMs = this.#transport.requestTimeoutMs } = options;
    await this.#transport.unfinished.finish(release, { ...options, timeoutMs });
    this.#isOver = true;
  }

  /**
   * Extends the hold to `forMs` milliseconds from now; it is never shortened. Resolves to its end, in milliseconds
   * since the Unix epoch.
   * @throws QuipuError HOLD_ENDED, NO_HOLD
   */
  async extend(forMs: number, options: ChangeOptions = {}): Promise<number> {
    checkOptions(options, changeOptions);
    const words = ["Q.EXTEND", this.id, digitsOf(forMs)];
    // Sending it twice is harmless.
    const send = needsOwnRequest(this.#transport, options) ? sendOnce : sendAlone;
    return Number(await send<bigint>(this.#transport, extendCommand, [this.id], words, options));
  }

  /** Looks up the state and the amounts. Null if there is no such hold, or it ended more than an hour ago. */
  async info(options: CallOptions = {}): Promise<HoldInfo | null> {
    checkOptions(options, callOptions);
    return await readHold(this.#transport, this.id, options);
  }

  /** Releases the hold unless it has been settled, or may have been. Never fails. */
  async [Symbol.asyncDispose](): Promise<void> {
    if (!this.#isOver) await this.release().catch(ignoreFailure);
  }

  async #book<Result>(settlement: Unbooked, words: readonly string[], options: ChangeOptions): Promise<Result> {
    const { amounts, isPart } = settlement;
    const wasOver = this.#isOver;
    if (!isPart) this.#isOver = true;
    this.#bookings.add();
    try {
      if (!isPart && amounts !== null && this.amounts.size === 0) await checkCompleteById(this.#transport, settlement);
      return await this.#change<Result>(settleCommand, words, patientTerms(options), amounts ?? {});
    } catch (error) {
      // Unless the settlement was refused, a release would keep a retry from booking the usage.
      const isRefused = !isOutage(error) && error instanceof QuipuError && error.outcome === "definite";
      if (isRefused && !isPart) this.#isOver = wasOver;
      throw error;
    } finally {
      this.#bookings.done();
    }
  }

  /** Sends a change of the hold, exactly once. `more` has any other counters that the command changes. */
  #change<Result>(
    command: Operation,
    words: readonly string[],
    options: ChangeOptions & Limit,
    more: object = {},
  ): Promise<Result> {
    const others = Object.keys(more).filter((key) => !this.amounts.has(key));
    const isTogether = this.#isTogether && (others.length === 0 || areTogether([this.id, ...others]));
    const all = [command.name, this.id, ...words] as const;
    const isOwnRequest = needsOwnRequest(this.#transport, options);
    if (isTogether && !isOwnRequest) return sendChange(this.#transport, command, all, options);
    const counters = [...this.amounts.keys(), ...others];
    // A batch detects a retry only within one shard.
    const sent = isOwnRequest
      ? sendChange<Result>(this.#transport, command, all, options, counters)
      : sendSpread<Result>(this.#transport, command, all, counters, options);
    if (command !== growCommand && this.#transport.session !== undefined)
      holdEndsOf(this.#transport).note(counters, sent);
    return sent;
  }
}

/** True if the keys have the same hash slot, and so are certainly on the same shard. */
function areTogether(keys: readonly string[]): boolean {
  const slot = slotOf(keys[0] ?? "");
  return keys.every((key, at) => at === 0 || slotOf(key) === slot);
}

/** Returns the options of a request that goes on when its caller's own limit is reached. */
export function patientTerms(options: ChangeOptions): ChangeOptions & Limit {
  if (Object.keys(options).length === 0) return patiently;
  const terms = { ...options, ...patiently };
  delete terms.signal;
  if ((terms.timeoutMs ?? 0) <= patienceMs) delete terms.timeoutMs;
  return terms;
}

function readHold(transport: Transport, id: string, limit: Limit): Promise<HoldInfo | null> {
  return sendAlone(transport, holdInfoOf(id), id, ["Q.HOLDINFO", id], limit);
}

/** @throws QuipuError INVALID_ARGUMENT if `amounts` are empty: the server would take that for all that is held. */
export function settlementOf(holdId: string, amounts: Amounts | undefined, isPart: boolean): Unbooked {
  if (amounts === undefined) return { holdId, amounts: null, isPart };
  checkRecord(amounts, "the amounts");
  const totals: Record<string, string> = { ...(amounts as object) };
  const keys = Object.keys(totals);
  for (const key of keys) totals[key] = digitsOf(amounts[key] as bigint | number);
  if (keys.length === 0) {
    const text = "the amounts are empty: name every counter of the hold, with 0 if nothing of it was used";
    throw new QuipuError("INVALID_ARGUMENT", text);
  }
  return { holdId, amounts: totals, isPart };
}

/** @throws QuipuError INVALID_ARGUMENT if the settlement omits a held counter, which the server would not charge. */
export function checkComplete({ holdId, amounts }: Unbooked, heldKeys: Iterable<string>): void {
  const missing = amounts === null ? [] : [...heldKeys].filter((key) => !Object.hasOwn(amounts, key));
  if (missing.length === 0) return;
  const text = `the settlement of ${holdId} omits ${missing.join(", ")}: name every counter of the hold, with 0 if nothing of it was used`;
  throw new QuipuError("INVALID_ARGUMENT", text);
}

/** Like {@link checkComplete}, but asks the server for the counters. They never change during the life of a hold. */
export async function checkCompleteById(transport: Transport, settlement: Unbooked): Promise<void> {
  const held = await readHold(transport, settlement.holdId, patiently);
  checkComplete(settlement, Object.keys(held?.amounts ?? {}));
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

export async function openHold(transport: Transport, amounts: Amounts, terms: HoldOptions): Promise<Hold> {
  const { forMs, id: given, owner, upTo = false } = terms;
  if (terms.idempotencyKey !== undefined && given === undefined) {
    const text =
      "a hold with an idempotencyKey also needs an id: with a random id, a retry would be a different request";
    throw new QuipuError("INVALID_ARGUMENT", text);
  }
  const keys = Object.keys(amounts);
  const id = given ?? newId(keys[0] ?? "", transport.uniqueId());
  checkText(id, "a hold id");
  if (owner !== undefined) checkText(owner, "a hold owner");
  const options = [...(owner === undefined ? [] : ["OWNER", owner]), ...(upTo ? ["UPTO"] : [])];
  const words = ["Q.HOLD", id, digitsOf(forMs), ...options, ...amountWords(amounts)] as const;
  // A batch covers only one slot.
  const isTogether = areTogether([id, ...keys]);
  const send = (limit: ChangeOptions & Limit): Promise<readonly bigint[]> =>
    needsOwnRequest(transport, terms) || isTogether
      ? sendChange(transport, holdCommand, words, limit, keys)
      : holdEndsOf(transport).after(keys, limit, (own) => sendSpread(transport, holdCommand, words, keys, own));
  const release = (): Promise<void> => new Hold(id, new Map(), transport).release({ timeoutMs: Infinity });
  const releaseIfUnwanted = (error: unknown): never => {
    // Opening it again is harmless, and keeps the release from overtaking the first request.
    if (isUnwanted(error)) transport.unfinished.forget(send(patientTerms(terms)).then(release));
    throw error;
  };
  const held = await (given === undefined
    ? transport.unfinished.take((onDoubt) => send({ onDoubt, ...terms }), release)
    : send(terms).catch(releaseIfUnwanted));
  const totals = new Map<string, bigint>();
  keys.forEach((key, index) => totals.set(key, held[index] as bigint));
  return new Hold(id, totals, transport, isTogether);
}

/**
 * True if the caller has canceled a hold that may be open. After a time-out it may instead retry with the same id, also in
 * another process, and a release would end that job.
 */
function isUnwanted(error: unknown): boolean {
  if (!(error instanceof QuipuError) || error.code !== "CANCELED" || error.outcome === "definite") return false;
  return !(error.cause instanceof Error && error.cause.name === "TimeoutError");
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
