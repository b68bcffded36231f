/** The helpers for values and the error types that the parts of the interpreter share. */
import type { Value } from "./table.ts";

export const noValues: readonly Value[] = [];

/** Everything but nil and false is true. */
export function isTrue(value: Value): boolean {
  return value !== undefined && value !== false;
}

export function typeName(value: Value): string {
  switch (typeof value) {
    case "undefined":
      return "nil";
    case "object":
      return "table";
    case "symbol":
      return "userdata";
    default:
      return typeof value;
  }
}

/** An error that a script can catch with pcall. Its value may be anything. */
export class LuaError extends Error {
  override readonly name = "LuaError";
  readonly value: Value;

  constructor(value: Value) {
    super(typeof value === "string" ? value : typeName(value));
    this.value = value;
  }
}

/** Thrown if the script exceeds a limit. No pcall catches this. */
export class LuaLimitError extends Error {
  override readonly name = "LuaLimitError";
}

/** Returns a string as C sees it: its bytes before the first NUL. */
export function textOfC(text: string): string {
  const end = text.indexOf("\0");
  return end < 0 ? text : text.slice(0, end);
}

/** The bytes of a string of Lua. */
export function bytesOfString(text: string): Uint8Array {
  const bytes = new Uint8Array(text.length);
  for (let at = 0; at < text.length; at++) bytes[at] = text.charCodeAt(at);
  return bytes;
}
