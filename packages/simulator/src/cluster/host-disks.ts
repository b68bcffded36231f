/** The disk of one machine. It survives the process, and loses a random part of its unsynced data in a power cut. */
import type { Random } from "@quipu/core";
import type { StateStore } from "@quipu/store";
import { type Damage, flipSomeBit, loseEnd } from "../disk-damage.ts";
import { type CrashKeeps, SimulatedDisk } from "../disk.ts";
import { storeOn } from "../state-store.ts";
import type { DiskImage } from "./disk-past.ts";
import { durableFiles } from "./durable-store.ts";
import { intactCopyIn, metadataFile } from "./metadata-checker.ts";
import type { Place } from "./scattered-damage.ts";

export interface HostDisksOptions {
  readonly split: () => Random;
  readonly keeps: CrashKeeps;
  /** Delivers the result of an operation to the calling process, after a delay. */
  readonly complete: (action: () => void) => void;
  readonly blocks?: () => boolean;
  readonly onSync: (path: string) => (() => void) | undefined;
}

export class HostDisks implements DiskImage {
  readonly #options: HostDisksOptions;
  disk: SimulatedDisk;
  /** The first wrong byte of each bad block. */
  readonly #bad: { readonly path: string; readonly at: number; readonly byte: number | undefined }[] = [];

  constructor(options: HostDisksOptions) {
    this.#options = options;
    this.disk = this.#newDisk();
  }

  /** The state store for a process other than a node of the cluster. */
  get store(): StateStore {
    return storeOn(this.disk);
  }

  /** Cuts the power: unsynced data may be lost. */
  crash(): void {
    this.disk = this.disk.crash(this.#options.keeps);
  }

  /** Replaces the disk with an empty one. */
  wipe(): void {
    this.disk = this.#newDisk();
  }

  /** Replaces the disk with a copy. */
  return({ disk }: DiskImage): void {
    this.disk = disk;
  }

  /** Takes the contents of another machine's disk, with its unsynced data. */
  copyFrom({ disk }: DiskImage): void {
    this.return({ disk: disk.cloneLike(this.disk) });
  }

  /**
   * Flips a bit or, only if everything was synced (`isWhole`), may lose the end of the log. Returns undefined if there
   * was nothing to damage.
   */
  damage(random: Random, isWhole: boolean): Damage | undefined {
    if (random.chance(1, 8)) return this.damageMetadata(random, [0, 1]);
    const losesEnd = isWhole && random.chance(1, 2);
    const text = losesEnd ? loseEnd(this.disk, random, "wal") : flipSomeBit(this.disk, random, () => true);
    return text === undefined ? undefined : { name: losesEnd ? "lost end of the log" : "bit flip", text };
  }

  /** Flips a bit in these copies of the metadata file, if there is one. */
  damageMetadata(random: Random, copies: readonly number[]): Damage | undefined {
    if (!this.disk.paths().includes(metadataFile)) return undefined;
    const bytes = this.disk.bytes(metadataFile);
    const bit = random.below(8 * Math.max(1, intactCopyIn(bytes).length));
    for (const copy of copies) this.disk.flipBit(metadataFile, copy * 4 * bytes.length + bit);
    const name = copies.length === 1 ? "bit flip in one copy of the metadata" : "bit flip";
    return { name, text: `flipped bit ${bit} in copy ${copies.join(" and ")} of ${metadataFile}` };
  }

  /** Damages one byte or a range of a state file, mostly of retained entries. Returns a description if there was one. */
  damageBlock(random: Random, shard?: number): string | undefined {
    const ofOthers = shard === undefined ? [] : durableFiles(this.disk, false, shard);
    const paths = durableFiles(this.disk, random.chance(9, 10)).filter((path) => !ofOthers.includes(path));
    // Lookups need the largest file most often.
    const bySize = paths.toSorted((left, right) => this.disk.bytes(right).length - this.disk.bytes(left).length);
    const path = bySize[random.chance(2, 3) ? 0 : random.below(Math.max(1, paths.length))];
    if (path === undefined) return undefined;
    const bytes = this.disk.bytes(path);
    const at = random.chance(1, 2) ? 0 : random.below(bytes.length);
    return this.#invert(path, at, random.chance(1, 4) ? 1 : 4_096);
  }

  /** Damages one byte of the place, or the rest of it from there on. Returns a description. */
  damageAt(random: Random, { path, start, end }: Place): string {
    const at = start + random.below(end - start);
    return this.#invert(path, at, random.chance(1, 2) ? 1 : end - at);
  }

  /** Returns the durable frames of a segment of the write-ahead log. */
  placeInLog(random: Random): Place | undefined {
    const places = this.disk
      .paths()
      .filter((path) => /^wal\/wal-\d+$/.test(path))
      .map((path) => ({
        path,
        start: 0,
        end: Math.min(4_096, this.disk.durable(path)?.findLastIndex((byte) => byte !== 0) ?? 0),
      }))
      .filter(({ end }) => end > 0);
    return places[random.below(Math.max(1, places.length))];
  }

  #invert(path: string, at: number, length: number): string {
    const wrong = this.disk
      .bytes(path)
      .slice(at, at + length)
      .map((byte) => byte ^ 1);
    this.disk.overwrite(path, at, wrong);
    this.#bad.push({ path, at, byte: wrong[0] });
    return `${wrong.length} wrong bytes at ${at} of ${path}`;
  }

  /** True until each file with a bad block is replaced or deleted, or no manifest names it. */
  get hasBadBlock(): boolean {
    const isUsed = (path: string): boolean => path.startsWith("wal/") || durableFiles(this.disk, false).includes(path);
    return this.#bad.some(({ path, at, byte }) => this.disk.durable(path)?.[at] === byte && isUsed(path));
  }

  #newDisk(): SimulatedDisk {
    const { split, complete, blocks, onSync } = this.#options;
    return new SimulatedDisk({ random: split(), complete, blocks, onSync });
  }
}
