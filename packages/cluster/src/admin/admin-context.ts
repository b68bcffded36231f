/** The services and the state that the admin operations on one node share. */
import { type CoreView, type MemberId, membersOf, nodeOf } from "@quipu/consensus";
import { type Clock, invariant, QuipuError, sleep, waitUntil } from "@quipu/core";
import type { ConsensusGroup } from "@quipu/log";
import { runningMembers } from "../controllers/node-controller.ts";
import type { ClusterNode } from "../node/cluster-node.ts";
import type { Draft } from "../planner/draft.ts";
import { nameIn, nodeNamed, noRegistry, type RegisteredNode, unknownNodeText } from "../topology/node-registry.ts";
import { ascending } from "../topology/placement.ts";
import { refuse } from "../topology/state.ts";
import type { Topology } from "../topology/topology.ts";
import type { ClusterAnswer } from "./answer.ts";

/** The kind of a node: one with cluster settings, one without them, or one in a datastore. */
export type NodeKind = "cluster" | "single" | "datastore";

export interface AdminOptions {
  readonly node: ClusterNode;
  readonly kind: NodeKind;
  readonly clock: Clock;
  /** Returns the planner. Undefined on a single node, and until this node serves. */
  readonly planning: () => AdminPlanning | undefined;
  /** Sends a request to the current leader. */
  readonly askLeader: (request: { readonly type: string }) => Promise<ClusterAnswer>;
  readonly peers: AdminPeers;
  /** Returns a description of what keeps the node from serving. */
  readonly waitingFor?: (() => string | undefined) | undefined;
  /** See `ExposurePort.risk`. */
  readonly risk?: string | undefined;
}

/** The leader's access to the planner. */
interface AdminPlanning {
  /** Returns the planner's model of the cluster. Undefined until all nodes have reported. */
  draft(): Draft | undefined;
  /** Resolves when the shards are ready for one more node, or when that takes too long. */
  prepareForNode(): Promise<void>;
}

/** The leader's access to the members of the cluster. */
export interface AdminPeers {
  /** Returns the name of a member's node, or undefined if it is unknown here. */
  nameOf(member: MemberId): string | undefined;
  /** Sends a request to a member. Returns undefined if this node has no peers. */
  ask(member: MemberId, request: { readonly type: string }): Promise<ClusterAnswer> | undefined;
}

/**
 * The longest time that a request waits for the cluster. It is below the 25 s after which a
 * forwarded request times out.
 */
const followMsMax = 20_000;
/** The longest time that a request waits for another change to end. */
const turnMsMax = 5_000;
/**
 * The timeout of a leadership transfer, which takes a round trip and an election. The consensus core gives up after one
 * election timeout.
 */
const transferMsMax = 5_000;
const pollMs = 5;
/** The interval of the checks that look at all shards. */
const slowPollMs = 20;

export class AdminContext {
  readonly node: ClusterNode;
  readonly kind: NodeKind;
  readonly clock: Clock;
  readonly planning: AdminOptions["planning"];
  readonly askLeader: AdminOptions["askLeader"];
  readonly waitingFor: AdminOptions["waitingFor"];
  readonly risk: AdminOptions["risk"];
  readonly peers: AdminPeers;
  /** The times at which nodes were admitted, by node number. These nodes may still be starting. */
  readonly admittedMs: Map<number, number> = new Map();
  /** True while a change of members or of the engine is in progress. */
  #isChanging = false;

  constructor({ node, kind, clock, planning, askLeader, waitingFor, risk, peers }: AdminOptions) {
    this.node = node;
    this.kind = kind;
    this.clock = clock;
    this.planning = planning;
    this.askLeader = askLeader;
    this.waitingFor = waitingFor;
    this.risk = risk;
    this.peers = peers;
  }

  get topology(): Topology {
    invariant(this.node.topology !== undefined, "a node takes a request before its log is open");
    return this.node.topology;
  }

  /** Returns a node's name, for messages. */
  readonly nameOf = (number: number): string => nameIn(this.topology.registry, number);

  /** Returns the metadata group and its state. Throws OVERLOADED or NOQUORUM if this node does not lead the cluster. */
  requireLeader(): { readonly group: ConsensusGroup; readonly view: CoreView } {
    const group = this.node.metadataGroup;
    const view = group?.inspect();
    if (group !== undefined && view?.role === "leader") return { group, view };
    const isLeaderless = view !== undefined && view.leader === undefined;
    throw new QuipuError(isLeaderless ? "NOQUORUM" : "OVERLOADED", "this node is no longer the leader; retry");
  }

  /** Throws like {@link requireLeader}, except in a datastore, where any node can serve a request. */
  requireInCharge(): void {
    if (this.kind !== "datastore") this.requireLeader();
  }

  /** The numbers of the nodes that are members, and of those that run. Throws like {@link requireInCharge}. */
  get nodes(): { readonly all: readonly number[]; readonly running: readonly number[] } {
    if (this.kind === "datastore") {
      const { member, reachable, isSick } = this.node;
      const running = [member, ...reachable.filter((each) => !isSick(each))].map(nodeOf);
      return { all: this.topology.state.nodes, running };
    }
    const { view } = this.requireLeader();
    const all = ascending([...new Set(membersOf(view.configuration).map(nodeOf))]);
    const running = runningMembers(view, this.node).map(nodeOf);
    return { all, running: all.filter((node) => running.includes(node)) };
  }

  /** Returns the monotonic time until which a request that begins now may wait for the cluster. */
  deadlineMs(): number {
    return this.clock.monotonicMs() + followMsMax;
  }

  /**
   * Runs changes of members or of the engine one at a time. Otherwise each would decide on state that another is about
   * to change.
   */
  async inTurn<Result>(change: (untilMs: number) => Promise<Result>): Promise<Result> {
    const startMs = this.clock.monotonicMs();
    while (this.#isChanging) {
      if (this.clock.monotonicMs() - startMs > turnMsMax) {
        throw new QuipuError("OVERLOADED", "another cluster change is still in progress; retry when it finishes");
      }
      await sleep(this.clock, pollMs);
    }
    this.#isChanging = true;
    try {
      return await change(startMs + followMsMax);
    } finally {
      this.#isChanging = false;
    }
  }

  /**
   * Waits, as long as this node leads, until `reasonToWait` returns undefined. At `untilMs`, rejects with INDOUBT, the `state`
   * that the request has reached, and the last reason.
   */
  async waitFor(untilMs: number, state: string, reasonToWait: () => string | undefined): Promise<void> {
    let reason: string | undefined;
    await waitUntil(this.clock, { timeoutMs: untilMs - this.clock.monotonicMs(), pollMs: slowPollMs }, () => {
      this.requireInCharge();
      reason = reasonToWait();
      return reason === undefined;
    });
    if (reason !== undefined)
      throw new QuipuError("INDOUBT", `${state}: ${reason}. Run the command again to keep waiting`);
  }

  /** Makes a voter the leader of a group that this node leads. Rejects with OVERLOADED if that takes too long. */
  async transferLeadership(group: ConsensusGroup, to: MemberId): Promise<void> {
    group.transferLeadership(to);
    if (await waitUntil(this.clock, { timeoutMs: transferMsMax, pollMs }, () => group.leadership.leader === to)) return;
    const what = `${this.nameOf(nodeOf(to))} did not become the leader within ${transferMsMax} ms`;
    throw new QuipuError("OVERLOADED", `${what}. It may be behind; retry`);
  }

  /** Returns the entry of a node. Throws INVALID_ARGUMENT if there is none, and OVERLOADED if there is no registry yet. */
  registered(name: string): RegisteredNode {
    const nodeRegistry = this.topology.registry;
    const found = nodeNamed(nodeRegistry, name);
    if (found !== undefined) return found;
    if (nodeRegistry === undefined) throw noRegistry();
    throw refuse(`${unknownNodeText(name)}; known nodes: ${nodeRegistry.nodes.map((each) => each.name).join(", ")}`);
  }
}
