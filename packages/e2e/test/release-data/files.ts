/** The data that each release leaves in the repository, and that every later version must open (docs/testing.md#data-of-releases). */
import { execFileSync } from "node:child_process";
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import { brotliCompressSync, brotliDecompressSync, constants } from "node:zlib";

const root = path.resolve(import.meta.dirname, "../../testdata/releases");
/** Each data directory has 64 MiB of log segments, which are almost all zeros. */
const tarBytesMax = 512 * 2 ** 20;

/** The parts of a release's data, as names in its unpacked directory. */
export const parts = {
  /** The data directory of a killed server, with a checkpoint and a log above it. */
  directory: "directory",
  /** The data directories of three killed nodes. Above their checkpoints, the logs switch from Raft to Multi-Paxos. */
  cluster: "cluster",
  /** The data directory of a killed standby of that cluster. */
  standby: "standby",
  /** An unencrypted backup. */
  plain: "plain",
  /** An encrypted backup, and the archive that continues it. */
  backups: "backups",
  /** Their key. It protects nothing. */
  key: "backup-key",
  /** The output of pg_dump for a cluster in PostgreSQL, in the schema `quipu`. */
  dump: "dump.sql",
  /** The entries of states in the middle of transactions, merges and other work. */
  states: "states.json",
} as const;

/** What the release itself has read from its data. */
export interface Expected {
  /** The time at which the data was complete. */
  readonly writtenAtMs: number;
  /** The id of the encrypted backup. */
  readonly backup: string;
  /** The token of the user `shop` in each of the stored clusters. */
  readonly tokens: Readonly<Record<"directory" | "cluster" | "dump", string>>;
  /** For each source, a line for each shard with its position and its state hash. */
  readonly hashes: Readonly<
    Record<"directory" | "cluster" | "plain" | "backup" | "archive" | "dump", readonly string[]>
  >;
  /** The reply to each command, as JSON. The backups lack the last changes, so these are for the other sources. */
  readonly replies: Readonly<Record<string, string>>;
}

/** A state as its store entries, with keys and values in Base64. */
export interface StoredState {
  readonly name: string;
  readonly hash: string;
  readonly entries: readonly (readonly [key: string, value: string])[];
}

/** Returns the versions that have data. */
export function storedReleases(): readonly string[] {
  return readdirSync(root);
}

export function expectedOf(version: string): Expected {
  return JSON.parse(readFileSync(path.join(root, version, "expected.json"), "utf8")) as Expected;
}

/** Writes a fresh copy of a release's {@link parts} into a directory. */
export function unpack(version: string, directory: string): void {
  mkdirSync(directory, { recursive: true });
  const input = brotliDecompressSync(readFileSync(path.join(root, version, "data.tar.br")));
  execFileSync("tar", ["-xf", "-", "--no-same-owner", "-C", directory], { input });
}

/** Stores the {@link parts} in a directory as the data of a release. Returns their size in bytes. */
export function pack(version: string, directory: string): number {
  const tar = execFileSync("tar", ["-cf", "-", "-C", directory, ...Object.values(parts)], { maxBuffer: tarBytesMax });
  const bytes = brotliCompressSync(tar, { params: { [constants.BROTLI_PARAM_QUALITY]: 9 } });
  mkdirSync(path.join(root, version), { recursive: true });
  writeFileSync(path.join(root, version, "data.tar.br"), bytes);
  return bytes.length;
}

export function writeExpected(version: string, expected: Expected): void {
  writeFileSync(path.join(root, version, "expected.json"), `${JSON.stringify(expected, undefined, 2)}\n`);
}
