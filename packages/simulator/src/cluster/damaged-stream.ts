/**
 * One direction of a connection between two nodes, as a stream of bytes. It uses the frame headers and the parser of
 * the real peer transport. A flipped bit may damage a frame, or the length that says where the next one begins.
 */
import { LinkFrameParser, linkHeaderBytes, linkKind, writeLinkHeader } from "@quipu/protocol";

export class DamagedStream {
  readonly #parser = new LinkFrameParser();

  constructor() {
    this.#parser.isOpen = true;
  }

  /** Returns the bytes that are sent for a frame: a header and the frame. */
  static encode(frame: Uint8Array): Uint8Array {
    const bytes = new Uint8Array(linkHeaderBytes + frame.length);
    writeLinkHeader(bytes, 0, frame.length, linkKind.datagram);
    bytes.set(frame, linkHeaderBytes);
    return bytes;
  }

  /** Returns the frames that end within `chunk`, or undefined if the stream is corrupt and the connection must end. */
  receive(chunk: Uint8Array): readonly Uint8Array[] | undefined {
    const frames: Uint8Array[] = [];
    this.#parser.push(chunk);
    while (this.#parser.next()) {
      if (this.#parser.kind !== linkKind.datagram) return undefined;
      // Copy the frame, because the node may keep it.
      frames.push(this.#parser.payload.slice());
    }
    return this.#parser.fault === undefined ? frames : undefined;
  }
}
