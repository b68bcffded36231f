/** The JSON forms of the entries of a complete export. Each schema both writes and reads its entry. */
import { ByteReader, ByteWriter, type Codec, type Int64, int64Parse, type Lsn, unlessMalformed } from "@quipu/core";
import { encodeUtf8 } from "@quipu/protocol";
import { isUtf8 } from "node:buffer";
import {
  outcomeCodec,
  ownerOf,
  ownerPrefix,
  type Position,
  ruleHistoryCodec,
  type SharedEntry,
  type SlotEntryOf,
} from "@quipu/state";
import { z } from "zod";

/** Maps a JSON value to any other. `decode` returns undefined if the value is invalid. */
function mapped<Json extends z.ZodType, Value>(
  json: Json,
  decode: (value: z.output<Json>) => Value | undefined,
  encode: (value: Value) => z.output<Json>,
): z.ZodCodec<Json, z.ZodCustom<Value, Value>> {
  return z.codec(
    json,
    z.custom<Value>((value) => value !== undefined),
    { decode: decode as never, encode },
  );
}

/** A property that is left out if it has the value `none`. */
function orElse<Json extends z.ZodType, const None>(
  json: Json,
  none: None,
): z.ZodCodec<z.ZodOptional<Json>, z.ZodCustom<z.output<Json> | None, z.output<Json> | None>> {
  const isNone = (value: unknown): boolean =>
    value === none || (typeof none === "object" && none !== null && (value as ArrayLike<unknown>).length === 0);
  return mapped(
    json.optional(),
    (value) => (value === undefined ? none : value),
    (value) => (isNone(value) ? undefined : (value as z.output<Json>)),
  );
}

const bufferOf = (bytes: Uint8Array): Buffer => Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);

const base64 = mapped(
  z.base64(),
  (text): Uint8Array => new Uint8Array(Buffer.from(text, "base64")),
  (bytes) => bufferOf(bytes).toString("base64"),
);

const bytes = mapped(
  z.union([z.string(), z.strictObject({ base64 })]),
  (text): Uint8Array => (typeof text === "string" ? encodeUtf8(text) : text.base64),
  (value) => (isUtf8(value) ? bufferOf(value).toString() : { base64: value }),
);

/** A value that only Quipu has to read, in its stored encoding. */
function opaque<Value>({ read, write }: Codec<Value>): z.ZodType<Value> {
  const writer = new ByteWriter(256);
  const encode = (value: Value): Uint8Array => {
    writer.reset();
    write(writer, value);
    return writer.copy();
  };
  return mapped(base64, (stored) => unlessMalformed(() => read(new ByteReader(stored))), encode);
}

const count = z.int().nonnegative();
const countOrZero = orElse(count, 0);
const int64 = mapped(z.string(), (text): Int64 | undefined => int64Parse(encodeUtf8(text)), String);
const userName = z.string().regex(/^[!-~]{0,63}$/);
const noUser: Uint8Array = new Uint8Array(0);
const user = orElse(
  mapped(userName, ownerPrefix, (prefix) => ownerOf(prefix) ?? ""),
  noUser,
);

const mark = orElse(
  mapped(
    z.string().regex(/^\d{1,15}-\d{1,16}$/),
    (text): Position | undefined => {
      const [lsn, index] = text.split("-").map(Number) as [Lsn, number];
      return Number.isSafeInteger(index) ? { lsn, index } : undefined;
    },
    ({ lsn, index }) => `${lsn}-${index}`,
  ),
  null,
);

const hex = (half: number): string => (half >>> 0).toString(16).padStart(8, "0");
const fingerprint = mapped(
  z.string().regex(/^[\da-f]{16}$/),
  (text) => ({ high: Number.parseInt(text.slice(0, 8), 16) | 0, low: Number.parseInt(text.slice(8), 16) | 0 }),
  ({ high, low }) => hex(high) + hex(low),
);

const list = <Item extends z.ZodType>(item: Item): z.ZodType<readonly z.output<Item>[]> => z.array(item);
const listOrNone = <Item extends z.ZodType>(item: Item): z.ZodType<readonly z.output<Item>[]> => orElse(list(item), []);

const totals = {
  amount: count,
  expired: countOrZero,
  revoked: countOrZero,
  revocation: orElse(z.enum(["revoked", "chargedBack"]), "none"),
};

const grant = z.strictObject({
  id: bytes,
  ...totals,
  left: count,
  startsAtMs: countOrZero,
  expiresAtMs: orElse(count, Number.POSITIVE_INFINITY),
  closedAt: countOrZero,
  ahead: countOrZero,
  user,
});

const window = z.strictObject({
  startMs: count,
  endMs: count,
  used: int64,
  limit: orElse(int64, null),
  untilMs: count,
  mark,
});

/** The properties that a complete export adds to the line of a counter, a string or a field. */
export type KeyExtras = Omit<SlotEntryOf<"key">, "type" | "key" | "value" | "expiresAtMs">;

export const keyExtras: z.ZodType<KeyExtras> = z.object({
  grants: listOrNone(grant),
  windows: listOrNone(window),
  drain: orElse(z.strictObject({ changedAtMs: count, remainder: count }), null),
  warned: orElse(z.int().min(0).max(3), 0),
  mark,
  isHeld: orElse(z.boolean(), false),
});

const portion = { delta: int64, windowEndMs: countOrZero, afterGrant: countOrZero, mark };
const stream = z.strictObject({ opened: int64, booked: int64, later: listOrNone(z.strictObject(portion)) });
const indexes = list(count);

const content = z.strictObject({
  amounts: list(z.strictObject({ key: bytes, ...portion, stream: orElse(stream, null) })),
  owner: orElse(bytes, null),
  spread: orElse(
    z.union([
      z.strictObject({ type: z.literal("part"), primary: bytes }),
      z.strictObject({
        type: z.literal("primary"),
        indexes,
        parts: list(z.strictObject({ key: bytes, indexes, counters: list(bytes) })),
      }),
    ]),
    null,
  ),
  pass: base64.optional(),
});

type TypedEntry =
  | SlotEntryOf<"hold" | "endedHold" | "receipt" | "endedPass" | "reply">
  | SharedEntry
  | { readonly type: "script"; readonly source: Uint8Array; readonly owner?: string | undefined };

type Schemas = { readonly [Entry in TypedEntry as Entry["type"]]: z.ZodType<Omit<Entry, "type">> };

/** The lines that only a complete export has, by their property `type`. */
export const dumpSchemas: Schemas = {
  hold: z.strictObject({ key: bytes, user, openedAtMs: count, expiresAtMs: count, content, fingerprint }),
  endedHold: z.strictObject({
    key: bytes,
    user,
    how: z.enum(["settled", "released", "expired"]),
    openedAtMs: countOrZero,
    endedAtMs: count,
    content: orElse(content, null),
  }),
  receipt: z.strictObject({
    of: z.enum(["grant", "period"]),
    key: bytes,
    id: bytes,
    user,
    untilMs: count,
    receipt: z.strictObject({ ...totals, mark }),
  }),
  endedPass: z.strictObject({ key: bytes, user, untilMs: count, pass: base64 }),
  reply: z.strictObject({
    id: bytes,
    slot: count,
    untilMs: count,
    fingerprint,
    outcome: opaque(outcomeCodec),
    description: opaque(outcomeCodec).optional(),
  }),
  token: z.strictObject({ token: count }),
  session: z.strictObject({ name: bytes, expiresAtMs: count }),
  ruleHistory: z.strictObject({ history: opaque(ruleHistoryCodec) }),
  script: z.strictObject({ source: bytes, owner: userName.min(1).optional() }),
};

/** The property `stored` of a period or of plans. */
export const storedSchema: z.ZodType<Uint8Array, string> = base64;
