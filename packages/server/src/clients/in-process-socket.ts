/** Connects the SDK with a node in the same process. Bytes pass directly between them, without a TCP port. */
import { Duplex } from "node:stream";
import type { ClientSocket, SocketEvents } from "quipudb-client/internal";

/** The node's side. It offers the functions of a TCP socket that a RESP connection needs. */
export class InProcessSocket extends Duplex {
  readonly #events: SocketEvents;

  constructor(events: SocketEvents) {
    super({ allowHalfOpen: true });
    this.#events = events;
  }

  /** The SDK's side. */
  get client(): ClientSocket {
    return {
      // Copy the bytes, because the SDK may reuse its buffer at once.
      write: (bytes) => void (this.destroyed || this.push(bytes.slice())),
      destroy: () => void this.destroy(),
    };
  }

  /** Like a TCP socket: closes after everything is written. */
  destroySoon(): void {
    this.end(() => this.destroy());
  }

  override _read(): void {
    // Nothing to do: the SDK limits how much it sends before it has read the replies.
  }

  override _write(bytes: Uint8Array, _encoding: string, done: () => void): void {
    this.#events.received(bytes);
    done();
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    this.#events.closed(error ?? undefined);
    done(error);
  }
}
