/** The server's end of a connection: a TCP socket, or a stream from within the process. */
import type { EventEmitter } from "node:events";
import type { Socket } from "node:net";
import type { Duplex } from "node:stream";

export type ClientStream = Duplex &
  Pick<Socket, "destroySoon"> &
  Partial<Pick<Socket, "remoteAddress" | "remotePort" | "localAddress" | "localPort">>;

/**
 * Calls `left` when the client has closed the connection, or its side of it. Returns a function that removes the
 * listener.
 */
export function onLeave(stream: EventEmitter, left: () => void): () => void {
  stream.once("end", left).once("close", left);
  return () => void stream.off("end", left).off("close", left);
}

// Refuses a connection without holding its descriptor for long: refusals come by the hundreds, exactly when descriptors
// are scarce.

/**
 * The number of refused connections that may close gracefully at a time, so that a client that has already sent
 * something learns the reason.
 */
const lingeringMax = 32;
const lingerMs = 1_000;
let lingering = 0;

export function refuseConnection(socket: ClientStream, words: string): void {
  socket.on("error", () => {});
  socket.write(words);
  if (lingering >= lingeringMax) {
    // The operating system still sends the text. It is lost only if the client's bytes are in transit.
    socket.destroy();
    return;
  }
  lingering += 1;
  const timer = setTimeout(() => socket.destroy(), lingerMs);
  socket.once("close", () => {
    clearTimeout(timer);
    lingering -= 1;
  });
  // Read and drop further input: closing a socket with unread bytes resets the connection.
  socket.resume();
  socket.end();
}
