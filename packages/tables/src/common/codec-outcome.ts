/**
 * Encodes outcomes. They are stored in the entries of idempotency keys and sessions, and sent to forwarding nodes.
 */
import {
  type ByteReader,
  type ByteWriter,
  type Codec,
  codec,
  DecodeError,
  type ErrorCode,
  unreachable,
} from "@quipu/core";
import { detailCodec } from "./error-detail.ts";
import { nil, ok, type OutcomeValue } from "./outcome.ts";

/**
 * First byte of a stored outcome. These numbers, and those of errors, never change: new code reads old logs and stores.
 */
export const outcomeTags: Readonly<Record<OutcomeValue["type"] | "detailedError", number>> = {
  ok: 1,
  nil: 2,
  integer: 3, // int64
  bytes: 4, // length, bytes
  error: 5, // number of the error code
  array: 6, // count, items
  detailedError: 7, // number of the error code, detail, index of the operation + 1
};

/** Numbers of error codes in stored outcomes. Refusals are stored too. */
export const errorNumbers: Readonly<Record<ErrorCode, number>> = {
  INVALID_ARGUMENT: 1,
  NOT_AN_INTEGER: 2,
  NOT_A_FLOAT: 3,
  NOT_FINITE: 4,
  OVERFLOW: 5,
  OUT_OF_BOUNDS: 6,
  BOUND_EXCLUDES_VALUE: 7,
  PRECONDITION_FAILED: 8,
  NOT_FOUND: 9,
  KEY_TOO_LARGE: 10,
  VALUE_TOO_LARGE: 11,
  IDEMPOTENCY_MISMATCH: 12,
  IDEMPOTENCY_EXPIRED: 13,
  SESSION_EXPIRED: 14,
  SESSION_NUMBER_USED: 15,
  OVERLOADED: 16,
  UNAUTHENTICATED: 17,
  INDOUBT: 18,
  CONNECTION_LOST: 19,
  SHUTTING_DOWN: 20,
  LOG_SEALED: 21,
  LOG_APPEND_UNKNOWN: 22,
  LOG_CORRUPT: 23,
  STORE_CORRUPT: 24,
  DATA_DIRECTORY_IN_USE: 25,
  DATA_DIRECTORY_UNUSABLE: 26,
  DISK_FULL: 27,
  DISK_FAILED: 28,
  PORT_IN_USE: 29,
  PUBLIC_BIND_REFUSED: 30,
  INVALID_CONFIGURATION: 31,
  STATE_DIVERGED: 32,
  INTERNAL: 60,
  REPLICA_STOPPED: 61,
  VERSION_TOO_OLD: 33,
  VERSION_TOO_NEW: 62,
  LOG_FULL: 34,
  NOQUORUM: 35,
  ABORTED: 36,
  ORIGIN_REFUSED: 37,
  DATA_DIRECTORY_LOST: 38,
  NOT_READY: 39,
  NOT_PERMITTED: 40,
  HELD: 41,
  HOLD_ENDED: 42,
  NO_HOLD: 43,
  GONE: 56,
  ONLY_UP: 44,
  KEPT: 57,
  BACKUP_CORRUPT: 45,
  READ_ONLY: 46,
  FENCED: 47,
  CROSS_SLOT: 48,
  NO_SCRIPT: 54,
  WRONG_TYPE: 49,
  BACKUP_LOCATION_UNUSABLE: 50,
  TOO_MANY_STEPS: 55,
  CANCELED: 58,
};

/** The error code of each number; undefined if there is none. */
export const errorCodesByNumber: readonly (ErrorCode | undefined)[] = indexByNumber();

function indexByNumber(): (ErrorCode | undefined)[] {
  const byNumber: (ErrorCode | undefined)[] = [];
  for (const [code, number] of Object.entries(errorNumbers)) byNumber[number] = code as ErrorCode;
  return byNumber;
}

const { copiedBytes: copied } = codec;

/**
 * The deepest nesting of arrays. Seven levels are in use: a session's reply, its outcomes, a customer, its keys, one of them,
 * its windows, and one of those.
 */
const outcomeDepthMax = 8;
/** The items of an array have no limit of their own; the number of bytes limits them. */
const outcomeItemsMax = Number.MAX_SAFE_INTEGER;

/**
 * Encodes an outcome. Each case names its tag, because looking the tag up by type would take longer than all the rest.
 */
export function writeOutcome(writer: ByteWriter, outcome: OutcomeValue): void {
  switch (outcome.type) {
    case "ok":
      return writer.u8(outcomeTags.ok);
    case "nil":
      return writer.u8(outcomeTags.nil);
    case "integer":
      writer.u8(outcomeTags.integer);
      return writer.int64(outcome.value);
    case "bytes":
      writer.u8(outcomeTags.bytes);
      return writer.bytesWithLength(outcome.value);
    case "error":
      writer.u8(outcome.detail === undefined ? outcomeTags.error : outcomeTags.detailedError);
      writer.u8(errorNumbers[outcome.code]);
      if (outcome.detail === undefined) return;
      detailCodec.write(writer, outcome.detail);
      return writer.varint((outcome.operation ?? -1) + 1);
    case "array":
      writer.u8(outcomeTags.array);
      writer.varint(outcome.items.length);
      for (const item of outcome.items) writeOutcome(writer, item);
      return;
    default:
      return unreachable(outcome);
  }
}

/** Copies byte strings, because the outcome lives longer than the bytes that are read. */
export function readOutcome(reader: ByteReader): OutcomeValue {
  return readNested(reader, 0, copied);
}

/**
 * Reads a stored outcome from bytes that never change. Its byte strings are views, so that repeating a short request
 * does not copy a long reply.
 */
export function viewOutcome(reader: ByteReader): OutcomeValue {
  return readNested(reader, 0, codec.bytes);
}

export const outcomeCodec: Codec<OutcomeValue> = { bytesMin: 1, write: writeOutcome, read: readOutcome };

function readNested(reader: ByteReader, depth: number, bytes: Codec<Uint8Array>): OutcomeValue {
  const tag = reader.u8();
  switch (tag) {
    case outcomeTags.ok:
      return ok;
    case outcomeTags.nil:
      return nil;
    case outcomeTags.integer:
      return { type: "integer", value: reader.int64() };
    case outcomeTags.bytes:
      return { type: "bytes", value: bytes.read(reader) };
    case outcomeTags.error:
    case outcomeTags.detailedError: {
      const code = errorCodesByNumber[reader.u8()];
      if (code === undefined) throw new DecodeError("unknown error number");
      if (tag === outcomeTags.error) return { type: "error", code };
      const [detail, operation] = [detailCodec.read(reader), reader.varint() - 1];
      return operation < 0 ? { type: "error", code, detail } : { type: "error", code, detail, operation };
    }
    case outcomeTags.array: {
      if (depth === outcomeDepthMax) throw new DecodeError(`outcome nested deeper than ${outcomeDepthMax}`);
      const count = reader.itemCount(outcomeItemsMax, 1);
      const items: OutcomeValue[] = [];
      for (let index = 0; index < count; index++) items.push(readNested(reader, depth + 1, bytes));
      return { type: "array", items };
    }
    default:
      throw new DecodeError(`unknown outcome tag ${tag}`);
  }
}
