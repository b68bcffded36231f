/**
 * The home of nodes in front of a service: etcd or ZooKeeper keeps the chain of their common log, the numbers of the nodes and
 * snapshots of the state. A node's own disk has a copy of the state, and the number of the node.
 *
 *   service ─┬→ registers: chain, numbers of the nodes → virtual log
 *            └→ blobs: snapshots ↔ publisher, fetcher
 */
import { emptyConfiguration, memberId } from "@quipu/consensus";
import { type Clock, QuipuError, type Random } from "@quipu/core";
import {
  type ExternalService,
  type LogletEngine,
  type MetadataStore,
  openVirtualLog,
  type VirtualLog,
} from "@quipu/log";
import { ShardMap } from "@quipu/routing";
import {
  isBeyondRetry,
  isTemporary,
  Recurring,
  type ReplicaLimits,
  RepositoryLink,
  SnapshotRepository,
  type WriterIdentity,
} from "@quipu/shard";
import type { LogBackend } from "./log-backend.ts";
import { NodeNumbers } from "./node-numbers.ts";
import type { ExternalLogBackend } from "./service-directory.ts";
import { StopReports } from "./stop-reports.ts";

/** The service at which a node is at home. */
export interface ServiceBackendOptions extends ExternalLogBackend {
  /** Has chain, numbers and snapshots. The owner closes it after the node has stopped. */
  readonly service: ExternalService;
  /** The node's own metadata file, see {@link requireSameService}. The owner closes it after the node has stopped. */
  readonly metadata: MetadataStore;
}

interface Surroundings {
  /** By name; that of the home is one of them. */
  readonly engines: Readonly<Record<string, LogletEngine>>;
  readonly clock: Clock;
  readonly random: Random;
  readonly isStopped: () => boolean;
  /** The service cannot be reached, or is full, and is asked again. */
  readonly onWaiting?: (cause: QuipuError) => void;
  readonly onFatal: (error: unknown) => void;
}

/**
 * A record with the command that closes it fits one value of any service (ZooKeeper's 960 KiB), so that a large command is
 * refused by itself and takes no others down with it.
 */
export const serviceReplicaLimits: Partial<ReplicaLimits> = {
  recordBytesTarget: 256 * 1024,
  commandBytesMax: 688 * 1024,
};

/** Registers of the service that hold the chain of the only shard, and names of its snapshots. */
const chainKey = "chain/0";
const snapshotPrefix = "snapshot/0/";

/** Pause before a service that does not answer is asked again. */
const retryMs = 500;
/** An operator may take a node for lost that still runs. It serves for at most this long, once it reaches the service. */
const retirementCheckMs = 2_000;
/** The chain may change while its segments are opened. */
const openAttemptsMax = 5;

/** Waits for a service that does not answer. Rejects with SHUTTING_DOWN if the node is stopped before. */
export async function openServiceBackend(
  backend: ServiceBackendOptions,
  surroundings: Surroundings,
): Promise<LogBackend> {
  const { service, metadata } = backend;
  const { clock, random, onFatal } = surroundings;
  const numbers = new NodeNumbers({ metadata, registers: service.registers, backend, random });
  const node = await untilAnswered(surroundings, () => numbers.node());
  const member = memberId(node);
  const { blobs, valueBytesMax } = service;
  const repository = new SnapshotRepository({ blobs, valueBytesMax, prefix: snapshotPrefix, clock, random });
  const link = new RepositoryLink(member, repository, onFatal);
  const log = await openLog(backend, surroundings, repository);
  const stopReports = new StopReports({ registers: service.registers, numbers, clock, random, onFatal });
  const nextIdentity = async (): Promise<WriterIdentity> => {
    const identity = await untilAnswered(surroundings, () => numbers.nextIdentity());
    await untilAnswered(surroundings, () => stopReports.refresh());
    return identity;
  };
  const checkRetirement = async (): Promise<void> => {
    // A service that does not answer is asked again the next time. With a damaged register, the node could miss its retirement for ever.
    const end = await numbers.retirement(node).catch((error: unknown) => (isBeyondRetry(error) ? error : undefined));
    if (end !== undefined) onFatal(end);
  };
  const checks = new Recurring({ clock, random, everyMs: retirementCheckMs, run: checkRetirement });
  return {
    member,
    logId: await numbers.logId(),
    stopReports,
    isAlone: () => false,
    opened: Promise.resolve({ map: ShardMap.even(1), logs: new Map([[0, log]]) }),
    linkOf: () => link,
    nextIdentity,
    // Also beside segments in another service: a new node looks for snapshots at home.
    snapshots: { placeOf: () => "backend", repositoryOf: () => Promise.resolve(repository) },
    suspend: () => undefined,
    close: () => {
      void checks.close();
      return log.close();
    },
  };
}

async function openLog(
  { service, engine }: ServiceBackendOptions,
  surroundings: Surroundings,
  repository: SnapshotRepository,
): Promise<VirtualLog> {
  const { registers } = service;
  const chainVersion = async (): Promise<number | undefined> =>
    (await untilAnswered(surroundings, () => registers.get(chainKey)))?.version;
  for (let attempt = 1; ; attempt++) {
    const before = await chainVersion();
    try {
      return await untilAnswered(surroundings, () =>
        openVirtualLog({
          metadata: registers,
          key: chainKey,
          engines: surroundings.engines,
          initialEngine: engine,
          members: {
            configuration: () => emptyConfiguration,
            // The checkpoints of a node trim up to a published snapshot at most, and a new node starts from that.
            agreed: (upTo) => upTo,
            storedElsewhere: () => repository.newestSeen,
          },
        }),
      );
    } catch (error) {
      // Another node may just have dropped a segment that the chain named.
      if ((await chainVersion()) === before || attempt >= openAttemptsMax) throw error;
    }
  }
}

async function untilAnswered<Result>(
  { clock, isStopped, onWaiting }: Surroundings,
  action: () => Promise<Result>,
): Promise<Result> {
  for (;;) {
    if (isStopped()) throw new QuipuError("SHUTTING_DOWN", "the node is stopping");
    try {
      return await action();
    } catch (error) {
      const isFull = error instanceof QuipuError && error.code === "LOG_FULL";
      if (!isFull && !isTemporary(error)) throw error;
      onWaiting?.(error as QuipuError);
    }
    await new Promise<void>((resolve) => void clock.setTimer(retryMs, resolve));
  }
}
