/**
 * A pass: the hold of one admitted request, with what its reports need (docs/design/plans.md#passes). An open or lapsed
 * pass is the `pass` of a hold's content. Any other is stored like a receipt.
 */
import { ByteReader, ByteWriter, type Codec, codec } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { planLimits, type Terms, termsFields } from "../rules/plans.ts";
import { fromSlab } from "../storage/byte-column.ts";
import { idOfPart, partMark, partName } from "./hold.ts";

const { varint, flag } = codec;

export const attributesCodec = codec.list(
  codec.struct({ name: codec.bytes, value: codec.bytes }),
  planLimits.metersMax,
);

export type Attribute = codec.ValueOf<typeof attributesCodec>[number];

/** The amounts of one meter in a pass. */
export interface PassMeter {
  readonly name: Uint8Array;
  /** Booked at the admission. */
  readonly known: number;
  /** The estimate at the admission, which rates have booked at once. */
  readonly first: number;
  /** The total that the pass may use. What it has not used of that is held. */
  readonly estimate: number;
  /** The highest total that was reported, besides `known`. */
  readonly used: number;
}

/** A limit as it admitted the pass, and where the known amount went, so that canceling can take it back. */
export interface PassLimit extends Terms {
  readonly windowEndMs: number;
  readonly included: number;
  readonly paid: number;
}

/** "admitted" has held nothing, and needs no report. */
const passStates = ["open", "lapsed", "admitted", "finished", "canceled"] as const;

export interface Pass {
  readonly state: (typeof passStates)[number];
  /** With `revision`, which counts its changes, it puts the copies that shared limits get in order. */
  readonly admittedAtMs: number;
  readonly revision: number;
  /** The log time of this shard at which rates booked the estimate. */
  readonly bookedAtMs: number;
  /** Its id is remembered at least until then. Never decreases. */
  readonly keptUntilMs: number;
  /** True if it was admitted while Quipu was away, so that it skips rates and slots. */
  readonly isLate: boolean;
  readonly hasShared: boolean;
  /** True if a client admits from its estimates by itself. It is then charged for them when it lapses. */
  readonly isLease: boolean;
  /** The number of amounts, at the start of its hold, that keep the period of an allowance from becoming final. */
  readonly allowances: number;
  readonly attributes: readonly Attribute[];
  readonly meters: readonly PassMeter[];
  readonly limits: readonly PassLimit[];
}

export const passCodec: Codec<Pass> = codec.struct<Pass>({
  state: codec.oneOf(passStates),
  admittedAtMs: varint,
  revision: varint,
  bookedAtMs: varint,
  keptUntilMs: varint,
  isLate: flag,
  hasShared: flag,
  isLease: flag,
  allowances: varint,
  attributes: attributesCodec,
  meters: codec.list(
    codec.struct<PassMeter>({ name: codec.bytes, known: varint, first: varint, estimate: varint, used: varint }),
    planLimits.limitsMax,
  ),
  limits: codec.list(
    codec.struct<PassLimit>({ ...termsFields, windowEndMs: varint, included: varint, paid: varint }),
    planLimits.limitsOfPlanMax,
  ),
});

const writer = new ByteWriter(256);
const reader = new ByteReader();

/** Returns bytes for a short time. */
export function encodePass(pass: Pass): Uint8Array {
  writer.reset();
  passCodec.write(writer, pass);
  const bytes = fromSlab(writer.length);
  bytes.set(writer.bytes());
  return bytes;
}

/** Byte strings are views. Throws DecodeError. */
export function decodePass(bytes: Uint8Array): Pass {
  reader.reset(bytes);
  return passCodec.read(reader);
}

/**
 * The stamps in the names of the holds that plans use: a pass, its part and its ticket among the shared limits, and the
 * reserve of a period. They begin like the names of parts, so no command on holds can name them.
 */
const stamps = { pass: "A", part: "S", ticket: "T", reserve: "R" } as const;

export type PlanHold = keyof typeof stamps;

const kindsByStamp = new Map(Object.entries(stamps).map(([kind, stamp]) => [stamp.charCodeAt(0), kind as PlanHold]));

/** Returns the name of such a hold in the slot of `key`. Q.HOLDS shows it as `key:id`. */
export function planHoldName(kind: PlanHold, key: Uint8Array, id: Uint8Array): Uint8Array {
  const name = partName(keySlot(key), key, stamps[kind], 1 + id.length);
  name[name.length - id.length - 1] = 0x3a; // :
  name.set(id, name.length - id.length);
  return name;
}

/** Returns the name of a pass's part in the slot of `key`. It has the same id, so that Q.HOLDS counts them as one. */
export function partOfPass(key: Uint8Array, pass: Uint8Array): Uint8Array {
  return partName(keySlot(key), idOfPart(pass) ?? pass, stamps.part);
}

/** Returns the kind of a hold that plans use, or undefined for any other. */
export function planHoldOf(name: Uint8Array): PlanHold | undefined {
  return name[0] === partMark ? kindsByStamp.get(name[1] as number) : undefined;
}

/** True for the part of a lapsed pass. That pass is a hold, which a flush keeps, so the part must know what it has booked. */
export function outlastsFlush(name: Uint8Array, receipt: Uint8Array): boolean {
  return planHoldOf(name) === "part" && decodePass(receipt).state === "lapsed";
}
