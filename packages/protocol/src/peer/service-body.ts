/** Encoding of appends to a log on an external service, which the leader of the cluster writes for all nodes. */
import type { ByteReader, ByteWriter } from "@quipu/core";
import {
  outOfBounds,
  readName,
  readPositive,
  readRandomId,
  readRecord,
  refuse,
  writeName,
  writePositive,
  writeRandomId,
  writeU32,
} from "./fields.ts";
import { peerEntriesMax } from "./peer-limits.ts";
import type { ServiceAppend, ServiceAppendReply } from "./peer-message.ts";

// Positions in this table are on the wire: only append.
const serviceOutcomes = ["appended", "sealed", "refused", "unknown"] as const;

export function writeServiceAppend(writer: ByteWriter, { log, request, records }: ServiceAppend): void {
  writeU32(writer, log);
  writeRandomId(writer, request);
  if (records.length > peerEntriesMax) outOfBounds("records", records.length);
  writePositive(writer, records.length);
  for (const record of records) writer.bytesWithLength(record);
}

export function readServiceAppend(reader: ByteReader): ServiceAppend {
  const log = reader.u32();
  const request = readRandomId(reader);
  const count = reader.itemCount(peerEntriesMax, 1);
  if (count === 0) refuse("an append without records");
  const records: Uint8Array[] = [];
  for (let rest = count; rest > 0; rest--) records.push(readRecord(reader));
  return { type: "serviceAppend", log, request, records };
}

export function writeServiceAppendReply(writer: ByteWriter, { request, outcome }: ServiceAppendReply): void {
  writeRandomId(writer, request);
  writeName(writer, serviceOutcomes, outcome.kind);
  if (outcome.kind !== "appended") return;
  writePositive(writer, outcome.first);
  writePositive(writer, outcome.last);
}

export function readServiceAppendReply(reader: ByteReader): ServiceAppendReply {
  const request = readRandomId(reader);
  const kind = readName(reader, serviceOutcomes);
  if (kind !== "appended") return { type: "serviceAppendReply", request, outcome: { kind } };
  const first = readPositive(reader);
  const last = readPositive(reader);
  if (last < first) refuse("an append that ends before it begins");
  return { type: "serviceAppendReply", request, outcome: { kind, first, last } };
}
