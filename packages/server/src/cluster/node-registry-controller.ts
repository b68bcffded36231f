/**
 * What a node does about the cluster's registry. It follows the node registry: which nodes to connect to, and which to accept; and remembers it for its
 * next start. The leader also writes it: first the initial members, later other addresses and labels of nodes.
 *
 * The node registry comes with the log, and the log from the leader: perhaps a node that joined while this one was away, or before
 * it had a node registry at all. So this node also accepts nodes that are newer than its node registry, and connects to them as they introduce themselves.
 * Numbers are never given out twice, so a node that was removed from the cluster is not among them.
 */
import type { ClusterNode, KnownCluster } from "@quipu/cluster";
import { type MemberId, nodeOf } from "@quipu/consensus";
import type { Clock } from "@quipu/core";
import type { PeerAddress, PeerSelf, PeerStatus, PeerTransport } from "@quipu/platform/peers/peer-transport";
import type { Log } from "@quipu/platform/process/log";
import type { NodeReport } from "../api/node-report.ts";
import {
  changeRegistry,
  createRegistry,
  nodeNamed,
  type NodeRegistry,
  type RegisteredNode,
  registryOf,
} from "../api/node-registry.ts";
import { clusterNodesMax, formatAddress, isJoiningName, type OwnClusterSettings } from "../config/cluster-settings.ts";
import { isOwnHost } from "./own-address.ts";
import { isSameAddress, PeerAddresses, type Whereabouts } from "./peer-addresses.ts";

export interface NodeRegistryControllerOptions {
  readonly cluster: OwnClusterSettings;
  readonly clock: Pick<Clock, "monotonicMs">;
  readonly log: Log;
  /** For people: what the node registry cannot be written without. */
  readonly onWaiting: (text: string) => void;
}

export class NodeRegistryController {
  readonly #options: NodeRegistryControllerOptions;
  readonly #addresses: PeerAddresses;
  /** Names that the cluster was bootstrapped with, in the order of their numbers; undefined on a node that joined. */
  bootstrappedWith: readonly string[] | undefined;
  /** The cluster that this node belongs to; undefined: none yet. */
  cluster: number | undefined;
  #nodeRegistry: NodeRegistry | undefined;
  /** By name: nodes that the node registry here does not know yet. */
  readonly #newer: Map<string, RegisteredNode> = new Map();
  /** Nodes that want to join, to see whether they can be reached. */
  readonly #triedOut: Map<string, PeerAddress> = new Map();
  /** By name: as they said last. */
  readonly #labels: Map<string, readonly string[]> = new Map();
  /** Names of nodes that serve, or did. */
  readonly #served: Set<string> = new Set();
  /** Where others reach this node. */
  #address: PeerAddress;
  #isBeingWritten = false;
  /** What was stored for the next start, as text. */
  #remembered = "";
  /** What the transport was told last, as text. */
  #chosen = "";

  constructor(options: NodeRegistryControllerOptions) {
    this.#options = options;
    const { cluster, clock } = options;
    this.#addresses = new PeerAddresses(cluster.name, cluster.peers, clock);
    this.#address = cluster.peers.get(cluster.name) as PeerAddress;
    this.#labels.set(cluster.name, cluster.labels);
  }

  /** Of this node. */
  get name(): string {
    return this.#options.cluster.name;
  }

  get address(): PeerAddress {
    return this.#address;
  }

  /** Another node has found this one there. Of several addresses of this machine, it shows which one others reach. */
  wasReachedAt(address: string): void {
    const { host } = this.#address;
    const dialled = address.replace(/:\d+$/, "").replace(/^\[(.*)\]$/, "$1");
    if (dialled !== host && isOwnHost(host) && isOwnHost(dialled)) this.#address = { ...this.#address, host: dialled };
  }

  /** Connects to a node that is not in the node registry, until `address` is undefined. */
  tryOut(name: string, address: PeerAddress | undefined, transport: PeerTransport): void {
    if (address === undefined) this.#triedOut.delete(name);
    else this.#triedOut.set(name, address);
    this.#connect(transport);
  }

  /** As this node saw it last; undefined before there is one. */
  get nodeRegistry(): NodeRegistry | undefined {
    return this.#nodeRegistry;
  }

  /** Some times a second; `node` once its log is open. */
  follow(node: ClusterNode | undefined, transport: PeerTransport): void {
    this.#nodeRegistry = (node === undefined ? undefined : registryOf(node.machine)) ?? this.#nodeRegistry;
    if (this.#nodeRegistry === undefined && node !== undefined) this.#found(node);
    const peers = this.#connect(transport);
    if (this.#nodeRegistry === undefined || node === undefined) return;
    this.#writeChanges(node, this.#nodeRegistry, peers);
    this.#remember(node, this.#nodeRegistry);
  }

  #connect(transport: PeerTransport): readonly PeerStatus[] {
    const peers = transport.peers();
    const reachable = new Set(peers.filter((peer) => peer.reachable).map((peer) => peer.name));
    const chosen = this.#addresses.choose(this.#known(), (name) => reachable.has(name));
    const all = new Map([...chosen, ...this.#triedOut]);
    const shown = JSON.stringify([...all]);
    if (shown !== this.#chosen) transport.setPeers(all);
    this.#chosen = shown;
    return peers;
  }

  /** For the next start of this node, which then needs no address of another one. */
  #remember(node: ClusterNode, { nodes }: NodeRegistry): void {
    const known = nodes.map(({ name, node: number, address }) => ({ name, node: number, ...address }));
    const own = known.map((each) => (each.name === this.name ? { ...each, ...this.#address } : each));
    const cluster: KnownCluster = { name: this.name, nodes: own };
    const text = JSON.stringify(cluster);
    if (text === this.#remembered) return;
    this.#remembered = text;
    // For example on a full disk: the next look tries again.
    node.remember(cluster).catch(() => (this.#remembered = ""));
  }

  /** The number of a name, for nodes that ask to belong; undefined: it is not in the node registry. */
  numberOf(name: string): number | "unknown" | undefined {
    return this.#nodeRegistry === undefined ? "unknown" : nodeNamed(this.#nodeRegistry, name)?.node;
  }

  /** Another node says how it is, and with that where it is. */
  introduced(name: string, { member, peer, ready, labels = [] }: NodeReport): void {
    if (ready) this.#served.add(name);
    const node = nodeOf(member as MemberId);
    if (peer !== undefined && nodeNamed(this.#nodeRegistry, name) !== undefined) {
      this.#addresses.tell(name, peer);
      this.#labels.set(name, labels);
    }
    if (peer === undefined || !this.#isNewer(node) || this.#newer.size >= clusterNodesMax) return;
    this.#newer.set(name, { name, node, address: peer });
  }

  /** Whom to dial. */
  #known(): readonly Whereabouts[] {
    for (const [name, { node }] of this.#newer) if (!this.#isNewer(node)) this.#newer.delete(name);
    const known = this.#nodeRegistry?.nodes ?? this.#addresses.listed;
    return [...known, ...[...this.#newer.values()].filter(({ name }) => known.every((each) => each.name !== name))];
  }

  /** Than the node registry here. */
  #isNewer(node: number): boolean {
    return node >= (this.#nodeRegistry?.nextNode ?? 1);
  }

  /** Why another node is not let in; undefined: it is. */
  refusalOf({ name, cluster, node }: PeerSelf): string | undefined {
    if (cluster === 0 && node === 0 && isJoiningName(name)) return undefined;
    if (cluster !== 0 && cluster === this.cluster && this.#isNewer(node)) return undefined;
    if (this.#nodeRegistry === undefined) {
      return this.#options.cluster.peers.has(name) ? undefined : `${name} is not among --cluster-peers`;
    }
    const known = nodeNamed(this.#nodeRegistry, name);
    if (known === undefined) return notInCluster(name);
    return node === 0 || node === known.node ? undefined : `${name} is node ${known.node}, not ${node}`;
  }

  /** Whoever leads a cluster that was just bootstrapped writes down who is in it. */
  #found(node: ClusterNode): void {
    const { peers } = this.#options.cluster;
    if (this.bootstrappedWith === undefined || !this.#mayWrite(node)) return;
    const nodes: RegisteredNode[] = [];
    for (const [index, name] of this.bootstrappedWith.entries()) {
      const address = peers.get(name);
      if (address === undefined) {
        return this.#options.onWaiting(`${name} in --cluster-peers: the cluster was bootstrapped with it`);
      }
      const labels = this.#labels.get(name) ?? [];
      nodes.push({ name, address: name === this.name ? this.#address : address, node: index + 1, labels });
    }
    this.#write(createRegistry(node.handler, nodes));
  }

  /** The leader writes down other addresses at which it has found nodes, and other labels that they have. */
  #writeChanges(node: ClusterNode, nodeRegistry: NodeRegistry, peers: readonly PeerStatus[]): void {
    if (!this.#mayWrite(node)) return;
    const { cluster, log } = this.#options;
    for (const known of nodeRegistry.nodes) {
      const peer = peers.find(({ name, reachable }) => name === known.name && reachable);
      const found = peer?.node === known.node ? peer.address : undefined;
      const address = (known.name === cluster.name ? this.#address : found) ?? known.address;
      // A node that is started without labels keeps those that it had, as it keeps its name.
      const said = this.#labels.get(known.name) ?? [];
      const labels = said.length > 0 ? said : (known.labels ?? []);
      const hasServed = known.isNew === true && this.#served.has(known.name);
      const isSame = isSameAddress(address, known.address) && labels.join() === (known.labels ?? []).join();
      if (isSame && !hasServed) continue;
      const changed = { ...known, address, labels, isNew: known.isNew === true && !hasServed ? true : undefined };
      const what = isSame ? "a new node serves" : "a node has another address or other labels";
      log.info({ peer: known.name, address: formatAddress(address), labels }, what);
      this.#write(changeRegistry(node.handler, (present) => withChange(present, known, changed)));
      return;
    }
  }

  #mayWrite(node: ClusterNode): boolean {
    return node.isServing && node.metadataGroup?.inspect().role === "leader" && !this.#isBeingWritten;
  }

  #write(writing: Promise<unknown>): void {
    this.#isBeingWritten = true;
    writing
      .catch((error: unknown) => this.#options.log.warn({ error: String(error) }, "the node registry is written later"))
      .finally(() => (this.#isBeingWritten = false));
  }
}

/** Only if it was not moved elsewhere in the meantime. */
function withChange(present: NodeRegistry, known: RegisteredNode, changed: RegisteredNode): NodeRegistry {
  const isIt = (each: RegisteredNode): boolean =>
    each.name === known.name && isSameAddress(each.address, known.address);
  return { ...present, nodes: present.nodes.map((each) => (isIt(each) ? changed : each)) };
}

function notInCluster(name: string): string {
  return `${name} is not in this cluster. If it was removed, start it with an empty data directory and --join`;
}
