/** The stored form of registers and blobs: "QLV", version 1, a CRC-32 of the key and the bytes, and the bytes. */
import { crc32 } from "node:zlib";
import { notOurs } from "./wire.ts";

const magic = Buffer.from([0x51, 0x4c, 0x56, 1]);
/** The size of the envelope: magic number and checksum. */
export const envelopeBytes = 8;

export function wrap(key: string, bytes: Uint8Array): Uint8Array {
  const wrapped = Buffer.alloc(envelopeBytes + bytes.length);
  wrapped.set(magic);
  wrapped.writeUInt32LE(crc32(bytes, crc32(key)), magic.length);
  wrapped.set(bytes, envelopeBytes);
  return wrapped;
}

/** Throws LOG_CORRUPT, naming the key, unless {@link wrap} could have produced the value for it. */
export function unwrap(key: string, wrapped: Uint8Array): Uint8Array {
  const buffer = Buffer.from(wrapped.buffer, wrapped.byteOffset, wrapped.length);
  const bytes = buffer.subarray(envelopeBytes);
  const isWhole = buffer.length >= envelopeBytes && buffer.subarray(0, magic.length).equals(magic);
  if (isWhole && buffer.readUInt32LE(magic.length) === crc32(bytes, crc32(key))) return bytes;
  throw notOurs(key, "its value was not written by Quipu, or is damaged");
}
