/**
 * Customers and their periods (docs/design/books.md#customers). A customer has the keys of one database that begin with
 * a prefix and have a hash tag. Its name is `prefix{tag}`, which is in the slot of all those keys.
 */
import { ByteReader, ByteWriter, type Codec, codec, stringOfBytes } from "@quipu/core";
import { bookLimits } from "../common/limits.ts";
import { type FirstWindow, isCountable, units, type Window, zoneBytesMax } from "./window.ts";
import { offsetsOf, type ZoneRules, zoneRulesCodec } from "./zone-rules.ts";

const openBrace = 0x7b;
const closeBrace = 0x7d;

/** Returns a view of the key's hash tag with its braces, or undefined if it has none. */
export function tagOf(key: Uint8Array): Uint8Array | undefined {
  const open = key.indexOf(openBrace);
  const close = open < 0 ? -1 : key.indexOf(closeBrace, open);
  return close > open + 1 ? key.subarray(open, close + 1) : undefined;
}

/** Returns a view of the bytes before the hash tag of a customer's name. */
export function prefixOfCustomer(name: Uint8Array): Uint8Array {
  return name.subarray(0, Math.max(0, name.indexOf(openBrace)));
}

/** True if the name is a prefix of any length up to the limit, followed by a hash tag. */
export function isCustomerName(name: Uint8Array): boolean {
  const { length } = prefixOfCustomer(name);
  if (length > bookLimits.customerPrefixBytesMax || name.length > bookLimits.customerBytesMax) return false;
  return length + (tagOf(name)?.length ?? -1) === name.length && name.length > 0;
}

/** True if `key[0, length)` belongs to the customer with this valid name. */
export function isOfCustomer(name: Uint8Array, key: Uint8Array, length: number = key.length): boolean {
  let at = 0;
  for (; name[at] !== openBrace; at++) if (key[at] !== name[at]) return false;
  const shift = key.indexOf(openBrace, at) - at;
  if (shift < 0 || name.length + shift > length) return false;
  for (; at < name.length; at++) if (key[at + shift] !== name[at]) return false;
  return true;
}

/** The windows of a customer's keys. The fields are those of a {@link Window}. */
export interface Period extends Pick<Window, "unit" | "count" | "anchorMs" | "zone"> {
  readonly zoneRules: ZoneRules;
}

export interface StoredPeriod {
  readonly period: Period;
  /** Null if the customer has had this period from the beginning. */
  readonly first: FirstWindow | null;
  /**
   * The length of the windows that the period is meant for. Keys with much shorter ones, such as rate limits, keep those.
   * Undefined for a period of version 1.0, which all keys follow.
   */
  readonly meantForMs?: number | undefined;
}

const zoneCodec = codec.mapped(
  codec.bytes,
  (zone: string) => Uint8Array.from(zone, (character) => character.charCodeAt(0)),
  (bytes) => stringOfBytes(bytes.subarray(0, zoneBytesMax)),
);

export const periodCodec: Codec<Period> = codec.checked(
  codec.struct<Period>({
    unit: codec.oneOf(units),
    count: codec.varint,
    anchorMs: codec.safeInteger,
    zone: zoneCodec,
    zoneRules: zoneRulesCodec,
  }),
  (period) => !isCountable(period) && "a period that cannot be counted",
);

const { safeInteger } = codec;
const storedCodec = codec.struct<Omit<StoredPeriod, "meantForMs">>({
  period: periodCodec,
  first: codec.nullable(
    codec.struct<FirstWindow>({ startMs: safeInteger, endMs: safeInteger, cutStartMs: codec.nullable(safeInteger) }),
  ),
});

const [writer, reader] = [new ByteWriter(64), new ByteReader()];

export function encodePeriod(stored: StoredPeriod): Uint8Array {
  writer.reset();
  storedCodec.write(writer, stored);
  if (stored.meantForMs !== undefined) writer.varint(stored.meantForMs);
  return writer.copy();
}

export function decodePeriod(bytes: Uint8Array): StoredPeriod {
  reader.reset(bytes);
  const stored = storedCodec.read(reader);
  return reader.remaining === 0 ? stored : { ...stored, meantForMs: reader.varint() };
}

export function windowOfPeriod({ period, first }: StoredPeriod): Window {
  const { unit, count, anchorMs, zone, zoneRules } = period;
  const window = { unit, count, anchorMs, zone, offsets: offsetsOf(zoneRules), knownUntilMs: Number.MAX_SAFE_INTEGER };
  return first === null ? window : { ...window, first };
}
