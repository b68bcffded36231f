/** The names and addresses of the nodes of a cluster, and their limits. */
import type { Random } from "./random.ts";

export interface PeerAddress {
  readonly host: string;
  readonly port: number;
}

/** The maximum number of nodes in a cluster, which is as many as a group's configuration can hold. */
export const clusterNodesMax = 128;

/** The highest node number. The numbers are given out in a circle, and take the low ten bits of a member id. */
export const nodeNumberMax = 1023;

export const labelsMax = 16;

/**
 * The valid node names: letters, digits, dots, dashes and underscores. Names appear in flags, file names, logs and
 * metrics.
 */
export const namePattern: RegExp = /^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$/;

/** The prefix of the temporary names of joining nodes. */
const joiningPrefix = "joining-";

export function newJoiningName(random: Pick<Random, "uint32">): string {
  return `${joiningPrefix}${random.uint32().toString(16)}`;
}

export function isJoiningName(name: string): boolean {
  return name.startsWith(joiningPrefix);
}

export function formatAddress({ host, port }: PeerAddress): string {
  return `${host.includes(":") ? `[${host}]` : host}:${port}`;
}

export function isSameAddress(left: PeerAddress, right: PeerAddress): boolean {
  return left.host === right.host && left.port === right.port;
}

/**
 * True for addresses that only this machine can reach. Of host names, only `localhost` counts, because others can
 * resolve to any address.
 */
export function isLoopback(address: string): boolean {
  return address === "localhost" || address === "::1" || /^127\.\d{1,3}\.\d{1,3}\.\d{1,3}$/.test(address);
}

/** A cluster's id in the form that is shown to people. */
export function clusterText(cluster: number): string {
  return cluster.toString(16).padStart(12, "0");
}
