/**
 * Prepares the data directory of a single-node cluster. The first start creates the cluster without a node name and
 * without contacting other nodes, so that it can later be opened to others under any name ({@link PeerCheck}).
 */
import { clusterText, type Disk, QuipuError, type Random } from "@quipu/core";
import { fileMetadataStore } from "@quipu/log";
import type { StateStore } from "@quipu/store";
import { OnlyVoterRegister } from "../logs/only-voter.ts";
import { clusterMetadataDirectory, type ClusterIdentity, IdentityRegister } from "../metadata/identity.ts";
import { KnownClusterRegister } from "../metadata/known-cluster.ts";
import { kindOfDirectory, withoutIdentity } from "./directory.ts";
import { type ClusterMembership, membershipOf } from "./membership.ts";
import { drawCluster } from "./protocol.ts";
import { BootstrapRegister } from "./register.ts";

export interface PrepareAloneOptions {
  /** The disk, rooted in the data directory, which this process has locked. */
  readonly disk: Disk;
  readonly store: StateStore;
  readonly random: Random;
  /** Called if the disk fails. The owner must end the process. */
  readonly onFatal: (error: unknown) => void;
}

/** The node's number: the first node of any cluster is 1. */
const node = 1;

/**
 * Loads or creates the identity of a single node. Rejects with INVALID_CONFIGURATION if the directory belongs to a
 * cluster of several nodes or to a datastore. Rejects with LOG_CORRUPT if a part of it is missing, since no
 * other node has a copy.
 */
export async function prepareAlone(options: PrepareAloneOptions): Promise<ClusterMembership> {
  const { disk, store, random, onFatal } = options;
  if (!(await disk.exists(clusterMetadataDirectory))) await disk.makeDirectory(clusterMetadataDirectory);
  // Make the names of all directories so far, including the store's, durable before relying on their contents.
  await disk.syncDirectory(".");
  const metadata = await fileMetadataStore(disk, clusterMetadataDirectory, onFatal);
  try {
    const identity = new IdentityRegister(metadata);
    const present = await identity.load();
    const opened = await new BootstrapRegister(metadata).load();
    const known = await new KnownClusterRegister(metadata).load();
    if (present !== undefined) {
      const onlyVoter = new OnlyVoterRegister(metadata);
      await onlyVoter.load();
      // A cluster that was opened to other nodes is still a single node if none has joined.
      const isAlone = (opened?.names.length ?? 1) === 1 && (known?.nodes.length ?? 1) === 1;
      if (!isAlone || !isBootstrappedAlone(present) || !onlyVoter.isOnlyVoter(present)) {
        throw ofOthers(`belongs to node ${present.node} of cluster ${clusterText(present.cluster)}`);
      }
      return membershipOf(present, "member", undefined);
    }
    if (opened !== undefined) {
      throw ofOthers(`is committed to joining cluster ${opened.cluster}, which may already exist`);
    }
    const kind = await kindOfDirectory(disk, store, metadata, undefined);
    if (kind !== "empty") throw withoutIdentity("the data directory contains a log");
    const fresh = { generation: 0, incarnation: 0, state: "new", startsAfter: 0 } as const;
    await identity.store({ cluster: drawCluster(random), node, ...fresh, initialMembers: [node] });
    return membershipOf(identity.present, "bootstrapped", undefined);
  } finally {
    await metadata.close?.();
  }
}

/**
 * True if the cluster was bootstrapped or recovered with node 1 as its only member. Only the bootstrap register shows
 * whether a list of one name was used.
 */
export function isBootstrappedAlone({ initialMembers }: ClusterIdentity): boolean {
  return initialMembers.length === 1 && initialMembers[0] === node;
}

function ofOthers(what: string): QuipuError {
  const text = `the data directory ${what}. Start the node with that cluster's --cluster-secret-file, or use a different --data.`;
  return new QuipuError("INVALID_CONFIGURATION", text);
}
