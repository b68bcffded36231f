/**
 * Where a cluster keeps state snapshots in a service: beside a log that the service keeps, as long as fewer than three nodes have the
 * state. Otherwise the nodes themselves have enough copies.
 */
import { emptyConfiguration, membersOf } from "@quipu/consensus";
import type { Clock, Random } from "@quipu/core";
import type { ExternalService, LogletName } from "@quipu/log";
import { SnapshotRepository } from "@quipu/shard";
import type { OpeningChain } from "../logs/cluster-chain.ts";
import { isClusterEngine, metadataGroup } from "../metadata/group-numbers.ts";
import type { SnapshotPlaces } from "./log-backend.ts";

type SnapshotService = Pick<ExternalService, "blobs" | "valueBytesMax">;

/** The service that keeps a segment, always the same object for it; undefined: no service does. */
export type ServiceOf = (name: LogletName) => Promise<SnapshotService | undefined>;

/** With three copies the state survives the loss of one node while another one is away. */
const replicasEnough = 3;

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
