/** Reassembles replies that take several messages, such as the reply to KEYS on a large database. */
import type { ShardReply } from "@quipu/protocol";

/** Twice the largest outcome of a command. A larger reply comes from a faulty node. */
const replyBytesMax = 128 * 1024 * 1024;

interface Partial {
  readonly bytes: Uint8Array;
  /** Offsets of the parts that have arrived: the network may repeat them. */
  readonly offsets: Set<number>;
  missingBytes: number;
}

export class ReplyParts {
  readonly #partial = new Map<number, Partial>();

  /** Adds a part. Returns the whole reply once its last part has arrived, otherwise undefined. */
  add({ request, totalBytes, offset, data }: ShardReply): Uint8Array | undefined {
    if (data.length === totalBytes) return data;
    if (totalBytes > replyBytesMax) return undefined;
    const partial = this.#partial.get(request) ?? {
      bytes: new Uint8Array(totalBytes),
      offsets: new Set(),
      missingBytes: totalBytes,
    };
    if (partial.bytes.length !== totalBytes || partial.offsets.has(offset)) return undefined;
    this.#partial.set(request, partial);
    partial.bytes.set(data, offset);
    partial.offsets.add(offset);
    partial.missingBytes -= data.length;
    if (partial.missingBytes > 0) return undefined;
    this.#partial.delete(request);
    return partial.bytes;
  }

  /** Discards the parts of a request whose reply is no longer expected. */
  drop(request: number): void {
    this.#partial.delete(request);
  }
}
