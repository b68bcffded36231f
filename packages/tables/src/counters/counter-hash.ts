/** Hashes the entries of the counter table, so that replicas can compare their states. */
import type { Int64 } from "@quipu/core";
import type { Collections } from "../collections/collections.ts";
import type { HashFields } from "../collections/hash-fields.ts";
import type { ContentHash } from "../common/hash.ts";
import type { Position } from "../common/keys.ts";
import { type ByteTable, keyWordsOf, shapeField } from "../storage/byte-table.ts";
import {
  fieldFlags,
  fieldValue,
  fieldVersionIndex,
  hasExpiry,
  hasGrants,
  hasHeldMark,
  hasOrdinal,
  hasReserved,
  inlineKeyWords,
  isDraining,
  keyRuleFlags,
  kindMask,
  kindNumber,
} from "../storage/counter-fields.ts";
import type { DrainingCounters } from "./draining-counters.ts";
import type { CounterGrants } from "./grants.ts";

/** The parts of the counter table that this module uses. */
interface Counters {
  readonly prefix: number;
  readonly grants: CounterGrants;
  readonly collections: Collections;
  readonly fields: HashFields;
  readonly rates: DrainingCounters;
  storedValue(id: number): Int64 | Uint8Array;
  expiresAt(id: number): number;
  heldMark(id: number): Position | null;
}

/** Computes the contribution of an entry to the state hash. */
export function hashCounter(store: Counters, table: ByteTable, id: number, hash: ContentHash): void {
  const chunk = table.entries.chunk(id);
  const offset = table.entries.offset(id);
  const flags = (chunk[offset + fieldFlags] as number) & ~(hasReserved | keyRuleFlags);
  const shape = chunk[offset + shapeField] as number;
  const keyWords = keyWordsOf(shape);
  const isInline = keyWords <= inlineKeyWords;
  hash.start(store.prefix);
  hash.word(shape);
  hash.word(chunk[offset + fieldVersionIndex] as number);
  hash.word(flags);
  hash.words(chunk, offset + fieldValue, offset + table.inlineField + (isInline ? keyWords : 0));
  const isPlain = (flags & (kindMask | hasExpiry | hasHeldMark | hasGrants | hasOrdinal | isDraining)) === kindNumber;
  if (!isPlain || !isInline) hashRest(store, table, id, hash);
}

/** Adds what is not in the entry itself to the hash. */
function hashRest(store: Counters, table: ByteTable, id: number, hash: ContentHash): void {
  table.hashOutlyingKey(id, hash);
  const value = store.storedValue(id);
  if (typeof value === "bigint") hash.bigint(value);
  else if (typeof value === "object") hash.constant(value);
  hash.double(store.expiresAt(id));
  store.grants.hash(id, hash);
  store.collections.hash(id, hash);
  const ordinal = store.fields.ordinalOf(id);
  if (ordinal > 0) hash.double(ordinal);
  const drain = store.rates.get(id);
  if (drain !== undefined) {
    hash.double(drain.changedAtMs);
    hash.double(drain.remainder);
  }
  const mark = store.heldMark(id);
  if (mark === null) return;
  hash.double(mark.lsn);
  hash.double(mark.index);
}
