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
import { findTableDamage, type TableDamage } from "./level-table.ts";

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
