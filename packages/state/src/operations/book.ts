/**
 * The share of a Q.SETTLE over shards for a counter that the hold did not name: integer, the new value | error. Unlike
 * an addition, it may overdraw where the rule says so, and an amount of 0 creates no counter.
 */
import type { Int64 } from "@quipu/core";
import type { KeyName } from "../common/keys.ts";
import { bookAmount } from "../holds/settle-hold.ts";
import { oneKey, readName, writeName, type WriteKind } from "./kind.ts";

export interface Book extends KeyName {
  readonly type: "book";
  readonly delta: Int64;
}

export const book: WriteKind<Book> = {
  type: "book",
  opcode: 45,
  level: 1,
  mode: "write",
  on: "anything",
  keys: oneKey,
  growsOnly: () => true,
  write(writer, operation) {
    writeName(writer, operation);
    writer.int64(operation.delta);
  },
  read: (reader) => ({ type: "book", ...readName(reader), delta: reader.int64() }),
  apply: (state, operation) => bookAmount(state, operation.database, operation),
};
