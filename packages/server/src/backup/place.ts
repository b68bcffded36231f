/** Where backups are, as operators name it: a directory, or `s3://bucket/prefix`; and the key of encrypted ones. */
import { QuipuError } from "@quipu/core";
import type { BlobStore } from "@quipu/log";
import { readSecretFile } from "../config/cluster-settings.ts";
import { DirectoryStore } from "./directory-store.ts";
import type { BackupKey } from "./part-format.ts";

/** Of `openssl rand -hex 32` are 64. */
const keyCharactersMin = 32;

/** False: it is a directory. Also s3:/bucket is meant to be an address: a directory with that name would be lost with the machine. */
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
