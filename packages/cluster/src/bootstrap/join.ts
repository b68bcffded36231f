/** Makes a node with an empty data directory part of a cluster that runs: {@link Joining}, and what it leaves on the disk. */
import { openMetadata } from "../backends/node-log.ts";
import type { BootstrapLink, JoinRequest } from "../metadata/bootstrap-messages.ts";
import { type KnownCluster, KnownClusterRegister } from "../metadata/known-cluster.ts";
import { converse } from "./conversation.ts";
import { kindOfDirectory } from "./directory.ts";
import { Joining, type JoiningLink } from "./joining.ts";
import type { ClusterMembership } from "./membership.ts";
import { Opening } from "./opening.ts";
import type { PrepareClusterOptions } from "./prepare.ts";

export interface JoinClusterOptions extends Omit<PrepareClusterOptions, "link" | "failpoint"> {
  readonly link: JoiningLink;
  readonly request: Omit<JoinRequest, "dialled">;
}

/**
 * Resolves when the cluster has let the node in, and its name is on its disk. The number is stored with the log: a node that fails before
 * asks again, and gets the same. Rejects with INVALID_CONFIGURATION if the cluster does not accept it, and LOG_CORRUPT if the directory has
 * data without an identity.
 */
export async function joinCluster(
  options: JoinClusterOptions,
): Promise<{ readonly membership: ClusterMembership; readonly known: KnownCluster }> {
  const { disk, store, link, random, request, onWaiting = (): void => undefined } = options;
  const { metadata, damage } = await openMetadata(options);
  try {
    await kindOfDirectory(disk, store, metadata, damage);
    const register = new KnownClusterRegister(metadata);
    const result = await converse(new Joining({ link, random, request, onWaiting }), options, ({ name, nodes }) =>
      register.store({ name, nodes }),
    );
    const { cluster, node, name, nodes } = result;
    const membership = {
      cluster,
      node,
      bootstrap: { type: "join" },
      origin: "joined",
      bootstrappedWith: undefined,
    } as const;
    return { membership, known: { name, nodes } };
  } finally {
    await metadata.close?.();
  }
}

/**
 * For a node that belongs to a cluster and was given addresses all the same. Resolves after a second at most. Rejects with
 * INVALID_CONFIGURATION if one of them belongs to another cluster.
 */
export async function requireSameCluster(
  options: Omit<JoinClusterOptions, "request">,
  name: string,
  cluster: number,
): Promise<void> {
  const { link } = options;
  const asking: BootstrapLink = {
    name,
    names: [name, ...link.seeds],
    send: (to, message) => link.send(to, message),
    onMessage: (handler) => link.onMessage(handler),
  };
  await converse(new Opening(asking, cluster), options, () => Promise.resolve());
}
