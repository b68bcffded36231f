/** Encoding of the messages in which nodes report how far their disks have progressed. */
import type { ByteReader, ByteWriter } from "@quipu/core";
import { readFlag, readPositive, readRandomId, writeFlag, writePositive, writeRandomId } from "./fields.ts";
import type { DiskWatermark, DiskWatermarkSeen } from "./peer-message.ts";

export function writeDiskWatermark(writer: ByteWriter, message: DiskWatermark | DiskWatermarkSeen): void {
  writePositive(writer, message.starts);
  writeRandomId(writer, message.tag);
  writer.varint(message.frames);
  if (message.type === "diskWatermarkSeen") writeFlag(writer, message.alone);
  else writeRandomId(writer, message.follows);
}

export function readDiskWatermark(
  reader: ByteReader,
  type: (DiskWatermark | DiskWatermarkSeen)["type"],
): DiskWatermark | DiskWatermarkSeen {
  const age = { starts: readPositive(reader), tag: readRandomId(reader), frames: reader.varint() };
  return type === "diskWatermark"
    ? { type, ...age, follows: readRandomId(reader) }
    : { type, ...age, alone: readFlag(reader) };
}
