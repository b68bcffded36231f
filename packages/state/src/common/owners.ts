/**
 * Idempotency keys, sessions and cached scripts belong to the user who made them (decision 0077). The protocol server puts the name of the
 * user before an id: `0 | length of the name | name | id`. So two users never mean the same entry, and a table can count what each has.
 * The ids of the user admin, and of a server without users, have no owner.
 */

const ownedMark = 0;
const headBytes = 2;
/** The longest name of a user, with the two bytes before it. */
export const ownerBytesMax: number = headBytes + 63;

/** The id as the state has it. `owner`: ASCII. Without an owner, an id is changed only if it looks as if it had one. */
export function ownedId(owner: string | undefined, id: Uint8Array): Uint8Array {
  if (owner === undefined && id[0] !== ownedMark) return id;
  const name = owner ?? "";
  const owned = new Uint8Array(headBytes + name.length + id.length);
  owned[1] = name.length;
  for (let at = 0; at < name.length; at++) owned[headBytes + at] = name.charCodeAt(at);
  owned.set(id, headBytes + name.length);
  return owned;
}

/** How many bytes of `bytes[start, end)` stand before the id that the client gave. */
export function ownerBytesOf(bytes: Uint8Array, start: number, end: number): number {
  if (bytes[start] !== ownedMark || end - start < headBytes) return 0;
  const length = headBytes + (bytes[start + 1] as number);
  return length <= Math.min(ownerBytesMax, end - start) ? length : 0;
}

/** A copy of the id that the client gave. */
export function withoutOwner(id: Uint8Array): Uint8Array {
  return id.slice(ownerBytesOf(id, 0, id.length));
}

/** Most requests have the owner of the one before. */
let lastOwner = "";

/** The owner of the id `bytes[start, end)`. Undefined: it has none. */
export function ownerOf(bytes: Uint8Array, start: number = 0, end: number = bytes.length): string | undefined {
  const length = ownerBytesOf(bytes, start, end) - headBytes;
  if (length <= 0) return undefined;
  const from = start + headBytes;
  let isSame = lastOwner.length === length;
  for (let at = 0; isSame && at < length; at++) isSame = lastOwner.charCodeAt(at) === bytes[from + at];
  if (!isSame) lastOwner = String.fromCharCode(...bytes.subarray(from, from + length));
  return lastOwner;
}

/** A user may have this many times as much as is still free. */
const shareOfFree = 3;

/**
 * True if a user that has `own` of a pool may take more. `total`: of all users together. So one user can fill three quarters of
 * the pool, the next one three quarters of the rest, and a user who has little always finds room (dynamic thresholds: Choudhury and
 * Hahne, IEEE/ACM Transactions on Networking 6(2), 1998). With `own` 0, this is whether the pool has room.
 */
export function isWithinShare(own: number, total: number, max: number): boolean {
  return own < shareOfFree * (max - total);
}

/**
 * True if less than an eighth of a pool is free: half of what the share of one user leaves. Where a user may pass its share, so that it can
 * complete what it has begun, this is the end.
 */
export function isNearlyFull(total: number, max: number): boolean {
  return 8 * (max - total) <= max;
}

/** How many entries of a table each owner has, and their size in bytes. What has no owner is not counted. */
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
