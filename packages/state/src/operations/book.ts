/**
 * The share of a Q.SETTLE over shards for a counter that the hold did not name: integer, the new value | error. Unlike
 * an addition, it may overdraw where the rule says so, and an amount of 0 creates no counter.
 */
import { codec, type Int64 } from "@quipu/core";
import { keyFields } from "../common/codec-fields.ts";
import type { KeyName } from "../common/keys.ts";
import { bookAmount } from "../holds/settle-hold.ts";
import { oneKey, type WriteKind } from "./kind.ts";

export interface Book extends KeyName {
  readonly type: "book";
  readonly delta: Int64;
}

export const book: WriteKind<Book> = {
  opcode: 45,
  level: 1,
  mode: "write",
  on: "anything",
  keys: oneKey,
  growsOnly: () => true,
  encoding: { ...keyFields, delta: codec.int64 },
  apply: (state, operation) => bookAmount(state, operation.database, operation),
};
