/** Interfaces for everything impure that the client uses, so that tests can control it. */
import type { Clock, Random } from "@quipu/core";
import type { Endpoint } from "./endpoints.ts";
import type { LeaseFailpoint } from "./leases/lessee.ts";

/** Events of a socket. `closed` is called exactly once, last, even if the connection was never established. */
export interface SocketEvents {
  opened(): void;
  /** The bytes are only valid during the call. */
  received(bytes: Uint8Array): void;
  closed(cause: Error | undefined): void;
}

export interface ClientSocket {
  /** Queues bytes; the client limits how much is outstanding. Ignored after the socket is closed. */
  write(bytes: Uint8Array): void;
  /** Closes at once; queued bytes may be lost. `closed` follows. */
  destroy(): void;
}

export type ConnectSocket = (endpoint: Endpoint, events: SocketEvents) => ClientSocket;

/** TLS settings for addresses with `quipus://`. Certificates and keys are PEM texts. */
export interface TlsSettings {
  /** Concatenated CA certificates to trust, replacing Node.js's defaults and `NODE_EXTRA_CA_CERTS`. */
  readonly ca?: string;
  /** The client's own certificate and its key, if the server requires one. */
  readonly certificate?: string;
  readonly key?: string;
  /** The name in the server's certificate, if it is not the host in the address. */
  readonly serverName?: string;
}

export interface ClientPorts {
  readonly connectSocket: ConnectSocket;
  readonly clock: Clock;
  /** Used for jitter and by the balancer. */
  readonly random: Random;
  /** Returns a UUID for a hold, or for its settlement. Default: a random one. */
  readonly uniqueId?: () => string;
  /** A deliberate bug, which only the simulator switches on. */
  readonly failpoint?: LeaseFailpoint | undefined;
}
