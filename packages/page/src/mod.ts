/** The web page that every node serves. Other packages need the types of what it shows, and how to read them from a node. */
export { clusterEngines } from "./engines.ts";
export { readEvent } from "./event-text.ts";
export { withEndpoint } from "./format.ts";
export type {
  BackupSection,
  BusyCounter,
  ClusterEvent,
  ClusterSection,
  CountersSection,
  HealthSection,
  HoldsSection,
  OpenHold,
  Overview,
  Remedy,
  ScarceCounter,
  StuckTransaction,
} from "./overview.ts";
export { visibleText } from "./visible-text.ts";
