/** Reads commands back from records, to send them again after a split (docs/design/sharding.md#splits). */
import { ByteReader } from "@quipu/core";
import { RecordHeader } from "../common/record-header.ts";
import { opcodeRun, readRun } from "../common/run-layout.ts";
import { readCommand } from "./codec.ts";
import type { Command } from "./command.ts";

/**
 * Reads the next command. A run is read as a single addition, because each client in it sends its own again. Byte
 * strings are views.
 */
export function readSent(reader: ByteReader): Command {
  const start = reader.position;
  if (reader.u8() === opcodeRun) {
    const { database, delta, start: from, end } = readRun(reader);
    return { type: "add", database, key: reader.source.subarray(from, end), delta };
  }
  reader.reset(reader.source, start, reader.end);
  return readCommand(reader);
}

/** Returns the commands of a record that this node has written, in order. */
export function commandsOf(record: Uint8Array): readonly Command[] {
  const [header, reader] = [new RecordHeader(), new ByteReader()];
  reader.reset(record);
  if (!header.read(reader, Infinity)) return [];
  return Array.from({ length: header.commandCount }, () => readSent(reader));
}

/** Decodes a single command from its bytes in a record. */
export function commandOf(bytes: Uint8Array): Command {
  const reader = new ByteReader();
  reader.reset(bytes);
  return readSent(reader);
}
