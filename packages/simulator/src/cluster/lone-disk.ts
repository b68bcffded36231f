/**
 * Damages the disk of a single node, whose data no other node has. The next start must refuse the damaged disk, which
 * is then repaired. If the start succeeds, either the damaged bytes were unused or the checks will fail.
 */
import { clusterMetadataDirectory, clusterWalDirectory } from "@quipu/cluster";
import type { Random } from "@quipu/core";
import { storeDirectory } from "@quipu/store";
import { type Damage, flipSomeBit, loseEnd } from "../disk-damage.ts";
import type { SimulatedDisk } from "../disk.ts";
import type { HostDisks } from "./host-disks.ts";

export class LoneDisk {
  /** Undoes the damage. Set until a start has accepted or refused it. */
  #repair: (() => void) | undefined;
  #isDamageAccepted = false;
  readonly #disks: HostDisks;

  constructor(disks: HostDisks) {
    this.#disks = disks;
  }

  /** True until a start has accepted or refused the damage. */
  get isOnTrial(): boolean {
    return this.#repair !== undefined;
  }

  /** True if a start has accepted damage. It is still there, so a later start may refuse it. */
  get isDamageAccepted(): boolean {
    return this.#isDamageAccepted;
  }

  /**
   * Damages the disk or the store. `isWhole` says that the process stopped gracefully and no disk operation had failed.
   * Returns undefined if nothing was damaged.
   */
  damage(random: Random, isWhole: boolean): Damage | undefined {
    const { disk } = this.#disks;
    // One damage at a time: a kill can come before the start that leads to its repair.
    if (this.isOnTrial) return undefined;
    const isInStore = random.chance(1, 4);
    const paths = disk.paths();
    const before = paths.map((path) => disk.bytes(path).slice());
    const directories = isInStore ? [storeDirectory] : [clusterWalDirectory, clusterMetadataDirectory];
    const isOurs = (path: string): boolean => directories.some((directory) => path.startsWith(`${directory}/`));
    const losesEnd = !isInStore && isWhole && random.chance(1, 3);
    const text = losesEnd ? loseEnd(disk, random, clusterWalDirectory) : flipSomeBit(disk, random, isOurs);
    if (text === undefined) return undefined;
    const damaged = paths.map((path) => disk.bytes(path).slice());
    this.#repair = () => {
      paths.forEach((path, i) => putBack(this.#disks.disk, path, before[i] as Uint8Array, damaged[i] as Uint8Array));
    };
    return { name: losesEnd ? "lost end of the log" : isInStore ? "damaged state store" : "bit flip", text };
  }

  /** Called when the node has started despite any damage. */
  accept(): void {
    this.#isDamageAccepted ||= this.isOnTrial;
    this.#repair = undefined;
  }

  /** Undoes the damage after a start has refused it, as an operator would. Returns false if it cannot be undone. */
  repair(): boolean {
    const repair = this.#repair;
    this.#repair = undefined;
    repair?.();
    return repair !== undefined;
  }
}

/** Restores the bytes that the damage changed. */
function putBack(disk: SimulatedDisk, path: string, before: Uint8Array, damaged: Uint8Array): void {
  const first = before.findIndex((byte, at) => byte !== damaged[at]);
  if (first < 0 || !disk.paths().includes(path)) return;
  const last = before.findLastIndex((byte, at) => byte !== damaged[at]);
  disk.overwrite(path, first, before.slice(first, last + 1));
}
