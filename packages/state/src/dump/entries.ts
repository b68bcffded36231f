/**
 * The entries of a complete export (docs/design/export.md), and their encoding in the log. They say nothing about shards
 * or log positions, so any cluster can take them.
 */
import { ByteReader, ByteWriter, type Codec, codec, lsn, unlessMalformed } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { asciiCodec, fingerprintCodec, int64OrNull, listOf, positionCodec } from "@quipu/tables/common/codec-fields";
import { outcomeCodec } from "@quipu/tables/common/codec-outcome";
import { ContentHash } from "@quipu/tables/common/hash";
import type { Position } from "@quipu/tables/common/keys";
import { bookLimits, defaultLimits, grantLimits } from "@quipu/tables/common/limits";
import { ownerBytesMax, ownerBytesOf } from "@quipu/tables/common/owners";
import type { ClosedWindow } from "@quipu/tables/counters/closed-windows";
import { grantCodec } from "@quipu/tables/counters/grant-list";
import { holdContentCodec, type HoldContent } from "@quipu/tables/holds/hold";
import { passCodec } from "@quipu/tables/holds/pass";
import { receiptCodec, receiptName } from "@quipu/tables/holds/receipt";
import { keyRuleCodec } from "@quipu/tables/rules/key-rule";
import { decodePeriod } from "@quipu/tables/rules/period";
import { ruleHistoryCodec } from "@quipu/tables/rules/rule-history";
import { timeMsMax } from "@quipu/tables/rules/window";
import { valueCodec } from "../access/moved-collection.ts";

const { bytes, nullable, struct, varint } = codec;

const timeMs = codec.checked(varint, (ms) => ms > timeMsMax && "a time that is too late");
const markOrNull = nullable(positionCodec);
/** The `ownerPrefix` of a user. */
const user = codec.checked(bytes, (name) => ownerBytesOf(name, 0, name.length) !== name.length && "not a user");

const windowCodec = codec.checked(
  struct<ClosedWindow>({
    startMs: timeMs,
    endMs: timeMs,
    used: codec.int64,
    limit: int64OrNull,
    mark: markOrNull,
    untilMs: timeMs,
  }),
  ({ startMs, endMs, untilMs }) => (startMs > endMs || endMs > untilMs) && "a window whose times are out of order",
);

const contentWriter = new ByteWriter(256);
/** The content of a hold takes the rest of its bytes, so it needs a length. */
const contentCodec: Codec<HoldContent> = codec.mapped(
  bytes,
  (content: HoldContent) => {
    contentWriter.reset();
    holdContentCodec.write(contentWriter, content);
    return contentWriter.bytes();
  },
  (encoded) => holdContentCodec.read(new ByteReader(encoded)),
);

const stored = { key: bytes, expiresAtMs: nullable(timeMs) };
const warned = codec.oneOf([0, 1, 2, 3]) as Codec<number>;

/** The entries that belong to one hash slot. */
export const slotEntryCodec = codec.union("type", {
  /** A counter or a string, with its closed windows. Without a value, only those are left. */
  key: [
    0,
    {
      ...stored,
      value: nullable(valueCodec),
      mark: markOrNull,
      /** True if the next open hold needs this key, which must not end before that hold is there. */
      isHeld: codec.flag,
      warned,
      drain: nullable(struct({ changedAtMs: timeMs, remainder: codec.u32 })),
      grants: codec.list(grantCodec, 2 * grantLimits.perCounterMax),
      windows: codec.list(windowCodec, bookLimits.windowBytesMax),
    },
  ],
  field: [1, { ...stored, field: bytes, value: valueCodec, warned }],
  /** Some members of a set, which ignores the scores, or of a sorted set. */
  members: [
    2,
    {
      ...stored,
      of: codec.oneOf(["set", "zset"]),
      members: listOf(struct({ member: bytes, score: codec.checked(codec.f64, (n) => Number.isNaN(n) && "no score") })),
    },
  ],
  keyRule: [3, { key: bytes, rule: keyRuleCodec }],
  /** `key` is a customer. `stored` is read by `decodePeriod`. */
  period: [
    4,
    {
      key: bytes,
      stored: codec.checked(bytes, (each) => unlessMalformed(() => decodePeriod(each)) === undefined && "no period"),
    },
  ],
  plan: [5, { key: bytes, plan: asciiCodec }],
  hold: [
    6,
    { key: bytes, user, fingerprint: fingerprintCodec, openedAtMs: timeMs, expiresAtMs: timeMs, content: contentCodec },
  ],
  /** Only an expired hold has a content. */
  endedHold: [
    7,
    {
      key: bytes,
      user,
      how: codec.oneOf(["settled", "released", "expired"]),
      openedAtMs: timeMs,
      endedAtMs: timeMs,
      content: nullable(contentCodec),
    },
  ],
  /** The id of a grant of the counter `key`, or of a new period of the customer `key`. */
  receipt: [
    8,
    { of: codec.oneOf(["grant", "period"]), key: bytes, id: bytes, user, untilMs: timeMs, receipt: receiptCodec },
  ],
  /** A pass that holds nothing any more. `key` is the name of its hold. */
  endedPass: [9, { key: bytes, user, untilMs: timeMs, pass: codec.checked(bytes, faultOfPass) }],
  /** An idempotency key. `id` begins with its user, if it has one. */
  reply: [
    10,
    {
      slot: codec.u16,
      id: bytes,
      untilMs: timeMs,
      fingerprint: fingerprintCodec,
      outcome: outcomeCodec,
      description: codec.optional(outcomeCodec),
    },
  ],
});

export type SlotEntry = codec.ValueOf<typeof slotEntryCodec>;
export type SlotEntryOf<Type extends SlotEntry["type"]> = Extract<SlotEntry, { readonly type: Type }>;

const sessionName = codec.checked(
  bytes,
  ({ length }) => length > defaultLimits.sessionIdBytesMax + ownerBytesMax && "a name that is too long",
);

/** The entries that every shard needs. */
export const sharedEntryCodec = codec.union("type", {
  /** The highest fencing token of any lock. */
  token: [0, { token: varint }],
  /** An SDK session. Its replies stay behind, so it arrives as one that has ended. */
  session: [1, { name: sessionName, expiresAtMs: timeMs }],
  ruleHistory: [2, { history: ruleHistoryCodec }],
});

export type SharedEntry = codec.ValueOf<typeof sharedEntryCodec>;

export function faultOfPass(pass: Uint8Array): string | false {
  return unlessMalformed(() => passCodec.read(new ByteReader(pass))) === undefined && "not a pass";
}

export function slotOfEntry(entry: SlotEntry): number {
  return entry.type === "reply" ? entry.slot : keySlot(entry.key);
}

/** Returns the name under which the entry is found among the holds, open or ended. Undefined if it is not stored there. */
export function holdNameOf(entry: SlotEntry): Uint8Array | undefined {
  if (entry.type === "receipt") return receiptName(entry.of, entry.key, entry.id);
  return entry.type === "hold" || entry.type === "endedHold" || entry.type === "endedPass" ? entry.key : undefined;
}

const markHash = new ContentHash();

/**
 * Returns the mark that stands for this one in an export. A mark is a position in the source's log, which the target's log
 * may reach too. No record has this many operations, and every rule of the target is later than its first record.
 */
export function exportedMark<Mark extends Position | null>(mark: Mark): Mark {
  // A position in no record says that the counter is gone.
  if (mark === null || mark.lsn === 0) return mark;
  markHash.start(0);
  markHash.double(mark.lsn);
  markHash.double(mark.index);
  markHash.finish();
  return { lsn: lsn(1), index: (1 + (markHash.high >>> 12)) * 2 ** 32 + (markHash.low >>> 0) } as Mark;
}
