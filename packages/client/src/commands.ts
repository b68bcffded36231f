/**
 * Sends calls as full commands of the Redis protocol, where the short operations of `counter.ts` are not enough.
 *
 * Such a command is part of the session like any other call. With an idempotency key it is a separate request, because
 * the key also detects a retry by another process.
 */
import { type OptionNames, QuipuError } from "@quipu/core";
import { checkRecord, checkSize, checkText, exactInt64, toInt64, isLonger, wordText } from "./arguments.ts";
import { type CallOptions, callOptions, countDown, type Limit } from "./deadline.ts";
import { type Operation, plainCommand, type Reply } from "./operations.ts";
import { keyBytesMax } from "./limits.ts";
import type { Key, Keys, Reject, Resolve, Sending, Transport } from "./transport.ts";

export interface ChangeOptions extends CallOptions {
  /**
   * Identifies a request that may be retried by another process, or by this one after a restart. A change with the same
   * key is made once in 24 hours, and retries get the first result. Use a new key for each new request. Within one
   * call, the client retries safely without a key.
   */
  readonly idempotencyKey?: string;
  /**
   * A lock that guards the change. The change is made only if the token still holds the lock, and fails with FENCED
   * otherwise. Pass it to every change that needs the lock, because this process can be paused at any time and learn
   * only later that it has lost the lock.
   */
  readonly fence?: Fence;
}

export const changeOptions: OptionNames<ChangeOptions> = { idempotencyKey: true, fence: true, ...callOptions };

/** The name and fencing token of a lock. A {@link Lock} can be used as a fence. */
export interface Fence {
  readonly name: string;
  /** The fencing token. */
  readonly token: bigint;
}

/** True if the change must be a separate request and not part of a batch. */
export function needsOwnRequest({ session }: Transport, options: ChangeOptions): boolean {
  return session === undefined || options.idempotencyKey !== undefined || options.fence !== undefined;
}

const uuid7 = /^[\da-f]{8}-[\da-f]{4}-7[\da-f]{3}-[\da-f]{4}-[\da-f]{12}$/i;

/**
 * Returns how to send a command under an idempotency key, and the words that precede it. The transport adds the time of
 * the first attempt, so that no retry runs after the server has forgotten the key. A UUIDv7 has an earlier time already.
 * Without a key, it generates one.
 */
export function underKey(
  transport: Transport,
  idempotencyKey: string | undefined,
): { readonly sending: Alone; readonly head: readonly string[] } {
  if (idempotencyKey === undefined)
    return { sending: { idempotencyKey: transport.uniqueId(), isGenerated: true }, head: [] };
  checkText(idempotencyKey, "an idempotency key");
  if (uuid7.test(idempotencyKey)) return { sending: "command", head: ["Q.ONCE", idempotencyKey] };
  return { sending: { idempotencyKey, isGenerated: false }, head: [] };
}

type Alone = Exclude<Sending, "session" | "sharer">;

/** Sends a change for which {@link needsOwnRequest} is true. */
export function sendOnce<Result>(
  transport: Transport,
  operation: Operation,
  keys: readonly Key[],
  words: readonly (string | Uint8Array)[],
  options: ChangeOptions & Limit,
): Promise<Result> {
  // Always use an idempotency key, so that a retry gets the first reply even if the lock is lost in between.
  const { idempotencyKey, fence } = options;
  const { sending, head } = underKey(transport, idempotencyKey);
  if (fence !== undefined) {
    checkRecord(fence, "a fence");
    checkText(fence.name, "a lock name");
  }
  const guard = fence === undefined ? [] : ["Q.FENCE", fence.name, digitsOf(fence.token)];
  return send(transport, operation, withFence(keys, fence), [...head, ...guard, ...words], sending, options);
}

/** The expiry of a counter; give at most one of the two. An expired counter is deleted, with its bounds. */
export interface ExpiryOptions {
  readonly expiresInMs?: number;
  /** Milliseconds since the Unix epoch. */
  readonly expiresAtMs?: number;
}

export const expiryOptions: OptionNames<ExpiryOptions> = { expiresInMs: true, expiresAtMs: true };

/** Returns an integer argument in decimal. Throws INVALID_ARGUMENT if it is not a signed 64-bit integer. */
export function digitsOf(value: bigint | number): string {
  return exactInt64(value).toString();
}

/** Returns the expiry options of SET and INCREX. */
export function expiryWords({ expiresInMs, expiresAtMs }: ExpiryOptions): readonly string[] {
  if (expiresInMs !== undefined && expiresAtMs !== undefined) {
    throw new QuipuError("INVALID_ARGUMENT", "pass either expiresInMs or expiresAtMs, not both");
  }
  if (expiresInMs !== undefined) return ["PX", digitsOf(expiresInMs)];
  return expiresAtMs === undefined ? [] : ["PXAT", digitsOf(expiresAtMs)];
}

export interface GrantOptions {
  /** The time from which the grant can be spent, in milliseconds since the Unix epoch. Default: now. */
  readonly startsAtMs?: number;
  /** The time at which the unspent part expires, in milliseconds since the Unix epoch. Default: never. */
  readonly expiresAtMs?: number;
}

export const grantOptions: OptionNames<GrantOptions> = { startsAtMs: true, expiresAtMs: true };

/** Returns the words of Q.GRANT after the key. */
export function grantWords(id: string, amount: bigint | number, options: GrantOptions): readonly string[] {
  checkText(id, "a grant id");
  const { startsAtMs, expiresAtMs } = options;
  const starts = timeWords("STARTS", "startsAtMs", startsAtMs);
  return [id, digitsOf(amount), ...starts, ...timeWords("EXPIRES", "expiresAtMs", expiresAtMs)];
}

/** Returns a keyword with its point in time, or nothing if there is none. `option` names it in the error. */
export function timeWords(keyword: string, option: string, ms: number | undefined): readonly string[] {
  if (ms === undefined) return [];
  if (toInt64(ms) !== undefined) return [keyword, ms.toString()];
  throw new QuipuError(
    "INVALID_ARGUMENT",
    `${option} must be an integer Unix time in milliseconds, as from date.getTime()`,
  );
}

export interface RevokeOptions {
  /**
   * If true, also takes what was spent of the grant, even if that makes the counter negative. The next grant then pays
   * the debt first. It works once, also after a plain revocation. Credit that has expired is never charged.
   */
  readonly chargeback?: boolean;
}

/** Returns the words of Q.REVOKE after the key. */
export function revokeWords(id: string, { chargeback }: RevokeOptions): readonly string[] {
  checkText(id, "a grant id");
  return chargeback === true ? [id, "CHARGEBACK"] : [id];
}

/** Returns a keyword with its value, or nothing if there is no value. */
export function optionWords(keyword: string, value: string | number | undefined): readonly string[] {
  return value === undefined ? [] : [keyword, wordText(value)];
}

/** Adds the name of the lock to the keys of a change, so that a later release does not overtake it. */
export function withFence(keys: readonly Key[], fence: Fence | undefined): readonly Key[] {
  return fence === undefined ? keys : [...keys, fence.name];
}

/**
 * Sends a change of the counter `words[1]`, in a batch unless the options need a separate request. Only then may
 * `otherKeys` be in other slots.
 */
export function sendChange<Result>(
  transport: Transport,
  operation: Operation,
  words: readonly [name: string, key: string, ...rest: readonly string[]],
  options: ChangeOptions & Limit,
  otherKeys: readonly string[] = [],
  key: string = words[1],
): Promise<Result> {
  if (!needsOwnRequest(transport, options))
    return send(transport, operation, key, [`*${words.length}`, ...words], "session", options);
  if (operation.isRead === true) return sendAlone(transport, operation, key, words, options);
  return sendOnce(transport, operation, [key, ...otherKeys], words, options);
}

/**
 * Sends a command as a separate request, outside the session. Sending it twice must be harmless.
 */
export function sendAlone<Result>(
  transport: Transport,
  operation: Operation,
  keys: Keys,
  words: readonly (string | Uint8Array)[],
  limit?: Limit,
): Promise<Result> {
  return send(transport, operation, keys, words, "command", limit);
}

/** An argument of a command: text, a number, or arbitrary bytes. */
export type Word = string | bigint | number | Uint8Array;

/** A command with the key as its first argument. */
export type CommandWords = readonly [name: string, key: Word, ...rest: readonly Word[]];

/**
 * Checks a command, and returns its words as they are in a batch, where a count in front says where the command ends.
 * The key is then at index {@link countedKeyAt}.
 */
export function countedWords(given: CommandWords): readonly (string | Uint8Array)[] {
  const list: readonly Word[] = Array.isArray(given) ? given : [];
  // One loop, because an import has millions of commands.
  const words: (string | Uint8Array)[] = [`*${list.length}`];
  for (const word of list) {
    if (word instanceof Uint8Array) checkSize(word, "an argument");
    words.push(word instanceof Uint8Array ? word : wordText(word));
  }
  const key = words[countedKeyAt];
  if (key === undefined) {
    throw new QuipuError("INVALID_ARGUMENT", 'pass an array with a command and its key, such as ["INCR", "visits"]');
  }
  if (isLonger(key, keyBytesMax)) throw new QuipuError("KEY_TOO_LARGE", `a key must be at most ${keyBytesMax} bytes`);
  return words;
}

export const countedKeyAt = 2;

/** The commands that need steps for each member that they name, and those whose steps depend on what the key has. */
const onMembers = /^(?:[sz](?:add|rem|card)|sismember|z(?:incrby|score|count|(?:rev)?rank))$/i;
const onCollection = /^(?:z\w*range\w*|smembers|[hs]scan|h(?:getall|keys|vals|randfield)|rename(?:nx)?)$/i;
/** The arguments of commands on members for which the steps of a request suffice, also in the largest sets. */
const memberWordsMax = 1024;

/**
 * Returns the operation for {@link countedWords}. The commands of a batch share the steps of one request, and none may
 * fail because it was sent with others.
 */
export function batchedCommand(words: readonly (string | Uint8Array)[]): Operation {
  const name = String(words[1]);
  if (onCollection.test(name)) return { ...plainCommand, stepShare: 1 };
  if (!onMembers.test(name)) return plainCommand;
  return { ...plainCommand, stepShare: Math.min(1, (words.length - countedKeyAt) / memberWordsMax) };
}

/** Throws INVALID_ARGUMENT for a command that runs a script, which cannot be part of a batch or a transaction. */
export function refuseScript(name: string): void {
  if (!/^eval(?:sha)?(?:_ro)?$/i.test(name)) return;
  throw new QuipuError(
    "INVALID_ARGUMENT",
    `a script needs its own call with an idempotency key: client.run(["${name}", …], { idempotencyKey: crypto.randomUUID() })`,
  );
}

/** See {@link Client.run}. */
export function runCommand(transport: Transport, given: CommandWords, options: ChangeOptions): Promise<Reply> {
  const words = countedWords(given);
  if (!needsOwnRequest(transport, options)) {
    refuseScript(given[0]);
    const keys = [words[countedKeyAt] ?? ""];
    const left = countDown(transport.clock, options);
    return send<Reply>(transport, batchedCommand(words), keys, words, "session", options).catch((error: unknown) => {
      if (!(error instanceof QuipuError) || error.code !== "VALUE_TOO_LARGE" || error.outcome !== "definite")
        throw error;
      // The replies of a batch share one limit, which the other calls may have used up.
      return send<Reply>(transport, { ...plainCommand, stepShare: 1 }, keys, words, "session", left());
    });
  }
  // Only the server knows which arguments are keys.
  return sendOnce(transport, plainCommand, words.slice(countedKeyAt), words.slice(1), options);
}

function send<Result>(
  transport: Transport,
  operation: Operation,
  keys: Keys,
  words: readonly (string | Uint8Array)[],
  sending: Alone | "session",
  limit: Limit | undefined,
): Promise<Result> {
  return new Promise((resolve, reject) => {
    // Check before `begin`, because an exception after it would leave half an operation in the batch.
    for (const word of words) {
      if (word instanceof Uint8Array) checkSize(word, "an argument");
      else checkText(word, "an argument");
    }
    enqueue(transport, operation, keys, words, sending, resolve as Resolve, reject, limit);
  });
}

/** Gives a command whose words have been checked to the transport. Calls `resolve` or `reject` once. */
export function enqueue(
  transport: Transport,
  operation: Operation,
  keys: Keys,
  words: readonly (string | Uint8Array)[],
  sending: Alone | "session",
  resolve: Resolve,
  reject: Reject,
  limit?: Limit,
): void {
  let length = 0;
  for (const word of words) length += word.length;
  const out = transport.begin(operation, keys, words.length, resolve, reject, length, sending, limit);
  for (const word of words) {
    if (typeof word === "string") out?.bulkText(word);
    else out?.bulk(word);
  }
}
