/**
 * Reads that are separate requests, outside the session: the details of a counter, several values at one moment, holds,
 * locks, and a scan for keys.
 */
import { namedResult, type ResultFields, resultFields } from "@quipu/core";
import { decodeUtf8, exactText, type ReplyValue } from "@quipu/protocol/resp";
import { invalidReply, itemsOf, notAnInteger, type Operation, readInteger, readOnly, textOf } from "./operations.ts";
import { CounterInfo, type Grant, HoldInfo, type ListedLock, withJson } from "./results.ts";

/** Marks a key whose value is not an integer, so that it is not a counter. */
const notACounter: unique symbol = Symbol("not a counter");

/** Returns the operation that reads a counter's details. Its result is null if the key does not exist. */
export function infoOf(key: string): Operation {
  return readOnly("Q.INFO", (reply) => {
    const info = readInfo(key, reply);
    return info === notACounter ? notAnInteger() : info;
  });
}

/** Like {@link infoOf}, for a key that a scan has found. Its result is also null if the key is not a counter. */
export function foundInfoOf(key: string): Operation {
  return readOnly("Q.INFO", (reply) => {
    const info = readInfo(key, reply);
    return info === notACounter || (info instanceof CounterInfo && info.version === "") ? null : info;
  });
}

function readInfo(key: string, reply: ReplyValue): CounterInfo | null | typeof invalidReply | typeof notACounter {
  if (reply === null) return null;
  if (!(reply instanceof Map)) return invalidReply;
  const fields = reply as ReadonlyMap<ReplyValue, ReplyValue>;
  if (fields.get("value") instanceof Uint8Array) return notACounter;
  const items = resultFields.info.map((name) => fields.get(name === "expiresAtMs" ? "expires-at-ms" : name));
  return counterInfoOf(key, namedResult("info", items)) ?? invalidReply;
}

/** Converts the result `info`. Returns undefined if it has no value. */
export function counterInfoOf(
  key: string,
  info: ResultFields<"info", ReplyValue | undefined>,
): CounterInfo | undefined {
  const [value, expiresAtMs] = [readInteger(info.value), timeOf(info.expiresAtMs)];
  if (value === undefined) return undefined;
  return new CounterInfo({
    key,
    value,
    min: readInteger(info.min) ?? null,
    max: readInteger(info.max) ?? null,
    expiresAtMs: expiresAtMs === -1 ? null : expiresAtMs,
    version: textOf(info.version) ?? "",
    available: readInteger(info.available) ?? null,
    held: readInteger(info.held) ?? 0n,
    adding: readInteger(info.adding) ?? 0n,
    room: readInteger(info.room) ?? null,
    holds: Number(info.holds),
    grants: withJson(itemsOf(info.grants).map(grantOf)),
  });
}

function grantOf(item: ReplyValue): Grant {
  const grant = namedResult("listedGrant", itemsOf(item));
  return withJson({
    id: textOf(grant.id) ?? "",
    state: textOf(grant.state) as Grant["state"],
    amount: readInteger(grant.amount) ?? 0n,
    left: readInteger(grant.left) ?? 0n,
    held: readInteger(grant.held) ?? 0n,
    spent: readInteger(grant.spent) ?? 0n,
    expired: readInteger(grant.expired) ?? 0n,
    revoked: readInteger(grant.revoked) ?? 0n,
    startsAtMs: timeOf(grant.startsAtMs),
    expiresAtMs: timeOf(grant.expiresAtMs),
  });
}

export const timeOf = (reply: ReplyValue | undefined): number | null => (typeof reply === "number" ? reply : null);

const amountOf = (reply: ReplyValue): bigint | null | typeof invalidReply =>
  reply === null ? null : (readInteger(reply) ?? invalidReply);

/** Q.AVAILABLE of one key. */
export const available: Operation = readOnly("Q.AVAILABLE", amountOf);

/** Q.AVAILABLE of any number of keys. Its result is an array. */
export const availableMany: Operation = readOnly("Q.AVAILABLE", (reply) => {
  const amounts = (Array.isArray(reply) ? itemsOf(reply) : [reply]).map(amountOf);
  return amounts.includes(invalidReply) ? invalidReply : withJson(amounts);
});

/** Returns the operation that looks up a hold. Its result is null if there is none. */
export function holdInfoOf(id: string): Operation {
  return readOnly("Q.HOLDINFO", (reply) => {
    if (!(reply instanceof Map)) return reply === null ? null : invalidReply;
    const fields = reply as ReadonlyMap<ReplyValue, ReplyValue>;
    return new HoldInfo({
      id,
      state: textOf(fields.get("state")) as HoldInfo["state"],
      owner: textOf(fields.get("owner")),
      openedAtMs: timeOf(fields.get("opened-at-ms")),
      expiresAtMs: Number(fields.get("expires-at-ms")),
      amounts: amountsOf(itemsOf(fields.get("amounts"))),
      booked: amountsOf(itemsOf(fields.get("booked"))),
    });
  });
}

export const listHolds: Operation = readOnly("Q.HOLDS", (reply) =>
  itemsOf(reply).map((item) => {
    const { id, owner, openedAtMs, expiresAtMs, rest } = namedResult("listedHold", itemsOf(item));
    const times = { openedAtMs: timeOf(openedAtMs), expiresAtMs: Number(expiresAtMs) };
    return new HoldInfo({
      id: textOf(id) ?? "",
      state: "open",
      owner: textOf(owner),
      ...times,
      amounts: amountsOf(rest),
      booked: null,
    });
  }),
);

/** Reads `key, amount, key, amount, …`. */
function amountsOf(items: readonly ReplyValue[]): HoldInfo["amounts"] {
  const keys = items.filter((_, at) => at % 2 === 0);
  return Object.fromEntries(keys.map((key, at) => [textOf(key) ?? "", readInteger(items[2 * at + 1]) ?? 0n]));
}

export const listLocks: Operation = readOnly("Q.LOCKS", (reply) => withJson(itemsOf(reply).map(listedLock)));

function listedLock(item: ReplyValue): ListedLock {
  const { name, token, state, permits, owner, sinceMs, expiresAtMs } = namedResult("listedLock", itemsOf(item));
  return {
    name: textOf(name) ?? "",
    token: readInteger(token) ?? 0n,
    state: textOf(state) as ListedLock["state"],
    permits: Number(permits),
    owner: textOf(owner),
    sinceMs: Number(sinceMs),
    expiresAtMs: Number(expiresAtMs),
  };
}

/** MGET. Its result is the values in the order of the keys, with 0n for counters that do not exist. */
export const readMany: Operation = readOnly("MGET", (reply) => {
  if (!Array.isArray(reply)) return invalidReply;
  const values = reply.map((item: ReplyValue) => (item === null ? 0n : readInteger(item)));
  return values.includes(undefined) ? notAnInteger() : withJson(values as readonly bigint[]);
});

export interface FoundKeys {
  /** The cursor of the next request; "0" at the end. */
  readonly cursor: string;
  readonly keys: readonly string[];
}

export const scan: Operation = readOnly("SCAN", (reply) => {
  const { cursor, keys } = namedResult("scan", itemsOf(reply));
  if (!(cursor instanceof Uint8Array) || !Array.isArray(keys)) return invalidReply;
  // A key that is not UTF-8 is left out, because this SDK cannot name it.
  const names = itemsOf(keys).flatMap((key) => (key instanceof Uint8Array ? (exactText(key) ?? []) : []));
  return { cursor: decodeUtf8(cursor), keys: names } satisfies FoundKeys;
});
