/** The client of a node's HTTP interface for operators: its status, its health, and admin requests. */
export { connectParsed } from "../client.ts";
export {
  askCluster,
  type ClientEnvironment,
  connectTo,
  defaultEndpoint,
  fetchStatus,
  openStream,
  requestDocument,
  respAddressOf,
} from "./endpoint.ts";
export { healthOf, isArchiveBehind, waitingForOf, warningsOfStatus } from "./node-health.ts";
