/** The periods of customers (docs/design/books.md#customers). */
import { ByteReader, ByteWriter, type Codec, codec, stringOfBytes } from "@quipu/core";
import { type FirstWindow, isCountable, units, type Window, zoneBytesMax } from "./window.ts";
import { offsetsOf, type ZoneRules, zoneRulesCodec } from "./zone-rules.ts";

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
