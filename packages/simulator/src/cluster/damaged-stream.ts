/**
 * One direction of a connection between two nodes, as a stream of bytes. It uses the frame headers and the parser of
 * the real peer transport. A flipped bit may damage a frame, or the length that says where the next one begins.
 */
import { LinkFrameParser, linkHeaderBytes, linkKind, writeLinkHeader } from "@quipu/protocol";

export class DamagedStream {
  readonly #isChecked: boolean;
  readonly #parser = new LinkFrameParser();

  constructor(isChecked: boolean) {
    this.#isChecked = isChecked;
    this.#parser.isOpen = true;
    this.#parser.isChecked = isChecked;
  }

  /** Returns the bytes that are sent for a frame: a header and the frame. */
  static encode(frame: Uint8Array, isChecked: boolean): Uint8Array {
    const headerBytes = linkHeaderBytes(isChecked);
    const bytes = new Uint8Array(headerBytes + frame.length);
    writeLinkHeader(bytes, 0, frame.length, linkKind.datagram, isChecked);
    bytes.set(frame, headerBytes);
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

  /** Returns an empty stream with the same settings, for a new connection. */
  renewed(): DamagedStream {
    return new DamagedStream(this.#isChecked);
  }
}
