/**
 * Passes small byte arrays to a native addon.
 *
 * V8 stores arrays of up to 64 bytes inside its heap. To pass such an array to native code, V8 must first allocate
 * external memory for it, which costs more than the whole call and makes major garbage collections frequent. This class
 * copies the bytes into one external scratch buffer instead. With it, adding an entry to a LevelDB batch takes 0.3 µs
 * instead of 0.9 µs (300,000 entries of 38 bytes).
 */

/** Longer arrays are outside V8's heap anyway. */
const scratchBytes = 256;

export class Scratch {
  readonly #bytes: Uint8Array = new Uint8Array(scratchBytes);
  /** Views by length, because creating one costs as much as the copy. */
  readonly #views: Uint8Array[];

  constructor() {
    this.#views = Array.from({ length: scratchBytes + 1 }, (_, length) => this.#bytes.subarray(0, length));
  }

  /** Returns a view with the same bytes, valid until the next call. The addon must have copied them by then. */
  hold(bytes: Uint8Array): Uint8Array {
    const view = this.#views[bytes.length];
    if (view === undefined) return bytes;
    this.#bytes.set(bytes);
    return view;
  }
}
