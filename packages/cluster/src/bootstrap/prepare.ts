/**
 * Determines a node's cluster at each start: from its disk if that has an identity, otherwise by bootstrapping a
 * cluster or joining one.
 */
import type { Clock, Disk, Random } from "@quipu/core";
import type { ClusterFailpoint } from "@quipu/shard";
import type { StateStore } from "@quipu/store";
import { openMetadata } from "../backends/node-log.ts";
import { type BootstrapLink, checkNames, type Proposal } from "../metadata/bootstrap-messages.ts";
import { type ClusterIdentity, IdentityRegister } from "../metadata/identity.ts";
import { isBootstrappedAlone } from "./alone.ts";
import { runProtocol } from "./conversation.ts";
import { kindOfDirectory } from "./directory.ts";
import { type ClusterMembership, joinedAs, membershipOf } from "./membership.ts";
import { featureLevelMax } from "@quipu/state";
import { requireFeatureLevel } from "../topology/state.ts";
import { PeerCheck } from "./opening.ts";
import { BootstrapProtocol } from "./protocol.ts";
import { BootstrapRegister } from "./register.ts";

export interface PrepareClusterOptions {
  /** The disk, rooted in the data directory, which this process has locked. */
  readonly disk: Disk;
  readonly store: StateStore;
  readonly clock: Clock;
  readonly random: Random;
  readonly link: BootstrapLink;
  /** Called if the disk fails. The owner must end the process. */
  readonly onFatal: (error: unknown) => void;
  /** Called with a description of which nodes this one is waiting for and why, whenever that changes. */
  readonly onWaiting?: (text: string) => void;
  /** A stop flag, checked several times a second. When it is set, the promise rejects with SHUTTING_DOWN. */
  readonly signal?: { readonly isStopped: boolean };
  /** See `ClusterNodeOptions.featureLevelMax`. */
  readonly featureLevelMax?: number | undefined;
  /** Tests only. */
  readonly failpoint?: ClusterFailpoint | undefined;
}

/**
 * Resolves when the node may start as a member. Until then it writes only registers of its metadata file.
 *
 * Rejects with INVALID_CONFIGURATION if two nodes have data of their own, if the node registry lacks this node's name,
 * or if the peers belong to several clusters. After a bootstrap, the link's handler keeps answering until a
 * {@link BootstrapResponder} replaces it; the caller should create one immediately.
 */
export async function prepareCluster(options: PrepareClusterOptions): Promise<ClusterMembership> {
  const { disk, store, link, random, onWaiting = (): void => undefined, failpoint } = options;
  checkNames(link);
  const { metadata, damage } = await openMetadata(options);
  try {
    const identity = new IdentityRegister(metadata);
    const present = await identity.load();
    const register = new BootstrapRegister(metadata);
    await register.load();
    if (present !== undefined) {
      if (register.value === undefined && isBootstrappedAlone(present)) {
        const { cluster } = present;
        const { name: coordinator, names } = link;
        await runProtocol(new PeerCheck(link, cluster), options, () => register.store({ cluster, coordinator, names }));
      }
      return membershipOf(present, "member", register.value);
    }
    const kind = await kindOfDirectory(disk, store, metadata, damage);
    const protocol = new BootstrapProtocol({ link, random, register, kind, onWaiting, failpoint });
    const result = await runProtocol(protocol, options, async (reached) => {
      if (reached.type === "initialMember") await identity.store(initialMemberOf(reached.proposal, link.name));
    });
    if (result.type !== "joiner") return membershipOf(identity.present, "bootstrapped", register.value);
    requireFeatureLevel(result, options.featureLevelMax ?? featureLevelMax);
    return joinedAs(result);
  } finally {
    await metadata.close?.();
  }
}

function initialMemberOf({ cluster, names }: Proposal, name: string): ClusterIdentity {
  const initialMembers = names.map((_, index) => index + 1);
  const fresh = { generation: 0, incarnation: 0, state: "new", startsAfter: 0 } as const;
  return { cluster, node: names.indexOf(name) + 1, ...fresh, initialMembers };
}
