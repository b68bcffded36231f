/**
 * The log backend of external-log nodes. An external service (etcd, ZooKeeper or PostgreSQL) stores the chain of their
 * shared log, the node numbers, and snapshots of the state. A node's own disk has only a copy of the state and the
 * node's number.
 *
 *   service ─┬→ registers: chain, numbers of the nodes → virtual log
 *            └→ blobs: snapshots ↔ publisher, fetcher
 */
import { emptyConfiguration, memberId } from "@quipu/consensus";
import { type Clock, QuipuError, type Random, sleep } from "@quipu/core";
import {
  type ExternalService,
  type LogletEngine,
  type MetadataStore,
  openVirtualLog,
  type VirtualLog,
} from "@quipu/log";
import { ShardMap } from "@quipu/routing";
import {
  Controller,
  type ControllerContext,
  isBeyondRetry,
  isTemporary,
  type ReplicaLimits,
  RepositoryLink,
  SnapshotRepository,
  type WriterIdentity,
} from "@quipu/shard";
import type { LogBackend } from "./log-backend.ts";
import { NodeNumbers } from "./node-numbers.ts";
import type { ExternalLogBackend } from "./service-directory.ts";
import { StopReports } from "./stop-reports.ts";

/** The external service that an external-log node uses, and the node's own metadata file. */
export interface ServiceBackendOptions extends ExternalLogBackend {
  /** Stores the chain, the node numbers and the snapshots. The owner closes it after the node has stopped. */
  readonly service: ExternalService;
  /** The node's own metadata file, see {@link requireSameService}. The owner closes it after the node has stopped. */
  readonly metadata: MetadataStore;
}

interface Surroundings extends ControllerContext {
  /** The engines by name, including that of the backend's service. */
  readonly engines: Readonly<Record<string, LogletEngine>>;
  readonly clock: Clock;
  readonly random: Random;
  readonly isStopped: () => boolean;
  /** Called before each retry while the service is unreachable or full. */
  readonly onWaiting?: ((cause: QuipuError) => void) | undefined;
  readonly onFatal: (error: unknown) => void;
}

/**
 * Limits that make a record, including the command that fills it, fit into one value of any service (960 KiB in
 * ZooKeeper). An oversized command is then refused alone, and does not fail the others in its record.
 */
export const serviceReplicaLimits: Partial<ReplicaLimits> = {
  recordBytesTarget: 256 * 1024,
  commandBytesMax: 688 * 1024,
};

/** The service's register with the chain of the only shard. */
const chainKey = "chain/0";
const snapshotPrefix = "snapshot/0/";

/** The pause before retrying a service that does not answer. */
const retryMs = 500;
/**
 * The interval at which a node checks whether it was retired. An operator may retire a node that still runs; it then
 * serves for at most this long once it reaches the service.
 */
const retirementCheckMs = 2_000;
/** The limit on attempts to open the log. The chain may change while its segments are being opened. */
const openAttemptsMax = 5;

/**
 * Opens the log backend of an external-log node, and waits as long as the service does not answer. Rejects with
 * SHUTTING_DOWN if the node is stopped first.
 */
export async function openServiceBackend(
  backend: ServiceBackendOptions,
  surroundings: Surroundings,
): Promise<LogBackend> {
  const { service, metadata } = backend;
  const { clock, random, onFatal, monitor } = surroundings;
  const numbers = new NodeNumbers({ metadata, registers: service.registers, backend, random });
  const node = await untilAnswered(surroundings, () => numbers.node());
  const member = memberId(node);
  const { blobs, valueBytesMax } = service;
  const repository = new SnapshotRepository({ blobs, valueBytesMax, prefix: snapshotPrefix, clock, random });
  const link = new RepositoryLink(member, repository, onFatal);
  const log = await openLog(backend, surroundings, repository);
  const stopReports = new StopReports({ registers: service.registers, numbers, clock, random, onFatal, monitor });
  const nextIdentity = async (): Promise<WriterIdentity> => {
    const identity = await untilAnswered(surroundings, () => numbers.nextIdentity());
    await untilAnswered(surroundings, () => stopReports.refresh());
    return identity;
  };
  const checkRetirement = async (): Promise<void> => {
    // A temporary error is retried by the next check. Other errors are fatal: with a damaged register, the node might
    // never notice its retirement.
    const end = await numbers.retirement(node).catch((error: unknown) => {
      if (isBeyondRetry(error)) return error;
      throw error;
    });
    if (end !== undefined) onFatal(end);
  };
  const checks = new Controller(surroundings, {
    name: "retirement",
    intervalMs: retirementCheckMs,
    reconcile: checkRetirement,
  });
  return {
    member,
    logId: await numbers.logId(),
    stopReports,
    isAlone: () => false,
    opened: Promise.resolve({ map: ShardMap.even(1), logs: new Map([[0, log]]) }),
    linkOf: () => link,
    nextIdentity,
    // Snapshots always go to the backend's service, even for segments in another service, because a new node looks for
    // them there.
    snapshots: { locationOf: () => "backend", repositoryOf: () => Promise.resolve(repository) },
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
    await sleep(clock, retryMs);
  }
}
