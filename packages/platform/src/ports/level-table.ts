/**
 * Verifies the checksums of a LevelDB table. Format: https://github.com/google/leveldb/blob/main/doc/table_format.md
 *
 * A table is a sequence of blocks. After each block follow a byte with its compression and a checksum of both. A footer
 * at the end points to the index, a block whose values point to the other blocks.
 */
import { crc32c } from "./crc32c.ts";
import { snappyDecompress } from "./snappy.ts";

export interface TableDamage {
  readonly offset: number;
  readonly what: string;
}

/** The bytes of a table, which may be larger than a buffer. */
export interface TableBytes {
  readonly length: number;
  subarray(start: number, end: number): Uint8Array;
}

/** Position of a block, without its compression byte and checksum. */
interface BlockHandle {
  readonly offset: number;
  readonly size: number;
}

const footerBytes = 48;
const magicLow = 0x8b80fb57;
const magicHigh = 0xdb477524;
/** Compression byte of a block that is compressed with Snappy. */
const snappy = 1;

/** Returns the first damage, or undefined if every byte that LevelDB reads is intact. */
export function findTableDamage(table: TableBytes): TableDamage | undefined {
  const footerAt = table.length - footerBytes;
  const end = table.subarray(Math.max(0, footerAt), table.length);
  const hasFooter =
    footerAt >= 0 && wordAt(end, footerBytes - 8) === magicLow && wordAt(end, footerBytes - 4) === magicHigh;
  if (!hasFooter)
    return { offset: Math.max(0, footerAt), what: "the table has no footer: it was truncated or overwritten" };
  try {
    const footer = new Reader(end, 0);
    const ofMetaIndex = footer.handle();
    const ofIndex = footer.handle();
    const damage = damageOf(table, ofMetaIndex) ?? damageOf(table, ofIndex);
    if (damage !== undefined) return damage;
    // The meta index points to the filters, the index to the entries.
    for (const index of [ofMetaIndex, ofIndex]) {
      for (const handle of handlesIn(contentOf(table, index))) {
        const found = damageOf(table, handle);
        if (found !== undefined) return found;
      }
    }
    return undefined;
  } catch (error) {
    if (!(error instanceof RangeError)) throw error;
    return { offset: footerAt, what: `cannot decode the index of the table: ${error.message}` };
  }
}

function damageOf(table: TableBytes, { offset, size }: BlockHandle): TableDamage | undefined {
  const end = offset + size + 1;
  if (end + 4 > table.length - footerBytes) return { offset, what: "a block extends beyond the table" };
  const block = table.subarray(offset, end + 4);
  const crc = crc32c(block, 0, size + 1);
  // LevelDB masks checksums, because they are stored next to the data that they cover.
  const masked = (((crc >>> 15) | (crc << 17)) + 0xa282ead8) >>> 0;
  return masked === wordAt(block, size + 1) ? undefined : { offset, what: "the checksum of a block does not match" };
}

function contentOf(table: TableBytes, { offset, size }: BlockHandle): Uint8Array {
  const block = table.subarray(offset, offset + size);
  return table.subarray(offset + size, offset + size + 1)[0] === snappy ? snappyDecompress(block) : block;
}

/**
 * An index block contains entries without the shared prefix of their keys, then restart points, and the number of
 * these.
 */
function* handlesIn(index: Uint8Array): Generator<BlockHandle, void> {
  const restarts = wordAt(index, index.length - 4);
  const end = index.length - 4 - restarts * 4;
  const reader = new Reader(index, 0);
  while (reader.position < end) {
    reader.varint();
    const keyBytes = reader.varint();
    const valueBytes = reader.varint();
    const valueAt = reader.position + keyBytes;
    yield new Reader(index, valueAt).handle();
    reader.position = valueAt + valueBytes;
  }
}

function wordAt(bytes: Uint8Array, at: number): number {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.length).getUint32(at, true);
}

class Reader {
  position: number;
  readonly #bytes: Uint8Array;

  constructor(bytes: Uint8Array, position: number) {
    this.#bytes = bytes;
    this.position = position;
  }

  handle(): BlockHandle {
    return { offset: this.varint(), size: this.varint() };
  }

  varint(): number {
    let value = 0;
    for (let factor = 1; factor <= 2 ** 49; factor *= 128) {
      const byte = this.#bytes[this.position++];
      if (byte === undefined) break;
      value += (byte & 127) * factor;
      if (byte < 128) return value;
    }
    throw new RangeError(`no number at ${this.position}`);
  }
}
