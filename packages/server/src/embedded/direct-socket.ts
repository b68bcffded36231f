/** The socket between an embedded node and its client. */
import { Duplex } from "node:stream";
import type { ClientSocket, SocketEvents } from "quipudb-client/internal";

/**
 * The node's side. It bypasses the buffers of a stream, because they wait for `process.nextTick`, which fake timers may
 * have stopped. It needs no backpressure: the SDK limits how much it sends before it has read the replies.
 */
export class DirectSocket extends Duplex {
  readonly #events: SocketEvents;
  readonly #unread: Buffer[] = [];
  #isPaused = true;

  /** The SDK's side. */
  readonly client: ClientSocket = {
    write: (bytes) => {
      // Copy the bytes, because the SDK may reuse its buffer at once.
      this.#unread.push(Buffer.from(bytes));
      this.#deliverSoon();
    },
    destroy: () => void this.destroy(),
  };

  constructor(events: SocketEvents) {
    super();
    this.#events = events;
  }

  override write(bytes: Uint8Array | string, written?: unknown): boolean {
    if (!this.destroyed) this.#events.received(typeof bytes === "string" ? Buffer.from(bytes) : bytes);
    if (typeof written === "function") void Promise.resolve().then(written as () => void);
    return true;
  }

  override pause(): this {
    this.#isPaused = true;
    return this;
  }

  override resume(): this {
    this.#isPaused = false;
    this.#deliverSoon();
    return this;
  }

  override destroy(): this {
    if (this.destroyed) return this;
    this.destroyed = true;
    void Promise.resolve().then(() => {
      this.emit("close");
      this.#events.closed(undefined);
    });
    return this;
  }

  destroySoon(): void {
    this.destroy();
  }

  #deliverSoon(): void {
    void Promise.resolve().then(() => {
      while (!this.#isPaused && !this.destroyed && this.#unread.length > 0) this.emit("data", this.#unread.shift());
    });
  }
}
