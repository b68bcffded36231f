/**
 * Opens the location of backups, which is a directory or `s3://bucket/prefix`, and reads the key of encrypted backups.
 */
import { QuipuError } from "@quipu/core";
import type { BlobStore } from "@quipu/log";
import { readSecretFile } from "../config/cluster-settings.ts";
import { DirectoryStore } from "./directory-store.ts";
import type { BackupKey } from "./part-format.ts";

/** The minimum length of a key. `openssl rand -hex 32` prints 64 characters. */
const keyCharactersMin = 32;

/**
 * True if `place` is a URL and not a directory. A mistyped s3:/bucket counts as a URL, because a local directory of
 * that name would be lost with the machine.
 */
export function isAddress(place: string): boolean {
  return /^(?:[a-z0-9]+:\/\/|[a-z0-9]{2,}:\/|s3:)/i.test(place);
}

export async function openPlace(place: string): Promise<BlobStore> {
  if (!isAddress(place)) return new DirectoryStore(place);
  const match = /^s3:\/\/([^/]+)\/?(.*)$/.exec(place);
  if (match === null) {
    const text = `${place}: backups go to a directory, or to s3://BUCKET/PREFIX`;
    throw new QuipuError("INVALID_CONFIGURATION", text);
  }
  const [, bucket = "", prefix = ""] = match;
  // Loaded only if it is used: the library is large.
  const { S3Store } = await import("./s3-store.ts");
  return new S3Store({ bucket, prefix: prefix === "" || prefix.endsWith("/") ? prefix : `${prefix}/` }, process.env);
}

/** Reads a key file, or returns undefined if none is set. Throws INVALID_CONFIGURATION if the key is too short. */
export function readKey(file: string | undefined): BackupKey | undefined {
  if (file === undefined) return undefined;
  const text = readSecretFile(file).trim();
  if (text.length >= keyCharactersMin) return Buffer.from(text);
  const how = "create one with: (umask 077; openssl rand -hex 32 > backup-key)";
  throw new QuipuError(
    "INVALID_CONFIGURATION",
    `--key-file ${file} has less than ${keyCharactersMin} characters; ${how}`,
  );
}
