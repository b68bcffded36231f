/** Limits the JSON of requests and replies, which is validated and written without a pause. */
import { QuipuError } from "@quipu/core";
import { defaultLimits } from "@quipu/state";

/** The items of all arrays in a body: enough for ten thousand commands of five words. Each may cause an error to report. */
const itemsMax = 65_536;

/** Returns the error for a parsed body with too many items, or undefined if it may be validated. */
export function refusalOfBody(body: unknown): QuipuError | undefined {
  // A list instead of recursion, because a body may be nested deeper than the stack.
  const open = [body];
  for (let items = 0; open.length > 0;) {
    const value = open.pop();
    if (typeof value !== "object" || value === null) continue;
    if (Array.isArray(value) && (items += value.length) > itemsMax) {
      return new QuipuError("INVALID_ARGUMENT", `the arrays of a body have at most ${itemsMax} items together`);
    }
    for (const part of Object.values(value)) open.push(part);
  }
  return undefined;
}

/** The control characters in a reply. JSON needs six bytes for each, so more would exceed the size of a reply. */
const controlsMax = defaultLimits.readBytesMax / 8;

/** Throws INDOUBT if the reply would be too long as JSON. Its request has been executed. */
export function refuseLongReply(reply: unknown): void {
  if (controlsIn(reply) <= controlsMax) return;
  throw new QuipuError(
    "INDOUBT",
    "the reply is too long as JSON; ask for less at a time. The request may have been done",
  );
}

function controlsIn(value: unknown): number {
  let count = 0;
  if (typeof value === "string") {
    for (let at = 0; at < value.length; at++) if (value.charCodeAt(at) < 0x20) count++;
  } else if (value instanceof Uint8Array) {
    for (let at = 0; at < value.length; at++) if ((value[at] as number) < 0x20) count++;
  } else if (typeof value === "object" && value !== null) {
    for (const part of Object.values(value)) if (count <= controlsMax) count += controlsIn(part);
  }
  return count;
}
