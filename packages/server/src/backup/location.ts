/**
 * Opens the location of backups, which is a directory or `s3://bucket/prefix`, and reads the key of encrypted backups.
 */
import { promisify } from "node:util";
import { brotliCompress, brotliCompressSync, type BrotliOptions, constants } from "node:zlib";
import type { BackupKey, BackupLocation } from "@quipu/backup";
import { invalidConfiguration, version } from "@quipu/core";
import type { BlobStore } from "@quipu/log";
import { DirectoryStore } from "@quipu/platform/blobs/directory-store";
import { CryptoRandom } from "@quipu/platform/ports/crypto-random";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { z } from "zod";
import { readSecret } from "../config/secret-text.ts";

/** The minimum length of a key. `openssl rand -hex 32` prints 64 characters. */
const keyCharactersMin = 32;

/** These take half the time of the fastest DEFLATE, for the same size. */
const params = { [constants.BROTLI_PARAM_QUALITY]: 1, [constants.BROTLI_PARAM_LGWIN]: 16 };
const optionsFor = ({ length }: Uint8Array): BrotliOptions => ({ params, chunkSize: Math.max(16_384, length) });
const compress: BackupLocation["compress"] = (bytes) => promisify(brotliCompress)(bytes, optionsFor(bytes));

/** For commands: with one busy thread they disturb a server on the same machine less than with five, and are as fast. */
export const compressInline: BackupLocation["compress"] = (bytes) =>
  Promise.resolve(brotliCompressSync(bytes, optionsFor(bytes)));

/**
 * True if `location` is a URL and not a directory. A mistyped s3:/bucket counts as a URL, because a local directory of
 * that name would be lost with the machine.
 */
export function isAddress(location: string): boolean {
  return /^(?:[a-z0-9]+:\/\/|[a-z0-9]{2,}:\/|s3:)/i.test(location);
}

/** Opens a directory or bucket, and reads its key. Rejects with INVALID_CONFIGURATION if either is invalid. */
export async function openLocation(location: string, keyFile?: string): Promise<BackupLocation> {
  return locationOf(await openStore(location), readKey(keyFile));
}

/** Returns the location of backups in a blob store or a directory, with the real clock and randomness. */
export function locationOf(store: BlobStore | string, key?: BackupKey): BackupLocation {
  const blobs = typeof store === "string" ? new DirectoryStore(store) : store;
  return { blobs, key, version, clock: new NodeClock(), random: new CryptoRandom(), compress };
}

async function openStore(location: string): Promise<BlobStore> {
  if (!isAddress(location)) return new DirectoryStore(location);
  const match = /^s3:\/\/([^/?]+)\/?(.*?)(?:\?as-of=(.*))?$/.exec(location);
  if (match === null) {
    const text = `${location}: a backup location must be a directory or s3://BUCKET/PREFIX`;
    throw invalidConfiguration(text);
  }
  const [, bucket = "", prefix = "", asOf] = match;
  if (asOf !== undefined && !z.iso.datetime({ offset: true }).safeParse(asOf).success) {
    const text = `${location}: as-of must be a time with seconds and a zone, such as 2026-12-24T17:00:00Z`;
    throw invalidConfiguration(text);
  }
  // Loaded only if it is used: the library is large.
  const { S3Store } = await import("@quipu/platform/blobs/s3-store");
  const folder = prefix === "" || prefix.endsWith("/") ? prefix : `${prefix}/`;
  return new S3Store(
    { bucket, prefix: folder, asOfMs: asOf === undefined ? undefined : Date.parse(asOf) },
    process.env,
  );
}

/** Reads a key file, or returns undefined if none is set. Throws INVALID_CONFIGURATION if the key is too short. */
export function readKey(file: string | undefined): BackupKey | undefined {
  if (file === undefined) return undefined;
  const text = readSecret({ file, mayBeBinary: true }).trim();
  if (text.length >= keyCharactersMin) return Buffer.from(text);
  const how = "create one with: (umask 077; openssl rand -hex 32 > backup-key)";
  throw invalidConfiguration(`--key-file ${file} has fewer than ${keyCharactersMin} characters; ${how}`);
}
