/**
 * Calls that need more than the short operations of `counter.ts`: commands of the Redis protocol in their own words.
 *
 * A command is part of the session like any other call. Under an idempotency key it is a request of its own, because the key also
 * recognizes a repetition by another process.
 */
import crypto from "node:crypto";
import { QuipuError } from "@quipu/core";
import { checkRecord, checkSize, checkText, isLonger, isRecord, notInt64, toInt64, wordText } from "./arguments.ts";
import type { Reject, Resolve } from "./batch.ts";
import type { Dispatcher } from "./dispatcher.ts";
import { type Operation, plainCommand, type Reply } from "./operations.ts";
import { keyBytesMax } from "./options.ts";

export interface ChangeOptions {
  /**
   * For requests that another process may repeat, or this one after a restart: a change with the same key is made once
   * in 24 hours, and repetitions get the first result. Use a new key for each new request. Within a call, the client
   * repeats requests safely without a key.
   */
  readonly idempotencyKey?: string;
  /**
   * A lock: the change is made only if its token holds the lock at this moment. Otherwise it fails with FENCED. Give it to every change that
   * needs the lock, because this process can be paused at any time, and find out only later that it has lost the lock.
   */
  readonly fence?: Fence;
}

/** {@link Lock} is one. */
export interface Fence {
  readonly name: string;
  /** The fencing token. */
  readonly token: bigint;
}

/** True if the change is a request of its own, and no part of a batch. Also for options of a wrong type, which {@link outerWords} refuses. */
export function needsOwnRequest(options: ChangeOptions | undefined): options is ChangeOptions {
  if (options === undefined) return false;
  return !isRecord(options) || options.idempotencyKey !== undefined || options.fence !== undefined;
}

/** The words before a change that {@link needsOwnRequest}. */
export function outerWords(options: ChangeOptions): readonly string[] {
  checkRecord(options);
  const { idempotencyKey, fence } = options;
  if (idempotencyKey !== undefined) checkText(idempotencyKey, "an idempotency key");
  // If the lock is lost before a repetition, this still gets the first reply.
  const once = ["Q.ONCE", idempotencyKey ?? crypto.randomUUID()];
  if (fence === undefined) return once;
  checkRecord(fence, "a fence");
  checkText(fence.name, "the name of a lock");
  return [...once, "Q.FENCE", fence.name, digitsOf(fence.token)];
}

/** When a counter expires: at most one of the two. It is deleted then, with its bounds. */
export interface ExpiryOptions {
  readonly expiresInMs?: number;
  /** Milliseconds since the Unix epoch. */
  readonly expiresAtMs?: number;
}

/** The decimal digits of an argument. */
export function digitsOf(value: bigint | number): string {
  const exact = toInt64(value);
  if (exact === undefined) throw notInt64();
  return exact.toString();
}

/** The options of SET and INCREX. */
export function expiryWords({ expiresInMs, expiresAtMs }: ExpiryOptions): readonly string[] {
  if (expiresInMs !== undefined && expiresAtMs !== undefined) {
    throw new QuipuError("INVALID_ARGUMENT", "give either expiresInMs or expiresAtMs, not both");
  }
  if (expiresInMs !== undefined) return ["PX", digitsOf(expiresInMs)];
  return expiresAtMs === undefined ? [] : ["PXAT", digitsOf(expiresAtMs)];
}

/** A change of the counter `words[1]`. */
export async function sendChange<Result>(
  dispatcher: Dispatcher,
  operation: Operation,
  words: readonly [name: string, key: string, ...rest: readonly string[]],
  options: ChangeOptions,
): Promise<Result> {
  if (needsOwnRequest(options)) return await sendAlone(dispatcher, operation, [...outerWords(options), ...words]);
  return await send(dispatcher, operation, words[1], [`*${words.length}`, ...words], false);
}

/** A request of its own. Sending it twice must be harmless: it is a read, or has an idempotency key. */
export function sendAlone<Result>(
  dispatcher: Dispatcher,
  operation: Operation,
  words: readonly string[],
): Promise<Result> {
  return send(dispatcher, operation, "", words, true);
}

/** Text, a number, or bytes that need not be text. */
export type Word = string | bigint | number | Uint8Array;

/** A command with the key as its first argument. */
export type CommandWords = readonly [name: string, key: Word, ...rest: readonly Word[]];

/** See {@link Client.run}. */
export function runCommand(
  dispatcherOf: (key: string | Uint8Array) => Dispatcher,
  given: CommandWords,
  options: ChangeOptions,
): Promise<Reply> {
  const list: readonly Word[] = Array.isArray(given) ? given : [];
  const words = Array.from(list, (word) => (word instanceof Uint8Array ? word : wordText(word)));
  const [, key] = words;
  if (key === undefined) {
    throw new QuipuError("INVALID_ARGUMENT", 'give an array with a command and its key, such as ["INCR", "visits"]');
  }
  if (isLonger(key, keyBytesMax)) throw new QuipuError("KEY_TOO_LARGE", `a key has at most ${keyBytesMax} bytes`);
  const isRequest = needsOwnRequest(options);
  // In a batch, a count in front says where the command ends.
  const first = isRequest ? outerWords(options) : [`*${words.length}`];
  return send(dispatcherOf(key), plainCommand, "", [...first, ...words], isRequest);
}

function send<Result>(
  dispatcher: Dispatcher,
  operation: Operation,
  key: string,
  words: readonly (string | Uint8Array)[],
  isAlone: boolean,
): Promise<Result> {
  return new Promise((resolve, reject) => {
    // Before `begin`: an exception after it would leave half an operation in the batch.
    for (const word of words) {
      if (word instanceof Uint8Array) checkSize(word, "an argument");
      else checkText(word, "an argument");
    }
    const length = words.reduce((sum, word) => sum + word.length, 0);
    const out = dispatcher.begin(operation, key, words.length, resolve as Resolve, reject as Reject, length, isAlone);
    for (const word of words) {
      if (typeof word === "string") out?.bulkText(word);
      else out?.bulk(word);
    }
  });
}
