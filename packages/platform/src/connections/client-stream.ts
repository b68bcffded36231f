/** The server's end of a connection: a TCP socket, or a stream from within the process. */
import type { Socket } from "node:net";
import type { Duplex } from "node:stream";

export type ClientStream = Duplex &
  Pick<Socket, "destroySoon"> &
  Partial<Pick<Socket, "remoteAddress" | "remotePort" | "localAddress" | "localPort">>;

/**
 * Calls `left` when the client has closed the connection, or its side of it. Returns a function that removes the
 * listener.
 */
export function onLeave(stream: ClientStream, left: () => void): () => void {
  stream.once("end", left).once("close", left);
  return () => void stream.off("end", left).off("close", left);
}
