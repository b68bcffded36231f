/** The idempotency keys of HTTP requests: their format, and the creation time that they may contain. */
import { QuipuError } from "@quipu/core";
import type { OnceCommand } from "@quipu/state";
import { idempotencyRetentionMsDefault as idempotencyRetentionMs } from "./limits.ts";
import { timeOfUuid7 } from "./uuid7.ts";

/** The maximum length of a key, as in popular HTTP APIs. */
const idempotencyKeyCharactersMax = 255;

/** Returns the time in a UUID of version 7, in ms since the epoch, or null for any other key. */
function bornAtMsOf(key: string): number | null {
  const bytes = new TextEncoder().encode(key);
  return timeOfUuid7(bytes, 0, bytes.length);
}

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
  return {
    type: "once",
    id: new TextEncoder().encode(key),
    retentionMs: idempotencyRetentionMs,
    bornAtMs: bornAtMsOf(key),
    forgetsRefusals: true,
  };
}
