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
