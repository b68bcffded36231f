/** Encoding of the messages between a node without a replica of a shard and one that has a replica. */
import type { ByteReader, ByteWriter } from "@quipu/core";
import {
  outOfBounds,
  readBytes,
  readPositive,
  readRandomId,
  refuse,
  writePositive,
  writeRandomId,
  writeU32,
} from "./fields.ts";
import { forwardedBytesMax } from "./peer-limits.ts";
import type { ShardReply, ShardRequest } from "./peer-message.ts";

type ForwardingMessage = ShardRequest | ShardReply;

export function writeForwardingMessage(writer: ByteWriter, message: ForwardingMessage): void {
  const bytes = message.type === "shardRequest" ? message.body : message.data;
  if (bytes.length > forwardedBytesMax) outOfBounds("body", bytes.length);
  writeU32(writer, message.shard);
  writePositive(writer, message.request);
  if (message.type === "shardRequest") writeRandomId(writer, message.ticket);
  else {
    if (message.offset + bytes.length > message.totalBytes) outOfBounds("offset", message.offset);
    writer.varint(message.totalBytes);
    writer.varint(message.offset);
  }
  writer.bytesWithLength(bytes);
}

// Decodes a message. The fields of each object literal are evaluated in order, so they must be in the order of the
// bytes.
export function readForwardingMessage(reader: ByteReader, type: ForwardingMessage["type"]): ForwardingMessage {
  const shard = reader.u32();
  const request = readPositive(reader);
  if (type === "shardRequest") {
    return { type, shard, request, ticket: readRandomId(reader), body: readBytes(reader, forwardedBytesMax) };
  }
  const totalBytes = reader.varint();
  const offset = reader.varint();
  const data = readBytes(reader, forwardedBytesMax);
  if (offset + data.length > totalBytes) refuse("data beyond the end of the reply");
  return { type, shard, request, totalBytes, offset, data };
}
