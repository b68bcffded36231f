/**
 * The names of customers (docs/design/books.md#customers). A customer has the keys of one database that begin with
 * a prefix and have a hash tag. Its name is `prefix{tag}`, which is in the slot of all those keys.
 */
import { bookLimits } from "./limits.ts";

const openBrace = 0x7b;
const closeBrace = 0x7d;

/** Returns a view of the key's hash tag with its braces, or undefined if it has none. */
export function tagOf(key: Uint8Array): Uint8Array | undefined {
  const open = key.indexOf(openBrace);
  const close = open < 0 ? -1 : key.indexOf(closeBrace, open);
  return close > open + 1 ? key.subarray(open, close + 1) : undefined;
}

/** Returns a view of the bytes before the hash tag of a customer's name. */
export function prefixOfCustomer(name: Uint8Array): Uint8Array {
  return name.subarray(0, Math.max(0, name.indexOf(openBrace)));
}

/** True if the name is a prefix of any length up to the limit, followed by a hash tag. */
export function isCustomerName(name: Uint8Array): boolean {
  const { length } = prefixOfCustomer(name);
  if (length > bookLimits.customerPrefixBytesMax || name.length > bookLimits.customerBytesMax) return false;
  return length + (tagOf(name)?.length ?? -1) === name.length && name.length > 0;
}

/** True if `key[0, length)` belongs to the customer with this valid name. */
export function isOfCustomer(name: Uint8Array, key: Uint8Array, length: number = key.length): boolean {
  let at = 0;
  for (; name[at] !== openBrace; at++) if (key[at] !== name[at]) return false;
  const shift = key.indexOf(openBrace, at) - at;
  if (shift < 0 || name.length + shift > length) return false;
  for (; at < name.length; at++) if (key[at + shift] !== name[at]) return false;
  return true;
}
