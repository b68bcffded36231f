/**
 * Manages this node's contact with the other nodes of its cluster, apart from log replication: the links to them, their
 * reports and their identities. A node without cluster settings has no peers, and opens no peer port.
 */
import { type ClusterMembership, type ClusterNode, type BootstrapLink, BootstrapResponder } from "@quipu/cluster";
import { type MemberId, nodeOf } from "@quipu/consensus";
import { type Clock, isLoopback, type Network, type PeerAddress, QuipuError } from "@quipu/core";
import { PeerTransport } from "@quipu/platform/peers/peer-transport";
import { CryptoRandom } from "@quipu/platform/ports/crypto-random";
import type { Log } from "@quipu/platform/process/log";
import {
  type ClusterAnswer,
  leaderAnswerSchema,
  type LeaderRequest,
  leaderRequestSchema,
} from "../api/cluster-requests.ts";
import type { NodeReport } from "../api/node-report.ts";
import type { WorkReport } from "../api/work-report.ts";
import type { OwnClusterSettings } from "../config/cluster-settings.ts";
import type { RuntimeSettings } from "../core/runtime-start.ts";
import type { NodeAddress } from "../resp/base/connection-interface.ts";
import { AbandonedJoins } from "./abandoned-joins.ts";
import { Admissions } from "./admissions.ts";
import { ControlChannel, type ReachedPeer } from "./control-channel.ts";
import { ClusterPlanning } from "./planning/cluster-planning.ts";
import { reportAudience } from "./report-audience.ts";
import { NodeRegistryController } from "./node-registry-controller.ts";

export interface ClusterPeersOptions {
  readonly cluster: OwnClusterSettings;
  readonly clock: Clock;
  readonly log: Log;
  /** Called with a readable description of what the node is waiting for. */
  readonly onWaiting: (text: string) => void;
  readonly settings: RuntimeSettings | undefined;
  /** Returns this node's report, or undefined if there is nothing to report yet. */
  readonly ownReport: () => NodeReport | undefined;
  /** Called when an invariant is broken. */
  readonly onFatal: (error: unknown) => void;
  /** Executes a request that another node has sent to this node as the leader. */
  readonly operate: (request: LeaderRequest) => Promise<ClusterAnswer>;
  /** Sends a request to the leader, which may be this node. */
  readonly askLeader: (request: LeaderRequest) => Promise<ClusterAnswer>;
}

export class ClusterPeers {
  /** The latest report of each peer, by name. */
  readonly reports: Map<string, NodeReport> = new Map();
  readonly #options: ClusterPeersOptions;
  readonly #control: ControlChannel;
  readonly #registryController: NodeRegistryController;
  readonly #joins: AbandonedJoins;
  #transport: PeerTransport | undefined;
  #turn = 0;
  /** The planner and the autoscaler. They are created when this node first serves. */
  #planning: ClusterPlanning | undefined;

  constructor(options: ClusterPeersOptions) {
    this.#options = options;
    const { cluster, clock, log, onWaiting } = options;
    this.#control = new ControlChannel(cluster.name, { clock, random: new CryptoRandom() });
    this.#registryController = new NodeRegistryController({ cluster, clock, log, onWaiting });
    this.#joins = new AbandonedJoins({ clock, log, operate: options.operate });
  }

  /** Listens for peers, and connects to the known ones. */
  async open(): Promise<void> {
    const { cluster, clock, log, operate } = this.#options;
    const transport = await PeerTransport.start({
      self: { name: cluster.name, cluster: 0, node: 0 },
      secret: cluster.secret,
      listen: cluster.listen,
      peers: new Map([...cluster.peers].filter(([name]) => name !== cluster.name)),
      ...(cluster.tls === undefined ? {} : { tls: cluster.tls }),
      clock,
      random: new CryptoRandom(),
      log,
      onControl: (from, message) => this.#control.receive(from, message),
      onReachable: (name, isReachable) => this.#onReachable(name, isReachable),
      admit: (hello) => this.#registryController.refusalOf(hello),
    });
    this.#transport = transport;
    this.#control.attach(transport);
    this.#control.onReport = (from, report) => {
      this.reports.set(from, report);
      this.#registryController.introduced(from, report);
    };
    this.#control.onRequest = (_from, request) => operate(leaderRequestSchema.parse(request));
  }

  close(): void {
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

  /** This node's load, for its report to the other nodes. */
  get work(): WorkReport | undefined {
    return this.#planning?.report;
  }

  /** The reports of this node and of all reachable peers, by name. */
  get reportsNow(): ReadonlyMap<string, NodeReport> {
    const own = this.#options.ownReport();
    const reports = new Map(own === undefined ? [] : [[this.#options.cluster.name, own]]);
    for (const { name, reachable } of this.peers) {
      const report = reachable ? this.reports.get(name) : undefined;
      if (report !== undefined) reports.set(name, report);
    }
    return reports;
  }

  /** The names of the peers to which this node has a direct link. */
  get linked(): readonly string[] {
    return this.#opened.peers().flatMap(({ name, reachable }) => (reachable ? [name] : []));
  }

  get bootstrapLink(): BootstrapLink {
    const { name, initialMembers } = this.#options.cluster;
    return {
      name,
      names: initialMembers,
      send: (to, message) => this.#control.sendBootstrap(to, message),
      onMessage: (handler) => {
        this.#control.onBootstrap = handler;
      },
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
      join: (from, request) => admissions.join(from, request),
    });
    this.#opened.setSelf({ name: this.#options.cluster.name, cluster, node });
  }

  /** Sends this node's report: to all peers after a change, and otherwise to the {@link reportAudience}. */
  tell(hasChanged: boolean = false): void {
    const own = this.#options.ownReport();
    if (own === undefined) return;
    const others = this.peers.flatMap(({ name, reachable }) => (reachable ? [name] : []));
    const leader = own.leader === null ? undefined : this.nameOf(own.leader);
    const audience = hasChanged ? others : reportAudience(others, leader, this.#turn++);
    for (const name of audience) this.#control.sendReport(name, own);
  }

  /**
   * Returns the name of a member's node from the node registry, or else from the peer's own handshake. The fallback is
   * needed because a stopped shard 0 may lack the newest registry.
   */
  nameOf(member: number): string | undefined {
    const number = nodeOf(member as MemberId);
    const isIt = ({ node }: { readonly node: number | undefined }): boolean => node === number;
    return (this.#registryController.nodeRegistry?.nodes.find(isIt) ?? this.peers.find(isIt))?.name;
  }

  /**
   * Does the periodic work: follows the node registry, measures load and checks for abandoned joins. `node` is
   * undefined until its log is open.
   */
  follow(node: ClusterNode | undefined): void {
    if (this.#transport !== undefined) this.#registryController.follow(node, this.#transport);
    const { clock, log, onFatal } = this.#options;
    const reports = (): ReadonlyMap<string, NodeReport> => this.reportsNow;
    if (node?.isServing === true) this.#planning ??= new ClusterPlanning({ node, clock, log, reports, onFatal });
    this.#planning?.measure();
    const isLeading = node?.isServing === true && node.metadataGroup?.leadership.role === "leader";
    const present = isLeading ? this.reportsNow : undefined;
    this.#joins.look(
      isLeading ? this.#registryController.nodeRegistry : undefined,
      (name) => present?.has(name) === true,
    );
  }

  /** Sends a request to another node, and resolves to its answer. */
  async ask(leader: MemberId, request: LeaderRequest): Promise<ClusterAnswer> {
    const name = this.nameOf(leader);
    if (name === undefined) throw new QuipuError("OVERLOADED", "the cluster is starting; retry");
    return leaderAnswerSchema.parse(await this.#control.request(name, request));
  }

  /** The RESP addresses of the peers that serve. */
  get nodeAddresses(): readonly NodeAddress[] {
    return this.peers.flatMap((peer) => {
      const report = this.reports.get(peer.name);
      if (report?.ready !== true || !peer.reachable) return [];
      // Omit the loopback address of another machine: a client would connect to its own machine instead.
      const isElsewhere = isLoopback(report.resp.host) && !isLoopback(peer.address.host);
      return isElsewhere ? [] : [{ name: peer.name, ...report.resp }];
    });
  }

  get #opened(): PeerTransport {
    if (this.#transport === undefined) throw new QuipuError("OVERLOADED", "the node is starting");
    return this.#transport;
  }

  #onReachable(name: string, isReachable: boolean): void {
    const own = isReachable ? this.#options.ownReport() : undefined;
    if (own !== undefined) this.#control.sendReport(name, own);
  }
}
