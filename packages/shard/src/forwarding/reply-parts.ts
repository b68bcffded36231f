/** Puts replies together that take several messages, such as that to KEYS on a large database. */
import type { ShardReply } from "@quipu/protocol";

/** Twice the largest outcome of a command: a reply above it comes from a faulty host. */
const replyBytesMax = 128 * 1024 * 1024;

interface Partial {
  readonly bytes: Uint8Array;
  /** Offsets of the parts that have arrived: the network may repeat them. */
  readonly offsets: Set<number>;
  missingBytes: number;
}

export class ReplyParts {
  readonly #partial = new Map<number, Partial>();

  /** The whole reply, once its last part has arrived. */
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

  /** Nothing more is expected for this request. */
  drop(request: number): void {
    this.#partial.delete(request);
  }
}
