/** What makes a process a node of a cluster: the secret that all nodes share, and how it finds them. */
import { readFileSync, statSync } from "node:fs";
import { QuipuError, type Random } from "@quipu/core";
import type { PeerAddress } from "@quipu/platform/peers/peer-transport";
import { fileProblem } from "@quipu/platform/process/file-problem";
import type { CertificateFiles } from "@quipu/platform/tls/certificate-files";

/** Letters, digits, dot, dash, underscore: a name stands in flags, file names, logs and metrics. */
export const namePattern: RegExp = /^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$/;

/** Names of this form stand for nodes that are joining and have no name yet. */
const joiningPrefix = "joining-";

/** As many as a configuration holds. */
export const clusterNodesMax = 128;

/** Shorter secrets could be guessed by trying. */
const secretBytesMin = 16;

/** How a node reaches the others, and they reach it. */
export interface LinkSettings {
  readonly listen: PeerAddress;
  readonly secret: Uint8Array;
  /** Undefined: the nodes connect without TLS. */
  readonly tls: CertificateFiles | undefined;
}

/** As a process was started. */
export interface ClusterSettings extends LinkSettings {
  /** Undefined: the data directory has it, or the cluster chooses one. */
  readonly name: string | undefined;
  /** Peer addresses of the initial members by name; empty: there is no list. */
  readonly peers: ReadonlyMap<string, PeerAddress>;
  /** Nodes through which a node with an empty data directory joins. */
  readonly join: readonly PeerAddress[];
  /** Where other nodes reach this one; undefined: it finds out. */
  readonly advertise: PeerAddress | undefined;
  /** `key=value`, ascending. */
  readonly labels: readonly string[];
}

/** Of a node that knows who it is. */
export interface OwnClusterSettings extends LinkSettings {
  readonly name: string;
  /** Peer addresses of all nodes that it knows at its start by name, its own included. */
  readonly peers: ReadonlyMap<string, PeerAddress>;
  /** Names of the nodes that found the cluster together, ascending. Only this one, unless there is a list. */
  readonly initialMembers: readonly string[];
  readonly labels: readonly string[];
}

export function newJoiningName(random: Pick<Random, "uint32">): string {
  return `${joiningPrefix}${random.uint32().toString(16)}`;
}

export function isJoiningName(name: string): boolean {
  return name.startsWith(joiningPrefix);
}

function refuse(message: string, cause?: unknown): QuipuError {
  return new QuipuError("INVALID_CONFIGURATION", message, { cause });
}

export function parseNodeName(text: string, where: string): string {
  if (namePattern.test(text) && !isJoiningName(text)) return text;
  throw refuse(`${where}: ${JSON.stringify(text)} is no name: letters, digits, ".", "-" and "_", at most 63 of them`);
}

/** `host:port`; an IPv6 address stands in brackets. */
export function parsePeerAddress(text: string, where: string): PeerAddress {
  const match = /^(?:\[([0-9A-Fa-f:.]+)\]|([^\s:[\]]+)):(\d{1,5})$/.exec(text);
  const port = Number(match?.[3]);
  if (match === null || port < 1 || port > 65_535) {
    throw refuse(`${where}: ${JSON.stringify(text)} is no address: expected host:port, as in 10.0.0.5:7381`);
  }
  return { host: (match[1] ?? match[2]) as string, port };
}

/** `host` or `host:port`. */
export function parseAdvertised(text: string, where: string): { readonly host: string; readonly port?: number } {
  if (/:\d+$/.test(text) && !/^[0-9A-Fa-f]*:[0-9A-Fa-f:]*$/.test(text)) return parsePeerAddress(text, where);
  const host = text.replace(/^\[(.*)\]$/, "$1");
  if (/^[A-Za-z0-9.:_-]{1,253}$/.test(host)) return { host };
  throw refuse(`${where}: ${JSON.stringify(text)} is no address: expected a host or host:port, as in 10.0.0.5:7381`);
}

const labelPattern = /^[A-Za-z0-9][A-Za-z0-9._/-]{0,62}=[A-Za-z0-9._/-]{1,63}$/;
export const labelsMax = 16;

/** `key=value,key=value`, each key once. Returns them ascending. */
export function parseLabels(list: string | undefined, where: string): readonly string[] {
  const labels = (list ?? "").split(",").flatMap((part) => (part.trim() === "" ? [] : [part.trim()]));
  const wrong = labels.find((label) => !labelPattern.test(label));
  if (wrong !== undefined)
    throw refuse(`${where}: ${JSON.stringify(wrong)} is no label: expected key=value, as in zone=a`);
  if (labels.length > labelsMax) throw refuse(`${where}: ${labels.length} labels, at most ${labelsMax}`);
  const keys = labels.map((label) => label.slice(0, label.indexOf("=")));
  const twice = keys.find((key, index) => keys.indexOf(key) !== index);
  if (twice !== undefined) throw refuse(`${where}: the label ${twice} is given twice`);
  return labels.toSorted();
}

/** `name=host:port`. */
export function parseNamedPeer(text: string, where: string): readonly [name: string, address: PeerAddress] {
  const at = text.indexOf("=");
  if (at < 0) throw refuse(`${where}: ${JSON.stringify(text)} names no node: expected name=host:port`);
  return [parseNodeName(text.slice(0, at), where), parsePeerAddress(text.slice(at + 1), where)];
}

/** `n1=host:port,n2=host:port`. */
export function parsePeers(text: string, where: string): ReadonlyMap<string, PeerAddress> {
  const peers = new Map<string, PeerAddress>();
  const owners = new Map<string, string>();
  for (const part of text.split(",").map((each) => each.trim())) {
    if (part === "") continue;
    const [name, address] = parseNamedPeer(part, where);
    if (peers.has(name)) throw refuse(`${where}: ${name} is named twice`);
    const shown = formatAddress(address);
    const owner = owners.get(shown);
    if (owner !== undefined) throw refuse(`${where}: ${owner} and ${name} have the same address ${shown}`);
    owners.set(shown, name);
    peers.set(name, address);
  }
  if (peers.size === 0) throw refuse(`${where}: no node is named: expected n1=host:port,n2=host:port,...`);
  if (peers.size > clusterNodesMax) throw refuse(`${where}: ${peers.size} nodes, at most ${clusterNodesMax}`);
  return peers;
}

export function formatAddress({ host, port }: PeerAddress): string {
  return `${host.includes(":") ? `[${host}]` : host}:${port}`;
}

/** The content of the file, or the text itself; without the line end that editors leave. */
export function readSecret(file: string | undefined, text: string | undefined, hint: string): Uint8Array {
  if (file === undefined && text === undefined) {
    throw refuse(
      `a cluster needs a secret that its nodes share: ${hint}. Create one: (umask 077; openssl rand -hex 32 > cluster-secret)`,
    );
  }
  const secret = new TextEncoder().encode((file === undefined ? (text as string) : readSecretFile(file)).trim());
  if (secret.length >= secretBytesMin) return secret;
  const where = file === undefined ? "the cluster secret" : `the cluster secret in ${file}`;
  throw refuse(`${where} has ${secret.length} bytes, at least ${secretBytesMin} are needed; openssl rand -hex 32`);
}

/** Where Docker puts secrets: readable by all users of the container, of which there is one. */
const containerSecrets = "/run/secrets/";
const readableByOthers = 0o004;

/** @throws QuipuError INVALID_CONFIGURATION: it cannot be read, or every user of the machine can read it. */
export function readSecretFile(file: string): string {
  let secret: string;
  let mode: number;
  try {
    secret = readFileSync(file, "utf8");
    ({ mode } = statSync(file));
  } catch (error) {
    throw refuse(`cannot read the secret file ${file}: ${fileProblem(error)}`, error);
  }
  if ((mode & readableByOthers) === 0 || file.startsWith(containerSecrets)) return secret;
  throw refuse(`every user of this machine can read the secret in ${file}; make it private: chmod 600 ${file}`);
}
