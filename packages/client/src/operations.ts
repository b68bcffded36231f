/**
 * The operations that the SDK sends: the word for each, and how to read its reply. The words are commands of the
 * server's table, or short names there (`ADD` is `INCRBY`, `CAS` is `Q.CAS`).
 */
import { int64Parse, namedResult, QuipuError, type ResultFields, resultFields } from "@quipu/core";
import { encodeUtf8, ReplyError, replyText, type ReplyValue } from "@quipu/protocol/resp";
import { replyQuipuError } from "./reply-errors.ts";
import {
  AddWithinResult,
  CompareAndSetResult,
  GrantResult,
  RevokeResult,
  ThrottleResult,
  withJson,
} from "./results.ts";

/** The reply to any command: integers as bigint, scores of sorted sets as number, other values as text. */
export type CommandReply = bigint | number | string | null | readonly CommandReply[];

/** A reply as the server sends it: integers as number or bigint, string values as bytes, `OK` and the like as text. */
export type Reply = ReplyValue;

export type OperationResult = undefined | boolean | object | CommandReply | readonly ReplyValue[];

export interface Operation {
  /** The share of the steps of a request that the server may need for it, up to 1. Undefined if it needs hardly any. */
  readonly stepShare?: number;
  /** The number of additions that a server could apply in the time that it needs for this operation. Default 1. */
  readonly weight?: number;
  readonly name: string;
  /** The name, encoded as a bulk string. */
  readonly word: Uint8Array;
  /**
   * Converts a reply to the result. Returns `invalidReply` if the reply does not fit this operation. `isRepeated` is true
   * if another attempt may have been applied.
   */
  readonly read: (reply: ReplyValue, isRepeated: boolean) => OperationResult | QuipuError | typeof invalidReply;
  /** True if the operation changes nothing, so that its outcome is never unknown. */
  readonly isRead?: true;
  /** True if it changes all its keys together, which takes a commit protocol if they are on several shards. */
  readonly isAtomic?: true;
  /** True if the request is repeated while transactions have reserved its keys, instead of failing with ABORTED. */
  readonly waitsForKeys?: true;
  /** True for a transaction that stands for one call on a hold (`spread-holds.ts`). */
  readonly isOnHold?: true;
  /**
   * True for a complete command that shares its batch with others of this kind. It may be repeated and reordered freely,
   * and its words begin with their array header.
   */
  readonly isPipelined?: true;
}

export const invalidReply: unique symbol = Symbol("invalid reply");

export function operation(name: string, read: Operation["read"]): Operation {
  return { name, word: encodeUtf8(`$${name.length}\r\n${name}\r\n`), read };
}

/** Returns an operation that changes nothing, so that its failures are definite. */
export function readOnly(name: string, read: Operation["read"]): Operation {
  return { ...operation(name, read), isRead: true };
}

export const add: Operation = operation("ADD", (reply) => (isInteger(reply) ? BigInt(reply) : invalidReply));

export const get: Operation = operation("GET", (reply) => {
  if (reply === null) return 0n;
  return readInteger(reply) ?? notAnInteger();
});

export const set: Operation = operation("SET", (reply) => (reply === "OK" ? undefined : invalidReply));

/** The option of SET that keeps the current expiry. */
export const keepExpiry = "KEEPTTL";

export const compareAndSet: Operation = operation("CAS", (reply) => {
  const { isSet: ok, value } = namedResult("compareAndSet", itemsOf(reply));
  const number = value === null ? null : readInteger(value);
  if (ok === 0 && value instanceof Uint8Array && number === undefined) return notAnInteger();
  return (ok === 0 || ok === 1) && number !== undefined
    ? new CompareAndSetResult({ ok: ok === 1, value: number })
    : invalidReply;
});

export const deleteCounter: Operation = operation("DEL", (reply) =>
  reply === 0 || reply === 1 ? reply === 1 : invalidReply,
);

/**
 * A command whose result is true if it changed the counter or its expiry: PEXPIRE, PERSIST, RENAMENX. RENAME replies
 * OK, which counts as true.
 */
export const whether: Operation = operation("command", (reply) =>
  reply === "OK" || reply === 1 ? true : reply === 0 ? false : invalidReply,
);

export const addWithin: Operation = operation("INCREX", (reply) => {
  const { value, applied } = namedResult("addWithin", integersIn(reply));
  return typeof value === "bigint" && typeof applied === "bigint"
    ? new AddWithinResult({ value, applied })
    : invalidReply;
});

export const grant: Operation = operation("Q.GRANT", (reply) => {
  const { isNew, value } = namedResult("grant", integersIn(reply));
  return typeof value === "bigint" ? new GrantResult({ isNew: isNew === 1n, value }) : invalidReply;
});

export const revoke: Operation = operation("Q.REVOKE", (reply) => {
  const numbers = integersIn(reply);
  if (numbers.length < resultFields.revoke.length || !numbers.every((number) => typeof number === "bigint"))
    return invalidReply;
  const fields = namedResult("revoke", numbers) as ResultFields<"revoke", bigint>;
  const { isNew, value, amount, revoked, held, spent, expired, charged } = fields;
  return new RevokeResult({ isNew: isNew === 1n, value, amount, revoked, held, spent, expired, charged });
});

export const throttle: Operation = operation("CL.THROTTLE", (reply) => {
  const numbers = integersIn(reply);
  if (numbers.length !== resultFields.throttle.length || !numbers.every((number) => typeof number === "bigint"))
    return invalidReply;
  const fields = namedResult("throttle", numbers) as ResultFields<"throttle", bigint>;
  const { limit, remaining, resetAfterSeconds } = fields;
  const retryAfterSeconds = fields.retryAfterSeconds < 0n ? null : fields.retryAfterSeconds;
  return new ThrottleResult({
    isLimited: fields.isLimited === 1n,
    limit,
    remaining,
    retryAfterSeconds,
    resetAfterSeconds,
  });
});

/** Any command without scores, with its reply converted to a {@link CommandReply}. */
const command: Operation = operation("command", (reply) => readReply(reply, false));
const scoreCommand: Operation = operation("command", (reply) => readReply(reply, true));

/** Returns the operation for a command with these words after its key. A parsed reply does not tell a whole score from an integer. */
export function commandFor(name: string, words: readonly string[]): Operation {
  if (!/^zadd$/i.test(name)) return /^z(?:score|incrby|(?:rev)?range\w*)$/i.test(name) ? scoreCommand : command;
  return /^incr$/i.test(words.find((word) => !/^(?:nx|xx|gt|lt|ch)$/i.test(word)) ?? "") ? scoreCommand : command;
}

/** Any command, with its reply unchanged. */
export const plainCommand: Operation = operation("command", (reply) => reply as OperationResult);

/** A transaction, which has its own batch. Its result is the list of replies to its operations. */
export const transaction: Operation = {
  ...operation("TXN", (reply) => (Array.isArray(reply) ? (reply as readonly ReplyValue[]) : invalidReply)),
  isAtomic: true,
};

export function isTransaction(operation: Operation | undefined): boolean {
  return operation === transaction || operation?.isOnHold === true;
}

/** A transaction ready to be sent. */
export interface TransactionWords {
  readonly keys: readonly string[];
  readonly words: number;
  readonly body: Uint8Array;
  readonly asked: readonly Operation[];
}

export function readResult(
  { name, read }: Operation,
  reply: ReplyValue | undefined,
  isRepeated: boolean = false,
): OperationResult | QuipuError {
  if (reply instanceof ReplyError) return replyQuipuError(reply);
  const result = reply === undefined ? invalidReply : read(reply, isRepeated);
  return result === invalidReply ? new QuipuError("INDOUBT", `the server sent an invalid reply to ${name}`) : result;
}

function readReply(reply: ReplyValue, hasScores: boolean): CommandReply {
  if (Array.isArray(reply)) return withJson(reply.map((item: ReplyValue) => readReply(item, hasScores)));
  if (reply === null) return null;
  if (hasScores && typeof reply === "number") return reply;
  return isInteger(reply) ? BigInt(reply) : (replyText(reply) ?? JSON.stringify(reply));
}

function isInteger(value: ReplyValue | undefined): value is number | bigint {
  return typeof value === "bigint" || Number.isInteger(value);
}

export function notAnInteger(): QuipuError {
  return new QuipuError("NOT_AN_INTEGER", "the value is not a 64-bit integer");
}

/** The items of an array. Any other reply has none. */
export function itemsOf(reply: ReplyValue | undefined): readonly ReplyValue[] {
  return Array.isArray(reply) ? (reply as readonly ReplyValue[]) : [];
}

/** The items of an array: integers, null, or undefined for anything else. */
export function integersIn(reply: ReplyValue): readonly (bigint | null | undefined)[] {
  return itemsOf(reply).map((item) => (item === null ? null : readInteger(item)));
}

export function readInteger(value: ReplyValue | undefined): bigint | undefined {
  if (isInteger(value)) return BigInt(value);
  const parsed = value instanceof Uint8Array ? int64Parse(value) : undefined;
  return parsed === undefined ? undefined : BigInt(parsed);
}

export const textOf = (reply: ReplyValue | undefined): string | null => replyText(reply ?? null) ?? null;
