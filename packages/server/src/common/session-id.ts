/**
 * Ids of SDK sessions: `<expiry>-<time of issue><80 random bits>`, in hexadecimal digits, 12 for each time. The server
 * does not store them. The state machine creates an entry at the first use, and refuses the id after its expiry in log
 * time (RIFL).
 */
import type { Random } from "@quipu/core";

const expiryDigits = 12;
const randomDigits = 32;
export const sessionIdLength: number = expiryDigits + 1 + randomDigits;

/** Makes a new session id. Both times are log time, in ms since the epoch. */
export function makeSessionId(random: Random, issuedAtMs: number, expiresAtMs: number): string {
  const hex = (value: number, digits: number): string => value.toString(16).padStart(digits, "0");
  const unique = hex(random.uint32(), 8) + hex(random.uint32(), 8) + hex(random.uint32() & 0xffff, 4);
  return `${hex(expiresAtMs, expiryDigits)}-${hex(issuedAtMs, expiryDigits)}${unique}`;
}

/** Returns the time at which the id was issued. The id must be valid: see {@link expiryOfSessionId}. */
export function issueOfSessionId(id: Uint8Array): number {
  return Number.parseInt(String.fromCharCode(...id.subarray(expiryDigits + 1, 2 * expiryDigits + 1)), 16);
}

/** Returns the expiry of the id in ms since the epoch, or undefined if it is not a valid session id. */
export function expiryOfSessionId(id: Uint8Array): number | undefined {
  if (id.length !== sessionIdLength || id[expiryDigits] !== 45) return undefined;
  let expiresAtMs = 0;
  for (let at = 0; at < sessionIdLength; at++) {
    if (at === expiryDigits) continue;
    const byte = id[at] as number;
    const digit = byte >= 48 && byte <= 57 ? byte - 48 : byte >= 97 && byte <= 102 ? byte - 87 : -1;
    if (digit < 0) return undefined;
    if (at < expiryDigits) expiresAtMs = expiresAtMs * 16 + digit;
  }
  return expiresAtMs;
}

/** Size of a batch's number, which follows the session in an idempotency key. */
const numberBytes = 8;
const encodedNumber = new Uint8Array(numberBytes);
const numberView = new DataView(encodedNumber.buffer);

/** Returns the idempotency key under which a transaction of a session runs. */
export function requestIdOfBatch(session: Uint8Array, number: number): Uint8Array {
  const id = new Uint8Array(session.length + numberBytes);
  id.set(session);
  // Asking a small array for its buffer would make V8 allocate one.
  numberView.setFloat64(0, number);
  id.set(encodedNumber, session.length);
  return id;
}

/** The inverse of {@link requestIdOfBatch}. Returns null for any other idempotency key. */
export function batchOfRequestId(id: Uint8Array): { readonly session: Uint8Array; readonly number: number } | null {
  const session = id.subarray(0, -numberBytes);
  if (expiryOfSessionId(session) === undefined) return null;
  encodedNumber.set(id.subarray(-numberBytes));
  const number = numberView.getFloat64(0);
  return Number.isSafeInteger(number) ? { session, number } : null;
}
