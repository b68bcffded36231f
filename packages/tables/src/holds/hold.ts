/** The content of a hold, which reserves amounts of counters for a limited time, and its encoding. */
import { type Codec, codec, DecodeError, type Int64, int64Add } from "@quipu/core";
import { keySlot, slot, tagOfSlot } from "@quipu/routing";
import { bytesList, bytesOrNull, listOf, positionCodec } from "../common/codec-fields.ts";
import { type Position, samePosition } from "../common/keys.ts";
import { fromSlab } from "../storage/byte-column.ts";

/** An addition to one counter. */
export interface Amount {
  readonly key: Uint8Array;
  readonly delta: Int64;
}

/** A settled amount that counts for a window that has ended. It changes no counter. */
export interface PastWindow extends Amount {
  readonly windowEndMs: number;
}

/** An amount that a hold has reserved at one time, or at several between which no window and no grant has ended. */
export interface Portion {
  readonly delta: Int64;
  /**
   * The mark of the counter (held-counters.ts). Null if the key did not exist, so that the amount is reserved under the
   * name.
   */
  readonly mark: Position | null;
  /** The end of the window that admitted the amount, or 0 if the counter had none. */
  readonly windowEndMs: number;
  /** The grants up to this `closedAt` were closed before the amount was reserved, so it cannot spend them. Usually 0. */
  readonly afterGrant: number;
}

/** What a hold has of one counter. Its own fields are the oldest portion, whose `delta` is 0 if parts have booked all. */
export interface HeldAmount extends Amount, Portion {
  /** Null until the amount grows, or is settled in part. */
  readonly stream: Stream | null;
}

export interface Stream {
  /** The amount with which the hold was opened. */
  readonly opened: Int64;
  /** The total that parts have booked. */
  readonly booked: Int64;
  /** The further portions, the oldest first. None is 0. */
  readonly later: readonly Portion[];
}

export function portionsOf(amount: HeldAmount): readonly Portion[] {
  return amount.stream === null ? [amount] : [amount, ...amount.stream.later];
}

/** Returns what is still reserved of the counter. The total of a hold always fits into 64 bits. */
export function stillHeld({ delta, stream }: HeldAmount): Int64 {
  return stream === null ? delta : stream.later.reduce((sum, each) => int64Add(sum, each.delta) as Int64, delta);
}

export const bookedOf = ({ stream }: HeldAmount): Int64 => stream?.booked ?? 0;
export const openedWith = ({ delta, stream }: HeldAmount): Int64 => stream?.opened ?? delta;

/** Returns the sum of what is booked and what is still reserved. */
export function totalOf(amount: HeldAmount): Int64 {
  return int64Add(bookedOf(amount), stillHeld(amount)) as Int64;
}

/**
 * The role of an entry in a cross-shard hold. Such a hold has one entry under its id, the primary, and one part for
 * each other slot with counters. Parts do not end by themselves; their shards ask the primary shard.
 */
export type Spread =
  | {
      readonly type: "primary";
      /** The indexes of its own amounts in the request. */
      readonly indexes: readonly number[];
      readonly parts: readonly HoldPart[];
    }
  /** `primary` is the id of the hold. */
  | { readonly type: "part"; readonly primary: Uint8Array };

export interface HoldPart {
  /** The name of the part's own entry. */
  readonly key: Uint8Array;
  readonly indexes: readonly number[];
  readonly counters: readonly Uint8Array[];
}

/** The first byte of the name of every part. No id of a hold begins with it. */
export const partMark = 0;

/** Returns the name of the part for the counters in a slot. Its hash tag places it in that slot. It ends with `roomBytes` zeros. */
export function partName(of: number, id: Uint8Array, stamp: string, roomBytes: number = 0): Uint8Array {
  const tag = tagOfSlot(slot(of));
  const name = fromSlab(3 + stamp.length + tag.length + id.length + roomBytes);
  let end = 0;
  name[end++] = partMark;
  for (let at = 0; at < stamp.length; at++) name[end++] = stamp.charCodeAt(at);
  name[end++] = openingBrace;
  for (let at = 0; at < tag.length; at++) name[end++] = tag.charCodeAt(at);
  name[end++] = closingBrace;
  name.set(id, end);
  return name;
}

/** The amounts of one entry of a hold, and their indexes in the request. */
export interface HoldShare<Each extends Amount> {
  /** The name of the entry. */
  readonly key: Uint8Array;
  readonly amounts: Each[];
  readonly indexes: number[];
}

/**
 * Divides amounts by slot. The share of the primary comes first, also if it is empty; then the parts, in the order of
 * their first counters.
 */
export function sharesOfHold<Each extends Amount>(
  id: Uint8Array,
  amounts: readonly Each[],
  stamp: string = "",
): readonly [HoldShare<Each>, ...HoldShare<Each>[]] {
  const primary: HoldShare<Each> = { key: id, amounts: [], indexes: [] };
  const shares: [HoldShare<Each>, ...HoldShare<Each>[]] = [primary];
  const bySlot = new Map<number, HoldShare<Each>>().set(keySlot(id), primary);
  for (const [index, amount] of amounts.entries()) {
    const of = keySlot(amount.key);
    const known = bySlot.get(of);
    if (known === undefined) {
      const share = { key: partName(of, id, stamp), amounts: [amount], indexes: [index] };
      bySlot.set(of, share);
      shares.push(share);
    } else {
      known.amounts.push(amount);
      known.indexes.push(index);
    }
  }
  return shares;
}

interface SpreadEntry {
  readonly name: Uint8Array;
  readonly content: HoldContent;
}

/**
 * Makes parts of a hold whose counters are no longer on one shard, as the coordinator does for a hold on several shards
 * (docs/design/state-machine.md#holds): one for each slot besides that of the id.
 *
 * Returns the entries into which a hold is cut, the primary first. `stamp` goes into the names of the parts.
 */
export function spreadHold(
  name: Uint8Array,
  { owner, amounts }: HoldContent,
  stamp: string = "",
): readonly SpreadEntry[] {
  const [primary, ...others] = sharesOfHold(name, amounts, stamp);
  const parts = others.map(({ key, indexes, amounts: own }) => ({
    key,
    indexes,
    counters: own.map((amount) => amount.key),
  }));
  return [
    {
      name,
      content: { owner, amounts: primary.amounts, spread: { type: "primary", indexes: primary.indexes, parts } },
    },
    ...others.map(({ key, amounts: own }): SpreadEntry => ({
      name: key,
      content: { owner, amounts: own, spread: { type: "part", primary: name } },
    })),
  ];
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

/** The content of a hold. Its counters never change. */
export interface HoldContent {
  /** The owner that the client named, for Q.HOLDS. */
  readonly owner: Uint8Array | null;
  readonly amounts: readonly HeldAmount[];
  /** Null if all counters of the hold are on the shard of its id. */
  readonly spread: Spread | null;
  /** The encoded pass, if the hold is one (pass.ts). Its amounts may be 0, and change. */
  readonly pass?: Uint8Array | undefined;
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
/** The entry is not a hold, but the id of a grant or of a new period: see receipt.ts. */
export const grantReceipt = 5;

export type HoldState =
  | typeof holdOpen
  | typeof holdSettled
  | typeof holdReleased
  | typeof holdExpired
  | typeof grantReceipt;

/** A hold, wherever it is stored. Valid until the hold changes. */
export interface FoundHold {
  /** Its entry in the table of holds, or -1 if it is a retained entry. */
  readonly id: number;
  readonly state: HoldState;
  /** The `ownerPrefix` of the user who opened it. */
  readonly user: Uint8Array;
  /** The log time at which it was opened. Only open and expired holds have one. */
  readonly openedAtMs: number;
  /** The encoded receipt, if it is one. */
  readonly receipt: Uint8Array | undefined;
  /** The time at which it ends, or has ended. */
  readonly expiresAtMs: number;
  /** The size of the encoded content; 0 if it was settled or released, and so has none. */
  readonly contentBytes: number;
  /** Decodes the content, which takes long for a large hold. */
  readonly content: () => HoldContent;
}

/** Throws DecodeError. */
export function holdStateOf(state: number): HoldState {
  if (state < holdOpen || state > grantReceipt) throw new DecodeError(`unknown state ${state} of a hold`);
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

const partsCodec = listOf(codec.struct<HoldPart>({ key: codec.bytes, indexes: indexesCodec, counters: bytesList }));

/** Returns the codec of a spread, or of null for none. `more` has the fields that follow those of the spread. */
export function spreadCodec<More>(more: codec.Fields<More>): Codec<(Spread & More) | null> {
  const spread = codec.union<Spread>("type", {
    primary: [1, { indexes: indexesCodec, parts: partsCodec, ...more }],
    part: [2, { primary: codec.bytes, ...more }],
  });
  return codec.unionOr(null, spread) as Codec<(Spread & More) | null>;
}

const portionFields: codec.Fields<Portion> = {
  delta: codec.int64,
  mark: markCodec,
  windowEndMs: codec.varint,
  afterGrant: codec.varint,
};

const streamCodec = codec.struct<Stream>({
  opened: codec.int64,
  booked: codec.int64,
  later: listOf(codec.struct(portionFields)),
});

/** The amounts come first, because they are read most often. Byte strings are views. */
export const holdContentCodec: Codec<HoldContent> = codec.struct<HoldContent>({
  amounts: listOf(
    codec.struct<HeldAmount>({ key: codec.bytes, ...portionFields, stream: codec.nullable(streamCodec) }),
  ),
  owner: bytesOrNull,
  spread: spreadCodec<unknown>({}),
  // A content is the last thing in its entry.
  pass: {
    bytesMin: 0,
    write: (writer, pass) => pass && writer.bytesWithLength(pass),
    read: (reader) => (reader.remaining > 0 ? reader.bytes() : undefined),
  },
});

/**
 * No counter has this mark. It takes as many bytes as no mark, so the size of a hold does not show whether it was
 * rewritten.
 */
const lostMark: Position = { lsn: 0 as Position["lsn"], index: 1 };

/** Returns the content with every amount that was reserved under a name marked as gone. */
export function withoutNames(content: HoldContent): HoldContent {
  const lost = <Each extends Portion>(portion: Each): Each => ({ ...portion, mark: portion.mark ?? lostMark });
  return {
    ...content,
    amounts: content.amounts.map(({ stream, ...amount }) => ({
      ...lost(amount),
      stream: stream && { ...stream, later: stream.later.map(lost) },
    })),
  };
}
