/** A listener for clients, with TLS if there are certificates for it. */
import { X509Certificate } from "node:crypto";
import { createServer, type Server, type ServerOpts, type Socket } from "node:net";
import {
  createServer as createTlsServer,
  type DetailedPeerCertificate,
  type Server as TlsServer,
  type TlsOptions,
  TLSSocket,
} from "node:tls";
import type { CertificateFiles } from "./certificate-files.ts";
import { authorityOf, certificatesIn } from "./pem.ts";

/** The TLS settings of a listener for clients. */
export interface ClientTls {
  readonly files: CertificateFiles;
  /** True if clients need a certificate from an authority in `ca.crt`. */
  readonly requiresClientCertificate: boolean;
  /** Default: {@link handshakeTimeoutMsDefault}. */
  readonly handshakeTimeoutMs?: number;
}

/** The warning for a server that listens on a network without TLS. */
export const clientsWithoutTls =
  "clients connect without TLS, so others on the network can read tokens and counters (see --tls)";

/** A client that has not finished its TLS handshake within this time is disconnected. */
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
 * Creates the listener. `admit` is called with each new TCP socket, and returns false if it has refused the connection.
 * `onClient` is called when the TLS handshake, if any, is done. `plainText` is the answer to a client that does not
 * begin with TLS.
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
 * Replaces the way `server` accepts connections: calls `admit`, handles clients without TLS, and applies renewed
 * certificates.
 */
export function guardTlsServer(
  server: TlsServer,
  tls: ClientTls,
  plainText: string,
  admit: (socket: Socket) => boolean,
): void {
  server.once(
    "close",
    tls.files.onRenewal(() => server.setSecureContext(tlsOptions(tls))),
  );
  if (tls.requiresClientCertificate) closeDistrusted(server, tls);
  // Do not log: it is common that a client disconnects during the handshake, or speaks another protocol.
  server.on("tlsClientError", (_error, socket) => socket.destroy());
  const { handshakeTimeoutMs = handshakeTimeoutMsDefault } = tls;
  detectTls(server, handshakeTimeoutMs, admit, (socket) => {
    if (tls.files.isOptional) return void server.emit("secureConnection", socket);
    socket.end(plainText);
    // Further bytes from the client are read and dropped: unread bytes would reset the connection, and the answer would
    // be lost.
    socket.setTimeout(handshakeTimeoutMs, () => void socket.destroy());
  });
}

/** When an authority is removed from `ca.crt`, closes the connections of the clients that have its certificates. */
function closeDistrusted(
  server: TlsServer,
  { files, handshakeTimeoutMs = handshakeTimeoutMsDefault }: ClientTls,
): void {
  const open = new Set<TLSSocket>();
  let authorities = certificatesIn(files.ca);
  /** Handshakes that end before this time may have begun with the removed authority. */
  let doubtedUntilMs = -Infinity;
  const check = (socket: TLSSocket): void => {
    if (!socket.destroyed && authorityOf(chainOf(socket), authorities) === undefined) socket.destroy();
  };
  server.on("secureConnection", (socket) => {
    if (!(socket instanceof TLSSocket)) return;
    open.add(socket);
    socket.once("close", () => open.delete(socket));
    if (performance.now() < doubtedUntilMs) check(socket);
  });
  const onRenewal = (): void => {
    const before = authorities;
    authorities = certificatesIn(files.ca);
    if (before.every(({ raw }) => authorities.some((each) => each.raw.equals(raw)))) return;
    doubtedUntilMs = performance.now() + 2 * handshakeTimeoutMs;
    for (const socket of open) check(socket);
  };
  server.once("close", files.onRenewal(onRenewal));
}

/** More certificates than any real chain has. A root is its own issuer, so the list of Node.js has no end. */
const chainLengthMax = 8;

function chainOf(socket: TLSSocket): readonly X509Certificate[] {
  const chain: X509Certificate[] = [];
  let next: Partial<DetailedPeerCertificate> | undefined = socket.getPeerCertificate(true);
  for (; next?.raw !== undefined && chain.length < chainLengthMax; next = next.issuerCertificate)
    chain.push(new X509Certificate(next.raw));
  return chain;
}

/**
 * Separates TLS from plain-text connections by their first byte. Calls `onPlainText` for those that do not begin with a
 * TLS handshake.
 */
export function detectTls(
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
        // Resume in the next tick, when the new listeners are attached.
        process.nextTick(() => socket.resume());
        return;
      }
      for (const begin of beginHandshake) begin.call(server, socket);
    });
  });
}
