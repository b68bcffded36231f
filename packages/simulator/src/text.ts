/** Commands and replies as text: what the simulator compares and prints. */
import { bytesOf } from "@quipu/state/testing";

export { bytesOf, commandText, replyText as outcomeText, textOf } from "@quipu/state/testing";

/** The counter that the model calls `database/key`. */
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
