/**
 * Describes how a virtual log continues above a state: the segment, and the data of that segment's engine. Stored
 * beside states and in snapshots, so the first byte is a format number.
 *
 * Layout: u8 format, engine and parameters of the segment (length and UTF-8), the engine's data (length and bytes).
 */
import { ByteReader, ByteWriter, DecodeError } from "@quipu/core";
import type { LogletName } from "../loglet.ts";

const format = 2;

export interface LogWords extends LogletName {
  readonly words: Uint8Array;
}

export function encodeLogWords({ engine, parameters, words }: LogWords): Uint8Array {
  const encoder = new TextEncoder();
  const writer = new ByteWriter();
  writer.u8(format);
  writer.bytesWithLength(encoder.encode(engine));
  writer.bytesWithLength(encoder.encode(parameters));
  writer.bytesWithLength(words);
  return writer.copy();
}

/** Decodes the result of {@link encodeLogWords}. Returns undefined if the bytes are invalid. */
export function decodeLogWords(bytes: Uint8Array): LogWords | undefined {
  const reader = new ByteReader();
  reader.reset(bytes);
  const decoder = new TextDecoder("utf8", { fatal: true });
  try {
    if (reader.u8() !== format) return undefined;
    const engine = decoder.decode(reader.bytes());
    const parameters = decoder.decode(reader.bytes());
    const words = reader.bytes().slice();
    return reader.remaining === 0 ? { engine, parameters, words } : undefined;
  } catch (error) {
    if (error instanceof DecodeError || error instanceof TypeError) return undefined;
    throw error;
  }
}
