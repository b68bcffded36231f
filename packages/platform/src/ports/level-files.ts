/**
 * Checks the files of a state store before LevelDB opens them.
 *
 * LevelDB reads its tables without comparing checksums. So a flipped bit returns wrong values, or ends the process with
 * a failed assertion at every start. And if CURRENT is missing, LevelDB starts an empty store and deletes the tables.
 * LevelDB checks its log and its manifest itself; damage that these checks miss is found by the hash of the state
 * (packages/cluster).
 */
import {
  closeSync,
  existsSync,
  fsyncSync,
  openSync,
  readdirSync,
  readFileSync,
  readSync,
  renameSync,
  writeFileSync,
} from "node:fs";
import { open } from "node:fs/promises";
import path from "node:path";
import { ByteReader, DecodeError, QuipuError } from "@quipu/core";
import { crc32c } from "./crc32c.ts";
import { snappyDecompress } from "./snappy.ts";

const currentName = "CURRENT";

/** Rejects with STORE_CORRUPT and the file and offset of the damage. An empty store is valid. */
export async function checkLevelFiles(directory: string): Promise<void> {
  const names = readdirSync(directory);
  const tables = names.filter((name) => /\.(ldb|sst)$/u.test(name));
  if (tables.length > 0 || names.some((name) => name.endsWith(".log"))) repairCurrent(directory);
  const used = usedTables(directory);
  for (const name of tables) {
    // A compaction that was interrupted leaves incomplete tables, which LevelDB deletes.
    if (used?.has(Number.parseInt(name, 10)) === false) continue;
    const file = path.join(directory, name);
    const damage = await findDamageIn(file);
    if (damage !== undefined)
      throw new QuipuError("STORE_CORRUPT", `${file} at offset ${damage.offset}: ${damage.what}`);
  }
}

/** Reads the table block by block, because one checkpoint becomes one table, of any size. */
async function findDamageIn(file: string): Promise<TableDamage | undefined> {
  const handle = await open(file);
  const subarray = (start: number, end: number): Uint8Array => {
    const bytes = Buffer.allocUnsafe(end - start);
    return bytes.subarray(0, readSync(handle.fd, bytes, 0, bytes.length, start));
  };
  try {
    return findTableDamage({ length: (await handle.stat()).size, subarray });
  } finally {
    await handle.close();
  }
}

/**
 * Returns the numbers of the tables in use, or undefined if they are unknown, in which case all tables must be intact.
 */
function usedTables(directory: string): ReadonlySet<number> | undefined {
  const current = path.join(directory, currentName);
  if (!existsSync(current)) return undefined;
  return tablesIn(readFileSync(path.join(directory, readFileSync(current, "utf8").trim())));
}

/**
 * CURRENT contains only the name of the manifest. If there is exactly one manifest, this function can write it again.
 */
function repairCurrent(directory: string): void {
  const file = path.join(directory, currentName);
  const content = existsSync(file) ? readFileSync(file, "utf8") : undefined;
  const manifests = readdirSync(directory).filter((name) => /^MANIFEST-\d+$/u.test(name));
  if (manifests.some((name) => content === `${name}\n`)) return;
  const [manifest] = manifests;
  if (manifest === undefined || manifests.length > 1) {
    const what = content === undefined ? "is missing" : "does not name an existing manifest";
    throw new QuipuError("STORE_CORRUPT", `${file} ${what}, and there are ${manifests.length} manifests`);
  }
  const written = `${file}.new`;
  writeFileSync(written, `${manifest}\n`, { mode: 0o600, flush: true });
  renameSync(written, file);
  const descriptor = openSync(directory, "r");
  fsyncSync(descriptor);
  closeSync(descriptor);
}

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

/**
 * Finds out which tables belong to a LevelDB. Its manifest is a log of changes: blocks of 32 KiB with records of `u32
 * checksum | u16 length | u8 type | bytes`. Each change is a list of tagged fields.
 *
 * Returns the numbers of the tables in use. Undefined if the manifest is damaged, which LevelDB detects itself.
 */
function tablesIn(manifest: Uint8Array): ReadonlySet<number> | undefined {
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

// Verifies the checksums of a LevelDB table. Format: https://github.com/google/leveldb/blob/main/doc/table_format.md
//
// A table is a sequence of blocks. After each block follow a byte with its compression and a checksum of both. A footer
// at the end points to the index, a block whose values point to the other blocks.

interface TableDamage {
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
