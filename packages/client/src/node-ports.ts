/** The real system: TCP and TLS sockets, and the timers and randomness of Node.js. */
import { randomInt } from "node:crypto";
import { createConnection, isIP, type Socket } from "node:net";
import { performance } from "node:perf_hooks";
import { setImmediate } from "node:timers";
import { connect as connectTls } from "node:tls";
import { type Clock, SeededRandom } from "@quipu/core";
import type { ClientPorts, ClientSocket, ConnectSocket, SocketEvents, TlsSettings } from "./ports.ts";
import { setTimer } from "./timer.ts";

const seedLimit = 2 ** 32;

// Without noDelay a small batch would wait for the acknowledgement of the previous one (Nagle's algorithm, 40 ms).
const socketOptions = { noDelay: true, keepAlive: true };

const connectTcp: ConnectSocket = ({ host, port }, events) => {
  const socket = createConnection({ host, port, ...socketOptions });
  socket.on("connect", () => events.opened());
  return attach(socket, events);
};

/** Connects with TLS. A socket counts as opened once the server has shown a valid certificate for the host. */
function connectWith(tls: TlsSettings): ConnectSocket {
  return ({ host, port }, events) => {
    // An IP address must not be sent as a server name (RFC 6066 §3). The certificate is still checked against it.
    const name = tls.serverName ?? host;
    const socket = connectTls({
      ...{ host, port, ...socketOptions },
      ...(isIP(name) === 0 ? { servername: name } : {}),
      ...{ ca: tls.ca, cert: tls.certificate, key: tls.key },
    });
    socket.on("secureConnect", () => events.opened());
    return attach(socket, events);
  };
}

function attach(socket: Socket, events: SocketEvents): ClientSocket {
  let cause: Error | undefined;
  socket.on("data", (bytes: Buffer) => events.received(bytes));
  socket.on("error", (error) => {
    cause = error;
  });
  socket.on("end", () => socket.destroy());
  socket.on("close", () => events.closed(cause));
  return {
    write: (bytes) => {
      if (!socket.destroyed) socket.write(bytes);
    },
    destroy: () => {
      socket.destroy();
    },
  };
}

const nodeClock: Clock = {
  monotonicMs: () => performance.now(),
  wallMs: () => Date.now(),
  setTimer,
  // Runs after the poll phase, when all received replies are processed and callers have made their next calls.
  endOfTurn: (callback) => {
    setImmediate(callback);
  },
};

/** Returns the ports of Node.js. Connects with plain TCP if `tls` is undefined. */
export function nodePorts(tls: TlsSettings | undefined): ClientPorts {
  return {
    connectSocket: tls === undefined ? connectTcp : connectWith(tls),
    clock: nodeClock,
    random: new SeededRandom(randomInt(seedLimit)),
  };
}
