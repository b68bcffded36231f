/**
 * What a host's disk and store were like at some moment, to be put back later: a machine that is set back to a snapshot, a
 * directory restored from a copy. And how the simulator knows that the others can tell.
 */
import { invariant } from "@quipu/core";
import type { SimulatedDisk } from "../disk.ts";
import { check } from "../failure.ts";
import type { SimulatedKeyValueStore } from "../key-value-store.ts";
import { isWordOf } from "./frames.ts";
import { storedRegister } from "./metadata-checker.ts";

export interface DiskImage {
  readonly disk: SimulatedDisk;
  readonly store: SimulatedKeyValueStore;
}

/** As @quipu/cluster keeps them, read past the code under test. */
interface StoredWatermarks {
  readonly starts: number;
  readonly seen: readonly (readonly [member: number, age: { readonly starts: number }])[];
}

export class DiskPast {
  #image: DiskImage | undefined;
  /** Whose copy it is; undefined: it was made before there was a member, so it is of the first one that is seen. */
  #imageOf: number | undefined;
  /** Its disk was set back. The process believes that it is this member, until others tell it. */
  #member: number | undefined;

  /** Somebody makes a copy: of the files what a power cut right now would leave, of the store all. */
  keep({ disk, store }: DiskImage, member: number | undefined): void {
    this.#imageOf = member;
    this.#image = { disk: disk.clone().crash("none"), store: store.clone() };
  }

  /**
   * Whether each of these disks is sure to know that `member` has started since the copy was made. Else two failures have met
   * that no cluster can tell from none: nobody who is left has heard of what was lost.
   */
  isKnownToBePast(member: number | undefined, others: readonly DiskImage[]): boolean {
    if (this.#image === undefined || this.#imageOf !== member) return false;
    const starts = watermarksOn(this.#image.disk)?.starts ?? 0;
    return others.every(({ disk }) => {
      const seen = watermarksOn(disk)?.seen.find(([other]) => other === member);
      return seen !== undefined && seen[1].starts > starts;
    });
  }

  /** The copy takes the place of what `member` had. */
  return(member: number | undefined): DiskImage {
    invariant(this.#image !== undefined, "there is no copy of the disk");
    this.#member = member;
    return { disk: this.#image.disk.clone(), store: this.#image.store.clone() };
  }

  /** The process has not noticed yet. */
  get isPresent(): boolean {
    return this.#member !== undefined;
  }

  /** Whether it is that member whose disk was set back; if it is another one, the process has noticed. */
  isOf(member: number): boolean {
    if (this.#image !== undefined) this.#imageOf ??= member;
    if (member !== this.#member) this.#member = undefined;
    return this.#member !== undefined;
  }

  /** The others rely on what this member has forgotten. */
  checkSent(frame: Uint8Array): void {
    const isSilent = this.#member === undefined || !isWordOf(this.#member, frame);
    check(isSilent, "set-back", () => `member ${this.#member} goes on though its disk was set back`);
  }
}

function watermarksOn(disk: SimulatedDisk): StoredWatermarks | undefined {
  const value = storedRegister(disk, "disk-ages");
  return value === undefined ? undefined : (JSON.parse(new TextDecoder().decode(value)) as StoredWatermarks);
}
