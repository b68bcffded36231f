/**
 * Refuses a connection without holding its descriptor for long: refusals come by the hundreds, exactly when descriptors
 * are scarce.
 */
import type { ClientStream } from "./client-stream.ts";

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
