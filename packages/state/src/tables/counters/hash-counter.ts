/** Computes the contribution of a counter, or a hash, to the state hash. */
import { type BoundEnd, type CounterContent, maximumEnd, minimumEnd } from "../../common/counter-entry.ts";
import type { ContentHash } from "../../common/hash.ts";
import { type ByteTable, shapeField } from "../../storage/byte-table.ts";
import {
  fieldFlags,
  fieldValue,
  hasBounds,
  hasExpiry,
  hasHeldMark,
  hasReserved,
  inlineKeyWords,
  kindMask,
  kindNumber,
} from "../../storage/counter-fields.ts";

/** The methods of the counter table that this module uses. */
interface Store {
  readonly prefix: number;
  value(id: number): CounterContent["value"];
  expiresAt(id: number): number;
  ownBound(id: number, end: BoundEnd): CounterContent["minimum"];
  heldMark(id: number): CounterContent["heldMark"];
}

export function hashCounter(store: Store, table: ByteTable, id: number, hash: ContentHash): void {
  const chunk = table.entries.chunk(id);
  const offset = table.entries.offset(id);
  hash.start(store.prefix);
  const flags = (chunk[offset + fieldFlags] as number) & ~hasReserved;
  hash.words(chunk, offset + shapeField, offset + fieldFlags);
  hash.word(flags);
  hash.words(chunk, offset + fieldValue, offset + table.inlineField + table.inlineKeyWords(id));
  const plain = (flags & (kindMask | hasBounds | hasExpiry | hasHeldMark)) === kindNumber;
  if (plain && table.keyLength(id) <= inlineKeyWords * 4) return;
  table.hashOutlyingKey(id, hash);
  const value = store.value(id);
  if (typeof value === "bigint") hash.bigint(value);
  else if (typeof value === "object") hash.bytes(value);
  hash.double(store.expiresAt(id));
  for (const end of [minimumEnd, maximumEnd] as const) {
    const bound = store.ownBound(id, end);
    if (typeof bound === "bigint") hash.bigint(bound);
    else if (bound !== null) hash.double(bound);
  }
  const mark = store.heldMark(id);
  if (mark === null) return;
  hash.double(mark.lsn);
  hash.double(mark.index);
}
