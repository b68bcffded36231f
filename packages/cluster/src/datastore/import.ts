/**
 * Imports the states of shards into a datastore, as a new cluster (docs/design/datastore.md#imports). Restores, the
 * promotion of a standby and adoptions all end here.
 *
 *     claim the root ──► for each shard: a log, a checkpoint ──► the map ──► release the root ──► remove the rest
 *
 * Each attempt has a cluster id of its own, and writes only under names with that id.
 */
import { type Clock, clusterText, invariant, lsn } from "@quipu/core";
import { bootstrappedChain, encodeSegmentStart, type ExternalService } from "@quipu/log";
import type { ShardMap } from "@quipu/routing";
import { snapshotOf } from "@quipu/shard";
import { bytesOf, filesOf, type Manifest, type StateStore } from "@quipu/store";
import { featureLevelMax } from "@quipu/state";
import { transact } from "../metadata/transaction.ts";
import { violationsOf } from "../topology/invariants.ts";
import { everywhere, type Placement } from "../topology/placement.ts";
import type { PublishedCheckpoint } from "../topology/published.ts";
import { publishedOf } from "../topology/publishing.ts";
import { liveShards, requireFeatureLevel } from "../topology/state.ts";
import { registersOf } from "../topology/stored-topology.ts";
import { Datastore, type DatastoreOptions, datastoreShareMax, untilAnswered } from "./datastore.ts";
import { requireRoot } from "./identity.ts";
import { runningNodes } from "./membership.ts";
import {
  adoptCommand,
  completeRoot,
  findRoot,
  isOf,
  metadataLogOf,
  newRoot,
  refuse,
  removeNamed,
  type Root,
  rootRegister,
  unfinished,
} from "./root.ts";

export interface ImportOptions extends Pick<
  DatastoreOptions,
  "service" | "clock" | "random" | "isStopped" | "onWaiting"
> {
  /** The id for the new cluster. No two attempts may have the same. */
  readonly newCluster: number;
  /** The addresses of the primary cluster, if a standby is being promoted. */
  readonly standbyOf?: string;
}

/** The states with which a cluster begins. */
export interface ShardStates {
  readonly store: StateStore;
  readonly map: ShardMap;
  /** What the store does not tell about each shard of the map. */
  readonly states: ReadonlyMap<number, Pick<PublishedCheckpoint, "epoch" | "featureLevel" | "memoryBytes">>;
  /** The highest level of the states, with which the cluster begins. */
  readonly featureLevel: number;
}

/** The first nodes take such shards, as far as they have room for them. */
const orphan: Placement = { ...everywhere, phase: "placed", reason: "it was imported" };

/**
 * Resolves to the id of the cluster if the promotion of a standby of `standbyOf` has made it, and to undefined if the
 * datastore can take an import. Otherwise it rejects with INVALID_CONFIGURATION, or with the error of the datastore.
 */
export async function checkImport(service: ExternalService, standbyOf?: string): Promise<number | undefined> {
  const found = await findRoot(service);
  const isPromoted = standbyOf !== undefined && found?.imported?.standbyOf === standbyOf;
  if (isPromoted && found.phase !== "importing") return found.cluster;
  requireVacant(service, found);
  return undefined;
}

function requireVacant(service: ExternalService, found: Root | undefined): void {
  if (found === undefined || (found.phase === "importing" && found.imported?.adopts === undefined)) return;
  const { cluster } = found.phase === "importing" ? (found.imported?.adopts ?? found) : found;
  const place = service.engine === "postgresql" ? "schema (?schema=NAME in the URL)" : "prefix (the path of the URL)";
  throw refuse(
    `${service.description} already contains cluster ${clusterText(cluster)}, so nothing was changed. Choose an empty ${place}`,
  );
}

/**
 * Keeps anyone from founding an empty cluster while the states for an import are being made. Rejects as
 * {@link checkImport} does.
 */
export async function reserveImport(options: ImportOptions): Promise<Root> {
  const { service, standbyOf } = options;
  return await claim(options, (found) => {
    requireVacant(service, found);
    return { standbyOf };
  });
}

/**
 * Makes the states a new cluster in an empty datastore, and resolves to its id. It replaces an import that has not
 * finished. It waits while the datastore is away, and rejects as {@link checkImport} does.
 */
export async function importCluster(options: ImportOptions, states: ShardStates): Promise<number> {
  const { service, standbyOf } = options;
  const promoted = await untilAnswered(options, () => checkImport(service, standbyOf));
  if (promoted !== undefined) return promoted;
  const root = await reserveImport(options);
  await fill(options, root, states);
  return root.cluster;
}

/**
 * Replaces the cluster in a datastore by a new one, which begins with the states that `restore` makes of the old one's
 * checkpoints and logs. Rejects with INVALID_CONFIGURATION if there is no cluster, or if one of its nodes is running.
 * `check` may read the old cluster, and reject, before anything is changed.
 */
export async function replaceCluster<States extends ShardStates>(
  options: ImportOptions,
  restore: (old: Datastore) => Promise<States>,
  check?: (old: Datastore) => Promise<void>,
): Promise<States & { readonly cluster: number; readonly adopted: number }> {
  const { service } = options;
  const found = await findRoot(service);
  if (found === undefined) throw refuse(`${service.description} has no cluster to adopt. Check --datastore`);
  const adopts =
    found.phase === "importing" ? found.imported?.adopts : { cluster: found.cluster, imported: found.imported && {} };
  if (adopts === undefined) throw unfinished(service, found);
  if (found.phase === "creating") await untilAnswered(options, () => completeRoot(service, found));
  // Damage in the old cluster's logs ends only this part, so their removal comes later.
  const [root, states] = await withDatastore(options, { ...found, imported: undefined, ...adopts }, async (old) => {
    await old.untilAnswered(() => requireAdoptable(old, options));
    if (check !== undefined) {
      await old.untilAnswered(() => check(old));
      // The check may have waited for the operator, and a node may have started meanwhile.
      await old.untilAnswered(() => requireAdoptable(old, options));
    }
    const { state } = old.topology;
    const sizes = liveShards(state).map((shard) => publishedOf(state, shard).checkpoints.at(-1)?.bytes ?? 0);
    const bytes = sizes.reduce((sum, each) => sum + each, 0);
    await old.untilAnswered(() => requireRoom(service, bytes, true));
    const claimed = await claim(options, (present) => {
      if (present?.cluster === found.cluster) return { adopts };
      throw refuse(`another command is changing ${service.description}. Wait for it to finish`);
    });
    await old.untilAnswered(() => old.seal());
    return [claimed, await restore(old)] as const;
  });
  await fill(options, root, states);
  return { ...states, cluster: root.cluster, adopted: adopts.cluster };
}

async function requireAdoptable(old: Datastore, { clock }: ImportOptions): Promise<void> {
  const { topology, service } = old;
  await topology.sync();
  requireFeatureLevel(topology.state, featureLevelMax);
  if (topology.map === undefined)
    throw refuse(`the cluster in ${service.description} has never had any data. Start a new one in an empty datastore`);
  await requireStopped(old, clock, adoptCommand);
}

async function requireStopped(datastore: Datastore, clock: Clock, command: string): Promise<void> {
  const running = await runningNodes(datastore, clock);
  if (running.length === 0) return;
  const { root, service } = datastore;
  const what = `cluster ${clusterText(root.cluster)} is running on ${service.description}, so nothing was changed`;
  const names = running.map(({ name }) => name).join(", ");
  throw refuse(`${what}. Check --datastore. If it is correct, stop these nodes and run ${command} again: ${names}`);
}

/**
 * Lets the next node choose the secret of the cluster, and resolves to the cluster's id. Rejects with INVALID_CONFIGURATION
 * if there is no cluster, or if one of its nodes is running.
 */
export async function resetSecret(options: ImportOptions): Promise<number> {
  const { service, clock } = options;
  const root = await requireRoot(service);
  if (root.phase === "ready")
    await withDatastore(options, root, (datastore) => requireStopped(datastore, clock, "this command"));
  await rootRegister(service).change((found) =>
    found?.cluster === root.cluster ? { ...found, secret: undefined, secretHashes: [] } : found,
  );
  return root.cluster;
}

/** Writes the root of a new attempt, and removes what an earlier one has written. `importedAfter` may throw. */
async function claim(
  options: ImportOptions,
  importedAfter: (found: Root | undefined) => Root["imported"],
): Promise<Root> {
  const { service } = options;
  const fresh = await untilAnswered(options, () => newRoot(service, options.newCluster, "importing"));
  let earlier: Root | undefined;
  const step = (found: Root | undefined): Root => {
    if (found?.cluster === fresh.cluster) return found;
    earlier = found?.phase === "importing" ? found : undefined;
    return { ...fresh, imported: importedAfter(found) };
  };
  const root = await untilAnswered(options, () => rootRegister(service).change(step));
  await untilAnswered(options, () =>
    removeNamed(service, root, (name) => earlier !== undefined && isOf(earlier, name)),
  );
  return root;
}

/** Writes the cluster of a claimed root, and lets its nodes start. */
async function fill(options: ImportOptions, root: Root, states: ShardStates): Promise<void> {
  const { service } = options;
  const { store, map } = states;
  const manifests = new Map<number, Manifest>();
  for (const shard of map.shards) {
    const manifest = await store.manifest(shard);
    invariant(manifest !== undefined, `I1: a cluster is imported without the state of shard ${shard}`);
    manifests.set(shard, manifest);
  }
  const bytes = bytesOf([...manifests.values()].flatMap((manifest) => filesOf(manifest)));
  await untilAnswered(options, () => requireRoom(service, bytes, root.imported?.adopts !== undefined));
  await untilAnswered(options, () => service.createLog(metadataLogOf(root)));
  await withDatastore(options, root, async (datastore) => {
    for (const [shard, manifest] of manifests)
      await datastore.untilAnswered(() => importShard(datastore, shard, manifest, states));
    const imported = await datastore.untilAnswered(() =>
      datastore.topology.change({ type: "createMap", map, featureLevel: states.featureLevel }),
    );
    const [violation] = violationsOf(imported);
    invariant(violation === undefined, `an imported cluster breaks ${violation}`);
  }).catch(async (error: unknown) => {
    // The import that has taken over removes the logs of this one.
    const found = await untilAnswered(options, () => rootRegister(service).get());
    if (found?.cluster === root.cluster) throw error;
  });
  const release = (found: Root | undefined): Root => {
    if (found?.cluster === root.cluster) return found.phase === "importing" ? { ...found, phase: "creating" } : found;
    throw refuse(`another restore or adoption has taken over ${service.description}, so this one has no effect`);
  };
  const released = await untilAnswered(options, () => rootRegister(service).change(release));
  if (released.phase === "creating") await untilAnswered(options, () => completeRoot(service, released));
}

/**
 * Rejects with INVALID_CONFIGURATION if a cluster with this much data could not grow in the datastore. A cluster that is
 * being adopted is removed afterwards, so its successor may use the datastore's reserve meanwhile.
 */
export async function requireRoom(service: ExternalService, bytes: number, isAdoption = false): Promise<void> {
  await service.measureRoom?.();
  const { usedBytes = 0, bytesMax = Infinity } = service.room ?? {};
  const freeBytes = Math.max(0, (isAdoption ? 1 : datastoreShareMax) * bytesMax - usedBytes);
  if (bytes <= freeBytes) return;
  const [needed, free] = [Math.ceil(bytes / 2 ** 20), Math.floor(freeBytes / 2 ** 20)];
  const next =
    service.engine === "etcd"
      ? "Compact and defragment it, or raise its quota and set QUIPU_ETCD_QUOTA_MEBIBYTES to match"
      : "Use PostgreSQL or the built-in log";
  throw refuse(`the data needs ${needed} MiB, but ${service.description} has room for only ${free} MiB. ${next}`);
}

/** Publishes a shard's state as its first checkpoint, and lets its log begin above that. Idempotent. */
async function importShard(
  datastore: Datastore,
  shard: number,
  manifest: Manifest,
  { store, states }: ShardStates,
): Promise<void> {
  const { service, metadata, topology, root } = datastore;
  const [log, state] = [`shard-${shard}-${clusterText(root.cluster)}`, states.get(shard)];
  invariant(state !== undefined, `I1: a cluster is imported without the state of shard ${shard}`);
  const segment = { engine: service.engine, parameters: JSON.stringify({ log }) };
  const bytes = snapshotOf(store, manifest, () => undefined);
  const { position, totalBytes } = bytes;
  const logStart = encodeSegmentStart({ ...segment, engineData: new Uint8Array() });
  await service.createLog(log);
  await datastore.checkpointsOf(shard).write(1, { bytes, logStart });
  const published = { checkpoints: [{ upload: 1, position, bytes: totalBytes, ...state }], lastUpload: 1 };
  const values = registersOf(topology.state, {
    chains: new Map([[shard, bootstrappedChain(lsn(position + 1), segment)]]),
    published: new Map([[shard, published]]),
    placements: new Map(shard === 0 ? [] : [[shard, orphan]]),
  });
  await topology.sync();
  await transact(metadata, () => ({ values, result: undefined }));
}

/** Opens a cluster without entering it. Damage that is found in the background ends the action. */
async function withDatastore<Result>(
  options: ImportOptions,
  root: Root,
  action: (datastore: Datastore) => Promise<Result>,
): Promise<Result> {
  let fail = (_error: unknown): void => undefined;
  const failed = new Promise<never>((_resolve, reject) => (fail = reject));
  failed.catch(() => undefined);
  const datastore = await Datastore.open({ ...options, onFatal: fail, engine: { onDamage: fail } }, root);
  try {
    return await Promise.race([action(datastore), failed]);
  } finally {
    await datastore.close();
  }
}
