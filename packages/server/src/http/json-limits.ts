/** Limits the JSON of requests and replies, which is validated and written without a pause. */
import { isUtf8 } from "node:buffer";
import { QuipuError } from "@quipu/core";
import { defaultLimits } from "@quipu/state";

/** The items of all arrays and objects in a body: enough for ten thousand commands of five words. Each may cause an error to report. */
const itemsMax = 65_536;

/** Returns the error for a parsed body with too many items, or undefined if it may be validated. */
export function refusalOfBody(body: unknown): QuipuError | undefined {
  // A list instead of recursion, because a body may be nested deeper than the stack.
  const open = [body];
  for (let items = 0; open.length > 0;) {
    const value = open.pop();
    if (typeof value !== "object" || value === null) continue;
    const parts = Object.values(value);
    if ((items += parts.length) > itemsMax) {
      return new QuipuError("INVALID_ARGUMENT", `the arrays and objects in a body can total at most ${itemsMax} items`);
    }
    for (const part of parts) open.push(part);
  }
  return undefined;
}

/** The cost of converting one item of a reply, in bytes of text that would take as long. */
const itemBytes = 48;

/** By ASCII character, its bytes in JSON. */
const escapedBytes = Uint8Array.from(
  { length: 128 },
  (_, code) => JSON.stringify(String.fromCharCode(code)).length - 2,
);

/** The most bytes that one UTF-16 unit takes in JSON. */
const unitBytesMax = 6;

/** Throws like {@link measureReply}, but reads no text of a reply that is far below the limit. */
export function checkReplySize(reply: unknown): void {
  if (sizeMaxOf(reply) > defaultLimits.readBytesMax) measureReply(reply);
}

function sizeMaxOf(reply: unknown): number {
  if (typeof reply === "string") return unitBytesMax * reply.length;
  if (typeof reply !== "object" || reply === null) return 0;
  let size = 0;
  if (Array.isArray(reply)) for (const item of reply) size += itemBytes + sizeMaxOf(item);
  else for (const name in reply) size += sizeMaxOf((reply as Record<string, unknown>)[name]);
  return size;
}

/**
 * Returns the size of a reply as JSON, added to `before`, the size of the request's earlier replies. Throws INDOUBT if that
 * is too long. `isEscaped` is false if strings are sent in Base64.
 */
export function measureReply(reply: unknown, before: number = 0, isEscaped: boolean = true): number {
  let size = before;
  if (typeof reply === "string" || reply instanceof Uint8Array)
    size += isEscaped ? escapedSize(reply) : (reply.length * 4) / 3;
  else if (Array.isArray(reply)) for (const item of reply) size = measureReply(item, size + itemBytes, isEscaped);
  else if (typeof reply === "object" && reply !== null) {
    for (const part of Object.values(reply)) size = measureReply(part, size, isEscaped);
  }
  if (size <= defaultLimits.readBytesMax) return size;
  throw new QuipuError(
    "INDOUBT",
    "the response is too large for JSON; request less at a time. The request may have been applied",
  );
}

function escapedSize(text: string | Uint8Array): number {
  const bytes = typeof text === "string" ? Buffer.from(text) : text;
  let [size, beyondAscii] = [0, 0];
  for (let at = 0; at < bytes.length; at++) {
    const byte = bytes[at] as number;
    if (byte < 128) size += escapedBytes[byte] as number;
    else beyondAscii += 1;
  }
  // An invalid byte becomes U+FFFD, which has three.
  return size + beyondAscii * (beyondAscii === 0 || isUtf8(bytes) ? 1 : 3);
}
