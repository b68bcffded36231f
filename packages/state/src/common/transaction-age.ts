/**
 * The age of transactions: by the start of the first attempt, then by id, so that no two are equally old. With wait-die
 * (Rosenkrantz, Stearns and Lewis, 1978), only an older transaction waits for a younger one. So there are no deadlocks.
 */
import { type Codec, codec } from "@quipu/core";
import { type TransactionId, transactionIdCodec } from "./transaction-id.ts";

export interface Age {
  readonly startedAtMs: number;
  readonly transaction: TransactionId;
}

export function isOlder(left: Age, right: Age): boolean {
  const order =
    left.startedAtMs - right.startedAtMs ||
    left.transaction.node - right.transaction.node ||
    left.transaction.incarnation - right.transaction.incarnation ||
    left.transaction.number - right.transaction.number;
  return order < 0;
}

/** Returns the older of two ages. Null stands for no transaction. */
export function oldestOf(left: Age | null, right: Age | null): Age | null {
  if (left === null || right === null) return left ?? right;
  return isOlder(right, left) ? right : left;
}

/** The transaction id as a key for maps. */
export function transactionText({ primarySlot, node, incarnation, number }: TransactionId): string {
  return `${primarySlot}.${node}.${incarnation}.${number}`;
}

export const optionalAgeCodec: Codec<Age | null> = codec.nullable(
  codec.struct<Age>({ startedAtMs: codec.varint, transaction: transactionIdCodec }),
);
