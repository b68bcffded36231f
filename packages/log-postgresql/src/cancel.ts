/**
 * Cancels the running statement of a connection. Otherwise a commit that waits for a lost standby would occupy a server
 * connection forever, and each retry would occupy another.
 */
import { connect } from "node:net";
import type { ClientBase } from "pg";

/** The code of a CancelRequest in PostgreSQL's protocol. */
const cancelCode = 80_877_102;
const requestBytes = 16;
const timeoutMs = 1000;

/** Fields that node-postgres has on a connection but does not declare in its types. */
interface Connected {
  readonly processID: number | null;
  readonly secretKey: number | null;
}

/**
 * Sends a cancel request. Resolves when the server has it or cannot be reached; PgBouncer ignores the request if the
 * connection closes earlier. The statement then fails, or reports that it was cancelled. Like libpq, this does not use
 * TLS.
 */
export async function cancelStatement(client: ClientBase, host: string, port: number): Promise<void> {
  const { processID, secretKey } = client as unknown as Connected;
  if (processID === null || secretKey === null) return;
  const request = Buffer.alloc(requestBytes);
  for (const [i, word] of [requestBytes, cancelCode, processID, secretKey].entries()) request.writeInt32BE(word, 4 * i);
  const socket = host.startsWith("/") ? connect(`${host}/.s.PGSQL.${port}`) : connect(port, host);
  socket.setTimeout(timeoutMs, () => socket.destroy());
  socket.on("error", () => socket.destroy());
  socket.on("connect", () => socket.end(request));
  // The server closes the connection without a reply. Unread data would keep it open.
  socket.resume();
  await new Promise<void>((resolve) => void socket.once("close", () => resolve()));
}
