/**
 * Manages this node's contact with the other nodes of its cluster, apart from log replication: the links to them, their
 * reports and their identities. A node without cluster settings has no peers, and opens no peer port.
 */
import { type MemberId, nodeOf } from "@quipu/consensus";
import { type Network, type PeerAddress, type PeerLinks, type PeerSelf, QuipuError } from "@quipu/core";
import { type Controller, longRestMs } from "@quipu/shard";
import { type ClusterAnswer, leaderAnswerSchema } from "../admin/answer.ts";
import { type LeaderRequest, leaderRequestSchema } from "../admin/execute.ts";
import type { ClusterMembership } from "../bootstrap/membership.ts";
import { BootstrapResponder } from "../bootstrap/responder.ts";
import type { BootstrapLink } from "../metadata/bootstrap-messages.ts";
import { ControlChannel, type ReachedPeer, type Receiver } from "../peers/control-channel.ts";
import { everyReport, type NodeContext, type OwnClusterSettings } from "../peers/node-context.ts";
import {
  briefReport,
  featureLevelOfBriefReports,
  latestPosition,
  type NodeReport,
  type ReceivedReport,
  reportAudience,
} from "../peers/node-report.ts";
import { ClusterPlanning } from "../planning/cluster-planning.ts";
import { nodeNamed } from "../topology/node-registry.ts";
import { AbandonedJoins } from "./abandoned-joins.ts";
import { Admissions } from "./admissions.ts";
import { NodeRegistryController } from "./node-registry-controller.ts";

export interface ClusterPeersOptions extends NodeContext {
  /** Returns this node's report, or undefined if there is nothing to report yet. */
  readonly ownReport: () => NodeReport | undefined;
  /** Executes a request that another node has sent to this node as the leader. */
  readonly operate: (request: LeaderRequest) => Promise<ClusterAnswer>;
  /** Sends a request to the leader, which may be this node. */
  readonly askLeader: (request: LeaderRequest) => Promise<ClusterAnswer>;
}

const invalidLogIntervalMs = 60_000;

export class ClusterPeers {
  /** The latest report of each peer, by name. */
  readonly reports: Map<string, ReceivedReport> = new Map();
  readonly #options: ClusterPeersOptions;
  readonly #control: ControlChannel;
  readonly #registryController: NodeRegistryController;
  readonly #own: OwnClusterSettings;
  #joins: Controller | undefined;
  #transport: PeerLinks | undefined;
  #turn = 0;
  #invalidLoggedAtMs = Number.NEGATIVE_INFINITY;
  /** The planner and the autoscaler. They are created when this node first serves. */
  #planning: ClusterPlanning | undefined;

  constructor(options: ClusterPeersOptions, own: OwnClusterSettings) {
    this.#options = options;
    this.#own = own;
    this.#control = new ControlChannel(own.name, {
      clock: options.clock,
      random: options.random,
      relaysTo: (name) => this.#relaysTo(name),
      onReport: (from, report) => this.#onReport(from, report),
      onInvalid: (from, problem) => this.#logInvalid(from, problem),
      onRequest: (_from, request) => options.operate(leaderRequestSchema.parse(request)),
    });
    this.#registryController = new NodeRegistryController(options, own, (name) => this.#control.isInCallWith(name));
  }

  /** Listens for peers at `listen`, connects to the known ones, and starts the background work. A node in a datastore already has an `identity`, and may have its `secret` from there. */
  async open(
    listen: PeerAddress,
    identity: Omit<PeerSelf, "name"> = { cluster: 0, node: 0 },
    secret?: string,
  ): Promise<void> {
    const { machine } = this.#options;
    const { name: own, peers } = this.#own;
    const transport = await machine.openLinks(
      {
        self: { name: own, ...identity },
        listen,
        peers: new Map([...peers].filter(([name]) => name !== own)),
        onControl: (from, message) => this.#control.receive(from, message),
        onReachable: (name, isReachable) => this.#onReachable(name, isReachable),
        admit: (hello) => this.#registryController.refusalOf(hello),
        isInTransit: (name) => this.#registryController.isInTransit(name),
      },
      secret,
    );
    this.#transport = transport;
    this.#control.attach(transport);
    this.#registryController.start(transport);
    if (this.#own.datastore !== undefined) return;
    const joins = new AbandonedJoins(this.#options);
    const reconcile = (): Promise<void> => {
      const node = this.#options.node();
      const isLeading = node?.isServing === true && node.leadsCluster;
      const present = isLeading ? this.reportsNow : undefined;
      return joins
        .reconcile(isLeading ? this.#registryController.nodeRegistry : undefined, (name) => present?.has(name) === true)
        .catch((error: unknown) => this.#joins?.failed(error));
    };
    this.#joins = everyReport(this.#options, "abandoned joins", reconcile, { restMs: longRestMs });
  }

  #onReport(from: string, report: NodeReport | undefined): void {
    if (report === undefined) return void this.reports.delete(from);
    const { monitor, node, ownReport } = this.#options;
    this.reports.set(from, { ...report, latestPosition: latestPosition(node()?.view, this.reports.values()) });
    this.#registryController.takeReport(from, report);
    if (report.isLoaded === true) monitor?.activity.stir("load");
    if (report.isCalm === true || monitor?.activity.isResting !== true) return;
    monitor.activity.wake();
    // The sender may be slow, and steps aside only after it has seen a fresh report of a faster node.
    this.#reportTo(
      this.peers.filter(({ name }) => name === from),
      ownReport(),
    );
  }

  /** The routes of frames serve control messages too. They exist between nodes that have opened their logs. */
  #relaysTo(name: string): readonly number[] {
    const node = this.#options.node();
    const number = this.#registryController.numberOf(name);
    // A node that has lost its disk is a new member, and its link may still name the old one.
    const members = node?.reachable.filter((each) => nodeOf(each) === number) ?? [];
    return members.flatMap((member) => node?.nextHops(member).map(nodeOf) ?? []);
  }

  /** Without its reports, a peer only looks stale. This names the cause. */
  #logInvalid(peer: string, problem: string): void {
    const nowMs = this.#options.clock.monotonicMs();
    if (nowMs < this.#invalidLoggedAtMs + invalidLogIntervalMs) return;
    this.#invalidLoggedAtMs = nowMs;
    this.#options.log.error(
      { peer, error: problem },
      "dropped an invalid message from a peer; please report this as a bug",
    );
  }

  /** Stops the background work, and fails the open requests. It does not wait for a step in progress. */
  close(): void {
    this.#registryController.close();
    void this.#joins?.close();
    this.#planning?.close();
    this.#control.close();
  }

  /** Closes the links. Call it after the node has stopped, since the node uses them until then. */
  async closeLinks(): Promise<void> {
    await this.#transport?.close();
  }

  get network(): Network {
    return this.#opened.network;
  }

  /** The address at which other nodes reach this one. */
  get address(): PeerAddress {
    return this.#registryController.address;
  }

  get peers(): readonly ReachedPeer[] {
    return this.#control.peers();
  }

  /** Undefined until the node serves. */
  get planning(): Pick<ClusterPlanning, "report" | "draft" | "prepareForNode"> | undefined {
    return this.#planning;
  }

  /** The reports of this node and of all reachable peers, by name. */
  get reportsNow(): ReadonlyMap<string, NodeReport> {
    const own = this.#options.ownReport();
    const reports = new Map(own === undefined ? [] : [[this.#own.name, own]]);
    for (const { name, reachable } of this.peers) {
      const report = reachable ? this.reports.get(name) : undefined;
      if (report !== undefined) reports.set(name, report);
    }
    return reports;
  }

  /** The reports of all reachable peers. */
  get othersNow(): readonly NodeReport[] {
    return this.peers.flatMap(({ name, reachable }) => (reachable ? (this.reports.get(name) ?? []) : []));
  }

  /** True if every peer has a direct link, and its last report says that it is calm. */
  get areCalm(): boolean {
    return this.peers.every(({ name, reachable, through }) => {
      return reachable && through === undefined && this.reports.get(name)?.isCalm === true;
    });
  }

  get bootstrapLink(): BootstrapLink {
    const { name, initialMembers } = this.#own;
    return {
      name,
      names: initialMembers,
      send: (to, message) => this.#control.sendBootstrap(to, message),
      onMessage: (handler) => this.#control.receiveBootstrap(handler),
    };
  }

  /**
   * Announces this node's membership, and starts answering bootstrap and join requests. Call it before waiting for a
   * quorum, because the other members may be waiting for these answers.
   */
  belongTo({ cluster, node, bootstrappedWith }: ClusterMembership): void {
    this.#registryController.bootstrappedWith = bootstrappedWith;
    this.#registryController.cluster = cluster;
    const { clock, settings, askLeader: ask } = this.#options;
    const admissions = new Admissions({
      cluster,
      nodeRegistry: this.#registryController,
      transport: this.#opened,
      clock,
      settings,
      ask,
    });
    // The responder stays alive as the handler of bootstrap messages.
    void new BootstrapResponder({
      link: this.bootstrapLink,
      cluster,
      numberOf: (name) => this.#registryController.numberOf(name),
      featureLevel: () => this.#options.node()?.topology?.state.featureLevel,
      join: (from, request) => admissions.join(from, request),
    });
    this.#opened.setSelf({ name: this.#own.name, cluster, node });
  }

  /** Sends this node's report: to all peers after a change, and otherwise to the {@link reportAudience}. */
  sendReport(hasChanged: boolean = false): void {
    const { datastore } = this.#own;
    // Nodes come and go there all the time, and never return.
    for (const name of datastore === undefined ? [] : this.reports.keys())
      if (nodeNamed(datastore?.registry, name) === undefined) this.reports.delete(name);
    const own = this.#options.ownReport();
    const others = this.peers.filter(({ reachable }) => reachable);
    if (own === undefined || hasChanged) return this.#reportTo(others, own);
    const leaderName = own.leader === null ? undefined : this.nameOf(own.leader);
    const leader = others.find(({ name }) => name === leaderName);
    this.#reportTo(reportAudience(others, leader, this.#turn++), own);
  }

  #reportTo(peers: readonly Receiver[], own: NodeReport | undefined): void {
    if (own === undefined) return this.#control.sendReport(peers, undefined);
    if ((this.#options.node()?.topology?.featureLevel ?? 0) < featureLevelOfBriefReports) {
      const links = this.#opened.peers().flatMap(({ name, reachable }) => (reachable ? name : []));
      return this.#control.sendReport(peers, { ...own, links });
    }
    const ready = peers.filter(({ name }) => this.reports.get(name)?.ready === true);
    const unready = peers.filter((peer) => !ready.includes(peer));
    this.#control.sendReport(ready, briefReport(own));
    this.#control.sendReport(unready, own);
  }

  /**
   * Returns the name of a member's node from the node registry, or else from the peer's own handshake. The fallback is
   * needed because this node's copy of the registry may be older than that peer.
   */
  nameOf(member: number): string | undefined {
    const number = nodeOf(member as MemberId);
    const isIt = ({ node }: { readonly node: number | undefined }): boolean => node === number;
    return (this.#registryController.nodeRegistry?.nodes.find(isIt) ?? this.peers.find(isIt))?.name;
  }

  /** Samples the load of this node and of the cluster, once the node serves. Call it a few times per second. */
  measure(): void {
    const node = this.#options.node();
    const reports = (): ReadonlyMap<string, NodeReport> => this.reportsNow;
    if (node?.isServing === true && node.topology !== undefined) {
      this.#planning ??= new ClusterPlanning({ ...this.#options, node, topology: node.topology, reports });
    }
    this.#planning?.measure();
  }

  /** Sends a request to another node, and resolves to its answer. */
  async ask(member: MemberId, request: { readonly type: string }): Promise<ClusterAnswer> {
    const name = this.nameOf(member);
    if (name === undefined) throw new QuipuError("OVERLOADED", "the cluster is starting; retry");
    return leaderAnswerSchema.parse(await this.#control.request(name, request));
  }

  get #opened(): PeerLinks {
    if (this.#transport === undefined) throw new QuipuError("OVERLOADED", "the node is starting");
    return this.#transport;
  }

  #onReachable(name: string, isReachable: boolean): void {
    this.#options.monitor?.activity.alert();
    if (isReachable) this.#reportTo([{ name }], this.#options.ownReport());
  }
}
