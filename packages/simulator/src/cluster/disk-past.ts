/**
 * Keeps a copy of a host's disk and restores it later, like a machine that is rolled back to a snapshot or a
 * directory that is restored from a copy. Also decides whether the other nodes can detect the rollback.
 */
import { invariant } from "@quipu/core";
import type { SimulatedDisk } from "../disk.ts";
import { check } from "../failure.ts";
import { isWordOf } from "./frames.ts";
import { storedRegister } from "./metadata-checker.ts";

export interface DiskImage {
  readonly disk: SimulatedDisk;
}

/** The disk watermarks as @quipu/cluster stores them. They are read without the code under test. */
interface StoredWatermarks {
  readonly starts: number;
  readonly seen: readonly (readonly [member: number, age: { readonly starts: number }])[];
}

export class DiskPast {
  #image: DiskImage | undefined;
  /**
   * The member to which the copy belongs. Undefined if it was taken before there was a member; it then belongs to the
   * first one seen.
   */
  #imageOf: number | undefined;
  /**
   * The member whose disk was rolled back. The process believes that it is this member until other nodes tell it
   * otherwise.
   */
  #member: number | undefined;

  /** Takes a copy: the files as a power cut right now would leave them. */
  keep({ disk }: DiskImage, member: number | undefined): void {
    this.#imageOf = member;
    this.#image = { disk: disk.clone().crash("none") };
  }

  /**
   * True if each of the `others` records that `member` has started since the copy was taken. Otherwise a rollback could
   * be a double failure that no cluster can detect, because no remaining node knows of the lost data.
   */
  isKnownToBePast(member: number | undefined, others: readonly DiskImage[]): boolean {
    if (this.#image === undefined || this.#imageOf !== member) return false;
    const starts = watermarksOn(this.#image.disk)?.starts ?? 0;
    return others.every(({ disk }) => {
      const seen = watermarksOn(disk)?.seen.find(([other]) => other === member);
      return seen !== undefined && seen[1].starts > starts;
    });
  }

  /** Returns the copy, to replace the disk of `member`. */
  return(member: number | undefined): DiskImage {
    invariant(this.#image !== undefined, "there is no copy of the disk");
    this.#member = member;
    return { disk: this.#image.disk.clone() };
  }

  /** True if the disk was rolled back and the process has not noticed yet. */
  get isPresent(): boolean {
    return this.#member !== undefined;
  }

  /**
   * True if `member` is the one whose disk was rolled back. Any other member means that the process has noticed, which
   * ends the rollback.
   */
  isOf(member: number): boolean {
    if (this.#image !== undefined) this.#imageOf ??= member;
    if (member !== this.#member) this.#member = undefined;
    return this.#member !== undefined;
  }

  /** Checks that a rolled-back member sends no message on which others rely: it has forgotten its promises. */
  checkSent(frame: Uint8Array): void {
    const isSilent = this.#member === undefined || !isWordOf(this.#member, frame);
    check(isSilent, "disk-rollback", () => `member ${this.#member} goes on though its disk was set back`);
  }
}

function watermarksOn(disk: SimulatedDisk): StoredWatermarks | undefined {
  const value = storedRegister(disk, "disk-watermarks");
  return value === undefined ? undefined : (JSON.parse(new TextDecoder().decode(value)) as StoredWatermarks);
}
