/** Write-ahead log, loglet contract, virtual log and log engines. */
export type {
  Appended,
  Chain,
  ChainSegment,
  LogDelivery,
  LogGap,
  Loglet,
  LogletEngine,
  LogletName,
  LogReplication,
  MetadataStore,
  Register,
  Subscription,
  Tail,
  VirtualLog,
} from "./loglet.ts";
export { localEngine } from "./engines/local.ts";
export { memoryEngine } from "./engines/memory.ts";
export type { TornTail, WriteAheadLogLimits, WriteAheadLogOptions } from "./write-ahead-log/options.ts";
export type { GroupWrite } from "./write-ahead-log/format.ts";
export { WriteAheadLog } from "./write-ahead-log/write-ahead-log.ts";
export { readStoredLog, type StoredLog } from "./write-ahead-log/stored-log.ts";
export { unfinishedName } from "./write-ahead-log/segment-preparer.ts";
export { setAside } from "./write-ahead-log/set-aside.ts";
export { fileMetadataStore } from "./metadata/file-metadata-store.ts";
export { memoryMetadataStore } from "./metadata/memory-metadata-store.ts";
export {
  decodeChain,
  encodeChain,
  bootstrappedChain,
  isNamed,
  positionInLog,
  positionInLoglet,
} from "./virtual-log/chain.ts";
export { encodeSegmentStart } from "./virtual-log/chain-replication.ts";
export type { VirtualLogFailpoint } from "./virtual-log/failpoint.ts";
export { openVirtualLog } from "./virtual-log/virtual-log.ts";
export type { LogFailpoint } from "./write-ahead-log/failpoint.ts";
export { openPeerHub, type PeerHub, type PeerHubStatistics } from "./peer/peer-hub.ts";
export { RpcClient } from "./rpc/client.ts";
export { Forwarder } from "./rpc/forwarder.ts";
export type { IndependentCalls, OrderedStream } from "./rpc/mode.ts";
export { RpcServer } from "./rpc/server.ts";
export { groupEngines, type GroupEngines } from "./engines/group/engine.ts";
export { startTicks } from "./engines/group/ticks.ts";
export { closedError, sealedError, unknownError } from "./engines/group/operation.ts";
export type { NewGroup } from "./engines/group/options.ts";
export type { ConsensusGroup } from "./engines/group/group.ts";
export type { GroupFailpoint, GroupFailpoints } from "./engines/group/failpoint.ts";
export { decodeGroupParameters, encodeGroupParameters } from "./engines/group/parameters.ts";
export { bootstrapStart, joiningStart, restoreGroup, type RestoredGroup } from "./engines/group/restore.ts";
export type { GroupPlacement } from "./engines/group/next-members.ts";
export { groupSettings, type GroupSettings } from "./engines/group/settings.ts";
export {
  type BlobStore,
  type ExternalLog,
  type ExternalService,
  type ServiceSite,
  isMetadataLog,
  type LogAppend,
  type LogHead,
} from "./engines/external/service.ts";
export { unsentAfter } from "./engines/external/append-queue.ts";
export { externalEngine, type ExternalEngine, type ExternalEngineOptions } from "./engines/external/engine.ts";
export { KnownBatch, LogRewound, type Mark, type MarkStore } from "./engines/external/known-batch.ts";
export type { ExternalFailpoint } from "./engines/external/failpoint.ts";
export { externalEngineSettings } from "./engines/external/settings.ts";
