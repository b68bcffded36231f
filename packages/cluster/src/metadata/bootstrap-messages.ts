/**
 * Messages between nodes that do not belong to a cluster yet, and the port that carries them. JSON values, checked here:
 * whatever a peer sends, nothing throws.
 */
import { QuipuError } from "@quipu/core";

/**
 * The server's authenticated control channel between the listed nodes. Best effort: a message may be lost, repeated, late,
 * out of order; it is from whom the channel says.
 */
export interface BootstrapLink {
  /** Of this node. */
  readonly name: string;
  /** All listed, this node's included; ascending, without repeats. */
  readonly names: readonly string[];
  send(to: string, message: BootstrapMessage): void;
  /** The last handler given counts. */
  onMessage(handler: (from: string, message: unknown) => void): void;
}

/** A cluster that may come to be. It does once every listed node has it on its disk. */
export interface Proposal {
  readonly cluster: number;
  readonly coordinator: string;
  readonly names: readonly string[];
}

/** Where a node stands. */
export type Standing =
  | { readonly state: "empty" }
  /** Its directory was a cluster's and has lost its identity: only a cluster that is there can take it back. */
  | { readonly state: "damaged" }
  /** Empty, and it has accepted that cluster. */
  | { readonly state: "bootstrap"; readonly cluster: number; readonly coordinator: string }
  /** `number`: that of who asks, in the cluster's registry. "unknown": this node cannot tell yet; null: it is not in it. */
  | { readonly state: "member"; readonly cluster: number; readonly number: number | "unknown" | null };

/** A node of a cluster, and where others reach it. */
export interface KnownNode {
  readonly name: string;
  readonly node: number;
  readonly host: string;
  readonly port: number;
}

/** What a node tells about itself that wants to join a cluster. */
export interface JoinRequest {
  /** Null: the cluster chooses a name. */
  readonly name: string | null;
  /** Null: the address from which it connects. */
  readonly host: string | null;
  readonly port: number;
  /** The address at which it found the node that it asks, as the operator wrote it. */
  readonly dialled: string;
  /** `key=value`. */
  readonly labels: readonly string[];
  /** The newest feature level that it understands (decision 0012). */
  readonly featureLevelMax: number;
  /** As its operator expects it of the cluster; null: not said. */
  readonly shards: number | null;
  /** What it was started with, in a form that the server defines. The cluster refuses a node that lacks one of its secrets. */
  readonly settings?: string | undefined;
}

export type JoinReply =
  | {
      readonly type: "joined";
      readonly cluster: number;
      readonly node: number;
      readonly name: string;
      /** Some other nodes, so that the new one is not lost if the one that it asked fails. */
      readonly nodes: readonly KnownNode[];
    }
  /** `isFinal`: asking again is useless. */
  | { readonly type: "notJoined"; readonly text: string; readonly isFinal: boolean };

export type BootstrapMessage =
  | { readonly type: "ask"; readonly question: number }
  | {
      readonly type: "answer";
      readonly question: number;
      readonly standing: Standing;
      readonly names: readonly string[];
    }
  /** `expects`: the cluster that the addressee has accepted before, else 0. A late one changes nothing. */
  | { readonly type: "propose"; readonly proposal: Proposal; readonly expects: number }
  | { readonly type: "accepted"; readonly cluster: number }
  | { readonly type: "join"; readonly question: number; readonly request: JoinRequest }
  | (JoinReply & { readonly question: number });

/** As many as the engine promotes to voters: more survive no more failures that come one by one. */
export const listedNodesMax = 7;
/** A host name has at most so many characters, and a node's name is no longer. */
const nameCharactersMax = 253;
const clusterMax = 2 ** 48 - 1;
/** A joining node needs some that run; it gets the others with the log. They fit a control message of 16 KiB. */
export const nodesToldMax = 32;
const labelsMax = 16;
const labelCharactersMax = 128;
const textCharactersMax = 1_000;
const nodeNumberMax = 1023;

/** Rejects what no cluster can be bootstrapped with. */
export function checkNames({ name, names }: Pick<BootstrapLink, "name" | "names">): void {
  const listed = names.join(", ");
  if (!names.includes(name)) {
    throw new QuipuError("INVALID_CONFIGURATION", `the node's own name, ${name}, is not among the listed: ${listed}`);
  }
  if (isNames(names)) return;
  const wanted = `1 to ${listedNodesMax} names, ascending, without repeats, each at most ${nameCharactersMax} characters`;
  throw new QuipuError("INVALID_CONFIGURATION", `a cluster is bootstrapped by ${wanted}; listed: ${listed}`);
}

export function isSameNames(left: readonly string[], right: readonly string[]): boolean {
  return left.length === right.length && left.every((name, i) => name === right[i]);
}

/** Undefined: no message that this version knows. */
export function parseBootstrapMessage(value: unknown): BootstrapMessage | undefined {
  if (!isObject(value)) return undefined;
  const { type, question, cluster, expects, names } = value;
  switch (type) {
    case "ask":
      return isCount(question) ? { type, question } : undefined;
    case "answer": {
      const standing = parseStanding(value["standing"]);
      if (standing === undefined || !isCount(question) || !isNames(names)) return undefined;
      return { type, question, standing, names };
    }
    case "propose": {
      const proposal = parseProposal(value["proposal"]);
      const isSound = proposal !== undefined && (expects === 0 || isCluster(expects));
      return isSound ? { type, proposal, expects: expects as number } : undefined;
    }
    case "accepted":
      return isCluster(cluster) ? { type, cluster } : undefined;
    case "join": {
      const request = parseJoinRequest(value["request"]);
      return isCount(question) && request !== undefined ? { type, question, request } : undefined;
    }
    case "joined":
    case "notJoined": {
      const reply = parseJoinReply(type, value);
      return isCount(question) && reply !== undefined ? { ...reply, question } : undefined;
    }
    default:
      return undefined;
  }
}

/** A few addresses, host names and hashes. */
const settingsCharactersMax = 32 * 1024;

function parseJoinRequest(value: unknown): JoinRequest | undefined {
  if (!isObject(value)) return undefined;
  const { name, host, port, dialled, labels, featureLevelMax, shards = null, settings } = value;
  const isSound =
    (name === null || isName(name)) &&
    (host === null || isName(host)) &&
    isPort(port) &&
    isText(dialled, 2 * nameCharactersMax) &&
    Array.isArray(labels) &&
    labels.length <= labelsMax &&
    labels.every((label) => isText(label, labelCharactersMax)) &&
    isCount(featureLevelMax) &&
    (shards === null || isCount(shards)) &&
    (settings === undefined || isText(settings, settingsCharactersMax));
  return isSound ? { name, host, port, dialled, labels, featureLevelMax, shards, settings } : undefined;
}

function parseJoinReply(type: JoinReply["type"], value: Readonly<Record<string, unknown>>): JoinReply | undefined {
  const { cluster, node, name, nodes, text, isFinal } = value;
  if (type === "notJoined") {
    return isText(text, textCharactersMax) && typeof isFinal === "boolean" ? { type, text, isFinal } : undefined;
  }
  const isSound =
    isCluster(cluster) &&
    isNodeNumber(node) &&
    isName(name) &&
    Array.isArray(nodes) &&
    nodes.length <= nodesToldMax &&
    nodes.every(isKnownNode);
  return isSound ? { type, cluster, node, name, nodes } : undefined;
}

export function isKnownNode(value: unknown): value is KnownNode {
  return isObject(value) && isName(value["name"]) && isNodeNumber(value["node"]) && isAddress(value);
}

function isAddress({ host, port }: Readonly<Record<string, unknown>>): boolean {
  return isName(host) && isPort(port);
}

function isPort(value: unknown): value is number {
  return isCount(value) && value >= 1 && value <= 65_535;
}

function isNodeNumber(value: unknown): value is number {
  return isCount(value) && value >= 1 && value <= nodeNumberMax;
}

function isText(value: unknown, charactersMax: number): value is string {
  return typeof value === "string" && value.length <= charactersMax;
}

export function parseProposal(value: unknown): Proposal | undefined {
  if (!isObject(value)) return undefined;
  const { cluster, coordinator, names } = value;
  if (!isCluster(cluster) || !isName(coordinator) || !isNames(names)) return undefined;
  return names.includes(coordinator) ? { cluster, coordinator, names } : undefined;
}

function parseStanding(value: unknown): Standing | undefined {
  if (!isObject(value)) return undefined;
  const { state, cluster, coordinator, number } = value;
  switch (state) {
    case "empty":
    case "damaged":
      return { state };
    case "bootstrap":
      return isCluster(cluster) && isName(coordinator) ? { state, cluster, coordinator } : undefined;
    case "member":
      if (!isCluster(cluster)) return undefined;
      if (number === "unknown" || number === null) return { state, cluster, number };
      return isNodeNumber(number) ? { state, cluster, number } : undefined;
    default:
      return undefined;
  }
}

function isObject(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

function isCount(value: unknown): value is number {
  return Number.isSafeInteger(value) && (value as number) >= 0;
}

function isCluster(value: unknown): value is number {
  return isCount(value) && value >= 1 && value <= clusterMax;
}

function isName(value: unknown): value is string {
  return typeof value === "string" && value.length >= 1 && value.length <= nameCharactersMax;
}

function isNames(value: unknown): value is readonly string[] {
  if (!Array.isArray(value) || value.length === 0 || value.length > listedNodesMax) return false;
  return value.every((name, i) => isName(name) && (i === 0 || (value[i - 1] as string) < name));
}
