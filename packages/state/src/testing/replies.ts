/** Replies of the model. */
import { type ErrorCode, int64FromBigInt, unreachable } from "@quipu/core";
import type { ErrorDetail } from "@quipu/tables/common/error-detail";
import { failure, type OutcomeValue } from "@quipu/tables/common/outcome";
import { fieldsText } from "../common/fields-text.ts";
import { bytesOf, textOf } from "./text.ts";

/** An integer, or text in Latin-1: one character per byte. */
export type Value = bigint | string;

/** An expected reply. For some, the machine may order the keys freely, or choose one of several. */
export type Expected =
  | Exclude<OutcomeValue, { readonly type: "array" }>
  | { readonly type: "array"; readonly items: readonly Expected[] }
  | { readonly type: "keysInAnyOrder"; readonly keys: readonly string[] }
  /** The size of a set, which depends on its pages. */
  | { readonly type: "anything" }
  | { readonly type: "oneOfKeys"; readonly keys: readonly string[] };

export const ok: Expected = { type: "ok" };
export const nil: Expected = { type: "nil" };
export const error = (code: ErrorCode, detail?: ErrorDetail): Expected => failure(code, detail);
export const text = (value: string): Expected => ({ type: "bytes", value: bytesOf(value) });
export const array = (...items: Expected[]): Expected => ({ type: "array", items });

export function integer(value: bigint | number): Expected {
  const canonical = int64FromBigInt(BigInt(value));
  if (canonical === undefined) throw new Error(`model bug: ${value} is no int64`);
  return { type: "integer", value: canonical };
}

export const valueReply = (value: Value): Expected => (typeof value === "bigint" ? integer(value) : text(value));

/** True if the machine's outcome agrees with the model's expectation. */
export function agrees(expected: Expected, actual: OutcomeValue): boolean {
  switch (expected.type) {
    case "array":
      return (
        actual.type === "array" &&
        actual.items.length === expected.items.length &&
        expected.items.every((item, index) => agrees(item, actual.items[index] as OutcomeValue))
      );
    case "keysInAnyOrder":
      return (
        actual.type === "array" &&
        replyText({ type: "array", items: sorted(expected.keys.map(text)) }) ===
          replyText({ type: "array", items: sorted(actual.items) })
      );
    case "anything":
      return actual.type !== "error";
    case "oneOfKeys":
      return actual.type === "bytes" && expected.keys.includes(textOf(actual.value));
    case "error":
      return actual.type === "error" && actual.code === expected.code && fieldsText(actual) === fieldsText(expected);
    default:
      return replyText(expected) === replyText(actual);
  }
}

const sorted = (items: readonly Expected[]): Expected[] =>
  items.toSorted((a, b) => (replyText(a) < replyText(b) ? -1 : 1));

/** Formats a reply: `i:5`, `b:text`, `e:OVERFLOW`, `nil`, `[i:1,nil]`. Different replies give different texts. */
export function replyText(reply: Expected): string {
  switch (reply.type) {
    case "ok":
    case "nil":
    case "anything":
      return reply.type;
    case "integer":
      return `i:${reply.value}`;
    case "bytes": {
      const text = textOf(reply.value);
      return `b:${/^[\w.+-]*$/.test(text) ? text : JSON.stringify(text)}`;
    }
    case "error":
      return `e:${reply.code}`;
    case "array":
      return `[${reply.items.map(replyText).join(",")}]`;
    case "keysInAnyOrder":
      return `{${reply.keys.join(" ")}}`;
    case "oneOfKeys":
      return `one of ${reply.keys.join(" ")}`;
    default:
      return unreachable(reply);
  }
}
