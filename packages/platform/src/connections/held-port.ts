/**
 * Holds the HTTP port until the HTTP server is loaded, which is the slowest part of a node's start. Clients that
 * connect meanwhile wait.
 */
import { once } from "node:events";
import type { Server } from "node:http";
import { type AddressInfo, createServer, type Server as NetServer, type Socket } from "node:net";
import { listenOn } from "../process/listen-failure.ts";

/** A node opens this port first, so this is what a second one on the same machine is told. */
const portFlags = "--http-port, or all ports at once with --resp-port";

/** The number of connections that may wait: enough for probes and early clients. Any more are closed. */
const waitingMax = 1_024;

export class HeldPort {
  readonly bind: string;
  readonly port: number;
  readonly #listener: NetServer;
  /** The open connections that were accepted before the handover. */
  readonly #waiting: Set<Socket>;
  #isHeld = true;

  private constructor(bind: string, listener: NetServer, waiting: Set<Socket>) {
    this.bind = bind;
    this.port = (listener.address() as AddressInfo).port;
    this.#listener = listener;
    this.#waiting = waiting;
  }

  /** Listens on `port`, or on a free one if it is 0. Rejects with PORT_IN_USE or INVALID_CONFIGURATION. */
  static async open(bind: string, port: number): Promise<HeldPort> {
    const waiting = new Set<Socket>();
    // Pause the sockets, so that no byte is read before the server exists.
    const listener = createServer({ pauseOnConnect: true, noDelay: true }, (socket) => {
      waiting.add(socket);
      socket.on("error", () => undefined).on("close", () => waiting.delete(socket));
    });
    listener.maxConnections = waitingMax;
    await listenOn(listener, portFlags, bind, port);
    // A connection that cannot be accepted must not end the process.
    listener.on("error", () => undefined);
    return new HeldPort(bind, listener, waiting);
  }

  /**
   * Hands the port and the waiting connections over to `server`. The listening socket stays open, because closing it would
   * reset the connections that this process has not accepted yet.
   */
  async handOver(server: Server): Promise<void> {
    this.#isHeld = false;
    await once(server.listen(this.#listener), "listening");
    for (const socket of this.#waiting) {
      server.emit("connection", socket);
      socket.resume();
    }
  }

  /** Resolves when the connections that were handed over have closed. The server's own `close` does not count them. */
  async drained(): Promise<void> {
    await Promise.all([...this.#waiting].map((socket) => new Promise((resolve) => socket.once("close", resolve))));
  }

  /** Closes the port, unless it was handed over. */
  close(): Promise<void> {
    if (!this.#isHeld) return Promise.resolve();
    this.#isHeld = false;
    for (const socket of this.#waiting) socket.destroy();
    return new Promise((resolve) => this.#listener.close(() => resolve()));
  }
}
