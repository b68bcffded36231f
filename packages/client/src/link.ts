/** Keeps a connection to one endpoint: connects, and reconnects with backoff after a loss, until it is closed. */
import { QuipuError } from "@quipu/core";
import { Backoff } from "./backoff.ts";
import { Connection, type ConnectionEvents, helloOf } from "./connection.ts";
import type { Address, Endpoint } from "./endpoints.ts";
import type { ResolvedOptions } from "./options.ts";

export interface LinkEvents {
  ready(link: Link): void;
  /** Called when the ready connection was lost, or an attempt to connect failed. Another attempt follows. */
  lost(link: Link, cause: QuipuError): void;
}

export class Link {
  readonly endpoint: Endpoint;
  /** The index of this link in the balancer. */
  readonly index: number;
  /** True if a reply is overdue on the current connection. Other links are preferred until something arrives. */
  suspect = false;
  /** The name of the node behind the current connection, as it says itself; empty while unknown. */
  node = "";
  /** The reason why there is no connection at the moment. */
  lastLoss: QuipuError | undefined = undefined;
  /** True if the last attempt to connect to the endpoint succeeded. */
  isReachable = false;
  readonly #address: Address;
  readonly #options: ResolvedOptions;
  readonly #events: LinkEvents;
  readonly #backoff: Backoff;
  /** The current connection, during or after the handshake. */
  #connection: Connection | undefined = undefined;
  /** The current connection once it is ready, until it is lost or given up. */
  #ready: Connection | undefined = undefined;
  #cancelTimer: () => void = () => undefined;
  #closed = false;
  readonly #whenClosed: (() => void)[] = [];

  constructor(endpoint: Endpoint, index: number, address: Address, options: ResolvedOptions, events: LinkEvents) {
    this.endpoint = endpoint;
    this.index = index;
    this.#address = address;
    this.#options = options;
    this.#events = events;
    this.#backoff = new Backoff(options);
  }

  /** The connection to send on, if one is ready. */
  get connection(): Connection | undefined {
    return this.#ready;
  }

  /**
   * Opens a connection to the endpoint. An endpoint that was reachable gets no more time than for a reply, so that the
   * client soon tries another. The attempt after a failure is patient, because DNS or the server may just be slow.
   */
  connect(events: ConnectionEvents): Connection {
    const { ports, silenceTimeoutMs } = this.#options;
    const connectTimeoutMs = Math.min(this.#options.connectTimeoutMs, this.isReachable ? silenceTimeoutMs : Infinity);
    const limits = { connectTimeoutMs, silenceTimeoutMs };
    let wasReady = false;
    return new Connection(this.endpoint, helloOf(this.endpoint, this.#address, silenceTimeoutMs), ports, limits, {
      ready: () => {
        this.isReachable = wasReady = true;
        events.ready();
      },
      lost: (cause) => {
        if (!wasReady) this.isReachable = false;
        events.lost(cause);
      },
    });
  }

  start(): void {
    const connection = this.connect({
      ready: () => {
        this.#ready = connection;
        this.suspect = false;
        this.node = "";
        this.lastLoss = undefined;
        this.#events.ready(this);
      },
      lost: (cause) => {
        this.#connection = undefined;
        this.#ready = undefined;
        this.lastLoss = cause;
        if (this.#closed) return this.#finish();
        this.#events.lost(this, cause);
        if (this.#closed) return this.#finish();
        this.#cancelTimer = this.#options.ports.clock.setTimer(this.#backoff.nextMs(), () => this.start());
      },
    });
    this.#connection = connection;
  }

  /** Resets the backoff, because the server has processed a request. A successful handshake alone does not reset it. */
  succeeded(): void {
    this.#backoff.reset();
  }

  /** Closes a connection that has returned invalid data. `lost` follows. */
  giveUp(reason: string): void {
    this.#ready = undefined;
    this.#connection?.destroy(new QuipuError("CONNECTION_LOST", reason));
  }

  /** Calls `done` once all sockets are closed. */
  close(done: () => void): void {
    this.#whenClosed.push(done);
    this.#closed = true;
    this.#cancelTimer();
    if (this.#connection === undefined) this.#finish();
    else this.#connection.destroy(new QuipuError("CONNECTION_LOST", "the client was closed"));
  }

  #finish(): void {
    for (const done of this.#whenClosed.splice(0)) done();
  }
}
