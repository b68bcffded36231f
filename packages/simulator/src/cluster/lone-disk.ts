/**
 * Damage to the disk of a node that is alone: no other node has what is on it. The next start must refuse the damage; then the
 * disk is put back as it was. If the start succeeds, the damaged bytes had no meaning, or the checks will find out.
 */
import { clusterMetadataDirectory, clusterWalDirectory } from "@quipu/cluster";
import type { Random } from "@quipu/core";
import { type Damage, flipSomeBit, loseEnd } from "../disk-damage.ts";
import type { SimulatedDisk } from "../disk.ts";
import type { HostDisks } from "./host-disks.ts";

export class LoneDisk {
  /** Puts right what was damaged; until a start has accepted or refused the damage. */
  #repair: (() => void) | undefined;
  #isDamageAccepted = false;
  readonly #disks: HostDisks;

  constructor(disks: HostDisks) {
    this.#disks = disks;
  }

  /** A start is in progress that may refuse the damage. */
  get isOnTrial(): boolean {
    return this.#repair !== undefined;
  }

  /** A start did not mind the damage, which is still there: a later one may. */
  get isDamageAccepted(): boolean {
    return this.#isDamageAccepted;
  }

  /** `isWhole`: the process ended in order, and no operation of its disk had failed. Undefined: there was nothing to damage. */
  damage(random: Random, isWhole: boolean): Damage | undefined {
    const { disk, store } = this.#disks;
    // One at a time: a start repairs it, and a kill can come before that.
    if (this.isOnTrial) return undefined;
    if (random.chance(1, 4)) {
      const before = store.clone();
      const text = store.damage(random);
      if (text !== undefined) this.#repair = () => (this.#disks.store = before);
      return text === undefined ? undefined : { name: "damaged state store", text };
    }
    const paths = disk.paths();
    const before = paths.map((path) => disk.bytes(path).slice());
    const directories = [clusterWalDirectory, clusterMetadataDirectory];
    const isOurs = (path: string): boolean => directories.some((directory) => path.startsWith(`${directory}/`));
    const losesEnd = isWhole && random.chance(1, 3);
    const text = losesEnd ? loseEnd(disk, random, clusterWalDirectory) : flipSomeBit(disk, random, isOurs);
    if (text === undefined) return undefined;
    const damaged = paths.map((path) => disk.bytes(path).slice());
    this.#repair = () => {
      paths.forEach((path, i) => putBack(this.#disks.disk, path, before[i] as Uint8Array, damaged[i] as Uint8Array));
    };
    return { name: losesEnd ? "lost end of the log" : "bit flip", text };
  }

  /** The node has started all the same. */
  accept(): void {
    this.#isDamageAccepted ||= this.isOnTrial;
    this.#repair = undefined;
  }

  /** The start has refused it: the operator repairs the files. False: there is nothing to repair them with. */
  repair(): boolean {
    const repair = this.#repair;
    this.#repair = undefined;
    repair?.();
    return repair !== undefined;
  }
}

/** The bytes that the damage had changed. */
function putBack(disk: SimulatedDisk, path: string, before: Uint8Array, damaged: Uint8Array): void {
  const first = before.findIndex((byte, at) => byte !== damaged[at]);
  if (first < 0 || !disk.paths().includes(path)) return;
  const last = before.findLastIndex((byte, at) => byte !== damaged[at]);
  disk.overwrite(path, first, before.slice(first, last + 1));
}
