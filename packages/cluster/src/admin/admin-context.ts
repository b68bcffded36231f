/** The services and the state that the admin operations on one node share. */
import type { MemberId } from "@quipu/consensus";
import { type Clock, invariant, QuipuError } from "@quipu/core";
import type { ClusterFailpoint } from "@quipu/shard";
import type { ClusterNode } from "../node/cluster-node.ts";
import type { NodeReport } from "../peers/node-report.ts";
import { nodeNamed, noRegistry, type RegisteredNode, unknownNodeText } from "../topology/node-registry.ts";
import type { Topology } from "../topology/topology.ts";
import type { ClusterAnswer } from "./answer.ts";
import { Departures } from "./departures.ts";
import { MemberChanges } from "./member-changes.ts";
import { refuse } from "./refusal.ts";
import { ShardMoves } from "./shard-moves.ts";

/** The kind of a node: one with cluster settings, one without them, or one whose log is in an external service. */
export type NodeKind = "cluster" | "single" | "external-log";

export interface AdminOptions {
  readonly node: ClusterNode;
  readonly kind: NodeKind;
  readonly clock: Clock;
  /** Returns the latest reports of the other nodes. */
  readonly reports: () => Iterable<NodeReport>;
  /** Sends a request to the current leader. */
  readonly askLeader: (request: { readonly type: string }) => Promise<ClusterAnswer>;
  readonly peers: AdminPeers;
  /** Returns a description of what keeps the node from serving. */
  readonly waitingFor?: (() => string | undefined) | undefined;
  /** Tests only. */
  readonly failpoint?: ClusterFailpoint | undefined;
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
const pollMs = 5;

export class AdminContext {
  readonly node: ClusterNode;
  readonly kind: NodeKind;
  readonly clock: Clock;
  readonly askLeader: AdminOptions["askLeader"];
  readonly waitingFor: AdminOptions["waitingFor"];
  readonly peers: AdminPeers;
  readonly members: MemberChanges;
  readonly moves: ShardMoves;
  readonly departures: Departures;
  /** The times at which nodes were admitted, by node number. These nodes may still be starting. */
  readonly admittedMs: Map<number, number> = new Map();
  /** The numbers of the nodes that this node was asked to remove, by name. */
  readonly leaving: Map<string, number> = new Map();
  /** True while a change of members or of the engine is in progress. */
  #isChanging = false;

  constructor({ node, kind, clock, reports, askLeader, waitingFor, peers, failpoint }: AdminOptions) {
    this.node = node;
    this.kind = kind;
    this.clock = clock;
    this.askLeader = askLeader;
    this.waitingFor = waitingFor;
    this.peers = peers;
    const nameOf = (number: number): string =>
      node.topology?.registry?.nodes.find((each) => each.node === number)?.name ?? `node ${number}`;
    const common = { node, clock, nameOf, failpoint };
    this.members = new MemberChanges({
      ...common,
      reachedBy: (member) => reachedBy([...reports()].find((report) => report.member === member)),
    });
    this.moves = new ShardMoves({ ...common, behind: (number) => this.members.behind(number) });
    const decommission = async (number: number): Promise<void> => {
      await this.topology.changeRegistry((present) => ({
        ...present,
        nodes: present.nodes.filter((each) => each.node !== number),
      }));
    };
    this.departures = new Departures({ ...common, members: this.members, moves: this.moves, decommission });
  }

  /** The topology of the cluster. Operations that run on external-log nodes must not read it. */
  get topology(): Topology {
    invariant(this.node.topology !== undefined, "an external-log node has no topology");
    return this.node.topology;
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
        throw new QuipuError(
          "OVERLOADED",
          "another change of the cluster is still in progress; retry when it has ended",
        );
      }
      await this.pause();
    }
    this.#isChanging = true;
    try {
      return await change(startMs + followMsMax);
    } finally {
      this.#isChanging = false;
    }
  }

  /** Waits a moment, between two checks of a condition. */
  pause(): Promise<void> {
    return new Promise((resolve) => void this.clock.setTimer(pollMs, resolve));
  }

  /** Returns the entry of a node. Throws INVALID_ARGUMENT if there is none, and OVERLOADED if there is no registry yet. */
  registered(name: string): RegisteredNode {
    const nodeRegistry = this.topology.registry;
    const found = nodeNamed(nodeRegistry, name);
    if (found !== undefined) return found;
    if (nodeRegistry === undefined) throw noRegistry();
    throw refuse(`${unknownNodeText(name)}; there are: ${nodeRegistry.nodes.map((each) => each.name).join(", ")}`);
  }
}

/** Returns `chainVersionsReached` of a report. If the report lacks it, a node that serves all shards counts as up to date. */
function reachedBy(report: NodeReport | undefined): number | undefined {
  if (report === undefined) return undefined;
  const servesAll = report.ready && report.phase === "serving" && (report.unserved ?? []).length === 0;
  return report.chainVersionsReached ?? (servesAll ? Number.POSITIVE_INFINITY : 0);
}
