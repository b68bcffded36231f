/**
 * Wires the parts of a node, for the server and the simulator alike. They supply ports and settings, and call:
 *
 *     connect → enter or enterDatastore → createNode, and its start → serve → close, the node's stop, closeLinks
 */
import { type Disk, invariant } from "@quipu/core";
import type { StateStore } from "@quipu/store";
import { ClusterHandler, type ClusterHandlerOptions } from "../node/cluster-handler.ts";
import type { ClusterMember, DatastoreMember, NodeOptions } from "../node/cluster-node-options.ts";
import { ClusterNode } from "../node/cluster-node.ts";
import { stoppedReplicas } from "../peers/node-report.ts";
import { clusterStatus } from "../status/cluster-status.ts";
import type { NodeStatus } from "../status/node-status.ts";
import { chainOf, presentEngine, shardStatus } from "../status/shard-status.ts";
import { ControlPlane, type ControlPlaneOptions } from "./control-plane.ts";
import type { DatastoreEntry } from "./datastore-start.ts";

type Member = ClusterMember | DatastoreMember;
/** The options that the node has in common with its control plane. */
type Common = "clock" | "random" | "onFatal";

/** The part of a node's status that these parts know. The servers add the rest. */
export type AssemblyStatus = Pick<
  NodeStatus,
  "node" | "incarnation" | "overloaded" | "engine" | "chain" | "shards" | "cluster" | "stoppedReplicas" | "scrub"
>;

export class NodeAssembly {
  readonly control: ControlPlane;
  readonly #options: Omit<ControlPlaneOptions, "node">;
  #member: Member | undefined;
  #node: ClusterNode | undefined;
  #clients: ClusterHandler | undefined;

  constructor(options: Omit<ControlPlaneOptions, "node">) {
    this.#options = options;
    this.control = new ControlPlane({ ...options, node: () => this.#node });
  }

  /** The id of the cluster, or 0 until the node has entered it. */
  get cluster(): number {
    return this.#member?.cluster ?? 0;
  }

  /** Undefined until {@link createNode}. */
  get node(): ClusterNode | undefined {
    return this.#node;
  }

  /** Undefined until {@link serve}. */
  get clients(): ClusterHandler | undefined {
    return this.#clients;
  }

  /** Links to the nodes that the data directory knows, and starts the reports. In a datastore, there is no `disk` to ask. */
  async connect(disk: Disk | undefined): Promise<void> {
    if (disk !== undefined) await this.control.startMode.begin(disk);
    this.control.start();
  }

  /** See {@link ControlPlane.enter}. */
  async enter(disk: Disk, store: StateStore): Promise<ClusterMember> {
    return (this.#member = await this.control.enter(disk, store));
  }

  /** See {@link ControlPlane.enterDatastore}. */
  async enterDatastore(entry: Omit<DatastoreEntry, "health">): Promise<DatastoreMember> {
    return (this.#member = await this.control.enterDatastore(entry));
  }

  /** Creates the logs and shards of the member that has entered. The caller starts them. */
  createNode(own: Omit<NodeOptions, Common> & Partial<Pick<NodeOptions, Common>>): ClusterNode {
    invariant(this.#member !== undefined, "a node is created before it has entered a cluster");
    const { clock, random, onFatal, monitor, featureLevelMax, failpoints, gate, shards } = this.#options;
    this.#node = new ClusterNode({
      clock,
      random,
      onFatal,
      monitor,
      featureLevelMax,
      ...(failpoints === undefined ? {} : { failpoints }),
      ...(gate === undefined ? {} : { gate }),
      ...(shards === undefined ? {} : { shards }),
      ...own,
      ...this.#member,
    });
    return this.#node;
  }

  /** Creates the handler for clients, once the node has started. */
  serve(own: Omit<ClusterHandlerOptions, "node" | "clock" | "random">): ClusterHandler {
    invariant(this.#node !== undefined, "clients are served before there is a node");
    const { clock, random, gate } = this.#options;
    const gated = gate === undefined ? {} : { gate };
    this.#clients = new ClusterHandler({ node: this.#node, clock, random, ...gated, ...own });
    return this.#clients;
  }

  /** Stops the background work above the node, and cancels any wait for other nodes. */
  close(): void {
    this.control.close();
    this.#clients?.close();
  }

  /** `datastore` describes the node's datastore. With `isHashed`, the status has the hashes of the states. */
  status(datastore: string | undefined, isHashed: boolean): AssemblyStatus {
    const { control } = this;
    const node = this.#node;
    const shard = node?.openShard;
    const opened = shard === undefined ? undefined : node;
    const stopped = this.#stoppedReplicas();
    return {
      node: this.#member?.node ?? 0,
      incarnation: shard?.status.identity?.incarnation ?? 0,
      overloaded: control.isServing && this.#clients?.handler.overloaded === true,
      engine: opened === undefined ? "none" : presentEngine(opened.log),
      chain: opened === undefined ? [] : chainOf(opened.log),
      shards: node === undefined ? [] : replicaStatuses(node, isHashed),
      ...(stopped.length === 0 ? {} : { stoppedReplicas: stopped }),
      ...(node === undefined ? {} : { scrub: node.scrub }),
      cluster: clusterStatus({
        name: control.startMode.name,
        cluster: this.cluster,
        datastore,
        listed: control.startMode.listed,
        peers: control.peers?.peers ?? [],
        node: opened,
        view: node?.view,
        own: control.report,
        reports: control.peers?.reports ?? new Map(),
        waitingFor: this.#options.waitingFor?.(),
        removal: control.removal,
      }),
    };
  }

  /** Returns those of this node, and of the others that it reaches. */
  #stoppedReplicas(): NonNullable<NodeStatus["stoppedReplicas"]> {
    const { peers, startMode } = this.control;
    const others = (peers?.peers ?? []).flatMap(({ name, reachable }) => {
      const stopped = reachable ? peers?.reports.get(name)?.stopped : undefined;
      return (stopped ?? []).map((each) => ({ ...each, node: name }));
    });
    return [...stoppedReplicas(this.#node).map((each) => ({ ...each, node: startMode.name })), ...others];
  }
}

function replicaStatuses(node: ClusterNode, isHashed: boolean): NodeStatus["shards"] {
  // The source of a merge stays for a while, but its keys count for the target.
  const replicas = [...(node.openShards?.entries() ?? [])].filter(([shard]) => !node.shards.map.hasEnded(shard));
  return replicas.map(([shard, { machine, parts, failure, status }]) => {
    const failures = { isStopped: failure !== undefined, applyFailures: status.applyFailures };
    return shardStatus({ shard, machine, log: node.logOf(shard).log, ...parts, failures }, isHashed);
  });
}
