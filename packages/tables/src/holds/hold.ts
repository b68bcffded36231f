/** The content of a hold, which reserves amounts of counters for a limited time, and its encoding. */
import { type Codec, codec, DecodeError, type Int64 } from "@quipu/core";
import { keySlot, slot, tagOfSlot } from "@quipu/routing";
import { bytesList, bytesOrNull, listOf, positionCodec } from "../common/codec-fields.ts";
import { type Position, samePosition } from "../common/keys.ts";

/** An addition to one counter. */
export interface Amount {
  readonly key: Uint8Array;
  readonly delta: Int64;
}

/** The amount that a hold has reserved of one counter. */
export interface HeldAmount extends Amount {
  /**
   * The mark of the counter (held-counters.ts). Null if the key did not exist, so that the amount is reserved under the
   * name.
   */
  readonly mark: Position | null;
}

/**
 * The role of an entry in a cross-shard hold. Such a hold has one entry under its id, the primary, and one part for
 * each other slot with counters. Parts do not end by themselves; their shards ask the primary shard.
 */
export type Spread =
  | {
      readonly type: "primary";
      /** The places of its own amounts in the request. */
      readonly places: readonly number[];
      readonly parts: readonly HoldPart[];
    }
  /** `primary` is the id of the hold. */
  | { readonly type: "part"; readonly primary: Uint8Array };

export interface HoldPart {
  /** The name of the part's own entry. */
  readonly key: Uint8Array;
  readonly places: readonly number[];
  readonly counters: readonly Uint8Array[];
}

/** The first byte of the name of every part. No id of a hold begins with it. */
export const partMark = 0;

/** Returns the name of the part for the counters in a slot. Its hash tag places it in that slot. */
function partName(of: number, id: Uint8Array): Uint8Array {
  const tag = tagOfSlot(slot(of));
  const name = new Uint8Array(tag.length + 3 + id.length);
  name[0] = partMark;
  name[1] = openingBrace;
  for (let at = 0; at < tag.length; at++) name[at + 2] = tag.charCodeAt(at);
  name[tag.length + 2] = closingBrace;
  name.set(id, tag.length + 3);
  return name;
}

/** The amounts of one entry of a hold, and their places in the request. */
export interface HoldShare<Each extends Amount> {
  /** The name of the entry. */
  readonly key: Uint8Array;
  readonly amounts: Each[];
  readonly places: number[];
}

/**
 * Divides amounts by slot. The share of the primary comes first, also if it is empty; then the parts, in the order of
 * their first counters.
 */
export function sharesOfHold<Each extends Amount>(
  id: Uint8Array,
  amounts: readonly Each[],
): readonly [HoldShare<Each>, ...HoldShare<Each>[]] {
  const primary: HoldShare<Each> = { key: id, amounts: [], places: [] };
  const bySlot = new Map<number, HoldShare<Each>>([[keySlot(id), primary]]);
  for (const [place, amount] of amounts.entries()) {
    const of = keySlot(amount.key);
    const share = bySlot.get(of) ?? { key: partName(of, id), amounts: [], places: [] };
    bySlot.set(of, share);
    share.amounts.push(amount);
    share.places.push(place);
  }
  return [primary, ...[...bySlot.values()].slice(1)];
}

/** Returns the id in the name of a part, or undefined if the name is not that of a part. */
export function idOfPart(name: Uint8Array): Uint8Array | undefined {
  return name[0] === partMark ? name.subarray(name.indexOf(closingBrace) + 1) : undefined;
}

const openingBrace = 0x7b;
const closingBrace = 0x7d;

/**
 * The fingerprint of a whole request. Every share carries it, so that every entry of the hold recognizes a repetition.
 */
export interface SharedRequest {
  readonly low: number;
  readonly high: number;
}

/** The immutable content of a hold. */
export interface HoldContent {
  /** The owner that the client named, for Q.HOLDS. */
  readonly owner: Uint8Array | null;
  readonly amounts: readonly HeldAmount[];
  /** Null if all counters of the hold are on the shard of its id. */
  readonly spread: Spread | null;
}

/**
 * Returns the number of parts besides the entry itself. A command that settles or releases the hold must reach all of
 * them.
 */
export function partsOf(spread: Spread | null): number {
  return spread?.type === "primary" ? spread.parts.length : 0;
}

export const holdOpen = 1;
export const holdSettled = 2;
export const holdReleased = 3;
/** The hold has expired and given its amounts back. It can still be settled, if they fit. */
export const holdExpired = 4;

export type HoldState = typeof holdOpen | typeof holdSettled | typeof holdReleased | typeof holdExpired;

/** Throws DecodeError. */
export function holdStateOf(state: number): HoldState {
  if (state < holdOpen || state > holdExpired) throw new DecodeError(`unknown state ${state} of a hold`);
  return state as HoldState;
}

/** No counter has this mark: positions in the log begin at 1. */
const noMark: Position = { lsn: 0 as Position["lsn"], index: 0 };

const markCodec = codec.mapped(
  positionCodec,
  (mark: Position | null) => mark ?? noMark,
  (mark) => (samePosition(mark, noMark) ? null : mark),
);

export const amountFields: codec.Fields<Amount> = { key: codec.bytes, delta: codec.int64 };
/** Indexes in a request. */
export const indexesCodec: Codec<readonly number[]> = listOf(codec.varint);

const partsCodec = listOf(codec.struct<HoldPart>({ key: codec.bytes, places: indexesCodec, counters: bytesList }));

/** Returns the codec of a spread, or of null for none. `more` has the fields that follow those of the spread. */
export function spreadCodec<More>(more: codec.Fields<More>): Codec<(Spread & More) | null> {
  const spread = codec.union<Spread>("type", {
    primary: [1, { places: indexesCodec, parts: partsCodec, ...more }],
    part: [2, { primary: codec.bytes, ...more }],
  });
  return codec.unionOr(null, spread) as Codec<(Spread & More) | null>;
}

/** The amounts come first, because they are read most often. Byte strings are views. */
export const holdContentCodec: Codec<HoldContent> = codec.struct<HoldContent>({
  amounts: listOf(codec.struct<HeldAmount>({ ...amountFields, mark: markCodec })),
  owner: bytesOrNull,
  spread: spreadCodec<unknown>({}),
});
