/**
 * Allocates small byte arrays from shared blocks, without an ArrayBuffer for each. Allocating and collecting those
 * buffers took most of the time for small frames.
 */
import { ByteWriter } from "@quipu/core";

/** Holds about a thousand small frames. Not larger, because one frame that is kept keeps its whole block in memory. */
const blockBytes = 64 * 1024;

/** Larger arrays get their own buffer, which avoids a copy and half-empty blocks. */
const smallBytesMax = 4096;

/** A view that is a smaller part of its buffer than this is copied, so that it does not keep the buffer in memory. */
const viewPartMin = 1 / 4;

class Blocks {
  #block = new Uint8Array(blockBytes);
  #used = 0;

  /** Returns a copy that is not shared. */
  copyOf(bytes: Uint8Array): Uint8Array {
    if (this.#used + bytes.length > blockBytes) {
      this.#block = new Uint8Array(blockBytes);
      this.#used = 0;
    }
    const start = this.#used;
    this.#used += bytes.length;
    this.#block.set(bytes, start);
    return this.#block.subarray(start, this.#used);
  }
}

const scratch = new ByteWriter(smallBytesMax);
const written = new Blocks();
/** Separate blocks for bytes that are kept for long, so that they do not keep short-lived ones in memory. */
const kept = new Blocks();

/** A writer for up to `bytesMax` bytes. Call {@link finished} before the next writer is requested. */
export function writerFor(bytesMax: number): ByteWriter {
  if (bytesMax > smallBytesMax) return new ByteWriter(bytesMax);
  scratch.reset();
  return scratch;
}

/** Returns the written bytes, which are not shared. */
export function finished(writer: ByteWriter): Uint8Array {
  const bytes = writer.bytes();
  return writer === scratch ? written.copyOf(bytes) : bytes;
}

/** Like {@link finished}, for bytes that are kept for long. */
export function finishedToKeep(writer: ByteWriter): Uint8Array {
  const bytes = writer.bytes();
  return writer === scratch ? kept.copyOf(bytes) : bytes;
}

/** Returns `view`, or a copy if the view is small: otherwise 60 bytes could keep a chunk of 64 KiB in memory. */
export function keepable(view: Uint8Array): Uint8Array {
  if (view.length >= view.buffer.byteLength * viewPartMin) return view;
  return view.length > smallBytesMax ? view.slice() : kept.copyOf(view);
}
