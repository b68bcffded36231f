/**
 * Keys of the state store: prefix of the table, slot (u16, big-endian), database, key. So they are sorted by slot,
 * database and key.
 */

/** Length of the part before the key itself. */
export const storeKeyHeadBytes = 4;

/** Creates a store key with room for `keyLength` bytes after its head. */
export function makeStoreKey(prefix: number, slot: number, database: number, keyLength: number): Uint8Array {
  const key = new Uint8Array(storeKeyHeadBytes + keyLength);
  key[0] = prefix;
  key[1] = slot >>> 8;
  key[2] = slot & 0xff;
  key[3] = database;
  return key;
}

/** The slot in a store key. */
export function storeKeySlot(key: Uint8Array): number {
  return ((key[1] as number) << 8) | (key[2] as number);
}

/** Compares unsigned bytes: negative, zero or positive. */
export function compareBytes(left: Uint8Array, right: Uint8Array): number {
  const common = Math.min(left.length, right.length);
  for (let at = 0; at < common; at++) {
    const difference = (left[at] as number) - (right[at] as number);
    if (difference !== 0) return difference;
  }
  return left.length - right.length;
}

export function beginsWith(key: Uint8Array, prefix: Uint8Array): boolean {
  return key.length >= prefix.length && prefix.every((byte, at) => key[at] === byte);
}
