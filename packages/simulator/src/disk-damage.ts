/** Damage to synced data: bits flip, or the last write is lost although it was acknowledged. */
import type { Random } from "@quipu/core";
import type { SimulatedDisk } from "./disk.ts";

export interface Damage {
  readonly name: string;
  /** A description of the damage, for the trace. */
  readonly text: string;
}

/**
 * Flips a bit in a random target file, mostly in its used part. Returns a description, or undefined if there is no such
 * file.
 */
export function flipSomeBit(
  disk: SimulatedDisk,
  random: Random,
  isTarget: (path: string) => boolean,
): string | undefined {
  const paths = disk.paths().filter((path) => isTarget(path) && disk.bytes(path).length > 0);
  const path = paths[random.below(Math.max(paths.length, 1))];
  if (path === undefined) return undefined;
  const bytes = disk.bytes(path);
  const used = bytes.findLastIndex((byte) => byte !== 0) + 1;
  const limit = used > 0 && random.chance(4, 5) ? used : bytes.length;
  const bit = random.below(limit) * 8 + random.below(8);
  disk.flipBit(path, bit);
  return `flipped bit ${bit} of ${path}`;
}

/**
 * Zeroes the last used sector or 4 KiB block of the log in `directory`. Returns a description, or undefined if the log
 * is empty.
 */
export function loseEnd(disk: SimulatedDisk, random: Random, directory: string): string | undefined {
  const segments = disk.paths().filter((path) => path.startsWith(`${directory}/`) && /\d$/u.test(path));
  const path = segments.findLast((each) => disk.bytes(each).some((byte) => byte !== 0));
  if (path === undefined) return undefined;
  const blockBytes = random.chance(1, 2) ? 512 : 4096;
  const last = disk.bytes(path).findLastIndex((byte) => byte !== 0);
  const at = Math.floor(last / blockBytes) * blockBytes;
  disk.overwrite(path, at, new Uint8Array(Math.min(blockBytes, disk.bytes(path).length - at)));
  return `lost ${blockBytes} bytes at ${at} of ${path}`;
}
