/** The state of a client that has just connected. */
import type { ClientStream } from "@quipu/platform/connections/client-stream";
import { everyone } from "../../users/rights.ts";
import type { ClientState, ServerServices } from "./connection-interface.ts";

export function newClient(server: ServerServices, socket: ClientStream, id: number): ClientState {
  const nowMs = server.clock.monotonicMs();
  return {
    id,
    address: `${socket.remoteAddress ?? ""}:${socket.remotePort ?? 0}`,
    localAddress: `${socket.localAddress ?? ""}:${socket.localPort ?? 0}`,
    connectedAtMs: nowMs,
    lastActiveAtMs: nowMs,
    name: "",
    libraryName: "",
    libraryVersion: "",
    lastCommand: "NULL",
    database: 0,
    isNoEvict: false,
    user: server.users.areRequired ? undefined : everyone,
    readMode: { type: "linearizable" },
  };
}
