/** Reads the cluster settings. A server without any is a single node, which no other node can join. */
import { isLoopback, type PeerAddress, QuipuError } from "@quipu/core";
import { CertificateFiles } from "@quipu/platform/tls/certificate-files";
import type { ClientTls } from "@quipu/platform/tls/tls-listener";
import {
  type ClusterSettings,
  parseAdvertised,
  parseLabels,
  parseNodeName,
  parsePeerAddress,
  parsePeers,
  readSecret,
} from "./cluster-settings.ts";
import { peerPortStep, portBeside } from "./ports-beside.ts";
import type { SettingName } from "./settings.ts";

export interface ClusterSources {
  /** Returns the value of a setting, or undefined if it is not given. */
  readonly read: (name: SettingName) => string | undefined;
  /** Returns the source of a setting, for error messages. */
  readonly whereOf: (name: SettingName) => string;
  readonly peerPort: number | undefined;
  readonly respPort: number;
  readonly isTlsOptional: boolean;
  readonly clientTls: ClientTls | undefined;
}

/** The settings that each make the server a node of a cluster. */
const decisive: readonly SettingName[] = ["cluster-secret-file", "cluster-secret", "join", "cluster-peers"];
/**
 * The settings that are refused without a cluster. Those that only say where to listen for peers are harmless, and not
 * listed.
 */
const idle: readonly SettingName[] = ["name", "advertise", "label", "peer-tls"];

/**
 * The peer port if none can be derived from the RESP port. It is usually the RESP port + 2, so that a second server on
 * the same machine needs no extra flag.
 */
const peerPortDefault = 7381;

function refuse(message: string): QuipuError {
  return new QuipuError("INVALID_CONFIGURATION", message);
}

export function readCluster(sources: ClusterSources): ClusterSettings | undefined {
  const { read, whereOf } = sources;
  if (decisive.every((name) => read(name) === undefined)) {
    const stray = idle.find((name) => read(name) !== undefined);
    if (stray === undefined) return undefined;
    throw refuse(`${whereOf(stray)} is a setting of a cluster; also set --cluster-secret-file`);
  }
  const nameText = read("name");
  const name = nameText === undefined ? undefined : parseNodeName(nameText, whereOf("name"));
  const join = addresses(read("join"), whereOf("join"));
  const peers = readPeers(sources, name, join.length > 0);
  const secret = readSecret(
    read("cluster-secret-file"),
    read("cluster-secret"),
    "--cluster-secret-file or QUIPU_CLUSTER_SECRET",
  );
  const advertised = read("advertise");
  const told = advertised === undefined ? undefined : parseAdvertised(advertised, whereOf("advertise"));
  const own = name === undefined ? undefined : peers.get(name);
  const port =
    sources.peerPort ?? own?.port ?? told?.port ?? portBeside(sources.respPort, peerPortStep) ?? peerPortDefault;
  const advertise = told === undefined ? own : { host: told.host, port: told.port ?? port };
  const host =
    read("peer-bind") ?? (advertise !== undefined && isLoopback(advertise.host) ? advertise.host : "0.0.0.0");
  const labels = parseLabels(read("label"), whereOf("label"));
  return { name, peers, join, advertise, labels, listen: { host, port }, secret, tls: peerTls(sources) };
}

/** Reads --cluster-peers. A node that is not in the list is accepted only with --join, and then ignores the list. */
function readPeers(
  { read, whereOf }: ClusterSources,
  name: string | undefined,
  mayJoin: boolean,
): ReadonlyMap<string, PeerAddress> {
  const text = read("cluster-peers");
  if (text === undefined) return new Map();
  const peers = parsePeers(text, whereOf("cluster-peers"));
  const names = [...peers.keys()].join(", ");
  if (name === undefined) throw refuse(`--name is required with --cluster-peers: which of ${names}?`);
  if (peers.has(name)) return peers;
  if (mayJoin) return new Map();
  throw refuse(`--name ${name} is not among --cluster-peers: ${names}. To add it to a cluster that runs, use --join`);
}

function addresses(list: string | undefined, where: string): readonly PeerAddress[] {
  const parts = list?.split(",").map((part) => part.trim()) ?? [];
  return parts.filter((part) => part !== "").map((part) => parsePeerAddress(part, where));
}

/**
 * Returns the certificates for connections between nodes. Nodes verify each other's certificates, so they need ca.crt.
 */
function peerTls({ read, isTlsOptional, clientTls }: ClusterSources): CertificateFiles | undefined {
  const directory = read("peer-tls");
  const required = { certificate: true, ca: true };
  if (directory !== undefined) return new CertificateFiles(directory, "--peer-tls", required, isTlsOptional);
  if (clientTls === undefined) return undefined;
  if (clientTls.files.ca !== undefined) return clientTls.files;
  throw refuse(
    `--tls: ${clientTls.files.directory} has no ca.crt, with which the nodes of a cluster check each other's certificates. ` +
      "Add it, or give --peer-tls (quipu certificates create makes such a directory)",
  );
}
