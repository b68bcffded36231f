/**
 * The part of etcd's JSON API that is used here. Bytes are base64, 64-bit numbers are text, and fields that are 0 or
 * empty are omitted.
 */
import { QuipuError, requireSupported } from "@quipu/core";

export interface KeyValue {
  readonly key: string;
  readonly value?: string;
  readonly create_revision?: string;
  readonly mod_revision?: string;
  /** Number of writes since the key was created. */
  readonly version?: string;
}

export interface RangeReply {
  readonly header?: { readonly cluster_id?: string; readonly revision?: string };
  readonly kvs?: readonly KeyValue[];
  readonly more?: boolean;
}

export interface TxnReply {
  readonly succeeded?: boolean;
  readonly responses?: readonly { readonly response_range?: RangeReply }[];
}

export interface StatusReply {
  readonly dbSize?: string;
  readonly dbSizeInUse?: string;
  /** Since etcd 3.6. */
  readonly dbSizeQuota?: string;
  /** The cluster's alarms, among others. */
  readonly errors?: readonly string[];
}

export interface WatchLine {
  readonly result?: {
    readonly created?: boolean;
    readonly canceled?: boolean;
    readonly events?: readonly { readonly kv?: KeyValue }[];
  };
}

export interface Compare {
  readonly key: string;
  readonly range_end?: string;
  readonly result: "EQUAL";
  readonly target: "MOD" | "CREATE" | "VERSION";
  readonly mod_revision?: string;
  readonly create_revision?: string;
  readonly version?: string;
}

export type Operation =
  | { readonly request_put: { readonly key: string; readonly value: string } }
  | { readonly request_range: RangeRequest }
  | { readonly request_delete_range: { readonly key: string; readonly range_end?: string } };

export interface RangeRequest {
  readonly key: string;
  readonly range_end?: string;
  readonly limit?: number;
  readonly keys_only?: boolean;
}

export function base64(value: string | Uint8Array): string {
  const bytes =
    typeof value === "string" ? Buffer.from(value) : Buffer.from(value.buffer, value.byteOffset, value.length);
  return bytes.toString("base64");
}

export function keyOf(pair: KeyValue): string {
  return Buffer.from(pair.key, "base64").toString("utf8");
}

export function bytesOf(pair: KeyValue): Uint8Array {
  return Buffer.from(pair.value ?? "", "base64");
}

/** The end of the range of all keys that begin with `prefix`, which ends in an ASCII character. */
export function endOfPrefix(prefix: string): string {
  return prefix.slice(0, -1) + String.fromCharCode(prefix.charCodeAt(prefix.length - 1) + 1);
}

/** The condition that `key` does not exist; with `end`, that no key exists in the range up to `end`. */
export function isAbsent(key: string, end?: string): Compare {
  const range = end === undefined ? {} : { range_end: base64(end) };
  return { key: base64(key), ...range, result: "EQUAL", target: "CREATE", create_revision: "0" };
}

/** The condition that `key` was last written at `revision`. Revision 0 means that it does not exist. */
export function isUnchanged(key: string, revision: string): Compare {
  return { key: base64(key), result: "EQUAL", target: "MOD", mod_revision: revision };
}

export function put(key: string, value: string | Uint8Array): Operation {
  return { request_put: { key: base64(key), value: base64(value) } };
}

export function range(key: string, end?: string, limit?: number): RangeRequest {
  return {
    key: base64(key),
    ...(end === undefined ? {} : { range_end: base64(end) }),
    ...(limit === undefined ? {} : { limit }),
  };
}

/** The error for a value that Quipu did not write. */
export function notOurs(key: string, what: string): QuipuError {
  return new QuipuError("LOG_CORRUPT", `etcd key ${key}: ${what}`);
}

/** Parses a reply of etcd. Returns undefined if it is not a JSON object. */
export function parseReply<Reply>(text: string): Reply | undefined {
  try {
    const reply: unknown = JSON.parse(text);
    return reply instanceof Object ? (reply as Reply) : undefined;
  } catch {
    return undefined;
  }
}

// Notes: small JSON values that can be read with etcdctl. Each states its kind, format and log.

const format = 1;

/** Encodes a note as `{"quipu": kind, "format": 1, ...fields}`. */
export function writeNote(kind: string, fields: Readonly<Record<string, string | number>>): string {
  return JSON.stringify({ quipu: kind, format, ...fields });
}

/**
 * Throws LOG_CORRUPT, naming the key, unless the value is a note of this kind. Throws VERSION_TOO_OLD or VERSION_TOO_NEW
 * if it has another format.
 */
export function readNote(key: string, kind: string, bytes: Uint8Array): Readonly<Record<string, unknown>> {
  const note = parseNote(bytes);
  if (note?.["quipu"] !== kind) throw notOurs(key, `its value is not a Quipu ${kind}`);
  requireSupported(`etcd key ${key} has format`, numberOf(key, note, "format", 1), format);
  return note;
}

/** True if the value is a note of this kind, in any format. */
export function isNote(kind: string, bytes: Uint8Array): boolean {
  return parseNote(bytes)?.["quipu"] === kind;
}

function parseNote(bytes: Uint8Array): Readonly<Record<string, unknown>> | null {
  try {
    return JSON.parse(new TextDecoder("utf-8", { fatal: true }).decode(bytes)) as Record<string, unknown> | null;
  } catch {
    return null;
  }
}

/** Returns a numeric field of a note. Throws LOG_CORRUPT if it is invalid or below `least`. */
export function numberOf(key: string, note: Readonly<Record<string, unknown>>, name: string, least: number): number {
  const value = note[name];
  if (typeof value === "number" && Number.isSafeInteger(value) && value >= least) return value;
  throw notOurs(key, `its ${name} is not an integer >= ${least}`);
}
