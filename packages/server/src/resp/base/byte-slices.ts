/** Slices of a chunk read from a socket: views for use while the chunk exists, and copies for longer. */

/** Returns a plain view. Buffer's own `subarray` creates a Buffer, which takes several times as long. */
export function viewOf(bytes: Uint8Array, start: number, end: number): Uint8Array {
  return new Uint8Array(bytes.buffer, bytes.byteOffset + start, end - start);
}

export function copyOf(bytes: Uint8Array, start: number, end: number): Uint8Array {
  const copy = new Uint8Array(end - start);
  copy.set(viewOf(bytes, start, end));
  return copy;
}
