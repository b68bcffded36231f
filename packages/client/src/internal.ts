/** The SDK's internal exports, for other packages of the workspace. The npm package does not include them. */
export type { BatchId, BatchResult, Bulk, StoredSession } from "./bulk.ts";
export type { Endpoint } from "./endpoints.ts";
export { batchesInFlightMax, keyBytesMax, operationsPerBatchMax, sessionsMax } from "./options.ts";
export type { ClientPorts, ClientSocket, ConnectSocket, SocketEvents } from "./ports.ts";
