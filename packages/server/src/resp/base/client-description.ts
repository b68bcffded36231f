/**
 * Builds a line of CLIENT LIST and CLIENT INFO. It has the fields of Redis 7.0 in the same order, because clients read
 * them by name.
 */
import type { ClientStream } from "@quipu/platform/connections/client-stream";
import type { ClientBuffers, RespConnection } from "./connection-interface.ts";
import { bytesOf } from "./transaction-state.ts";

export function buffersOf(socket: ClientStream, input: number, reply: number): ClientBuffers {
  // Node.js has no public property for the descriptor.
  const { _handle: handle } = socket as unknown as { readonly _handle?: { readonly fd?: number } | null };
  return { descriptor: handle?.fd ?? -1, input, reply, unsent: socket.writableLength };
}

/** The estimated memory of a connection's objects, without its buffers. */
const connectionBytes = 8 * 1024;

export function describeClient(connection: RespConnection): string {
  const { client, transaction, buffers } = connection;
  const { subscriptions } = transaction;
  const nowMs = connection.server.clock.monotonicMs();
  const seconds = (sinceMs: number): number => Math.max(0, Math.floor((nowMs - sinceMs) / 1000));
  const queuedBytes = transaction.isOpen ? transaction.queuedBytes : 0;
  const watchedBytes = bytesOf(transaction.watches.map(({ key }) => key));
  const fields: readonly (readonly [string, string | number])[] = [
    ["id", client.id],
    ["addr", client.address],
    ["laddr", client.localAddress],
    ["fd", buffers.descriptor],
    ["name", client.name],
    ["age", seconds(client.connectedAtMs)],
    ["idle", seconds(client.lastActiveAtMs)],
    [
      "flags",
      (transaction.isSubscribed ? "P" : "") + (transaction.isOpen ? "x" : "") + (client.isNoEvict ? "e" : "") || "N",
    ],
    ["db", client.database],
    ["sub", subscriptions.channel],
    ["psub", subscriptions.pattern],
    ["ssub", subscriptions.sharded],
    ["multi", transaction.isOpen ? transaction.queued.length : -1],
    ["qbuf", buffers.input],
    // Input is parsed where the socket has put it, so no buffer has free space.
    ["qbuf-free", 0],
    ["argv-mem", 0],
    ["multi-mem", queuedBytes + watchedBytes],
    ["rbs", buffers.reply],
    ["rbp", buffers.reply],
    ["obl", buffers.reply],
    ["oll", buffers.unsent > 0 ? 1 : 0],
    ["omem", buffers.unsent],
    ["tot-mem", connectionBytes + queuedBytes + watchedBytes + buffers.input + buffers.reply + buffers.unsent],
    ["events", buffers.unsent > 0 ? "rw" : "r"],
    ["cmd", client.lastCommand],
    ["user", client.user?.name ?? "default"],
    ["redir", -1],
    ["resp", connection.protocol],
    ["lib-name", client.libraryName],
    ["lib-ver", client.libraryVersion],
    ["watch", transaction.watches.length],
    ["pending", connection.pendingOrdered + connection.pendingReads],
  ];
  return `${fields.map(([name, value]) => `${name}=${value}`).join(" ")}\n`;
}
