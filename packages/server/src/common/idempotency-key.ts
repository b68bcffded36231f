/** Idempotency keys: their format over HTTP, and the creation time that a UUIDv7 contains (RFC 9562 §5.7). */
import { QuipuError } from "@quipu/core";
import { encodeUtf8, hexDigit } from "@quipu/protocol";
import type { OnceCommand } from "@quipu/state";
import { idempotencyRetentionMs } from "./limits.ts";

/** The maximum length of a key, as in popular HTTP APIs. */
const idempotencyKeyCharactersMax = 255;

/**
 * Parses an `Idempotency-Key` header. The IETF draft requires a quoted string, but most clients send the key without
 * quotes. Both forms mean the same key.
 */
export function parseIdempotencyKey(header: string): string {
  const quoted = /^"(.*)"$/.exec(header);
  const key = quoted?.[1] ?? header;
  if (key.length < 1 || key.length > idempotencyKeyCharactersMax || !/^[\x21-\x7e]+$/.test(key)) {
    throw new QuipuError(
      "INVALID_ARGUMENT",
      `Idempotency-Key: expected 1 to ${idempotencyKeyCharactersMax} visible ASCII characters`,
    );
  }
  return key;
}

/**
 * Returns an `once` command without its inner command. It is the same as in `Q.ONCE`, so HTTP and RESP share their
 * keys.
 */
export function onceOf(key: string): Omit<OnceCommand, "command"> {
  const id = encodeUtf8(key);
  return {
    type: "once",
    id,
    retentionMs: idempotencyRetentionMs,
    bornAtMs: timeOfUuid7(id, 0, id.length),
    forgetsRefusals: true,
  };
}

const textLength = 36;
const versionIndex = 14;
const dash = 45;
const digitSeven = 55;

/** Returns the time in ms, or null if the bytes in [start, end) are not the text of a UUIDv7. */
export function timeOfUuid7(bytes: Uint8Array, start: number, end: number): number | null {
  if (end - start !== textLength || bytes[start + versionIndex] !== digitSeven) return null;
  let timeMs = 0;
  for (let at = 0; at < textLength; at++) {
    const byte = bytes[start + at] as number;
    if (at === 8 || at === 13 || at === 18 || at === 23) {
      if (byte !== dash) return null;
      continue;
    }
    const digit = hexDigit(byte);
    if (digit < 0) return null;
    if (at < 13) timeMs = timeMs * 16 + digit;
  }
  return timeMs;
}
