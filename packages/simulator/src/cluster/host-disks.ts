/** The disk of one machine. It survives the process, and loses a random part of its unsynced data in a power cut. */
import type { Random } from "@quipu/core";
import type { StateStore } from "@quipu/store";
import { type Damage, flipSomeBit, loseEnd } from "../disk-damage.ts";
import { type CrashKeeps, SimulatedDisk } from "../disk.ts";
import { storeOn } from "../state-store.ts";
import type { DiskImage } from "./disk-past.ts";
import { durableFiles } from "./durable-store.ts";

export interface HostDisksOptions {
  readonly split: () => Random;
  readonly keeps: CrashKeeps;
  /** Delivers the result of an operation to the calling process, after a delay. */
  readonly complete: (action: () => void) => void;
  readonly onSync: (path: string) => (() => void) | undefined;
}

export class HostDisks implements DiskImage {
  readonly #options: HostDisksOptions;
  disk: SimulatedDisk;
  /** The first wrong byte that {@link HostDisks.damageBlock} has left. */
  #bad: { readonly path: string; readonly at: number; readonly byte: number | undefined } | undefined;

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
    const losesEnd = isWhole && random.chance(1, 2);
    const text = losesEnd ? loseEnd(this.disk, random, "wal") : flipSomeBit(this.disk, random, () => true);
    return text === undefined ? undefined : { name: losesEnd ? "lost end of the log" : "bit flip", text };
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
    const wrong = bytes.slice(at, at + (random.chance(1, 4) ? 1 : 4_096)).map((byte) => byte ^ 1);
    this.disk.overwrite(path, at, wrong);
    this.#bad = { path, at, byte: wrong[0] };
    return `${wrong.length} wrong bytes at ${at} of ${path}`;
  }

  /** True until the file that {@link HostDisks.damageBlock} has damaged is replaced, or no manifest names it. */
  get hasBadBlock(): boolean {
    if (this.#bad === undefined) return false;
    const { path, at, byte } = this.#bad;
    return this.disk.durable(path)?.[at] === byte && durableFiles(this.disk, false).includes(path);
  }

  #newDisk(): SimulatedDisk {
    const { split, complete, onSync } = this.#options;
    return new SimulatedDisk({ random: split(), complete, onSync });
  }
}
