/**
 * The settings that make a process a node of a cluster: the secret that all nodes share, and the addresses at which it
 * finds them.
 */
import type { ClusterOptions } from "@quipu/cluster";
import {
  clusterNodesMax,
  formatAddress,
  invalidConfiguration,
  isJoiningName,
  labelsMax,
  namePattern,
  type PeerAddress,
} from "@quipu/core";
import type { CertificateFiles } from "@quipu/platform/tls/certificate-files";
import { SecretList } from "./secret-list.ts";

/** The minimum size of the cluster secret. A shorter one could be guessed by brute force. */
const secretBytesMin = 16;

/** The cluster settings that a process was started with. */
export interface ClusterSettings extends ClusterOptions {
  /** Undefined if the nodes use the one in their datastore. */
  readonly secrets: SecretList | undefined;
  /** Undefined if the nodes connect without TLS. */
  readonly tls: CertificateFiles | undefined;
}

export function parseNodeName(text: string, where: string): string {
  if (namePattern.test(text) && !isJoiningName(text)) return text;
  throw invalidConfiguration(
    `${where}: ${JSON.stringify(text)} is not a valid name: use up to 63 letters, digits, ".", "-" and "_"`,
  );
}

/** Parses `host:port`. An IPv6 address must be in brackets. */
export function parsePeerAddress(text: string, where: string): PeerAddress {
  const match = /^(?:\[([0-9A-Fa-f:.]+)\]|([^\s:[\]]+)):(\d{1,5})$/.exec(text);
  const port = Number(match?.[3]);
  if (match === null || port < 1 || port > 65_535) {
    throw invalidConfiguration(
      `${where}: ${JSON.stringify(text)} is not a valid address: expected host:port, such as 10.0.0.5:7381`,
    );
  }
  return { host: (match[1] ?? match[2]) as string, port };
}

export interface AdvertisedAddress {
  readonly host: string;
  readonly port?: number;
}

/** Parses `host` or `host:port`. */
export function parseAdvertised(text: string, where: string): AdvertisedAddress {
  if (/:\d+$/.test(text) && !/^[0-9A-Fa-f]*:[0-9A-Fa-f:]*$/.test(text)) return parsePeerAddress(text, where);
  const host = text.replace(/^\[(.*)\]$/, "$1");
  if (/^[A-Za-z0-9.:_-]{1,253}$/.test(host)) return { host };
  throw invalidConfiguration(
    `${where}: ${JSON.stringify(text)} is not a valid address: expected a host or host:port, such as 10.0.0.5:7381`,
  );
}

const labelPattern = /^[A-Za-z0-9][A-Za-z0-9._/-]{0,62}=[A-Za-z0-9._/-]{1,63}$/;

/** Parses `key=value,key=value`, with each key at most once. Returns the labels sorted. */
export function parseLabels(list: string, where: string): readonly string[] {
  const labels = list.split(",").flatMap((part) => (part.trim() === "" ? [] : [part.trim()]));
  const wrong = labels.find((label) => !labelPattern.test(label));
  if (wrong !== undefined)
    throw invalidConfiguration(
      `${where}: ${JSON.stringify(wrong)} is not a valid label: expected key=value, such as zone=a`,
    );
  if (labels.length > labelsMax)
    throw invalidConfiguration(`${where}: ${labels.length} labels exceed the limit of ${labelsMax}`);
  const keys = labels.map((label) => label.slice(0, label.indexOf("=")));
  const twice = keys.find((key, index) => keys.indexOf(key) !== index);
  if (twice !== undefined) throw invalidConfiguration(`${where}: the label ${twice} is given twice`);
  return labels.toSorted();
}

/** Parses `name=host:port`. */
export function parseNamedPeer(text: string, where: string): readonly [name: string, address: PeerAddress] {
  const at = text.indexOf("=");
  if (at < 0)
    throw invalidConfiguration(`${where}: ${JSON.stringify(text)} is not a valid node: expected name=host:port`);
  return [parseNodeName(text.slice(0, at), where), parsePeerAddress(text.slice(at + 1), where)];
}

/** Parses `n1=host:port,n2=host:port`. */
export function parsePeers(text: string, where: string): ReadonlyMap<string, PeerAddress> {
  const peers = new Map<string, PeerAddress>();
  const owners = new Map<string, string>();
  for (const part of text.split(",").map((each) => each.trim())) {
    if (part === "") continue;
    const [name, address] = parseNamedPeer(part, where);
    if (peers.has(name)) throw invalidConfiguration(`${where}: ${name} is listed twice`);
    const shown = formatAddress(address);
    const owner = owners.get(shown);
    if (owner !== undefined)
      throw invalidConfiguration(`${where}: ${owner} and ${name} have the same address ${shown}`);
    owners.set(shown, name);
    peers.set(name, address);
  }
  if (peers.size === 0)
    throw invalidConfiguration(`${where}: no nodes are listed: expected n1=host:port,n2=host:port,...`);
  if (peers.size > clusterNodesMax)
    throw invalidConfiguration(`${where}: ${peers.size} nodes exceed the limit of ${clusterNodesMax}`);
  return peers;
}

/** Returns the cluster secret from `file`, or else from `text`, without surrounding white space. */
export function clusterSecrets(file: string | undefined, text: string | undefined): SecretList {
  if (file === undefined && text === undefined) {
    throw invalidConfiguration(
      "a cluster needs a shared secret: set --cluster-secret-file or QUIPU_CLUSTER_SECRET. To create one: (umask 077; openssl rand -hex 32 > cluster-secret)",
    );
  }
  const parse = (line: string, where: string): string => {
    const bytes = Buffer.byteLength(line.trim());
    if (bytes >= secretBytesMin) return line.trim();
    throw invalidConfiguration(
      `${where}: the secret has ${bytes} bytes, but needs at least ${secretBytesMin}; generate one with openssl rand -hex 32`,
    );
  };
  return new SecretList({
    setting: file === undefined ? "QUIPU_CLUSTER_SECRET" : "--cluster-secret-file",
    file,
    text,
    mayBeBinary: true,
    parse,
  });
}
