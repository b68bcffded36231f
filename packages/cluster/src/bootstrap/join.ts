/** Joins a node with an empty data directory to a running cluster: runs {@link Joining} and stores the result. */
import { openMetadata } from "../backends/node-log.ts";
import type { BootstrapLink, JoinRequest } from "../metadata/bootstrap-messages.ts";
import { type KnownCluster, KnownClusterRegister } from "../metadata/known-cluster.ts";
import { runProtocol } from "./conversation.ts";
import { kindOfDirectory } from "./directory.ts";
import { Joining, type JoiningLink } from "./joining.ts";
import { type ClusterMembership, joinedAs } from "./membership.ts";
import { PeerCheck } from "./opening.ts";
import type { PrepareClusterOptions } from "./prepare.ts";

export interface JoinClusterOptions extends Omit<PrepareClusterOptions, "link" | "failpoint"> {
  readonly link: JoiningLink;
  readonly request: Omit<JoinRequest, "dialled">;
  /** Called once with the function that runs `quipu cluster init` on this node: {@link Joining.init}. */
  readonly offerInit?: (init: () => Promise<void>) => void;
}

/**
 * Resolves when the cluster has admitted the node and the node's name is on disk. Its number is stored later, with the
 * log; a node that crashes before that asks again and gets the same number. Rejects with INVALID_CONFIGURATION if the
 * cluster refuses the node, and with LOG_CORRUPT if the directory has data without an identity. Resolves to
 * "init" if an operator has told this node to create the cluster; nothing is stored yet in that case.
 */
export async function joinCluster(
  options: JoinClusterOptions,
): Promise<{ readonly membership: ClusterMembership; readonly known: KnownCluster } | "init"> {
  const { disk, store, link, random, request, onWaiting = (): void => undefined } = options;
  const { metadata, damage } = await openMetadata(options);
  try {
    const kind = await kindOfDirectory(disk, store, metadata, damage);
    const register = new KnownClusterRegister(metadata);
    const isEmpty = (await register.load()) === undefined && kind === "empty";
    const joining = new Joining({ link, random, request, isEmpty, onWaiting });
    options.offerInit?.(() => joining.init());
    const result = await runProtocol(joining, options, async (reached) => {
      if (reached !== "init") await register.store({ name: reached.name, nodes: reached.nodes });
    });
    if (result === "init") return result;
    return { membership: joinedAs(result), known: { name: result.name, nodes: result.nodes } };
  } finally {
    await metadata.close?.();
  }
}

/**
 * Checks the join addresses of a node that already belongs to a cluster. Rejects with INVALID_CONFIGURATION if one
 * belongs to another cluster. Takes at most a second, unless it `needsAll` answers.
 */
export async function requireSameCluster(
  options: Omit<JoinClusterOptions, "request">,
  name: string,
  cluster: number,
  needsAll: boolean,
): Promise<void> {
  const { link } = options;
  const asking: BootstrapLink = { ...link, name, names: [name, ...link.seeds] };
  await runProtocol(new PeerCheck(asking, cluster, needsAll), options, () => Promise.resolve());
}
