/**
 * A file on a simulated disk: its bytes as the cache shows them, and as a crash would leave them. Sectors are never
 * changed in place, so that a synced one, a copy of the disk and the disk after a crash share them.
 */
import type { Random } from "@quipu/core";

/** The unit that hardware writes atomically. */
export const sectorBytes = 512;

/** The shared content of all sectors that were never written, or only with zeros, as most of a new segment. */
const zeros: Uint8Array = new Uint8Array(sectorBytes);

export class FileContent {
  /** The sectors that a reader sees. Bytes past #size are zero, and so are absent sectors. */
  #cached: Uint8Array[] = [];
  /** The sectors that a crash is certain to keep. */
  #durable: Uint8Array[] = [];
  #size = 0;
  #durableSize = 0;
  /** Unsynced sectors, each with the number of the write that touched it last. */
  readonly #dirty: Map<number, number> = new Map();
  #writes = 0;

  get size(): number {
    return this.#size;
  }

  /** The number of writes so far. It identifies the writes that a sync covers. */
  get writes(): number {
    return this.#writes;
  }

  bytes(): Uint8Array {
    const bytes = new Uint8Array(this.#size);
    this.read(bytes, 0);
    return bytes;
  }

  read(into: Uint8Array, position: number): number {
    const count = Math.max(0, Math.min(into.length, this.#size - position));
    for (let done = 0; done < count;) {
      const at = position + done;
      const from = at % sectorBytes;
      const length = Math.min(sectorBytes - from, count - done);
      const sector = this.#cached[(at - from) / sectorBytes] ?? zeros;
      if (sector === zeros) into.fill(0, done, done + length);
      else into.set(length === sectorBytes ? sector : sector.subarray(from, from + length), done);
      done += length;
    }
    return count;
  }

  write(bytes: Uint8Array, position: number): void {
    if (bytes.length === 0) return;
    this.#writes++;
    this.#size = Math.max(this.#size, position + bytes.length);
    for (let done = 0; done < bytes.length;) {
      const at = position + done;
      const from = at % sectorBytes;
      const length = Math.min(sectorBytes - from, bytes.length - done);
      const sector = (at - from) / sectorBytes;
      this.#dirty.set(sector, this.#writes);
      const part = bytes.subarray(done, done + length);
      const before = this.#cached[sector] ?? zeros;
      const isUnchanged = before === zeros && length === sectorBytes && isZero(part);
      if (!isUnchanged) setSector(this.#cached, sector, withPart(before, part, from));
      done += length;
    }
  }

  /** Makes the size durable, and all sectors last touched by write `upTo` or earlier. */
  sync(upTo: number): void {
    for (const [sector, write] of this.#dirty) {
      if (write <= upTo) {
        setSector(this.#durable, sector, this.#cached[sector] ?? zeros);
        this.#dirty.delete(sector);
      }
    }
    this.#durableSize = this.#size;
  }

  /** Models a failed sync: the pages are marked clean, so readers still see them but a crash loses them. */
  loseDirtyPages(): void {
    this.#dirty.clear();
  }

  /** Changes one byte, cached and durable. */
  patch(position: number, change: (byte: number) => number): void {
    const from = position % sectorBytes;
    const sector = (position - from) / sectorBytes;
    for (const sectors of [this.#cached, this.#durable]) {
      const before = sectors[sector] ?? zeros;
      setSector(sectors, sector, withPart(before, Uint8Array.of(change(before[from] as number)), from));
    }
  }

  cut(size: number): void {
    cutSectors(this.#cached, size);
    cutSectors(this.#durable, size);
    this.#size = Math.min(this.#size, size);
    this.#durableSize = Math.min(this.#durableSize, size);
  }

  /**
   * Returns the file after a crash: with any subset of the dirty sectors, and any size between the durable and the
   * cached one.
   */
  afterCrash(keep: () => boolean, random: Random): FileContent {
    const after = new FileContent();
    after.#cached = this.#durable.slice();
    for (const sector of this.#dirty.keys()) {
      if (keep()) setSector(after.#cached, sector, this.#cached[sector] ?? zeros);
    }
    const grown = this.#size - this.#durableSize;
    let size = this.#durableSize;
    if (grown > 0) size += keep() ? grown : keep() ? random.below(grown) : 0;
    cutSectors(after.#cached, size);
    after.#durable = after.#cached.slice();
    after.#size = size;
    after.#durableSize = size;
    return after;
  }

  clone(): FileContent {
    const copy = new FileContent();
    copy.#cached = this.#cached.slice();
    copy.#durable = this.#durable.slice();
    copy.#size = this.#size;
    copy.#durableSize = this.#durableSize;
    copy.#writes = this.#writes;
    for (const [sector, write] of this.#dirty) copy.#dirty.set(sector, write);
    return copy;
  }
}

/** Sets a sector, and fills any holes before it, which would make the array slow. */
function setSector(sectors: Uint8Array[], sector: number, bytes: Uint8Array): void {
  while (sectors.length < sector) sectors.push(zeros);
  sectors[sector] = bytes;
}

function withPart(before: Uint8Array, part: Uint8Array, from: number): Uint8Array {
  const after = before.slice();
  after.set(part, from);
  return after;
}

/** Zeroes or removes everything beyond `size`. */
function cutSectors(sectors: Uint8Array[], size: number): void {
  const from = size % sectorBytes;
  const last = (size - from) / sectorBytes;
  const before = sectors[last];
  if (before !== undefined) sectors[last] = before === zeros ? zeros : before.slice().fill(0, from);
  sectors.length = Math.min(sectors.length, last + 1);
}

function isZero(bytes: Uint8Array): boolean {
  for (let i = 0; i < bytes.length; i++) if (bytes[i] !== 0) return false;
  return true;
}
