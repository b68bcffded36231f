/** Checks the name of a key that comes from a file or a snapshot. */
import { DecodeError } from "@quipu/core";
import { isDatabase } from "../common/codec-fields.ts";
import { isLeftoverDatabase } from "../common/field-name.ts";
import { tableKeyBytesMax } from "../storage/byte-table.ts";
import { slotMask } from "../storage/counter-fields.ts";

export function checkStoredKey(database: number, slot: number, length: number): void {
  if (!isDatabase(database) && !isLeftoverDatabase(database)) throw new DecodeError(`no database ${database}`);
  if (slot > slotMask || length > tableKeyBytesMax) throw new DecodeError(`key of ${length} bytes in slot ${slot}`);
}
