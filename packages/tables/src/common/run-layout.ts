/**
 * A run of equal adds as bytes: `u8 opcode | u8 database | u32 count | int64 delta | varint key length | key`. The
 * layout is fixed, so that a record builder can raise the count in place.
 */
import type { ByteReader, ByteWriter, Int64 } from "@quipu/core";
import { databaseCodec } from "./codec-fields.ts";
import type { Database } from "./keys.ts";

/** Also the opcode of `add`, which is a run of one. */
export const opcodeRun = 1;
/** Offset of the u32 count from the first byte of a run. */
export const runCountOffset = 2;

/** Writes a run of `count` additions of `delta` to the key `bytes[start, end)`, after its opcode. */
export function writeRun(
  writer: ByteWriter,
  database: Database,
  count: number,
  delta: Int64,
  bytes: Uint8Array,
  start: number,
  end: number,
): void {
  databaseCodec.write(writer, database);
  writer.u32(count);
  writer.int64(delta);
  writer.bytesWithLength(bytes, start, end);
}

/** The result of {@link readRun}. Reused. The key is `source[start, end)` of the reader. */
const run = { database: 0, count: 0, delta: 0 as Int64, start: 0, end: 0 };

/** Reads the run whose opcode was just read. The hot path in apply-run.ts has its own code for this. */
export function readRun(reader: ByteReader): Readonly<typeof run> {
  run.database = databaseCodec.read(reader);
  run.count = reader.u32();
  run.delta = reader.int64();
  const length = reader.skipBytes();
  run.end = reader.position;
  run.start = run.end - length;
  return run;
}
