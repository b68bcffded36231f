/** The basis of all other packages. Pure: no Node types, no clock, no global randomness. */
export type { Brand } from "./brand.ts";
export { Budget, OutOfSteps, tableWalkSteps } from "./budget.ts";
export { ByteReader, ByteWriter, DecodeError, int64Narrow, stringOfBytes, unlessMalformed } from "./bytes.ts";
export * as codec from "./codec.ts";
export type { Codec } from "./codec.ts";
export {
  decisionHeaders,
  type DecisionProblem,
  decisionProblem,
  decisionStatus,
  rateLimitHeaders,
  type ShownDecision,
  type ShownLimit,
  type Verdict,
} from "./decision-headers.ts";
export { csvText, csvTime, formulaStart, usageCsvEnd, usageCsvHeader, usageCsvRow, type UsageRow } from "./csv.ts";
export { DurationHistogram } from "./duration-histogram.ts";
export {
  engineDescriptions,
  type EngineName,
  engineNames,
  type DatastoreKind,
  notAnEngine,
  writeWatchName,
} from "./engine-names.ts";
export {
  AdvisedError,
  errorCatalogue,
  type ErrorCode,
  type ErrorDescription,
  hasCode,
  ignoring,
  InternalError,
  invalidConfiguration,
  messageOf,
  type Outcome,
  QuipuError,
} from "./errors.ts";
export type { Frozen } from "./frozen.ts";
export {
  type Int64,
  int64Add,
  int64Compare,
  int64Format,
  int64FromBigInt,
  int64Max,
  int64Min,
  int64Negate,
  int64Parse,
  int64Saturate,
  isInt64,
} from "./int64.ts";
export { invariant, InvariantViolation, unreachable } from "./invariant.ts";
export { Listeners } from "./listeners.ts";
export { type Lsn, lsn } from "./lsn.ts";
export { nodeVersionMin, nodeVersionProblem } from "./node-version.ts";
export {
  clusterNodesMax,
  clusterText,
  formatAddress,
  isJoiningName,
  isLoopback,
  isSameAddress,
  labelsMax,
  namePattern,
  newJoiningName,
  nodeNumberMax,
  type PeerAddress,
} from "./nodes.ts";
export { NumberMap } from "./number-map.ts";
export { NumberQueue } from "./number-queue.ts";
export type { PeerLinks, PeerLinksOptions, PeerSelf, PeerStatus, Traffic } from "./peer-links.ts";
export {
  bulkWriteBytesMin,
  type Clock,
  type Disk,
  DiskError,
  type DiskFile,
  type Logger,
  type Network,
  type Stage,
} from "./ports.ts";
export type {
  LimitDefinition,
  PlanAmount,
  PlanChange,
  PlanChanges,
  PlanDefinition,
  PlanPeriod,
  PlansFile,
} from "./plans-file.ts";
export { type Random, SeededRandom } from "./random.ts";
export { redisErrorText } from "./redis-texts.ts";
export {
  parseRefusalFields,
  type RefusalFields,
  refusedNameBytesMax,
  escapedName,
  refusedNameText,
  splitRefusal,
} from "./refusal-fields.ts";
export {
  type NamedResult,
  namedResult,
  type ResultFields,
  resultFields,
  resultItems,
  type ResultName,
} from "./results.ts";
export { onceUnlessFailed, Serial } from "./serial.ts";
export { suggestion } from "./suggest.ts";
export { dateMsMax, sleep, waitUntil, withTimeout } from "./timing.ts";
export { readTwoCopies, type TwoCopies, twoCopiesOf } from "./two-copies.ts";
export { checkOptions, isRecord, type OptionNames } from "./option-names.ts";
export {
  clusterHeader,
  ClusterPin,
  formatLineage,
  formatPositions,
  type Lineage,
  lineageHeader,
  parseLineage,
  positionsOffer,
  rewoundWord,
} from "./lineage.ts";
export { version } from "./version.ts";
export { type NodePart, nodeParts, type Sickness, sicknessText } from "./sickness.ts";
export { fromEarlyBuild, isVersionError, requireSupported, versionError, type VersionRange } from "./versions.ts";
export { Beats } from "./beat.ts";
export { Turn, TurnTask } from "./turn.ts";
