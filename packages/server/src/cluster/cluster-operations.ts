/**
 * Executes operators' requests on the node that leads the cluster. Everything is checked before the first change, and
 * each step is idempotent, because an operator who got no answer will repeat the request.
 */
import { type ClusterNode, Departures, MemberChanges, nodesToldMax, ShardMoves } from "@quipu/cluster";
import { type Configuration, isVoter, type MemberId, nodeNumberMax, nodeOf } from "@quipu/consensus";
import {
  type Clock,
  clusterNodesMax,
  type ErrorCode,
  formatAddress,
  isSameAddress,
  type PeerAddress,
  QuipuError,
  unreachable,
} from "@quipu/core";
import type {
  AdmitRequest,
  ClusterAnswer,
  ClusterRequest,
  LeaderRequest,
  RemoveRequest,
} from "../api/cluster-requests.ts";
import type { NodeReport } from "../api/node-report.ts";
import { changeRegistry, nodeNamed, type NodeRegistry, type RegisteredNode, registryOf } from "../api/node-registry.ts";
import { switchEngine, switchShards } from "../engines/switch-engine.ts";
import { unknownNodeText } from "../status/node-status.ts";
import { type Admission, admit, requireSameShards } from "./admission.ts";
import { type DrainRequest, PlacementOperations } from "./placement-operations.ts";
import { operatePlanning } from "./planning/planning-operations.ts";
import { type Members, replicaProgress, voidCommand } from "./stopped-replicas.ts";

/**
 * The timeout of a leadership transfer. A transfer takes a round trip and an election, and the consensus core gives up
 * after an election timeout.
 */
const transferMsMax = 5_000;
const transferPollMs = 5;
/**
 * The longest time that a membership change waits for the logs to follow it. It is below the 25 s after which a
 * forwarded request times out.
 */
const followMsMax = 20_000;
/** The time within which an admitted node is expected to become active. */
const startMsMax = 10_000;
/** The longest time that a request waits for another change to end. */
const turnMsMax = 5_000;
/** The longest wait for a new leader. An election takes less time if there is a majority. */
const electionMsMax = 2_000;

/** The types of requests that wait for the cluster, and that a new leader can resume. */
const lengthy: ReadonlySet<LeaderRequest["type"]> = new Set(["drain", "remove", "promote", "replace", "moveShard"]);
const lostLeadershipCodes: ReadonlySet<ErrorCode> = new Set(["OVERLOADED", "NOQUORUM"]);

function refuse(message: string): QuipuError {
  return new QuipuError("INVALID_ARGUMENT", message);
}

/**
 * Executes a request on a node that was started without cluster settings. Requests that involve other nodes are
 * refused.
 */
export function operateAlone(operations: ClusterOperations, request: LeaderRequest): Promise<ClusterAnswer> {
  const how = "start this server again with --cluster-secret-file, and others with --join";
  if (["splitShard", "promoteStandby", "voidCommand"].includes(request.type)) return operations.run(request);
  if (request.type !== "switchEngine") {
    return Promise.reject(refuse(`this server was started alone, without others to belong to its cluster: ${how}`));
  }
  if (request.engine !== "raft" && request.engine !== "multi-paxos") return operations.run(request);
  return Promise.reject(
    refuse(`${request.engine} is of several nodes, and this one is alone: ${how}; its log follows by itself`),
  );
}

export interface ClusterOperationsOptions {
  readonly node: ClusterNode;
  readonly clock: Clock;
  /** Returns the latest reports of the other nodes. */
  readonly reports: () => Iterable<NodeReport>;
  /** Sends a request to the current leader. */
  readonly askLeader: (request: LeaderRequest) => Promise<ClusterAnswer>;
  readonly members: Members;
}

export class ClusterOperations {
  readonly #node: ClusterNode;
  readonly #clock: Clock;
  readonly #askLeader: ClusterOperationsOptions["askLeader"];
  readonly #reached: Members;
  readonly #members: MemberChanges;
  readonly #departures: Departures;
  readonly #placement: PlacementOperations;
  /** The times at which nodes were admitted, by node number. These nodes may still be starting. */
  readonly #admittedMs: Map<number, number> = new Map();
  /** The numbers of the nodes that this node was asked to remove, by name. */
  readonly #leaving: Map<string, number> = new Map();
  /** True while a change of members or of the engine is in progress. */
  #isChanging = false;

  constructor({ node, clock, reports, askLeader, members }: ClusterOperationsOptions) {
    this.#node = node;
    this.#clock = clock;
    this.#askLeader = askLeader;
    this.#reached = members;
    const nameOf = (number: number): string =>
      registryOf(node.machine)?.nodes.find((each) => each.node === number)?.name ?? `node ${number}`;
    this.#members = new MemberChanges({
      node,
      clock,
      reachedBy: (member) => reachedBy([...reports()].find((report) => report.member === member)),
      nameOf,
    });
    const moves = new ShardMoves({ node, clock, nameOf, behind: (number) => this.#members.behind(number) });
    const decommission = (number: number): Promise<void> => this.#decommission(number);
    this.#departures = new Departures({ node, clock, nameOf, members: this.#members, moves, decommission });
    this.#placement = new PlacementOperations({ node, clock, moves, numberOf: (name) => this.#known(name).node });
  }

  /** Executes a request. Rejects with OVERLOADED (definite) if this node does not lead the cluster. */
  async run(request: LeaderRequest): Promise<ClusterAnswer> {
    try {
      return await this.#carryOut(request);
    } catch (error) {
      // The cluster may change its leader by itself, for example after an engine switch. Forward the request, so that
      // the operator need not repeat it.
      const mayGoOn = lengthy.has(request.type) && error instanceof QuipuError && lostLeadershipCodes.has(error.code);
      if (!mayGoOn || !(await this.#hasSuccessor())) throw error;
      return await this.#askLeader(request);
    }
  }

  /** Waits for a leader to be known, and returns true if it is another node. */
  async #hasSuccessor(): Promise<boolean> {
    const startMs = this.#clock.monotonicMs();
    do {
      // Pause before the first check too: for a moment, two nodes may each believe that the other one leads.
      await this.#pause();
      const { role, leader } = this.#node.metadataGroup?.leadership ?? {};
      if (leader !== undefined) return role !== "leader";
    } while (this.#clock.monotonicMs() - startMs < electionMsMax);
    return false;
  }

  #carryOut(request: LeaderRequest): Promise<ClusterAnswer> {
    switch (request.type) {
      case "admit":
        return this.#admit(request);
      case "add":
        return this.#add(request.name, request.address);
      case "move":
        return this.#move(request.name, request.address);
      case "remove":
        return this.#letGo(request);
      case "promote":
        return this.#inTurn((untilMs) => this.#promote(request.name, untilMs));
      case "replace":
        return this.#inTurn((untilMs) => this.#replace(request, untilMs));
      case "transferLeadership":
        return this.#transfer(request.to);
      case "switchEngine":
        return this.#inTurn(() => this.#switchEngine(request));
      case "moveShard":
        return this.#placement.moveShard(request, this.#clock.monotonicMs() + followMsMax);
      case "splitShard":
        return this.#placement.splitShard(request, this.#clock.monotonicMs() + followMsMax);
      case "drain":
        return request.isCancelled ? this.#placement.cancelDrain(request.name) : this.#letGo(request);
      case "voidCommand":
        return this.#inTurn(() => voidCommand(this.#node, request, this.#reached));
      case "replicaProgress":
        return Promise.resolve({ text: "", progress: replicaProgress(this.#node, request.shard) });
      case "retire":
      case "promoteStandby":
        return Promise.reject(refuse("this cluster follows no other one: it accepts changes already"));
      case "planner":
      case "autoscale":
      case "machine":
      case "order":
      case "replicas":
        this.#members.leading();
        return operatePlanning(this.#node, request, this.#clock);
      default:
        return unreachable(request);
    }
  }

  async #add(name: string, address: PeerAddress): Promise<ClusterAnswer> {
    this.#members.leading();
    const nodeRegistry = await changeRegistry(this.#node.handler, (present) => {
      const known = nodeNamed(present, name);
      if (known !== undefined && !isSameAddress(known.address, address)) {
        throw refuse(
          `${name} is in the cluster already, at ${formatAddress(known.address)}; to move it: quipu cluster move`,
        );
      }
      if (known !== undefined) return present;
      requireFree(present, name, address);
      if (present.nodes.length >= clusterNodesMax) throw refuse(`a cluster has at most ${clusterNodesMax} nodes`);
      const node = present.nextNode;
      if (node > nodeNumberMax) {
        throw refuse(
          `the cluster has given out all ${nodeNumberMax} numbers; a node that was removed leaves its own unused`,
        );
      }
      return { nodes: [...present.nodes, { name, node, address }], nextNode: node + 1 };
    });
    const { node } = nodeNamed(nodeRegistry, name) as { readonly node: number };
    return {
      text: `${name} may join as node ${node}: start it with an empty data directory; it becomes a voter by itself`,
    };
  }

  /** Adds a joining node to the node registry. It is idempotent: a repeated request gets the same answer. */
  async #admit(request: AdmitRequest): Promise<ClusterAnswer> {
    const { view } = this.#members.leading();
    const { featureLevel } = this.#node.machine;
    if (request.featureLevelMax < featureLevel) {
      throw refuse(
        "this node runs an older version of Quipu than the cluster. Install the version that quipu status shows",
      );
    }
    requireSameShards(request, this.#node.shards.map);
    const nowMs = this.#clock.monotonicMs();
    const isActive = (node: number): boolean =>
      node === nodeOf(view.member) || view.progress.some(({ member, active }) => active && nodeOf(member) === node);
    const isRunning = ({ node }: RegisteredNode): boolean =>
      isActive(node) || nowMs - (this.#admittedMs.get(node) ?? Number.NEGATIVE_INFINITY) < startMsMax;
    let admission: Admission | undefined;
    const nodeRegistry = await changeRegistry(this.#node.handler, (present) => {
      admission = admit(present, request, isRunning);
      return admission.nodeRegistry;
    });
    const { name, node } = (admission as Admission).node;
    this.#admittedMs.set(node, nowMs);
    const nodes = nodeRegistry.nodes.map((each) => ({ name: each.name, node: each.node, ...each.address }));
    // The answer lists the new node and this leader first, and then as many other nodes as fit.
    const isFirst = (each: { readonly node: number }): boolean =>
      each.node === node || each.node === nodeOf(view.member);
    const told = [...nodes.filter(isFirst), ...nodes.filter((each) => !isFirst(each))].slice(0, nodesToldMax);
    return { text: `${name} joins as node ${node}`, admitted: { name, node, nodes: told } };
  }

  /**
   * Runs changes of members or of the engine one at a time. Otherwise each would decide on state that another is about
   * to change.
   */
  async #inTurn<Result>(change: (untilMs: number) => Promise<Result>): Promise<Result> {
    const startMs = this.#clock.monotonicMs();
    while (this.#isChanging) {
      if (this.#clock.monotonicMs() - startMs > turnMsMax) {
        throw new QuipuError(
          "OVERLOADED",
          "another change of the cluster is still in progress; retry when it has ended",
        );
      }
      await this.#pause();
    }
    this.#isChanging = true;
    try {
      return await change(startMs + followMsMax);
    } finally {
      this.#isChanging = false;
    }
  }

  /**
   * Drains a node, or removes it from the cluster. If that node leads the cluster, another voter becomes leader and
   * resumes the request.
   */
  async #letGo(request: DrainRequest | RemoveRequest): Promise<ClusterAnswer> {
    const { name, type } = request;
    // A repeated request may name a node that is no longer registered: the name is removed before the last steps, and
    // the answer may have been lost.
    const node = this.#leavingNode(name) ?? this.#known(name).node;
    if (type === "remove") this.#leaving.set(name, node);
    const isDone = await this.#inTurn((untilMs) => this.#departures[type](node, untilMs));
    if (!isDone) return await this.#askLeader(request);
    if (type === "remove") {
      return { text: `${name} is out of the cluster; its process can be stopped and its data directory removed` };
    }
    const isNeeded = this.#members.votes(node);
    const how = `quipu cluster remove ${name}`;
    const text = isNeeded
      ? `${name} has no shard of its own any more, but it still votes, since no other node can take its place. Before you switch it off: ${how}`
      : `${name} is empty: the cluster does not need it any more. You can switch it off. To remove it for good: ${how}`;
    return { text };
  }

  /** Returns the number of a node that this node was asked to remove, if the node registry no longer lists it. */
  #leavingNode(name: string): number | undefined {
    return nodeNamed(registryOf(this.#node.machine), name) === undefined ? this.#leaving.get(name) : undefined;
  }

  async #decommission(node: number): Promise<void> {
    const nodes = (present: NodeRegistry): readonly RegisteredNode[] =>
      present.nodes.filter((each) => each.node !== node);
    await changeRegistry(this.#node.handler, (present) => ({ ...present, nodes: nodes(present) }));
  }

  #pause(): Promise<void> {
    return new Promise((resolve) => void this.#clock.setTimer(transferPollMs, resolve));
  }

  async #move(name: string, address: PeerAddress): Promise<ClusterAnswer> {
    this.#members.leading();
    await changeRegistry(this.#node.handler, (present) => {
      if (nodeNamed(present, name) === undefined) throw refuse(unknownNodeText(name));
      return moved(present, name, address);
    });
    return { text: `${name} is looked for at ${formatAddress(address)}; its data and its vote stay` };
  }

  async #promote(name: string, untilMs: number): Promise<ClusterAnswer> {
    const { node } = this.#known(name);
    const { view } = this.#members.leading();
    const { voters, learners } = view.configuration;
    const voter = voters.find((each) => nodeOf(each) === node);
    const member = voter ?? learners.find((each) => nodeOf(each) === node);
    if (member === undefined) throw refuse(`${name} has not joined yet; start it, and see quipu status`);
    const progress = view.progress.find((each) => each.member === member);
    if (voter === undefined && voters.length % 2 === 1) {
      const why = `${voters.length + 1} voters survive no more failures than ${voters.length}`;
      throw refuse(`${name} follows the cluster, and votes as soon as there is one more node: ${why}`);
    }
    if (voter === undefined && (progress?.state !== "replicate" || !progress.active)) {
      throw refuse(`${name} is behind (${progress?.state ?? "unknown"}); as a voter now it would hold everybody up`);
    }
    await this.#members.promote(member, untilMs);
    return { text: voter === undefined ? `${name} is a voter` : `${name} is a voter already` };
  }

  async #replace(
    { name, address, force }: Extract<ClusterRequest, { readonly type: "replace" }>,
    untilMs: number,
  ): Promise<ClusterAnswer> {
    const { node } = this.#known(name);
    const { view } = this.#members.leading();
    if (nodeOf(view.member) === node) throw refuse(`${name} leads, so it is alive; it need not be replaced`);
    const isAlive = view.progress.some(({ member, active }) => active && nodeOf(member) === node);
    if (isAlive && !force) throw refuse(`${name} is alive; stop it first, or say --force`);
    this.#departures.requireOthers(node);
    const nodeRegistry = registryOf(this.#node.machine);
    if (address !== undefined && nodeRegistry !== undefined) requireFree(nodeRegistry, name, address);
    await this.#members.takeOut(node, untilMs);
    // Change the node registry only after the old member is out, as `remove` does.
    if (address !== undefined) await changeRegistry(this.#node.handler, (present) => moved(present, name, address));
    const where = address === undefined ? "" : ` at ${formatAddress(address)}`;
    return { text: `start ${name}${where} with an empty data directory; it takes the place of the old one by itself` };
  }

  async #transfer(name: string): Promise<ClusterAnswer> {
    const { node } = this.#known(name);
    const { group: cluster } = this.#members.leading();
    // If an external service stores the log, only the metadata group has a leader. With one shard, transfer the shard's
    // log: its leader soon leads the cluster too. With several shards, each node leads some, and hands them over by
    // itself when it leaves.
    const isOneLog = this.#node.shards.map.shards.length === 1;
    const group = (isOneLog ? this.#node.logGroup : undefined) ?? cluster;
    const { configuration, role, member: self } = group.inspect();
    if (role !== "leader") throw new QuipuError("OVERLOADED", "the log has just got another leader; retry");
    const target = configuration.voters.find((member) => nodeOf(member) === node);
    if (target === undefined) throw refuse(`${name} is not a voter`);
    if (target === self) return { text: `${name} leads already` };
    group.transferLeadership(target);
    const startMs = this.#clock.monotonicMs();
    while (group.inspect().leader !== target) {
      const elapsedMs = this.#clock.monotonicMs() - startMs;
      if (elapsedMs > transferMsMax) {
        throw new QuipuError("OVERLOADED", `${name} did not take over within ${transferMsMax} ms; is it behind?`);
      }
      await this.#pause();
    }
    return { text: `${name} leads (after ${Math.round(this.#clock.monotonicMs() - startMs)} ms)` };
  }

  async #switchEngine(request: Extract<ClusterRequest, { readonly type: "switchEngine" }>): Promise<ClusterAnswer> {
    this.#members.leading();
    const { shards } = this.#node;
    const [split] = shards.map.splits;
    if (split !== undefined) {
      throw new QuipuError("OVERLOADED", `shard ${split.shard} is being split; switch the engine when that is done`);
    }
    const logs = shards.map.shards.map((shard) => ({
      log: this.#node.logOf(shard).log,
      handler: shards.handler(shard),
    }));
    const [first] = logs;
    return logs.length === 1 && first !== undefined
      ? await switchEngine({ ...first, clock: this.#clock }, request)
      : await switchShards(logs, this.#clock, request);
  }

  #known(name: string): { readonly node: number } {
    const nodeRegistry = registryOf(this.#node.machine);
    const found = nodeNamed(nodeRegistry, name);
    if (found !== undefined) return found;
    if (nodeRegistry === undefined)
      throw new QuipuError("OVERLOADED", "the cluster is new, and has not listed its nodes; retry");
    throw refuse(`${unknownNodeText(name)}; there are: ${nodeRegistry.nodes.map((each) => each.name).join(", ")}`);
  }
}

/**
 * Returns `chainVersionsReached` of a report. If the report lacks it, a node that serves all shards counts as up to
 * date.
 */
function reachedBy(report: NodeReport | undefined): number | undefined {
  if (report === undefined) return undefined;
  const servesAll = report.ready && report.phase === "serving" && (report.unserved ?? []).length === 0;
  return report.chainVersionsReached ?? (servesAll ? Number.POSITIVE_INFINITY : 0);
}

function moved(nodeRegistry: NodeRegistry, name: string, address: PeerAddress): NodeRegistry {
  requireFree(nodeRegistry, name, address);
  return {
    ...nodeRegistry,
    nodes: nodeRegistry.nodes.map((each) => (each.name === name ? { ...each, address } : each)),
  };
}

function requireFree(nodeRegistry: NodeRegistry, name: string, address: PeerAddress): void {
  const owner = nodeRegistry.nodes.find((node) => node.name !== name && isSameAddress(node.address, address));
  if (owner !== undefined) throw refuse(`${formatAddress(address)} is the address of ${owner.name}`);
}

/** Returns the role of a member in a configuration, as `quipu status` prints it. */
export function standingOf(configuration: Configuration, member: MemberId | undefined): "voter" | "learner" | "none" {
  if (member === undefined) return "none";
  if (isVoter(configuration, member)) return "voter";
  return configuration.learners.includes(member) ? "learner" : "none";
}
