/** Stands in for the cryptographic hash of a cluster secret. */
import { crc32 } from "node:zlib";

export function modelHash(text: string): string {
  return crc32(text).toString(16);
}
