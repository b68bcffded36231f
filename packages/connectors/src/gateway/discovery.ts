/** Finds the nodes of a cluster from the status of one of them. */
import type { ListenAddress, NodeStatus } from "@quipu/cluster";
import { type ClusterPin, isLoopback, QuipuError } from "@quipu/core";

export interface NodeAddresses {
  /** The node's name in the cluster, or its HTTP address if it is not in a cluster. */
  readonly name: string;
  readonly resp: ListenAddress;
  readonly http: ListenAddress;
  /** True if the node's clients have to use TLS. */
  readonly isTls: boolean;
}

/**
 * Returns the nodes listed in a status. `askedUrl` is the HTTP address at which this process reached the answering
 * node. Either all nodes of a cluster use TLS, or none.
 */
export function nodesIn(status: NodeStatus, askedUrl: string): readonly NodeAddresses[] {
  const asked = addressOf(askedUrl);
  const isTls = new URL(askedUrl).protocol === "https:";
  const { cluster, endpoints } = status;
  const self = {
    name: cluster?.name ?? `${asked.host}:${asked.port}`,
    // The node may know its own host only as "every address" (0.0.0.0).
    resp: { host: asked.host, port: endpoints.resp.port },
    http: asked,
    isTls,
  };
  const others = (cluster?.nodes ?? []).flatMap(({ name, resp, http }) => {
    if (name === self.name || resp === null || http === null) return [];
    // Skip loopback addresses of another machine: here they would point to this machine.
    const isElsewhere = [resp, http].some(({ host }) => isLoopback(host)) && !isLoopback(asked.host);
    return isElsewhere ? [] : [{ name, resp, http, isTls }];
  });
  return [self, ...others];
}

/** Throws CONNECTION_LOST if the status is that of another cluster. A node that has no cluster yet passes. */
export function requireCluster(pin: ClusterPin, endpoint: string, { lineage }: NodeStatus): void {
  const problem = lineage && pin.check(endpoint, lineage);
  if (problem !== undefined) throw new QuipuError("CONNECTION_LOST", problem, { outcome: "definite" });
}

/** Removes what {@link ClusterPin.ofAddresses} has read from an address. */
export function withoutParameters(url: string): string {
  return url.replace(/\?.*/s, "");
}

function addressOf(url: string): ListenAddress {
  const { hostname, port, protocol } = new URL(url);
  const defaultPort = protocol === "https:" ? 443 : 80;
  return { host: hostname.replace(/^\[|\]$/g, ""), port: port === "" ? defaultPort : Number(port) };
}

export function urlOf({ http: { host, port }, isTls }: NodeAddresses): string {
  return `${isTls ? "https" : "http"}://${host.includes(":") ? `[${host}]` : host}:${port}`;
}
