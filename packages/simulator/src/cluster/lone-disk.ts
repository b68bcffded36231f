/**
 * Damages the disk of a single node, whose data no other node has. The next start must refuse the damaged disk, which
 * is then repaired. If the start succeeds, the damaged bytes were unused, or the node refuses the requests that need
 * them, or the checks will fail.
 */
import { clusterMetadataDirectory, clusterWalDirectory } from "@quipu/cluster";
import type { Random } from "@quipu/core";
import { storeDirectory } from "@quipu/store";
import { type Damage, flipSomeBit, loseEnd } from "../disk-damage.ts";
import type { SimulatedDisk } from "../disk.ts";
import type { HostDisks } from "./host-disks.ts";

interface DamagedFile {
  readonly path: string;
  readonly before: Uint8Array;
  readonly damaged: Uint8Array;
}

export class LoneDisk {
  /** The last damage, until a start has accepted or refused it. */
  #onTrial: readonly DamagedFile[] | undefined;
  /** The damage that starts have accepted, the latest first. */
  #accepted: DamagedFile[] = [];
  readonly #disks: HostDisks;

  constructor(disks: HostDisks) {
    this.#disks = disks;
  }

  /** True until a start has accepted or refused the damage. */
  get isOnTrial(): boolean {
    return this.#onTrial !== undefined;
  }

  /** True if a start has accepted damage. It is still there, so a later start may refuse it. */
  get isDamageAccepted(): boolean {
    return this.#accepted.length > 0;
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
    this.#onTrial = paths
      .map((path, i) => ({ path, before: before[i] as Uint8Array, damaged: disk.bytes(path).slice() }))
      .filter((file) => Buffer.compare(file.before, file.damaged) !== 0);
    return { name: losesEnd ? "lost end of the log" : isInStore ? "damaged state store" : "bit flip", text };
  }

  /** Called when the node has started despite any damage. */
  accept(): void {
    this.#accepted.unshift(...(this.#onTrial ?? []));
    this.#onTrial = undefined;
  }

  /** Undoes the damage after a start has refused it, as an operator would. Returns false if it cannot be undone. */
  repair(): boolean {
    const files = this.#onTrial;
    this.#onTrial = undefined;
    for (const file of files ?? []) putBack(this.#disks.disk, file);
    return files !== undefined;
  }

  /** Undoes the accepted damage to the state file with this name. Returns false if it has none. */
  repairAccepted(name: string): boolean {
    const files = this.#accepted.filter(({ path }) => path.includes(name));
    this.#accepted = this.#accepted.filter((file) => !files.includes(file));
    for (const file of files) putBack(this.#disks.disk, file);
    return files.length > 0;
  }
}

/** Restores the bytes that the damage changed. */
function putBack(disk: SimulatedDisk, { path, before, damaged }: DamagedFile): void {
  const first = before.findIndex((byte, at) => byte !== damaged[at]);
  if (!disk.paths().includes(path)) return;
  const last = before.findLastIndex((byte, at) => byte !== damaged[at]);
  disk.overwrite(path, first, before.slice(first, last + 1));
}
