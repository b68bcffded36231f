/** Converts the text and integers of HTTP requests to the types of the state machine. */
import { type Int64, int64Parse, QuipuError } from "@quipu/core";

export function encodeText(text: string): Uint8Array {
  // A lone surrogate has no UTF-8 encoding. All of them would become the same replacement character, and so name the
  // same counter.
  if (/\p{Surrogate}/u.test(text))
    throw new QuipuError("INVALID_ARGUMENT", "the request has text that is not valid Unicode");
  return new TextEncoder().encode(text);
}

export function parseInteger(text: string, what: string): Int64 {
  const value = int64Parse(new TextEncoder().encode(text));
  if (value === undefined) {
    throw new QuipuError("INVALID_ARGUMENT", `${what}: ${text} is not a signed 64-bit integer`);
  }
  return value;
}
