/**
 * The disk and the state store of one machine. They survive its process, and lose a random part of their unsynced data
 * in a power cut.
 */
import type { Random } from "@quipu/core";
import { type CrashKeeps, SimulatedDisk } from "../disk.ts";
import { type Damage, flipSomeBit, loseEnd } from "../disk-damage.ts";
import { SimulatedKeyValueStore } from "../key-value-store.ts";
import type { DiskImage } from "./disk-past.ts";

export interface HostDisksOptions {
  readonly split: () => Random;
  readonly keeps: CrashKeeps;
  /** Delivers the result of an operation to the calling process, after a delay. */
  readonly complete: (action: () => void) => void;
  readonly onSync: (path: string) => (() => void) | undefined;
  readonly onStore: (operation: string) => Error | undefined;
}

const entriesPerPage = 20;

export class HostDisks implements DiskImage {
  readonly #options: HostDisksOptions;
  disk: SimulatedDisk;
  store: SimulatedKeyValueStore;

  constructor(options: HostDisksOptions) {
    this.#options = options;
    this.disk = this.#newDisk();
    this.store = this.#newStore();
  }

  /** Cuts the power: unsynced data may be lost. */
  crash(): void {
    this.disk = this.disk.crash(this.#options.keeps);
    this.store = this.store.crash(this.#options.keeps);
  }

  /** Replaces the disk and the store with empty ones. */
  wipe(): void {
    this.disk = this.#newDisk();
    this.store = this.#newStore();
  }

  /** Replaces the disk and the store with a copy. */
  return({ disk, store }: DiskImage): void {
    this.disk = disk;
    this.store = store;
  }

  /** Takes the contents of another machine's disk and store, with their unsynced data. */
  copyFrom({ disk, store }: DiskImage): void {
    this.return({ disk: disk.cloneLike(this.disk), store: store.cloneLike(this.store) });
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

  #newDisk(): SimulatedDisk {
    const { split, complete, onSync } = this.#options;
    return new SimulatedDisk({ random: split(), complete, onSync });
  }

  #newStore(): SimulatedKeyValueStore {
    const { split, complete, onStore } = this.#options;
    return new SimulatedKeyValueStore({
      random: split(),
      complete,
      pageEntries: entriesPerPage,
      fault: onStore,
    });
  }
}
