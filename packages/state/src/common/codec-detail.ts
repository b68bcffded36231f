/** Encodes the detail of an error, for another node that replies to the client. Details are never stored. */
import { type ByteReader, type ByteWriter, DecodeError, unreachable } from "@quipu/core";
import type { ErrorDetail } from "./outcome.ts";

/** The types of details; the index is the first byte of the encoding. 0 means no detail. */
const types: readonly (ErrorDetail["type"] | undefined)[] = [
  undefined,
  "counter",
  "goneCounter",
  "ruledBound",
  "openHolds",
  "hold",
  "spreadHold",
  "forbiddenHold",
  "endedHold",
  "lock",
  "largeHash",
  "userLimit",
];
const endings = ["settled", "released", "expired"] as const;

export function writeDetail(writer: ByteWriter, detail: ErrorDetail | undefined): void {
  writer.u8(types.indexOf(detail?.type));
  switch (detail?.type) {
    case undefined:
      return;
    case "counter":
      writer.bytesWithLength(detail.key);
      writer.int64(detail.value);
      writer.int64(detail.held);
      writer.f64(detail.untilMs);
      return writer.u8(detail.end);
    case "goneCounter":
      writer.bytesWithLength(detail.id);
      return writer.bytesWithLength(detail.key);
    case "ruledBound":
      return writer.bytesWithLength(detail.key);
    case "openHolds":
      writer.bytesWithLength(detail.key);
      return writer.varint(detail.count);
    case "largeHash":
      writer.bytesWithLength(detail.key);
      return writer.varint(detail.max);
    case "userLimit":
      return writer.varint(detail.resources);
    case "hold":
    case "spreadHold":
    case "forbiddenHold":
      return writer.bytesWithLength(detail.id);
    case "lock":
      writer.bytesWithLength(detail.name);
      return writer.int64(detail.token);
    case "endedHold":
      writer.bytesWithLength(detail.id);
      writer.u8(endings.indexOf(detail.how));
      return writer.f64(detail.atMs);
    default:
      return unreachable(detail);
  }
}

/** Throws DecodeError. */
export function readDetail(reader: ByteReader): ErrorDetail | undefined {
  const number = reader.u8();
  const type = types[number];
  // The fields of an object literal are evaluated in order, which must be that of the bytes.
  switch (type) {
    case undefined:
      if (number === 0) return undefined;
      throw new DecodeError(`unknown detail ${number}`);
    case "counter":
      return {
        type,
        key: readCopy(reader),
        value: reader.int64(),
        held: reader.int64(),
        untilMs: reader.f64(),
        end: reader.u8() === 0 ? 0 : 1,
      };
    case "goneCounter":
      return { type, id: readCopy(reader), key: readCopy(reader) };
    case "ruledBound":
      return { type, key: readCopy(reader) };
    case "openHolds":
      return { type, key: readCopy(reader), count: reader.varint() };
    case "largeHash":
      return { type, key: readCopy(reader), max: reader.varint() };
    case "userLimit":
      return { type, resources: reader.varint() };
    case "hold":
    case "spreadHold":
    case "forbiddenHold":
      return { type, id: readCopy(reader) };
    case "lock":
      return { type, name: readCopy(reader), token: reader.int64() };
    case "endedHold":
      return { type, id: readCopy(reader), how: readEnding(reader), atMs: reader.f64() };
    default:
      return unreachable(type);
  }
}

function readEnding(reader: ByteReader): (typeof endings)[number] {
  const ending = endings[reader.u8()];
  if (ending === undefined) throw new DecodeError("unknown end of a hold");
  return ending;
}

/** Copies the bytes, because the detail outlives the reader's buffer. */
function readCopy(reader: ByteReader): Uint8Array {
  return reader.bytes().slice();
}
