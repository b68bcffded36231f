/** Ids of transactions over shards, and other fields that their commands and their entries have in common. */
import { type ByteReader, type ByteWriter, DecodeError } from "@quipu/core";
import { slotCount } from "@quipu/routing";
import { readDatabase, readFlag, writeDatabase, writeFlag, writeItemCount } from "./codec-fields.ts";
import type { KeyName } from "./keys.ts";
import { readTermFields, termsOf, writeTerms } from "./once-terms.ts";

/**
 * The permanently unique id of a transaction: the node and incarnation that began it, and a number. It also has the
 * lowest slot among the keys, which identifies the primary shard.
 */
export interface TransactionId {
  readonly primarySlot: number;
  readonly node: number;
  readonly incarnation: number;
  readonly number: number;
}

/** `two`: prepare, decide. `three`: prepare, pre-commit at a majority of the participants (quorum-terminated). */
export type CommitProtocol = "two" | "three";

/** The idempotency key of the whole transaction, which the primary shard stores. */
export interface TransactionOnce {
  readonly id: Uint8Array;
  readonly retentionMs: number;
  readonly bornAtMs: number | null;
  /** `forgetsRefusals` and `describes` mean the same as in a `once` command. */
  readonly forgetsRefusals?: true;
  readonly describes?: true;
  /** The first key in the primary slot. Its rule decides how long the reply is remembered. */
  readonly first: KeyName;
  /** Fingerprint of the whole request. */
  readonly fingerprint: { readonly low: number; readonly high: number };
}

/** The shortest encoding of a transaction id, in bytes: a slot and three varints. */
export const transactionIdBytesMin = 5;

export function readProtocol(reader: ByteReader): "two" | "three" {
  const phases = reader.u8();
  if (phases !== 2 && phases !== 3) throw new DecodeError(`a protocol of ${phases} phases`);
  return phases === 2 ? "two" : "three";
}

export function writeTransactionId(writer: ByteWriter, id: TransactionId): void {
  writer.u16(id.primarySlot);
  writer.varint(id.node);
  writer.varint(id.incarnation);
  writer.varint(id.number);
}

export function readTransactionId(reader: ByteReader): TransactionId {
  const primarySlot = readSlot(reader);
  const node = reader.varint();
  const incarnation = reader.varint();
  return { primarySlot, node, incarnation, number: reader.varint() };
}

function readSlot(reader: ByteReader): number {
  const slot = reader.u16();
  if (slot >= slotCount) throw new DecodeError(`no slot ${slot}`);
  return slot;
}

export function writeSlots(writer: ByteWriter, slots: readonly number[]): void {
  writeItemCount(writer, slots.length);
  for (const slot of slots) writer.u16(slot);
}

export function readSlots(reader: ByteReader): readonly number[] {
  const count = reader.itemCount(slotCount, 2);
  const slots: number[] = [];
  for (let index = 0; index < count; index++) slots.push(readSlot(reader));
  return slots;
}

export function writeOnce(writer: ByteWriter, once: TransactionOnce | null): void {
  writeFlag(writer, once !== null);
  if (once === null) return;
  writer.bytesWithLength(once.id);
  writeTerms(writer, once.retentionMs, once.bornAtMs, termsOf(once));
  writeDatabase(writer, once.first.database);
  writer.bytesWithLength(once.first.key);
  writer.u32(once.fingerprint.low);
  writer.u32(once.fingerprint.high);
}

/** Reads a transaction's idempotency key, if any. Its id and first key are views of the reader's buffer. */
export function readOnce(reader: ByteReader): TransactionOnce | null {
  if (!readFlag(reader)) return null;
  const id = reader.bytes();
  const terms = readTermFields(reader);
  const first = { database: readDatabase(reader), key: reader.bytes() };
  return { id, ...terms, first, fingerprint: { low: reader.u32() | 0, high: reader.u32() | 0 } };
}
