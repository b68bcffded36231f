/**
 * Finds out which tables belong to a LevelDB. Its manifest is a log of changes: blocks of 32 KiB with records of `u32
 * checksum | u16 length | u8 type | bytes`. Each change is a list of tagged fields.
 */
import { ByteReader, DecodeError } from "@quipu/core";

const blockBytes = 32 * 1024;
const recordHeadBytes = 7;
/** Types of records. A change that does not fit into a block continues in the next ones. */
const [whole, first, last] = [1, 2, 4];

/** Tags of fields. */
const comparator = 1;
const numbers: ReadonlySet<number> = new Set([2, 3, 4, 9]);
const compactPointer = 5;
const deletedFile = 6;
const newFile = 7;

/** Returns the numbers of the tables in use. Undefined if the manifest is damaged, which LevelDB detects itself. */
export function tablesIn(manifest: Uint8Array): ReadonlySet<number> | undefined {
  const tables = new Set<number>();
  try {
    for (const change of changesIn(manifest)) apply(change, tables);
  } catch (error) {
    if (error instanceof DecodeError) return undefined;
    throw error;
  }
  return tables;
}

function* changesIn(manifest: Uint8Array): Generator<Uint8Array, void> {
  const view = new DataView(manifest.buffer, manifest.byteOffset, manifest.byteLength);
  let pieces: Uint8Array[] = [];
  for (let at = 0; at + recordHeadBytes <= manifest.length;) {
    const left = blockBytes - (at % blockBytes);
    if (left < recordHeadBytes) {
      at += left;
      continue;
    }
    const [length, type] = [view.getUint16(at + 4, true), view.getUint8(at + 6)];
    // The rest is empty: LevelDB has written nothing more.
    if (type === 0) return;
    const from = at + recordHeadBytes;
    at = from + length;
    // A torn end, as a crash may leave it.
    if (at > manifest.length) return;
    if (type === whole || type === first) pieces = [];
    pieces.push(manifest.subarray(from, at));
    if (type === whole || type === last) yield Buffer.concat(pieces);
  }
}

function apply(change: Uint8Array, tables: Set<number>): void {
  const reader = new ByteReader();
  reader.reset(change);
  while (reader.remaining > 0) {
    const tag = reader.varint();
    if (tag === comparator) reader.bytes();
    else if (numbers.has(tag)) reader.varint();
    else if (tag === compactPointer) {
      reader.varint();
      reader.bytes();
    } else if (tag === deletedFile) {
      reader.varint();
      tables.delete(reader.varint());
    } else if (tag === newFile) {
      reader.varint();
      tables.add(reader.varint());
      reader.varint();
      for (let key = 0; key < 2; key++) reader.bytes();
    } else throw new DecodeError(`unknown tag ${tag}`);
  }
}
