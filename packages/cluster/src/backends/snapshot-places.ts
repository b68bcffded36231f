/**
 * Decides when a cluster stores snapshots in an external service: if the service stores the log and fewer than three
 * nodes have the state. Otherwise the nodes themselves have enough copies.
 */
import { emptyConfiguration, membersOf } from "@quipu/consensus";
import type { Clock, Random } from "@quipu/core";
import type { ExternalService, LogletName } from "@quipu/log";
import { SnapshotRepository } from "@quipu/shard";
import type { OpeningChain } from "../logs/cluster-chain.ts";
import { isClusterEngine, metadataGroup } from "../metadata/group-numbers.ts";
import type { SnapshotPlaces } from "./log-backend.ts";

type SnapshotService = Pick<ExternalService, "blobs" | "valueBytesMax">;

/** Returns the service that stores a segment, always as the same object. Undefined if no service does. */
export type ServiceOf = (name: LogletName) => Promise<SnapshotService | undefined>;

/**
 * The number of replicas that need no snapshot in a service. Three copies survive the loss of one node while another is
 * down.
 */
const replicasEnough = 3;

/** Creates the {@link SnapshotPlaces} of a cluster node. Returns undefined if the node can use no external service. */
export function snapshotPlaces(
  options: { readonly cluster: number; readonly serviceOf?: ServiceOf; readonly clock: Clock; readonly random: Random },
  { engines, placements }: Pick<OpeningChain, "engines" | "placements">,
): SnapshotPlaces | undefined {
  const { cluster, serviceOf, clock, random } = options;
  if (serviceOf === undefined) return undefined;
  const repositories = new WeakMap<SnapshotService, Map<number, SnapshotRepository>>();
  const replicas = (shard: number): number =>
    placements.of(shard)?.nodes.length ??
    membersOf(engines.group(metadataGroup)?.configuration ?? emptyConfiguration).length;
  return {
    placeOf: (shard, { engine, parameters }) =>
      isClusterEngine(engine) || replicas(shard) >= replicasEnough ? undefined : `${engine} ${parameters}`,
    repositoryOf: async (shard, segment) => {
      const service = await serviceOf(segment);
      if (service === undefined) return undefined;
      const byShard = repositories.get(service) ?? new Map<number, SnapshotRepository>();
      repositories.set(service, byShard);
      const { blobs, valueBytesMax } = service;
      const prefix = `cluster/${cluster.toString(16)}/${shard}/`;
      const repository = byShard.get(shard) ?? new SnapshotRepository({ blobs, valueBytesMax, prefix, clock, random });
      byShard.set(shard, repository);
      return repository;
    },
  };
}
