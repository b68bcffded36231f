/** Opens a socket to a server, with or without TLS. */
import { connect, isIP, type Socket } from "node:net";
import { connect as connectWithTls, type SecureContextOptions } from "node:tls";

export interface Endpoint {
  readonly host: string;
  readonly port: number;
  /** Returns the servers' certificate authority, and this client's certificate and key. */
  readonly tls?: (() => Pick<SecureContextOptions, "ca" | "cert" | "key">) | undefined;
}

/** With TLS, `onOpen` is called only after the server's certificate was verified. */
export function openSocket({ host, port, tls }: Endpoint, onOpen: () => void): Socket {
  if (tls === undefined) return connect({ host, port, noDelay: true }, onOpen);
  const name = isIP(host) === 0 ? { servername: host } : {};
  return connectWithTls({ host, port, ...name, ...tls() }, onOpen).setNoDelay();
}
