/**
 * Keeps this node in step with the node registry. Every node uses the registry to decide which nodes to connect to and
 * which to accept, and stores a copy for its next start. The leader also writes the registry: first the initial
 * members, and later the changed addresses and labels of nodes.
 *
 * The registry arrives from the leader of the metadata group. That leader may have joined while this node
 * was down, or before this node had a registry at all. So this node also accepts nodes with numbers newer than its copy
 * of the registry, and connects to them when their reports arrive. That does not make a node a member, so it does no harm if
 * it was removed so long ago that its number is about to be used again.
 */
import { type MemberId, nodeOf } from "@quipu/consensus";
import {
  clusterNodesMax,
  formatAddress,
  isJoiningName,
  isSameAddress,
  type PeerAddress,
  type PeerLinks,
  type PeerSelf,
  type PeerStatus,
} from "@quipu/core";
import { type Controller, longRestMs } from "@quipu/shard";
import type { KnownCluster } from "../metadata/known-cluster.ts";
import type { ClusterNode } from "../node/cluster-node.ts";
import { everyReport, type NodeContext, type OwnClusterSettings } from "../peers/node-context.ts";
import type { NodeReport } from "../peers/node-report.ts";
import { type NamedAddress, PeerAddresses } from "../peers/peer-addresses.ts";
import { memberOfNode } from "../topology/datastore-nodes.ts";
import {
  hasNeverServed,
  isNumberFrom,
  nodeNamed,
  nodeNumberAt,
  nodeNumbered,
  type NodeRegistry,
  type RegisteredNode,
} from "../topology/node-registry.ts";
import type { Topology } from "../topology/topology.ts";

export class NodeRegistryController {
  readonly #context: NodeContext;
  readonly #own: OwnClusterSettings;
  readonly #isInCallWith: (name: string) => boolean;
  /** Undefined until {@link start}. */
  #loop: Controller | undefined;
  #watch: { close(): void } | undefined;
  readonly #addresses: PeerAddresses;
  /** The names of the initial members, in the order of their node numbers. Undefined on a node that joined later. */
  bootstrappedWith: readonly string[] | undefined;
  /** The id of this node's cluster. Undefined until it is known. */
  cluster: number | undefined;
  /** The nodes that are newer than the local copy of the node registry, by name. */
  readonly #newer: Map<string, Pick<RegisteredNode, "name" | "node" | "address">> = new Map();
  /** The joining nodes to which this node connects as a test of their address, by name. */
  readonly #probed: Map<string, PeerAddress> = new Map();
  /** The labels in each node's latest report, by name. */
  readonly #labels: Map<string, readonly string[]> = new Map();
  /** The names of the nodes that serve or have served. */
  readonly #served: Set<string> = new Set();
  /** The address at which other nodes reach this one. */
  #address: PeerAddress;
  #isBeingWritten = false;
  /** The JSON that was last stored for the next start, to detect changes. */
  #remembered = "";
  /** The JSON of the peers that were last given to the transport, to detect changes. */
  #chosen = "";

  constructor(context: NodeContext, cluster: OwnClusterSettings, isInCallWith: (name: string) => boolean) {
    this.#isInCallWith = isInCallWith;
    this.#context = context;
    this.#own = cluster;
    this.#addresses = new PeerAddresses(cluster.name, cluster.peers, context.clock);
    this.#address = cluster.peers.get(cluster.name) as PeerAddress;
    this.#labels.set(cluster.name, cluster.labels);
  }

  /** The name of this node. */
  get name(): string {
    return this.#own.name;
  }

  get address(): PeerAddress {
    return this.#address;
  }

  /**
   * Records that another node has reached this one at `address`. If the machine has several addresses, this shows which
   * one others can use.
   */
  wasReachedAt(address: string): void {
    const { host } = this.#address;
    const dialled = address.replace(/:\d+$/, "").replace(/^\[(.*)\]$/, "$1");
    const own = this.#context.machine.ownHosts();
    if (dialled !== host && own.includes(host) && own.includes(dialled))
      this.#address = { ...this.#address, host: dialled };
  }

  /** Connects to a node that is not in the node registry. Call it with an undefined `address` to disconnect. */
  probe(name: string, address: PeerAddress | undefined, transport: PeerLinks): void {
    if (address === undefined) this.#probed.delete(name);
    else this.#probed.set(name, address);
    this.#connect(transport);
  }

  /** This node's copy of the node registry. Undefined until there is one. */
  get nodeRegistry(): NodeRegistry | undefined {
    return (this.#own.datastore ?? this.#context.node()?.topology)?.registry;
  }

  /** Starts to follow the node registry. It needs the links, which are opened with {@link refusalOf}. */
  start(transport: PeerLinks): void {
    this.#loop = everyReport(this.#context, "node registry", () => this.#reconcile(transport), { restMs: longRestMs });
    this.#watch = this.#own.datastore?.watch(() => this.#connect(transport));
    if (this.#watch !== undefined) this.#connect(transport);
  }

  close(): void {
    this.#watch?.close();
    void this.#loop?.close();
  }

  /** Updates the connections from the node registry and, on the leader, writes changes to it. */
  #reconcile(transport: PeerLinks): void {
    const peers = this.#connect(transport);
    const node = this.#context.node();
    if (node?.topology === undefined || this.#own.datastore !== undefined) return;
    const { topology } = node;
    const { registry } = topology;
    if (registry !== undefined) this.#remember(node, registry);
    if (!node.isServing || !node.leadsCluster || this.#isBeingWritten) return;
    if (registry === undefined) this.#create(node, topology);
    // Labels come last, because a full registry refuses them.
    else if (!this.#writeChange(topology, registry, peers, false)) this.#writeChange(topology, registry, peers, true);
  }

  #connect(transport: PeerLinks): readonly PeerStatus[] {
    const peers = transport.peers();
    const reachable = new Set(peers.filter((peer) => peer.reachable).map((peer) => peer.name));
    const chosen = this.#addresses.choose(this.#known(), (name) => reachable.has(name));
    // The answer to a removal may have to pass through the removed node, so its link stays open until then.
    const inCall = peers.filter(({ name }) => this.#own.datastore === undefined && this.#isInCallWith(name));
    const kept = inCall.flatMap(({ name, address }) => (chosen.has(name) ? [] : [[name, address] as const]));
    const all = new Map([...chosen, ...kept, ...this.#probed]);
    const shown = JSON.stringify([...all]);
    if (shown !== this.#chosen) transport.setPeers(all);
    this.#chosen = shown;
    return peers;
  }

  /** Stores the nodes' addresses, so that this node's next start needs no address of another node. */
  #remember(node: ClusterNode, { nodes }: NodeRegistry): void {
    const known = nodes.map(({ name, node: number, address }) => ({ name, node: number, ...address }));
    const own = known.map((each) => (each.name === this.name ? { ...each, ...this.#address } : each));
    const cluster: KnownCluster = { name: this.name, nodes: own };
    const text = JSON.stringify(cluster);
    if (text === this.#remembered) return;
    this.#remembered = text;
    // If this fails, for example on a full disk, the next pass tries again.
    node.remember(cluster).catch((error: unknown) => {
      this.#remembered = "";
      this.#loop?.failed(error);
    });
  }

  /**
   * Returns the number of the node with this name, undefined if it is not registered, or "unknown" if there is no
   * registry yet.
   */
  numberOf(name: string): number | "unknown" | undefined {
    return this.nodeRegistry === undefined ? "unknown" : nodeNamed(this.nodeRegistry, name)?.node;
  }

  /** Records the address, labels and readiness from another node's report. */
  takeReport(name: string, { member, peer, ready, labels = [] }: NodeReport): void {
    if (this.#own.datastore !== undefined) return;
    if (ready) this.#served.add(name);
    const node = nodeOf(member as MemberId);
    if (peer !== undefined && nodeNamed(this.nodeRegistry, name) !== undefined) {
      this.#addresses.setReported(name, peer);
      this.#labels.set(name, labels);
    }
    if (peer === undefined || !this.#isNewer(node) || this.#newer.size >= clusterNodesMax) return;
    this.#newer.set(name, { name, node, address: peer });
  }

  /** Returns the nodes to connect to. */
  #known(): readonly NamedAddress[] {
    // A dead node may still be registered at the address of this one.
    if (this.#own.datastore !== undefined)
      return (this.nodeRegistry?.nodes ?? []).filter(({ address }) => !isSameAddress(address, this.#address));
    for (const [name, { node }] of this.#newer) if (!this.#isNewer(node)) this.#newer.delete(name);
    const known = this.nodeRegistry?.nodes ?? this.#addresses.listed;
    return [...known, ...[...this.#newer.values()].filter(({ name }) => known.every((each) => each.name !== name))];
  }

  /** True if this node number was assigned after the local copy of the node registry was written. */
  #isNewer(node: number): boolean {
    const registry = this.nodeRegistry;
    if (registry === undefined || node === 0) return node > 0;
    return nodeNumbered(registry, node) === undefined && isNumberFrom(node, nodeNumberAt(registry.nextNode));
  }

  /** In a datastore, nodes come and go all the time, and the others learn of that a moment later. */
  isInTransit(name: string): boolean {
    const { datastore } = this.#own;
    const isActive = (each: string): boolean => nodeNamed(datastore?.registry, each)?.state === "active";
    return datastore !== undefined && !(isActive(name) && isActive(this.name));
  }

  /** Returns the reason to refuse a connection from another node, or undefined if it is accepted. */
  refusalOf({ name, cluster, node, process }: PeerSelf): string | undefined {
    const { datastore } = this.#own;
    if (datastore !== undefined) {
      // A physical copy of the datastore gives out the same names and numbers, but its nodes draw other generations.
      const registered = nodeNamed(datastore.registry, name);
      if (registered !== undefined && memberOfNode(registered) === process) return undefined;
      // It may have entered just now, and tries again in a moment.
      datastore.sync().catch(() => undefined);
      return `${name} is not in this cluster, or has not joined yet`;
    }
    if (cluster === 0 && node === 0 && isJoiningName(name)) return undefined;
    if (cluster !== 0 && cluster === this.cluster && this.#isNewer(node)) return undefined;
    if (this.nodeRegistry === undefined) {
      return this.#own.peers.has(name) ? undefined : `${name} is not in --cluster-peers`;
    }
    const known = nodeNamed(this.nodeRegistry, name);
    if (known === undefined) return this.#isInCallWith(name) ? undefined : notInCluster(name);
    return node === 0 || node === known.node ? undefined : `${name} is node ${known.node}, not ${node}`;
  }

  /** On the leader of a newly bootstrapped cluster, creates the node registry with the initial members. */
  #create(node: ClusterNode, topology: Topology): void {
    const { peers } = this.#own;
    // A cluster that was recovered from one without a registry has only this node.
    const own = node.isAlone ? [[nodeOf(node.member), this.name] as const] : [];
    const nodes: RegisteredNode[] = [];
    for (const [number, name] of this.bootstrappedWith?.map((each, at) => [at + 1, each] as const) ?? own) {
      const address = peers.get(name);
      if (address === undefined) {
        return this.#context.onWaiting(`${name} in --cluster-peers: the cluster was bootstrapped with it`);
      }
      const labels = this.#labels.get(name) ?? [];
      nodes.push({
        name,
        address: name === this.name ? this.#address : address,
        node: number,
        labels,
        state: "active",
      });
    }
    const last = nodes.at(-1);
    if (last !== undefined) this.#write(topology.initialize({ registry: { nodes, nextNode: last.node + 1 } }));
  }

  /**
   * On the leader, writes to the node registry that a node has a new address or new labels, or has served for the first
   * time. Returns false if there is no such node.
   */
  #writeChange(
    topology: Topology,
    nodeRegistry: NodeRegistry,
    peers: readonly PeerStatus[],
    withLabels: boolean,
  ): boolean {
    for (const known of nodeRegistry.nodes) {
      const peer = peers.find(({ name, reachable }) => name === known.name && reachable);
      const found = peer?.node === known.node ? peer.address : undefined;
      const address = (known.name === this.name ? this.#address : found) ?? known.address;
      // A node that is started without labels keeps its previous ones, just as it keeps its name.
      const reported = this.#labels.get(known.name) ?? [];
      const labels = withLabels && reported.length > 0 ? reported : (known.labels ?? []);
      const hasServed = hasNeverServed(known) && this.#served.has(known.name);
      const isSame = isSameAddress(address, known.address) && labels.join() === (known.labels ?? []).join();
      if (isSame && !hasServed) continue;
      const what = isSame ? "a new node is serving" : "a node's address or labels changed";
      this.#context.log.info({ peer: known.name, address: formatAddress(address), labels }, what);
      this.#write(
        topology.change({ type: "updateNode", node: known.node, from: known.address, address, labels, hasServed }),
      );
      return true;
    }
    return false;
  }

  /** The pass does not wait for the write: without a majority, it is the connections that have to change. */
  #write(writing: Promise<unknown>): void {
    this.#isBeingWritten = true;
    const written = writing.catch((error: unknown) => this.#loop?.failed(error));
    void this.#loop?.attempt(() => written).finally(() => (this.#isBeingWritten = false));
  }
}

function notInCluster(name: string): string {
  return `${name} is not in this cluster. If it was removed, start it with an empty data directory and --join`;
}
