/**
 * Creates connections between nodes, with or without TLS. With TLS, both sides present a certificate that the cluster's
 * CA signed.
 */
import net, { type Server, type Socket } from "node:net";
import tls, { TLSSocket } from "node:tls";
import type { PeerAddress } from "@quipu/core";
import { detectTls } from "../tls/tls-listener.ts";

/** PEM texts. They are read for each connection, because they can be renewed. */
export interface PeerTlsSettings {
  readonly key: string | undefined;
  readonly certificate: string | undefined;
  /** Both sides accept only certificates of these authorities. */
  readonly ca: string | undefined;
  /** Calls `listener` when the texts have changed. Returns a function that removes the listener. */
  onRenewal?(listener: () => void): () => void;
  /** True if other nodes may also connect without TLS. Set while a running cluster is being switched to TLS. */
  readonly isOptional?: boolean;
}

const minVersion = "TLSv1.3";
const bindingLabel = "EXPORTER-quipu-peer-link";
const bindingBytes = 32;
/** A record with the fatal alert unexpected_message (RFC 8446 §6). */
const unexpectedMessageAlert = Uint8Array.of(0x15, 0x03, 0x03, 0, 2, 2, 10);
const nothing = new Uint8Array(0);

export interface HubHandlers {
  onSocket(socket: Socket): void;
  /** A TLS handshake failed. */
  onTlsFailure(error: Error, socket: Socket): void;
}

export function createPeerServer(
  settings: PeerTlsSettings | undefined,
  handshakeTimeout: number,
  handlers: HubHandlers,
): Server {
  if (settings === undefined) return net.createServer((socket) => handlers.onSocket(socket));
  const current = (): tls.TlsOptions => {
    const { key, certificate: cert, ca } = settings;
    return { key, cert, ca, minVersion };
  };
  const options = { ...current(), handshakeTimeout, requestCert: true, rejectUnauthorized: true };
  const server = tls.createServer(options, (socket) => handlers.onSocket(socket));
  const stopRenewals = settings.onRenewal?.(() => server.setSecureContext(current()));
  server.once("close", () => stopRenewals?.());
  server.on("tlsClientError", (error, socket) => handlers.onTlsFailure(error, socket));
  const onPlainText = (socket: Socket): void => {
    if (settings.isOptional === true) return handlers.onSocket(socket);
    // The alert tells the other node that it must use TLS.
    socket.end(unexpectedMessageAlert, () => {
      handlers.onTlsFailure(new Error(onlyThisUsesTls), socket);
      socket.destroy();
    });
  };
  const admit = (): boolean => true;
  detectTls(server, handshakeTimeout, admit, onPlainText);
  return server;
}

/** Connects to another node. Calls `onReady` when the connection can send. */
export function dialPeer(address: PeerAddress, settings: PeerTlsSettings | undefined, onReady: () => void): Socket {
  const { host, port } = address;
  if (settings === undefined) return net.connect({ host, port }, onReady);
  const { key, certificate: cert, ca } = settings;
  // Host names are not checked: the proof in the handshake, which is bound to this connection, identifies the node.
  return tls.connect({ host, port, key, cert, ca, minVersion, checkServerIdentity: () => undefined }, onReady);
}

/**
 * Returns true if `bytes` look like the start of a TLS connection: a record with a handshake or an alert (RFC 8446
 * §5.1).
 */
export function beginsTls(bytes: Uint8Array): boolean {
  return (bytes[0] === 0x16 || bytes[0] === 0x15) && bytes[1] === 0x03;
}

export const onlyOtherUsesTls = "the other node uses TLS, but this one does not: set --tls on both or neither";
const onlyThisUsesTls = "this node uses TLS, but the other one does not: set --tls on both or neither";

/** Returns a readable reason for a failed connection. */
export function describeFailure(error: Error): string {
  const { code } = error as NodeJS.ErrnoException;
  return code === "ERR_SSL_WRONG_VERSION_NUMBER" ? onlyThisUsesTls : error.message;
}

/** A value that only the two ends of this TLS connection know. */
export function bindingOf(socket: Socket): Uint8Array {
  if (!(socket instanceof TLSSocket)) return nothing;
  return socket.exportKeyingMaterial(bindingBytes, bindingLabel, Buffer.alloc(0));
}
