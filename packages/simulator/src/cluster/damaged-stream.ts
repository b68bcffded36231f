/**
 * One direction of a connection between two nodes, as the bytes that it is: frames with the headers of the peer transport,
 * parsed by its parser. A changed bit may damage a frame, or the place where the next one begins.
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

  /** What is sent for a frame. */
  static encode(frame: Uint8Array, isChecked: boolean): Uint8Array {
    const headerBytes = linkHeaderBytes(isChecked);
    const bytes = new Uint8Array(headerBytes + frame.length);
    writeLinkHeader(bytes, 0, frame.length, linkKind.datagram, isChecked);
    bytes.set(frame, headerBytes);
    return bytes;
  }

  /** The frames that end within `chunk`; undefined: the stream is none any more, and the connection ends. */
  receive(chunk: Uint8Array): readonly Uint8Array[] | undefined {
    const frames: Uint8Array[] = [];
    this.#parser.push(chunk);
    while (this.#parser.next()) {
      if (this.#parser.kind !== linkKind.datagram) return undefined;
      // A frame of its own: the node may keep it.
      frames.push(this.#parser.payload.slice());
    }
    return this.#parser.fault === undefined ? frames : undefined;
  }

  /** As it was before the first byte. */
  renewed(): DamagedStream {
    return new DamagedStream(this.#isChecked);
  }
}
