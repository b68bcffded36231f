/** A listener for clients, with TLS if there are certificates for it. */
import { createServer, type Server, type ServerOpts, type Socket } from "node:net";
import { createServer as createTlsServer, type Server as TlsServer, type TlsOptions } from "node:tls";
import type { CertificateFiles } from "./certificate-files.ts";

/** What clients of this server have to show. */
export interface ClientTls {
  readonly files: CertificateFiles;
  /** Clients need a certificate from an authority in `ca.crt`. */
  readonly requiresClientCertificate: boolean;
  /** Default: {@link handshakeTimeoutMsDefault}. */
  readonly handshakeTimeoutMs?: number;
}

/** A warning, if the server listens on a network. */
export const clientsWithoutTls =
  "clients connect without TLS: others on the network can read tokens and counters (--tls)";

/** A client that has not finished its handshake by then is disconnected. */
const handshakeTimeoutMsDefault = 10_000;

/** The first byte of every TLS connection: a record of type handshake (RFC 8446 §5.1). */
const handshakeRecord = 0x16;

export function tlsOptions({ files, requiresClientCertificate, handshakeTimeoutMs }: ClientTls): TlsOptions {
  const { certificate: cert, key, ca } = files;
  return {
    ...{ cert, key, ...(ca === undefined ? {} : { ca }) },
    requestCert: requiresClientCertificate,
    rejectUnauthorized: requiresClientCertificate,
    handshakeTimeout: handshakeTimeoutMs ?? handshakeTimeoutMsDefault,
    minVersion: "TLSv1.2",
  };
}

/**
 * `onClient` gets a connection when its handshake is done. `admit` gets it before, with the TCP socket; false means that it has refused
 * the connection. `plainText`: the answer to a client that does not begin with TLS.
 */
export function createClientListener(
  options: ServerOpts,
  tls: ClientTls | undefined,
  plainText: string,
  admit: (socket: Socket) => boolean,
  onClient: (socket: Socket) => void,
): Server {
  if (tls === undefined) {
    return createServer(options, (socket) => {
      if (admit(socket)) onClient(socket);
    });
  }
  const server = createTlsServer({ ...options, ...tlsOptions(tls) }, onClient);
  guardTlsServer(server, tls, plainText, admit);
  return server;
}

/**
 * Takes over how `server` accepts connections: admits them, handles those without TLS, and follows renewed certificates.
 */
export function guardTlsServer(
  server: TlsServer,
  tls: ClientTls,
  plainText: string,
  admit: (socket: Socket) => boolean,
): void {
  tls.files.onRenewal(() => server.setSecureContext(tlsOptions(tls)));
  // The connection may be gone before its handshake fails, and clients that try something else are no news.
  server.on("tlsClientError", (_error, socket) => socket.destroy());
  const { handshakeTimeoutMs = handshakeTimeoutMsDefault } = tls;
  tellApart(server, handshakeTimeoutMs, admit, (socket) => {
    if (tls.files.isOptional) return void server.emit("secureConnection", socket);
    socket.end(plainText);
    // What the client still sends is read and dropped: unread bytes would reset the connection, and the answer with it.
    socket.setTimeout(handshakeTimeoutMs, () => void socket.destroy());
  });
}

/** Looks at the first byte of each connection. `onPlainText` gets those that do not begin with a TLS handshake. */
export function tellApart(
  server: TlsServer,
  timeoutMs: number,
  admit: (socket: Socket) => boolean,
  onPlainText: (socket: Socket) => void,
): void {
  const beginHandshake = server.listeners("connection") as ((this: TlsServer, socket: Socket) => void)[];
  server.removeAllListeners("connection");
  server.on("connection", (socket: Socket) => {
    if (!admit(socket)) return;
    const giveUp = (): void => void socket.destroy();
    socket.setTimeout(timeoutMs, giveUp);
    socket.on("error", giveUp);
    socket.once("data", (first: Buffer) => {
      socket.setTimeout(0);
      socket.off("timeout", giveUp);
      socket.pause();
      socket.unshift(first);
      if (first[0] !== handshakeRecord) {
        onPlainText(socket);
        // The new listeners are there by then.
        process.nextTick(() => socket.resume());
        return;
      }
      for (const begin of beginHandshake) begin.call(server, socket);
    });
  });
}
