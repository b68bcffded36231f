/** Helpers for the names and bytes that the simulator compares. */
import { bytesOf } from "@quipu/state/testing";

export { bytesOf, commandText, replyText as outcomeText, textOf } from "@quipu/state/testing";

/** Parses the model's name of a counter, `database/key`. */
export function counterNamed(name: string): { readonly database: number; readonly key: Uint8Array } {
  const slash = name.indexOf("/");
  return { database: Number(name.slice(0, slash)), key: bytesOf(name.slice(slash + 1)) };
}

export function isSameBytes(left: Uint8Array, right: Uint8Array): boolean {
  if (left === right) return true;
  if (left.length !== right.length) return false;
  for (let i = 0; i < left.length; i++) if (left[i] !== right[i]) return false;
  return true;
}
