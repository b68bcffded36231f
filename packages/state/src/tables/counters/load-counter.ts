/** Adds a counter, or a hash, of a snapshot or checkpoint to the store. */
import { type ByteReader, DecodeError, type Int64 } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { isDatabase } from "../../common/codec-fields.ts";
import { type BoundEnd, maximumEnd, minimumEnd, readContent } from "../../common/counter-entry.ts";
import { isLeftoverDatabase } from "../../common/field-name.ts";
import type { Position } from "../../common/keys.ts";
import { storeKeyHeadBytes } from "../../common/store-key.ts";
import { tableKeyBytesMax } from "../../storage/byte-table.ts";

/** The methods of the counter table that this module uses. */
interface Store {
  find(database: number, key: Uint8Array): number;
  ensure(database: number, key: Uint8Array): number;
  write(id: number, value: Int64 | Uint8Array, lsn: number, index: number): void;
  setBound(id: number, end: BoundEnd, bound: Int64 | null): void;
  setExpiry(id: number, timeMs: number): void;
  setHeldMark(id: number, mark: Position | null): void;
  setWarned(id: number, marks: number): void;
}

/** Throws DecodeError. */
export function loadCounter(store: Store, slot: number, storeKey: Uint8Array, reader: ByteReader): void {
  const database = storeKey[3] as number;
  const key = storeKey.subarray(storeKeyHeadBytes);
  if (!isDatabase(database) && !isLeftoverDatabase(database)) throw new DecodeError(`no database ${database}`);
  const keysOwn = keySlot(key);
  if (keysOwn !== slot) throw new DecodeError(`key of slot ${keysOwn} filed under ${slot}`);
  if (key.length > tableKeyBytesMax) throw new DecodeError(`key of ${key.length} bytes`);
  if (store.find(database, key) >= 0) throw new DecodeError("key twice");
  const content = readContent(reader);
  const id = store.ensure(database, key);
  store.write(id, content.value, content.versionLsn, content.versionIndex);
  if (content.minimum !== null) store.setBound(id, minimumEnd, content.minimum);
  if (content.maximum !== null) store.setBound(id, maximumEnd, content.maximum);
  if (content.expiresAtMs >= 0) store.setExpiry(id, content.expiresAtMs);
  if (content.heldMark !== null) store.setHeldMark(id, content.heldMark);
  if (content.warned !== 0) store.setWarned(id, content.warned);
}
