/** Describes a directory so exactly that any change shows. */
import { lstatSync, readdirSync, readFileSync } from "node:fs";
import path from "node:path";
import { crc32 } from "node:zlib";

export function footprintOf(directory: string): readonly string[] {
  return [".", ...readdirSync(directory, { recursive: true, encoding: "utf8" }).sort()].map((name) => {
    const stats = lstatSync(path.join(directory, name), { bigint: true });
    const checksum = stats.isFile() ? crc32(readFileSync(path.join(directory, name))) : "";
    return `${name} ${stats.mode} ${stats.mtimeNs} ${stats.ctimeNs} ${stats.size} ${checksum}`;
  });
}
