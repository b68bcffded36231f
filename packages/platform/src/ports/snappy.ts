/**
 * Decompresses Snappy: https://github.com/google/snappy/blob/main/format_description.txt. LevelDB's index blocks may be
 * compressed.
 */

/** The most that Snappy can expand: three bytes copy 64. An index has no other limit, because it may contain whole keys. */
const expansionMax = 22;

/** Throws RangeError if the bytes are not valid Snappy data. */
export function snappyDecompress(bytes: Uint8Array): Uint8Array {
  let at = 0;
  const next = (): number => {
    const byte = bytes[at++];
    if (byte === undefined) throw new RangeError("compressed bytes end too early");
    return byte;
  };
  /** Little-endian. */
  const number = (byteCount: number): number => {
    let value = 0;
    for (let i = 0; i < byteCount; i++) value += next() * 2 ** (8 * i);
    return value;
  };
  let length = 0;
  for (let factor = 1, byte = 128; byte >= 128; factor *= 128) {
    byte = next();
    length += (byte & 127) * factor;
    if (length > bytes.length * expansionMax) throw new RangeError(`${length} bytes is too large for a block`);
  }
  const content = new Uint8Array(length);
  let filled = 0;
  while (at < bytes.length) {
    const tag = next();
    const kind = tag & 3;
    if (kind === 0) {
      // The tag contains lengths up to 60. The four values above tell how many of the next bytes contain the length.
      const size = 1 + (tag >> 2 < 60 ? tag >> 2 : number((tag >> 2) - 59));
      if (at + size > bytes.length) throw new RangeError("a literal extends beyond the input");
      content.set(bytes.subarray(at, at + size), filled);
      at += size;
      filled += size;
      continue;
    }
    const size = kind === 1 ? 4 + ((tag >> 2) & 7) : 1 + (tag >> 2);
    const back = kind === 1 ? (tag >> 5) * 256 + next() : number(kind === 2 ? 2 : 4);
    if (back === 0 || back > filled || filled + size > length)
      throw new RangeError("a copy refers to bytes outside the output");
    // Copy byte by byte, because source and target may overlap.
    for (let i = 0; i < size; i++, filled++) content[filled] = content[filled - back] as number;
  }
  if (filled !== length) throw new RangeError(`${filled} bytes instead of ${length}`);
  return content;
}
