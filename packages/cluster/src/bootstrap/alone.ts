/**
 * A node that is started without others: a cluster of one. Its first start bootstraps that cluster, without a name and without a word to
 * anybody, so that it may be opened to others later ({@link Opening}), under any name.
 */
import { type Disk, type KeyValueStore, QuipuError, type Random } from "@quipu/core";
import { fileMetadataStore } from "@quipu/log";
import { clusterMetadataDirectory } from "../backends/node-log.ts";
import { OnlyVoterRegister } from "../logs/only-voter.ts";
import { type ClusterIdentity, IdentityRegister } from "../metadata/identity.ts";
import { KnownClusterRegister } from "../metadata/known-cluster.ts";
import { requireNoRecovery } from "../metadata/recovery-register.ts";
import { kindOfDirectory, withoutIdentity } from "./directory.ts";
import { type ClusterMembership, membershipOf } from "./membership.ts";
import { drawCluster } from "./protocol.ts";
import { BootstrapRegister } from "./register.ts";

export interface PrepareAloneOptions {
  /** Rooted in the data directory, which this process holds. */
  readonly disk: Disk;
  readonly store: KeyValueStore;
  readonly random: Random;
  /** The disk failed: the owner ends the process. */
  readonly onFatal: (error: unknown) => void;
}

/** The first node of any cluster. */
const node = 1;

/**
 * Rejects with INVALID_CONFIGURATION where the directory belongs to a cluster of several nodes, or to a node in front of a service;
 * with LOG_CORRUPT where a part of it is missing: nobody else has that.
 */
export async function prepareAlone(options: PrepareAloneOptions): Promise<ClusterMembership> {
  const { disk, store, random, onFatal } = options;
  if (!(await disk.exists(clusterMetadataDirectory))) await disk.makeDirectory(clusterMetadataDirectory);
  // The names of all directories made so far (the store's too) are durable before anything in them counts.
  await disk.syncDirectory(".");
  const metadata = await fileMetadataStore(disk, clusterMetadataDirectory, onFatal);
  try {
    const identity = new IdentityRegister(metadata);
    const present = await identity.load();
    const opened = await new BootstrapRegister(metadata).load();
    const known = await new KnownClusterRegister(metadata).load();
    if (present !== undefined) {
      await requireNoRecovery(metadata, present);
      const onlyVoter = new OnlyVoterRegister(metadata);
      await onlyVoter.load();
      // Other nodes could have joined, but none has.
      const isAlone = (opened?.names.length ?? 1) === 1 && (known?.nodes.length ?? 1) === 1;
      if (!isAlone || !isBootstrappedAlone(present) || !onlyVoter.isOnlyVoter(present)) {
        throw ofOthers(`is that of node ${present.node} of cluster ${present.cluster}`);
      }
      return membershipOf(present, "member", undefined);
    }
    if (opened !== undefined) {
      throw ofOthers(`has agreed to become part of cluster ${opened.cluster}, which may exist by now`);
    }
    const kind = await kindOfDirectory(disk, store, metadata, undefined);
    if (kind !== "empty") throw withoutIdentity("the data directory holds a log");
    const fresh = { generation: 0, incarnation: 0, state: "new", attempt: 0, startsAfter: 0 } as const;
    await identity.store({ cluster: drawCluster(random), node, ...fresh, initialMembers: [node] });
    return membershipOf(identity.present, "bootstrapped", undefined);
  } finally {
    await metadata.close?.();
  }
}

/** Or recovered so. Where it was bootstrapped by a list of one name, a bootstrap register says that. */
export function isBootstrappedAlone({ initialMembers }: ClusterIdentity): boolean {
  return initialMembers.length === 1 && initialMembers[0] === node;
}

function ofOthers(what: string): QuipuError {
  const text = `the data directory ${what}. Start it with the --cluster-secret-file of that cluster, or use another --data.`;
  return new QuipuError("INVALID_CONFIGURATION", text);
}
