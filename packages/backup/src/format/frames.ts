/**
 * The framing in which a node sends its state and log for a backup: frames of `u32 length | bytes`, ended by a frame of
 * length 0. If that last frame is missing, the connection broke.
 */
import { QuipuError } from "@quipu/core";

const lengthBytes = 4;
/** The size limit of a frame. A chunk has at least one item, and the largest item is a record of 64 MiB. */
const frameBytesMax = 128 * 1024 * 1024;

export async function* framesOf(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array, void> {
  for await (const chunk of chunks) {
    yield lengthOf(chunk.length);
    yield chunk;
  }
  yield lengthOf(0);
}

function lengthOf(length: number): Uint8Array {
  const head = Buffer.alloc(lengthBytes);
  head.writeUInt32LE(length);
  return head;
}

/** Yields the content of each frame. Rejects with CONNECTION_LOST if the end frame is missing. */
export async function* readFrames(pieces: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array, void> {
  let held: Uint8Array[] = [];
  let heldBytes = 0;
  let wanted = lengthBytes;
  let isHead = true;
  for await (const piece of pieces) {
    held.push(piece);
    heldBytes += piece.length;
    while (heldBytes >= wanted) {
      const joined = Buffer.concat(held);
      const frame = joined.subarray(0, wanted);
      held = [joined.subarray(wanted)];
      heldBytes -= wanted;
      isHead = !isHead;
      if (isHead) {
        yield frame;
        wanted = lengthBytes;
        continue;
      }
      wanted = frame.readUInt32LE();
      if (wanted === 0) return;
      if (wanted > frameBytesMax) throw broken(`a frame of ${wanted} bytes`);
    }
  }
  throw broken("the connection closed");
}

function broken(what: string): QuipuError {
  return new QuipuError("CONNECTION_LOST", `the node stopped sending its data: ${what}; start the backup again`);
}
