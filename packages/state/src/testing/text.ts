/** Bytes and commands as text. */
import { hashNameOf } from "@quipu/tables/common/field-name";
import type { Operation, ReadOperation } from "../operations/operations.ts";
import type { Command } from "../record/command.ts";
import type { Condition } from "../record/step-commands.ts";

/** Latin-1: one character per byte. */
export function textOf(bytes: Uint8Array): string {
  let text = "";
  for (const byte of bytes) text += String.fromCharCode(byte);
  return text;
}

/** The inverse of {@link textOf}. */
export function bytesOf(text: string): Uint8Array {
  return Uint8Array.from(text, (character) => character.charCodeAt(0));
}

/**
 * Returns a text that is equal for equal commands. With `isRequest`, it leaves out locks and the texts of scripts, as
 * idempotency keys do.
 */
export function commandText(command: Command | ReadOperation, isRequest: boolean = false): string {
  return JSON.stringify(command, function (this: object, name, value: unknown) {
    // EXPIRE also has a field `conditions`, which is not an array.
    if (isRequest && name === "conditions" && Array.isArray(value)) {
      return (value as readonly Condition[]).map((each) => (each.type === "locked" ? { type: "locked" } : each));
    }
    if (isRequest && name === "source" && "keys" in this) return null;
    if (isRequest && name === "writable") return undefined;
    // The replica decides this, not the client: the request is the same.
    if (name === "forgetsRefusals") return undefined;
    if (value instanceof Uint8Array) return textOf(value);
    if (typeof value === "bigint") return `${value}`;
    // A decoded command has its fields in the order of the bytes.
    const isObject = typeof value === "object" && value !== null && !Array.isArray(value);
    return isObject
      ? Object.fromEntries(Object.entries(value).sort(([left], [right]) => (left < right ? -1 : 1)))
      : value;
  });
}

/**
 * Returns the hash of a field. The format of field names is the only part of hashes that the model takes from the state
 * machine.
 */
export function hashOf(database: number, key: string): { readonly database: number; readonly key: string } {
  const name = hashNameOf({ database, key: bytesOf(key) });
  return { database: name.database, key: textOf(name.key) };
}

/** The keys that an operation names. */
export function keysOf(operation: Operation): readonly Uint8Array[] {
  if (operation.type === "rename") return [operation.key, operation.target];
  if (operation.type === "hold" || operation.type === "settle") {
    const counters = operation.type === "settle" ? operation.counters : [];
    return [operation.key, ...(operation.amounts ?? []).map(({ key }) => key), ...counters];
  }
  if ("key" in operation) return [operation.key];
  if ("keys" in operation) return operation.keys;
  return "pairs" in operation ? operation.pairs.map((pair) => pair.key) : [];
}
