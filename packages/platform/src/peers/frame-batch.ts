/**
 * Frames that are sent together. All frames that a callback sends to one node (heartbeats of all groups, entries,
 * acknowledgements) become one write, and usually one packet.
 */
import type { Socket } from "node:net";
import { invariant } from "@quipu/core";
import { linkHeaderBytes, writeLinkHeader } from "@quipu/protocol";

/** Payloads up to this size are copied next to their headers. A larger payload gets its own buffer in the write. */
const copiedBytesMax = 8 * 1024;

export class FrameBatch {
  readonly #kinds: number[] = [];
  readonly #payloads: Uint8Array[] = [];
  #copiedBytes = 0;
  #bytes = 0;
  /** True if the headers of new frames have a checksum. May change only while the batch is empty. */
  #isChecked = false;

  get isChecked(): boolean {
    return this.#isChecked;
  }

  set isChecked(isChecked: boolean) {
    invariant(this.#kinds.length === 0, `${this.#kinds.length} frames wait with other headers`);
    this.#isChecked = isChecked;
  }

  /** Size of all frames since the last write, including headers. */
  get bytes(): number {
    return this.#bytes;
  }

  add(kind: number, payload: Uint8Array): void {
    this.#kinds.push(kind);
    this.#payloads.push(payload);
    const headerBytes = linkHeaderBytes(this.#isChecked);
    this.#copiedBytes += headerBytes + (payload.length <= copiedBytesMax ? payload.length : 0);
    this.#bytes += headerBytes + payload.length;
  }

  /** Writes all frames at once. The socket owns their payloads from then on. */
  writeTo(socket: Socket): void {
    const count = this.#kinds.length;
    if (count === 0) return;
    const headerBytes = linkHeaderBytes(this.#isChecked);
    const copied = Buffer.allocUnsafe(this.#copiedBytes);
    // A corked socket sends several buffers in one system call.
    if (this.#bytes > this.#copiedBytes) socket.cork();
    let start = 0;
    let end = 0;
    for (let index = 0; index < count; index++) {
      const payload = this.#payloads[index] as Uint8Array;
      writeLinkHeader(copied, end, payload.length, this.#kinds[index] as number, this.#isChecked);
      end += headerBytes;
      if (payload.length <= copiedBytesMax) {
        copied.set(payload, end);
        end += payload.length;
      } else {
        socket.write(copied.subarray(start, end));
        socket.write(payload);
        start = end;
      }
    }
    if (start < end) socket.write(start === 0 ? copied : copied.subarray(start, end));
    if (this.#bytes > this.#copiedBytes) socket.uncork();
    this.clear();
  }

  clear(): void {
    this.#kinds.length = 0;
    this.#payloads.length = 0;
    this.#copiedBytes = 0;
    this.#bytes = 0;
  }
}
