/** Reads commands back from records, to send them again after a split (decision 0041). */
import { ByteReader } from "@quipu/core";
import { RecordHeader } from "../common/record-header.ts";
import { opcodeRun, readRun } from "../common/run-layout.ts";
import { readCommand } from "./codec.ts";
import type { Command } from "./command.ts";

/** The next command. A run is a single addition: each client that is in it sends its own. Its byte strings are views. */
export function readSent(reader: ByteReader): Command {
  const start = reader.position;
  if (reader.u8() === opcodeRun) {
    const { database, delta, start: from, end } = readRun(reader);
    return { type: "add", database, key: reader.source.subarray(from, end), delta };
  }
  reader.reset(reader.source, start, reader.end);
  return readCommand(reader);
}

/** The commands of a record that this node has written, by their places. */
export function commandsOf(record: Uint8Array): readonly Command[] {
  const [header, reader] = [new RecordHeader(), new ByteReader()];
  reader.reset(record);
  if (!header.read(reader, Infinity)) return [];
  return Array.from({ length: header.commandCount }, () => readSent(reader));
}

/** A single command as it is in its record. */
export function commandOf(bytes: Uint8Array): Command {
  const reader = new ByteReader();
  reader.reset(bytes);
  return readSent(reader);
}
