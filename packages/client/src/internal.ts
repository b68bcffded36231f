/** The SDK's internal exports, for other packages of the workspace. The npm package does not include them. */
export type { BatchId, BatchResult, Bulk, StoredSession } from "./bulk.ts";
export type { Endpoint } from "./endpoints.ts";
export { batchesInFlightMax, keyBytesMax, operationsPerBatchMax, sessionsMax } from "./limits.ts";
export type { ClientPorts, ClientSocket, ConnectSocket, SocketEvents } from "./ports.ts";
export { badValue, isSingle, problem, type Refusal, refusalOfPass } from "./middleware/refusals.ts";
export { customerKey } from "./pass-commands.ts";
export type { Admission, Decision, PassPorts } from "./passes/decision.ts";
export { entriesOf } from "./passes/input.ts";
export { PassKeeper } from "./passes/keeper.ts";
export { describePass } from "./passes/unbooked.ts";
export { isOutage } from "./reply-errors.ts";
export { leaseMs } from "./leases/lessee.ts";
