/** The web page that every node serves. It exports the types of the overview, helpers to read and show it, and the page `/docs`. */
export { docsPage, type OpenApiDocument } from "./docs-page.ts";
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
export { ownShards } from "./overview.ts";
export { counterKinds, hashTagOf, type KeyBalance, type Summary, SummaryBuilder } from "./summary.ts";
export { visibleText } from "./visible-text.ts";
