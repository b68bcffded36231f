/** Makes the store keys of entries that belong to a transaction: a slot and the transaction id. */
import { ByteReader, ByteWriter, DecodeError } from "@quipu/core";
import { compareBytes, makeStoreKey, storeKeyHeadBytes } from "../../common/store-key.ts";
import { type TransactionId, transactionIdCodec } from "../../common/transaction-id.ts";
import { tieWith } from "../../storage/kept-entries.ts";

const writer = new ByteWriter(64);
const reader = new ByteReader();

export function transactionStoreKey(prefix: number, slot: number, transaction: TransactionId): Uint8Array {
  writer.reset();
  transactionIdCodec.write(writer, transaction);
  const key = makeStoreKey(prefix, slot, 0, writer.length);
  key.set(writer.bytes(), storeKeyHeadBytes);
  return key;
}

/** The tie of {@link transactionStoreKey}, without making the key. Every entry needs a tie, few need the key. */
export function transactionStoreKeyTie(prefix: number, slot: number, transaction: TransactionId): number {
  const { primarySlot, node, incarnation, number } = transaction;
  const head = tieWith(tieWith(tieWith(prefix, slot >>> 8), slot & 0xff), 0);
  const anchored = tieWith(tieWith(head, primarySlot & 0xff), primarySlot >>> 8);
  return tieWithVarint(tieWithVarint(tieWithVarint(anchored, node), incarnation), number);
}

/** Adds to a tie the bytes that {@link ByteWriter.varint} writes for `value`. */
function tieWithVarint(tie: number, value: number): number {
  let result = tie;
  let rest = value;
  while (rest >= 128) {
    result = tieWith(result, (rest % 128) | 128);
    rest = Math.floor(rest / 128);
  }
  return tieWith(result, rest);
}

/** The transaction id in a store key. */
export function transactionOfKey(storeKey: Uint8Array, prefix: number, slot: number): TransactionId {
  reader.reset(storeKey, storeKeyHeadBytes);
  const transaction = transactionIdCodec.read(reader);
  if (reader.remaining !== 0) throw new DecodeError(`${reader.remaining} bytes too many behind a transaction's id`);
  // Keys are made again from the id, so they must be encoded exactly as here.
  const own = transactionStoreKey(prefix, slot, transaction);
  if (compareBytes(own, storeKey) !== 0) throw new DecodeError("not the key of this transaction");
  return transaction;
}
