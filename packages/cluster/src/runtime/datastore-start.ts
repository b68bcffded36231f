/** Makes a process a node of the cluster in a datastore: it waits for that to be founded, enters it, and links to its peers. */
import { generationMax } from "@quipu/consensus";
import { type Disk, type PeerAddress, QuipuError, type Random } from "@quipu/core";
import { isMetadataLog, LogRewound } from "@quipu/log";
import { featureLevelMax as ownLevelMax } from "@quipu/state";
import type { StateStore } from "@quipu/store";
import { drawCluster } from "../bootstrap/protocol.ts";
import { loadableBytesOf } from "../controllers/memory-account.ts";
import { openCacheDirectory } from "../datastore/cache-directory.ts";
import { Datastore, type DatastoreOptions, untilAnswered } from "../datastore/datastore.ts";
import { type Identity, identityOf, requireSameData, requireSameSite } from "../datastore/identity.ts";
import {
  defaultMembershipSettings,
  enterCluster,
  Membership,
  type MembershipSettings,
} from "../datastore/membership.ts";
import { RootWatch } from "../datastore/root-watch.ts";
import { foundCluster, initCommand, completeRoot, openRoot, type Root, rootRegister } from "../datastore/root.ts";
import { chooseSecret, forgetSavedSecret, hashesOf, type NodeSecrets, requireSecret } from "../datastore/secret.ts";
import { WriteWatch } from "../datastore/write-watch.ts";
import type { HealthWatch } from "../health/health-watch.ts";
import type { DatastoreArchiving, DatastoreMember } from "../node/cluster-node-options.ts";
import { type ClusterOptions, featureLevelOfChoice } from "../peers/node-context.ts";
import { memberOfNode } from "../topology/datastore-nodes.ts";
import type { RegisteredNode } from "../topology/node-registry.ts";
import { ClusterPeers, type ClusterPeersOptions } from "./cluster-peers.ts";

/** What the owner of a node knows about its datastore. */
export interface DatastoreEntry extends Pick<DatastoreOptions, "service" | "engine">, NodeSecrets {
  readonly disk: Disk;
  readonly store: StateStore;
  /** Called once the datastore is known to be no copy. Marks of a copy's logs would later accuse the original. */
  readonly onOriginal?: (() => void) | undefined;
  /** True if the node founds a cluster in a datastore that has none. Otherwise it waits for one. */
  readonly mayFound?: boolean | undefined;
  /** Returns the memory that the node may use. The limit of a container can change. */
  readonly memoryBytes: () => number;
  readonly health: Pick<HealthWatch, "isAside" | "startsSlowly" | "datastoreReads">;
  readonly settings?: Partial<MembershipSettings> | undefined;
}

export interface DatastoreStartOptions extends ClusterPeersOptions {
  readonly cluster: ClusterOptions;
  /** Returns where the node listens for peers, and where they reach it. Throws as `ExposurePort.admit` does. */
  readonly admit: (
    featureLevel: number | undefined,
    known?: readonly PeerAddress[],
  ) => { readonly listen: PeerAddress; readonly address: PeerAddress };
  readonly isStopped: () => boolean;
}

/** The parts of a node that has entered a datastore. */
export interface EnteredDatastore {
  readonly name: string;
  readonly peers: ClusterPeers;
  readonly member: DatastoreMember;
  /** Leaves the cluster, and closes the metadata. Call it after the node has stopped, and before its links are closed. */
  close(): Promise<void>;
}

/**
 * Waits as long as the datastore does not answer, or has no cluster. Rejects as {@link openRoot} and {@link enterCluster} do, and with
 * PORT_IN_USE.
 */
export async function enterDatastore(options: DatastoreStartOptions, entry: DatastoreEntry): Promise<EnteredDatastore> {
  const { clock, random, cluster, node } = options;
  const settings = { ...defaultMembershipSettings, ...entry.settings };
  let hasWaited = false;
  const onWaiting = ({ message }: Error): void => {
    hasWaited = true;
    options.onWaiting(`the datastore: ${message}`);
  };
  const isRunning = (): boolean => node()?.openShards !== undefined;
  const writes = new WriteWatch();
  // Every node polls this log, and a read does not wait for the datastore's disk. So the nodes can compare their times.
  const onHeadRead = (log: string, read: Promise<unknown>): void =>
    void (isMetadataLog(log) && entry.health.datastoreReads.time(read));
  const engine = { ...entry.engine, onRefusal: writes.onRefusal, onHeadRead };
  const [datastore, watch, present] = await open(
    { ...options, ...entry, engine, isRunning, onWaiting, onAwaitingRepair: onWaiting },
    entry,
  );
  let [membership, peers]: [Membership?, ClusterPeers?] = [];
  const close = async (): Promise<void> => {
    watch.close();
    writes.close();
    await membership?.leave();
    await datastore.close();
  };
  try {
    const { name = null, labels } = cluster;
    const loadableBytes = (): number => loadableBytesOf(entry.memoryBytes());
    const process = { generation: 1 + random.below(generationMax), memoryBytes: loadableBytes() };
    const { listen, address, featureLevelMax } = await admitTo(datastore, present, options, entry);
    const request = { type: "enterNode", name, address, labels, ...process, featureLevelMax } as const;
    const self = await enterCluster(datastore, request, { clock, settings });
    // Only now is it certain that this version may change anything.
    await datastore.untilAnswered(() => forgetSavedSecret(entry.service, datastore.root, entry.secrets?.values ?? []));
    const reachable = (): readonly string[] => reachableAmong(peers);
    const isServing = (): boolean => node()?.isServing === true;
    const { log, monitor, onFatal } = options;
    const archiving = archivingOf(datastore, watch, self, reachable);
    const context = { clock, log, monitor, onFatal };
    const isAside = (): boolean => entry.health.isAside || entry.health.startsSlowly || node()?.isFull === true;
    const state = { reachable, isServing, isAside };
    const onEvicted = (): void => node()?.abandon();
    membership = new Membership({
      ...context,
      datastore,
      self,
      settings,
      ...state,
      loadableBytes,
      hasWaited,
      onEvicted,
    });
    writes.start(context, datastore.metadata);
    watchRoot(watch, datastore, self, entry);
    const own = { name: self.name, peers: new Map([[self.name, address]]), initialMembers: [], labels };
    peers = new ClusterPeers(options, { ...own, datastore: datastore.topology });
    const identity = { cluster: datastore.root.cluster, node: self.node };
    await peers.open(
      listen,
      { ...identity, process: memberOfNode(self) },
      entry.secrets === undefined ? datastore.root.secret : undefined,
    );
    const member = { ...identity, network: peers.network, datastore, membership, archiving };
    return { name: self.name, peers, member, close };
  } catch (error) {
    peers?.close();
    await close();
    throw error;
  }
}

/**
 * Rejects if the node must not enter this datastore. Resolves to its addresses, and to the highest feature level that the
 * cluster may have while it runs.
 */
async function admitTo(
  datastore: Datastore,
  present: Identity,
  { clock, admit, exposure, featureLevelMax = ownLevelMax }: DatastoreStartOptions,
  entry: DatastoreEntry,
): Promise<ReturnType<DatastoreStartOptions["admit"]> & { readonly featureLevelMax: number }> {
  const { topology } = datastore;
  await datastore.untilAnswered(() => datastore.requireMetadata());
  await datastore.untilAnswered(() => requireSameSite(datastore, present, clock));
  entry.onOriginal?.();
  await datastore.untilAnswered(() => topology.sync());
  const known = topology.registry?.nodes.flatMap(({ address }) => address ?? []);
  const addresses = admit(topology.map === undefined ? undefined : topology.featureLevel, known);
  requireSecret(datastore, entry);
  // The node that finishes an upgrade may have no link to this one, and sees only its entry in the registry.
  const holdsBack = exposure?.risk !== undefined && topology.featureLevel < featureLevelOfChoice;
  return { ...addresses, featureLevelMax: holdsBack ? featureLevelOfChoice - 1 : featureLevelMax };
}

function watchRoot(watch: RootWatch, { root, topology }: Datastore, self: RegisteredNode, entry: DatastoreEntry): void {
  watch.start({
    // A node that has noticed a rewind ends, and its shards must not go to this one.
    isUrgent: () => topology.registry?.nodes.some((each) => each.process?.isSuspected) === true,
    isLeader: () => topology.clusterLeader === memberOfNode(self),
    secretHashes: () => hashesOf(root, entry),
  });
}

/** Returns the names of the linked nodes. One that has lost the datastore is as good as dead, whatever its links. */
function reachableAmong(peers: ClusterPeers | undefined): readonly string[] {
  const isAlive = (name: string): boolean => peers?.reports.get(name)?.sickness?.part !== "datastore";
  return peers?.peers.flatMap(({ name, reachable }) => (reachable && isAlive(name) ? name : [])) ?? [];
}

function archivingOf(
  datastore: Datastore,
  watch: RootWatch,
  self: RegisteredNode,
  reachable: () => readonly string[],
): DatastoreArchiving {
  const nodes = datastore.topology.registry?.nodes ?? [];
  const older = nodes.slice(
    0,
    nodes.findIndex(({ node }) => node === self.node),
  );
  return {
    datastore,
    seat: self.process?.seat ?? self.node,
    wasFirst: older.length === 0,
    // A file in a bucket must not stop a cluster that is running.
    onOtherHistory: (evidence) => watch.onOtherHistory(evidence, !older.some(({ name }) => reachable().includes(name))),
  };
}

type Admission = Pick<DatastoreStartOptions, "admit" | "exposure">;

/** A node that a new cluster would refuse must neither found one, nor choose its secret. */
async function admitToNewCluster({ admit, exposure }: Admission, { service }: DatastoreEntry): Promise<void> {
  const risk = await service.risk?.();
  if (exposure !== undefined) exposure.datastoreRisk = risk;
  const root = await rootRegister(service).get();
  if (root === undefined || root.secretHashes?.length === 0) admit(undefined);
}

async function open(
  options: DatastoreOptions & Admission,
  entry: DatastoreEntry,
): Promise<readonly [Datastore, RootWatch, Identity]> {
  const { onFatal } = options;
  const cache = await openCacheDirectory(entry.disk, entry.store, onFatal);
  try {
    await untilAnswered(options, () => admitToNewCluster(options, entry));
    const [root, present] = await untilAnswered(options, () => readyRoot(entry, options.random, cache.cluster));
    await cache.claim(root.cluster);
    const watch = new RootWatch(options, root);
    const onDamage = (error: QuipuError, parameters: string): void => {
      const report = (): void => void (options.isStopped() || options.engine?.onDamage?.(error, parameters));
      if (error instanceof LogRewound) return report();
      opening.then((datastore) => datastore.needsLog(parameters)).then((isNeeded) => isNeeded && report(), report);
    };
    const opening = Datastore.open(
      { ...options, engine: { ...options.engine, onDamage, onRewind: watch.onRewind } },
      root,
    );
    return [await opening, watch, present];
  } finally {
    await cache.close();
  }
}

/** Rejects with a temporary error while the datastore has no cluster. */
async function readyRoot(
  { service, secrets, hash, mayFound = false }: DatastoreEntry,
  random: Random,
  cachedCluster: number | undefined,
): Promise<readonly [Root, Identity]> {
  let found = await openRoot(service, cachedCluster);
  if (found === undefined && mayFound) {
    await foundCluster(service, drawCluster(random));
    found = await openRoot(service, cachedCluster);
  }
  if (found === undefined) {
    const next = `Check --datastore. If it is correct, create a cluster with ${initCommand}, or restore a backup`;
    throw new QuipuError("NOQUORUM", `${service.description} has no cluster. ${next}`);
  }
  const present = await identityOf(service);
  requireSameData(service, found, present);
  const ready = found.phase === "ready" ? found : await completeRoot(service, found);
  return [await chooseSecret(service, ready, { secrets, hash }, random), present];
}
