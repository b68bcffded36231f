/** What other packages of the workspace use of the SDK beyond its public API. The npm package does not export it. */
export type { BatchId, BatchResult, Bulk, StoredSession } from "./bulk.ts";
export type { Endpoint } from "./endpoints.ts";
export { batchesInFlightMax, keyBytesMax, operationsPerBatchMax, sessionsMax } from "./options.ts";
export type { ClientPorts, ClientSocket, ConnectSocket, SocketEvents } from "./ports.ts";
