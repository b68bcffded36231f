/** Lets a search pass over most holds without decoding them. */
import { Int32Column } from "../storage/columns.ts";
import type { HoldContent } from "./hold.ts";

/** FNV-1a. */
export function hashOf(bytes: Uint8Array): number {
  let hash = 0x811c9dc5 | 0;
  for (let at = 0; at < bytes.length; at++) hash = Math.imul(hash ^ (bytes[at] as number), 0x01000193);
  return hash;
}

/** Three bits of a Bloom filter. */
function bitsOf(key: Uint8Array): number {
  const hash = Math.imul(hashOf(key), 0x9e3779b1);
  return (1 << (hash >>> 27)) | (1 << (hash >>> 22)) | (1 << (hash >>> 17));
}

/**
 * Summarizes the owner and the counters of each hold in two words, so that Q.HOLDS decodes only the holds that may be
 * wanted. The words are not stored. They are the same on every replica, because the steps of a search depend on them.
 */
export class HoldSummaries {
  readonly #owners = new Int32Column();
  readonly #counters = new Int32Column();

  set(id: number, { owner, amounts }: HoldContent): void {
    let bits = 0;
    for (const { key } of amounts) bits |= bitsOf(key);
    this.#owners.ensure(id);
    this.#owners.set(id, owner === null ? 0 : hashOf(owner));
    this.#counters.ensure(id);
    this.#counters.set(id, bits);
  }

  /** Returns a test that all holds with this counter and owner pass, and few others. A null argument matches all. */
  filter(counter: Uint8Array | null, owner: Uint8Array | null): (id: number) => boolean {
    const bits = counter === null ? 0 : bitsOf(counter);
    const hash = owner === null ? undefined : hashOf(owner);
    return (id) => (this.#counters.get(id) & bits) === bits && (hash === undefined || this.#owners.get(id) === hash);
  }
}
