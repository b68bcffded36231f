/** Limits and intervals of the gateway, each with its reason. */

/**
 * Connections per protocol. Each uses two sockets, so both protocols together stay far below Linux' usual limit of a
 * million descriptors.
 */
export const connectionsMax = 10_000;

/** Descriptors for standard streams, listeners, and requests to the nodes. */
const ownDescriptors = 64;

/**
 * Connections per protocol if the process may open only `descriptors` files. Both protocols get the same share, and
 * each connection uses two descriptors. Without this limit, nodes would seem unreachable because the gateway has no
 * descriptors left.
 */
export function connectionsMaxWithin(descriptors: number): number {
  return Math.max(1, Math.min(connectionsMax, Math.floor((descriptors - ownDescriptors) / 4)));
}

/**
 * The timeout for connecting to a node. A healthy node accepts a connection within one round trip, and a dead node
 * delays a new client by no more than this.
 */
export const connectTimeoutMs = 2_000;

/** Interval and timeout of health checks; usual values for load balancers. */
export const probeMs = 1_000;
export const probeTimeoutMs = 2_000;

/** The interval at which the gateway reads the members of the cluster. Operators rarely add nodes. */
export const discoveryMs = 5_000;

/**
 * If a node is not ready for this long and another node is, the gateway ends its RESP connections. Longer than an
 * election, after which the node is ready again.
 */
export const unreadyMsMax = 5_000;

/** The time that replies in progress may take when the gateway ends connections. The nodes use the same time. */
export const closeWaitMs = 5_000;

/**
 * The maximum number of idle HTTP connections to one node. Connections in use are limited only by the number of
 * clients, so no user waits for the requests of another.
 */
export const idleHttpSocketsMax = 256;
