/**
 * The owners of idempotency keys, sessions, ended holds and cached scripts: each belongs to the user who created it
 * (docs/design/security.md#user-isolation). The protocol server puts the name of the user before an id: `0 | length of
 * the name | name | id`. So two users never share an entry, and a table can count the entries of each. The ids of the
 * user admin, and of a server without users, have no owner.
 */
import type { ByteReader } from "@quipu/core";
import { failure, type OutcomeValue } from "./outcome.ts";

const ownedMark = 0;
const headBytes = 2;
/** The longest name of a user, with the two bytes before it. */
export const ownerBytesMax: number = headBytes + 63;

/**
 * Returns the id as the state stores it, prefixed with `owner` (ASCII). Without an owner, the id is changed only if it
 * could be mistaken for an owned one.
 */
export function ownedId(owner: string | undefined, id: Uint8Array): Uint8Array {
  if (owner === undefined && id[0] !== ownedMark) return id;
  const name = owner ?? "";
  const owned = new Uint8Array(headBytes + name.length + id.length);
  owned[1] = name.length;
  for (let at = 0; at < name.length; at++) owned[headBytes + at] = name.charCodeAt(at);
  owned.set(id, headBytes + name.length);
  return owned;
}

/** Returns the length of the owner prefix of the id `bytes[start, end)`. */
export function ownerBytesOf(bytes: Uint8Array, start: number, end: number): number {
  if (bytes[start] !== ownedMark || end - start < headBytes) return 0;
  const length = headBytes + (bytes[start + 1] as number);
  return length <= Math.min(ownerBytesMax, end - start) ? length : 0;
}

const noBytes = new Uint8Array(0);

/** Returns the prefix alone. Users share the ids of holds, so a hold has it before its value, which never begins with 0. */
export function ownerPrefix(owner: string | undefined): Uint8Array {
  return ownedId(owner, noBytes);
}

/** Reads what {@link ownerPrefix} has returned, as a view. */
export function readOwnerPrefix(reader: ByteReader): Uint8Array {
  const { source, position, end } = reader;
  const length = ownerBytesOf(source, position, end);
  reader.reset(source, position + length, end);
  return length === 0 ? noBytes : source.subarray(position, position + length);
}

/** A copy of the id that the client gave. */
export function withoutOwner(id: Uint8Array): Uint8Array {
  return id.slice(ownerBytesOf(id, 0, id.length));
}

/** The last decoded owner, cached because most requests have the same owner as the previous one. */
let lastOwner = "";

/** Returns the owner of the id `bytes[start, end)`, or undefined if it has none. */
export function ownerOf(bytes: Uint8Array, start: number = 0, end: number = bytes.length): string | undefined {
  const length = ownerBytesOf(bytes, start, end) - headBytes;
  if (length <= 0) return undefined;
  const from = start + headBytes;
  let isSame = lastOwner.length === length;
  for (let at = 0; isSame && at < length; at++) isSame = lastOwner.charCodeAt(at) === bytes[from + at];
  if (!isSame) lastOwner = String.fromCharCode(...bytes.subarray(from, from + length));
  return lastOwner;
}

/** A user's share of a pool is this multiple of the pool's free space. */
const shareOfFree = 3;

/**
 * True if a user that has `own` of a pool may take more. `total` is the usage of all users together. One user can fill
 * three quarters of the pool, the next one three quarters of the rest, and a user who has little always finds room
 * (dynamic thresholds: Choudhury and Hahne, IEEE/ACM Transactions on Networking 6(2), 1998). With `own` 0, true if the
 * pool has any room.
 */
export function isWithinShare(own: number, total: number, max: number): boolean {
  return own < shareOfFree * (max - total);
}

/**
 * True if at most an eighth of a pool is free, which is half of what one user's full share leaves. This is the hard
 * limit where a user may exceed its share to complete work that it has begun.
 */
export function isNearlyFull(total: number, max: number): boolean {
  return 8 * (max - total) <= max;
}

/** Counts the entries of a table and their size in bytes for each owner. Entries without an owner are not counted. */
export class OwnerUsage {
  readonly #all = new Map<string, { count: number; bytes: number }>();

  get isEmpty(): boolean {
    return this.#all.size === 0;
  }

  /** Both amounts may be negative. */
  add(owner: string | undefined, count: number, bytes: number): void {
    if (owner === undefined) return;
    const used = this.#all.get(owner) ?? { count: 0, bytes: 0 };
    if (used.count === 0 && used.bytes === 0) this.#all.set(owner, used);
    used.count += count;
    used.bytes += bytes;
    if (used.count === 0 && used.bytes === 0) this.#all.delete(owner);
  }

  countOf(owner: string | undefined): number {
    return owner === undefined ? 0 : (this.#all.get(owner)?.count ?? 0);
  }

  bytesOf(owner: string | undefined): number {
    return owner === undefined ? 0 : (this.#all.get(owner)?.bytes ?? 0);
  }
}

// The resources of the replicated state that are limited for each user (docs/design/security.md#user-isolation).

export const stateResources = [
  "keys",
  "bytes",
  "holds",
  "locks",
  "sessions",
  "idempotencyKeys",
  "replyBytes",
  "scripts",
] as const;

export type StateResource = (typeof stateResources)[number];

/** A set of resources is a number with these bits. Records contain such numbers, so the bits never change. */
export const resourceBits: Readonly<Record<StateResource, number>> = {
  keys: 1,
  bytes: 2,
  holds: 4,
  locks: 8,
  sessions: 16,
  idempotencyKeys: 32,
  replyBytes: 64,
  scripts: 128,
};

/** The refusal of a command that would take more of these resources. */
export function overUserLimit(resources: number): OutcomeValue {
  return failure("OVERLOADED", { type: "userLimit", resources });
}
