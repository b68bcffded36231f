/**
 * Reads that are separate requests, outside the session: the details of a counter, several values at one moment, and a
 * scan for keys.
 */
import { namedResult } from "@quipu/core";
import type { ReplyValue } from "@quipu/protocol";
import {
  boundsOf,
  integersIn,
  invalidReply,
  itemsOf,
  notAnInteger,
  type Operation,
  operation,
  readInteger,
} from "./operations.ts";
import { CounterInfo, withJson } from "./results.ts";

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
    return info === notACounter ? null : info;
  });
}

function readInfo(key: string, reply: ReplyValue): CounterInfo | null | typeof invalidReply | typeof notACounter {
  if (reply === null) return null;
  if (!(reply instanceof Map)) return invalidReply;
  const fields = reply as ReadonlyMap<ReplyValue, ReplyValue>;
  const value = fields.get("value");
  const version = fields.get("version");
  const bounds = boundsOf(integersIn([fields.get("min") ?? null, fields.get("max") ?? null]));
  const expiresAtMs = fields.get("expires-at-ms") ?? null;
  if (value === undefined || !(version instanceof Uint8Array) || bounds === undefined) return invalidReply;
  if (expiresAtMs !== null && typeof expiresAtMs !== "number") return invalidReply;
  if (value instanceof Uint8Array) return notACounter;
  const exact = readInteger(value);
  return exact === undefined
    ? invalidReply
    : new CounterInfo(key, exact, new TextDecoder().decode(version), bounds, expiresAtMs);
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

const decoder = new TextDecoder("utf-8", { fatal: true });

export const scan: Operation = readOnly("SCAN", (reply) => {
  const { cursor, keys } = namedResult("scan", itemsOf(reply));
  if (!(cursor instanceof Uint8Array) || !Array.isArray(keys)) return invalidReply;
  const found: FoundKeys = { cursor: decoder.decode(cursor), keys: (keys as readonly ReplyValue[]).flatMap(exactText) };
  return found;
});

/** Decodes a key. Returns no key if it is not UTF-8, because this SDK cannot name such keys. */
function exactText(bytes: ReplyValue): readonly string[] {
  try {
    return bytes instanceof Uint8Array ? [decoder.decode(bytes)] : [];
  } catch {
    return [];
  }
}

function readOnly(name: string, read: Operation["read"]): Operation {
  return { ...operation(name, read), isRead: true };
}
