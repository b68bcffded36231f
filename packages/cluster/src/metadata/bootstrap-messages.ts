/**
 * The messages of nodes that do not belong to a cluster yet, and the port that carries them. Messages are JSON values
 * and are validated here; no input from a peer makes the parser throw.
 */
import { QuipuError } from "@quipu/core";

/**
 * The server's authenticated control channel between the listed nodes. Messages may be lost, duplicated, delayed or
 * reordered, but their sender is authentic.
 */
export interface BootstrapLink {
  /** The name of this node. */
  readonly name: string;
  /** The names of all listed nodes, including this one: sorted, without duplicates. */
  readonly names: readonly string[];
  send(to: string, message: BootstrapMessage): void;
  /** Sets the handler for incoming messages, replacing any earlier one. */
  onMessage(handler: (from: string, message: unknown) => void): void;
}

/** A proposed cluster. It can be committed once every listed node has stored it on disk. */
export interface Proposal {
  readonly cluster: number;
  readonly coordinator: string;
  readonly names: readonly string[];
}

/** A node's state with respect to bootstrap, as it reports it to others. */
export type BootstrapState =
  | { readonly state: "empty" }
  /**
   * The node's directory belonged to a cluster and has lost its identity. Only an existing cluster can take it back.
   */
  | { readonly state: "damaged" }
  /** The node is empty and has accepted the proposal of this cluster. */
  | { readonly state: "bootstrap"; readonly cluster: number; readonly coordinator: string }
  /**
   * The node belongs to a cluster. `number` is the asking node's number in the node registry: null if it is not listed,
   * "unknown" if this node cannot tell yet.
   */
  | { readonly state: "member"; readonly cluster: number; readonly number: number | "unknown" | null };

/** A node of a cluster and its address. */
export interface KnownNode {
  readonly name: string;
  readonly node: number;
  readonly host: string;
  readonly port: number;
}

/** The description that a node sends of itself when it asks to join a cluster. */
export interface JoinRequest {
  /** The node's name. Null if the cluster should choose one. */
  readonly name: string | null;
  /** The host at which other nodes reach it. Null means the address from which it connects. */
  readonly host: string | null;
  readonly port: number;
  /** The address of the seed that it asks, as the operator wrote it. */
  readonly dialled: string;
  /** The node's labels, each as `key=value`. */
  readonly labels: readonly string[];
  /** The newest feature level that the node understands (docs/design/state-machine.md#feature-levels). */
  readonly featureLevelMax: number;
  /** The number of shards that the node's operator expects the cluster to have. Null if not specified. */
  readonly shards: number | null;
  /**
   * The node's settings, in a form that the server defines. The cluster refuses a node that lacks one of its secrets.
   */
  readonly settings?: string | undefined;
}

export type JoinReply =
  | {
      readonly type: "joined";
      readonly cluster: number;
      readonly node: number;
      readonly name: string;
      /** Some other nodes, so that the new node can still reach the cluster if its seed fails. */
      readonly nodes: readonly KnownNode[];
    }
  /** A refusal. If `isFinal` is true, asking again is useless. */
  | { readonly type: "notJoined"; readonly text: string; readonly isFinal: boolean };

export type BootstrapMessage =
  | { readonly type: "ask"; readonly question: number }
  | {
      readonly type: "answer";
      readonly question: number;
      readonly standing: BootstrapState;
      readonly names: readonly string[];
    }
  /**
   * `expects` is the cluster that the recipient has accepted before, or 0. It keeps a delayed proposal from having any
   * effect.
   */
  | { readonly type: "propose"; readonly proposal: Proposal; readonly expects: number }
  | { readonly type: "accepted"; readonly cluster: number }
  | { readonly type: "join"; readonly question: number; readonly request: JoinRequest }
  | (JoinReply & { readonly question: number });

/**
 * The maximum number of nodes in a bootstrap list, all of which become voters. More voters do not help against failures
 * that come one at a time.
 */
export const listedNodesMax = 7;
/** The maximum length of a host name, and so of a node's name. */
const nameCharactersMax = 253;
const clusterMax = 2 ** 48 - 1;
/**
 * The maximum number of nodes in a join reply, which must fit into a control message of 16 KiB. A joining node needs
 * only a few running nodes, and learns the others from the log.
 */
export const joinReplyNodesMax = 32;
const labelsMax = 16;
const labelCharactersMax = 128;
const textCharactersMax = 1_000;
const nodeNumberMax = 1023;

/** Throws INVALID_CONFIGURATION unless a cluster can be bootstrapped with this list of names. */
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

/** Validates a message from a peer. Returns undefined if it is malformed or of an unknown type. */
export function parseBootstrapMessage(value: unknown): BootstrapMessage | undefined {
  if (!isObject(value)) return undefined;
  const { type, question, cluster, expects, names } = value;
  switch (type) {
    case "ask":
      return isCount(question) ? { type, question } : undefined;
    case "answer": {
      const standing = parseBootstrapState(value["standing"]);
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

/** The maximum length of a joining node's settings: enough for a few addresses, host names and hashes. */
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
    nodes.length <= joinReplyNodesMax &&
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

function parseBootstrapState(value: unknown): BootstrapState | undefined {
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
