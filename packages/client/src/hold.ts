/**
 * Amounts of counters that are held for a while: stock in a basket, credit for a job.
 *
 *   await using basket = await client.hold({ "stock:7": -2n }, { forMs: 600_000 });
 *   if (await pay()) await basket.settle();
 *
 * What is not settled when the scope ends is released. If the process dies, it comes back when the time is over.
 */
/// <reference lib="esnext.disposable" preserve="true" />
import crypto from "node:crypto";
import { QuipuError } from "@quipu/core";
import { encodeUtf8, type ReplyValue, utf8Length } from "@quipu/protocol";
import { keySlot } from "@quipu/routing";
import { checkKey, checkRecord, checkText } from "./arguments.ts";
import { type ChangeOptions, digitsOf, needsOwnRequest, outerWords, sendAlone, sendChange } from "./commands.ts";
import type { Dispatcher } from "./dispatcher.ts";
import { integersIn, invalidReply, type Operation, operation, readInteger } from "./operations.ts";
import { SettleResult } from "./results.ts";

/** What to add to each counter; negative to take from it. */
export type Amounts = Readonly<Record<string, bigint | number>>;

export interface HoldOptions extends ChangeOptions {
  /** How long the amounts are held, in milliseconds. */
  readonly forMs: number;
  /**
   * The name of the hold, by which other processes can settle it, and by which this request can be repeated. Default: the
   * key of the first counter with a random ending, so that whoever may change that counter may use it. Required with an
   * `idempotencyKey`.
   */
  readonly id?: string;
  /** Who holds it, for `Q.HOLDS`. */
  readonly owner?: string;
  /** Hold less where a counter has less, but not nothing. {@link Hold.amounts} says how much. */
  readonly upTo?: boolean;
}

/** The amounts in the order of the request. */
const holdCommand: Operation = operation("Q.HOLD", (reply) => {
  const amounts = integersIn(reply);
  return amounts.every((amount) => typeof amount === "bigint") ? amounts : invalidReply;
});

const settleCommand: Operation = operation("Q.SETTLE", (reply) => {
  const [state, ...values] = Array.isArray(reply) ? (reply as readonly ReplyValue[]) : [];
  const numbers = values.map((value) => (value === null ? null : readInteger(value)));
  const word = state instanceof Uint8Array ? new TextDecoder().decode(state) : "";
  if (!["SETTLED", "LATE", "GONE"].includes(word) || numbers.includes(undefined)) return invalidReply;
  return new SettleResult(word === "LATE", word === "GONE", numbers as readonly (bigint | null)[]);
});

const releaseCommand: Operation = operation("Q.RELEASE", (reply) =>
  typeof reply === "number" ? undefined : invalidReply,
);

const extendCommand: Operation = operation("Q.EXTEND", (reply) =>
  typeof reply === "number" ? BigInt(reply) : invalidReply,
);

export class Hold implements AsyncDisposable {
  readonly id: string;
  /** What is held of each counter. Empty if another call has made the hold ({@link Client.heldAs}). */
  readonly amounts: ReadonlyMap<string, bigint>;
  readonly #dispatcher: Dispatcher;
  #isOver = false;

  /** Use {@link Client.hold} or {@link Client.heldAs}. */
  constructor(id: string, amounts: ReadonlyMap<string, bigint>, dispatcher: Dispatcher) {
    this.id = id;
    this.amounts = amounts;
    this.#dispatcher = dispatcher;
  }

  /**
   * Books what is held, or `amounts` instead; the rest comes back.
   * @throws QuipuError OUT_OF_BOUNDS (more than was held, or too late, and not available any more): the hold stays.
   * HOLD_ENDED (settled or released before, and not under this `idempotencyKey`), NO_HOLD (more than an hour ago)
   */
  async settle(amounts?: Amounts, options: ChangeOptions = {}): Promise<SettleResult> {
    const result = await this.#change<SettleResult>(settleCommand, amountWords(amounts ?? {}), options, amounts ?? {});
    this.#isOver = true;
    return result;
  }

  /**
   * Gives back everything.
   * @throws QuipuError HOLD_ENDED, NO_HOLD
   */
  async release(options: ChangeOptions = {}): Promise<void> {
    await this.#change<undefined>(releaseCommand, [], options);
    this.#isOver = true;
  }

  /**
   * Holds the amounts for `forMs` from now, but never shorter than before. Returns when the hold ends, in milliseconds
   * since the Unix epoch.
   * @throws QuipuError HOLD_ENDED, NO_HOLD
   */
  async extend(forMs: number, options: ChangeOptions = {}): Promise<number> {
    const words = [...givenWords(options), "Q.EXTEND", this.id, digitsOf(forMs)];
    // Sending it twice is harmless.
    return Number(await sendAlone<bigint>(this.#dispatcher, extendCommand, words));
  }

  /** Releases what is not settled. Never fails: what cannot be released now comes back when the time is over. */
  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#isOver) return;
    try {
      await this.release();
    } catch (error) {
      if (!(error instanceof QuipuError)) throw error;
    }
  }

  /** `more`: other counters that the command changes. */
  #change<Result>(
    command: Operation,
    words: readonly string[],
    options: ChangeOptions,
    more: Amounts = {},
  ): Promise<Result> {
    checkRecord(options);
    const isTogether = this.amounts.size > 0 && areTogether([this.id, ...this.amounts.keys(), ...Object.keys(more)]);
    // A session recognizes a repetition only on one shard.
    const idempotencyKey = options.idempotencyKey ?? (isTogether ? undefined : crypto.randomUUID());
    const terms = idempotencyKey === undefined ? options : { ...options, idempotencyKey };
    return sendChange(this.#dispatcher, command, [command.name, this.id, ...words], terms);
  }
}

/** True if the keys are surely on the same shard. */
function areTogether(keys: readonly string[]): boolean {
  return new Set(keys.map((key) => keySlot(encodeUtf8(key)))).size === 1;
}

/** For commands that can be repeated without an idempotency key. */
function givenWords(options: ChangeOptions): readonly string[] {
  return needsOwnRequest(options) ? outerWords(options) : [];
}

function amountWords(amounts: Amounts): readonly string[] {
  checkRecord(amounts, "the amounts");
  return Object.entries(amounts).flatMap(([key, amount]) => {
    checkKey(key);
    return ["ADD", key, digitsOf(amount)];
  });
}

export async function openHold(
  dispatcherOf: (key: string) => Dispatcher,
  amounts: Amounts,
  { forMs, id: given, owner, upTo = false, ...terms }: HoldOptions,
): Promise<Hold> {
  if (terms.idempotencyKey !== undefined && given === undefined) {
    const text =
      "a hold with an idempotencyKey needs an id too: with a random one, a repetition would be another request";
    throw new QuipuError("INVALID_ARGUMENT", text);
  }
  const keys = Object.keys(amounts);
  const id = given ?? newId(keys[0] ?? "");
  checkText(id, "the id of a hold");
  if (owner !== undefined) checkText(owner, "the owner of a hold");
  const options = [...(owner === undefined ? [] : ["OWNER", owner]), ...(upTo ? ["UPTO"] : [])];
  const words = [...givenWords(terms), "Q.HOLD", id, digitsOf(forMs), ...options, ...amountWords(amounts)];
  // While the hold is open, a repetition gets the same reply.
  const held = await sendAlone<readonly bigint[]>(dispatcherOf(id), holdCommand, words);
  return new Hold(id, new Map(keys.map((key, index) => [key, held[index] as bigint])), dispatcherOf(id));
}

/** An id has at most 255 bytes, and the random ending takes 37. */
const idStartBytesMax = 218;

/**
 * Begins with the key, so that the rights of a user and the rules of a prefix apply to it. If possible it has the slot of the
 * key too, so that a hold on one counter needs only one shard.
 */
function newId(key: string): string {
  const fitting = [key, `${key}:{${key}}`].filter((start) => utf8Length(start) <= idStartBytesMax);
  const ids = fitting.map((start) => `${start}:${crypto.randomUUID()}`);
  return ids.find((id) => areTogether([id, key])) ?? `${startOf(key)}:${crypto.randomUUID()}`;
}

/** As many whole characters as fit. */
function startOf(key: string): string {
  return key.slice(0, new TextEncoder().encodeInto(key, new Uint8Array(idStartBytesMax)).read);
}
