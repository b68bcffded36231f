/**
 * Hands out the ids of a table so that the keys of neighbouring slots share chunks of memory. When a split takes a range
 * of slots away, whole chunks become empty and can be freed (docs/design/sharding.md#memory). No entry ever changes its id.
 *
 * The slots are divided into regions, each with chunks of its own. A region is halved when it has taken its share of
 * chunks. So a small table has one region, and a large one has some dozens, whichever slots its keys are in.
 */
import { slotCount } from "@quipu/routing";
import { chunkBits, chunkEntries } from "./columns.ts";

/** The memory of the entries. The first word of a free entry links it to the next one. */
interface Entries {
  ensure(id: number): void;
  release(id: number): void;
  word(id: number, field: 0): number;
  setWord(id: number, field: 0, value: number): void;
}

interface Chunk {
  readonly firstId: number;
  /** A slot of the region that fills it. */
  slot: number;
  /** The ids in use. */
  live: number;
  /** The ids that were ever used. They are the lowest ones. */
  used: number;
  /** First free id plus one; 0 if none. */
  free: number;
}

interface Region {
  readonly first: number;
  readonly slots: number;
  chunksTaken: number;
  /** The last one is filled first. Empty once the region is halved. */
  readonly withRoom: Chunk[];
  halves: readonly [Region, Region] | undefined;
}

/** Each region leaves half a chunk unused on average. With this many chunks, that is a few percent at worst. */
const regionChunksMin = 8;
/** In a large table, a region takes this share of the chunks before it is halved. */
const regionShare = 1 / 16;
/** Above this share of free ids, a region takes the free ids of others before it takes more memory. */
const freeShareMax = 1 / 8;

export class IdPool {
  /** One past the highest id that was ever used. */
  limit = 0;
  readonly #entries: Entries;
  /** Undefined for a chunk whose memory was freed. */
  readonly #chunks: (Chunk | undefined)[] = [];
  readonly #released: number[] = [];
  readonly #root = newRegion(0, slotCount);
  #live = 0;
  /** The ids that were given back, and still take memory. */
  #free = 0;

  constructor(entries: Entries) {
    this.#entries = entries;
  }

  take(slot: number): number {
    const { withRoom } = this.#regionOf(slot);
    return this.#takeFrom(withRoom[withRoom.length - 1] ?? this.#adopt(slot) ?? this.#add(slot));
  }

  /** For loads, whose keys come in the order of their slots: takes the id at the limit. No id may have been given back. */
  takeNext(slot: number): number {
    return this.#takeFrom(this.#chunks[this.limit >>> chunkBits] ?? this.#add(slot));
  }

  giveBack(id: number): void {
    const chunk = this.#chunks[id >>> chunkBits] as Chunk;
    if (chunk.live-- === chunkEntries) this.#list(chunk);
    this.#entries.setWord(id, 0, chunk.free);
    chunk.free = id + 1;
    this.#live--;
    this.#free++;
  }

  /** Frees the memory of the empty chunks, except the first. Their entries then read as zeros. */
  releaseEmpty(): void {
    if (this.#free === 0) return;
    for (let number = this.#chunks.length - 1; number > 0; number--) {
      const chunk = this.#chunks[number];
      if (chunk?.live !== 0) continue;
      this.#unlist(chunk);
      this.#free -= chunk.used;
      this.#chunks[number] = undefined;
      this.#released.push(number);
      this.#entries.release(chunk.firstId);
    }
  }

  #takeFrom(chunk: Chunk): number {
    this.#live++;
    if (++chunk.live === chunkEntries) this.#unlist(chunk);
    if (chunk.free === 0) {
      const id = chunk.firstId + chunk.used++;
      if (id >= this.limit) this.limit = id + 1;
      return id;
    }
    const id = chunk.free - 1;
    chunk.free = this.#entries.word(id, 0);
    this.#free--;
    return id;
  }

  #regionOf(slot: number): Region {
    let region = this.#root;
    while (region.halves !== undefined) region = region.halves[slot < region.halves[1].first ? 0 : 1];
    return region;
  }

  #list(chunk: Chunk): void {
    this.#regionOf(chunk.slot).withRoom.push(chunk);
  }

  #unlist(chunk: Chunk): void {
    const { withRoom } = this.#regionOf(chunk.slot);
    withRoom.splice(withRoom.lastIndexOf(chunk), 1);
  }

  /** Gives the region of `slot` a chunk of another region, if much memory is unused. */
  #adopt(slot: number): Chunk | undefined {
    if (this.#free <= freeShareMax * this.#live) return undefined;
    const chunk = this.#chunks.findLast((each) => each && each.used - each.live > freeShareMax * each.live);
    if (chunk === undefined) return undefined;
    this.#unlist(chunk);
    chunk.slot = slot;
    this.#list(chunk);
    return chunk;
  }

  /** Adds a chunk to the region of `slot`, which has none with room. */
  #add(slot: number): Chunk {
    const region = this.#regionOf(slot);
    const chunksMax = Math.max(regionChunksMin, (regionShare * this.#live) / chunkEntries);
    if (region.chunksTaken++ >= chunksMax && region.slots > 1) {
      const slots = region.slots / 2;
      region.halves = [newRegion(region.first, slots), newRegion(region.first + slots, slots)];
    }
    const number = this.#released.pop() ?? this.#chunks.length;
    const chunk = { firstId: number << chunkBits, slot, live: 0, used: 0, free: 0 };
    this.#entries.ensure(chunk.firstId);
    this.#chunks[number] = chunk;
    this.#list(chunk);
    return chunk;
  }
}

function newRegion(first: number, slots: number): Region {
  return { first, slots, chunksTaken: 0, withRoom: [], halves: undefined };
}
