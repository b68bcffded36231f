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
  renameSync,
  writeFileSync,
} from "node:fs";
import { readFile } from "node:fs/promises";
import path from "node:path";
import { QuipuError } from "@quipu/core";
import { tablesIn } from "./level-manifest.ts";
import { findTableDamage } from "./level-table.ts";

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
    const damage = findTableDamage(await readFile(file));
    if (damage !== undefined)
      throw new QuipuError("STORE_CORRUPT", `${file} at offset ${damage.offset}: ${damage.what}`);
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
