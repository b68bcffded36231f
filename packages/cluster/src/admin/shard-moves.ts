/**
 * Moves shards at an operator's request. Runs on the leader of the metadata group. A call that times out rejects with
 * the reason, and calling it again resumes the work.
 */
import { type CoreView, type MemberId, membersOf, nodeOf } from "@quipu/consensus";
import { type Clock, QuipuError } from "@quipu/core";
import type { ClusterFailpoint } from "@quipu/shard";
import type { ClusterNode } from "../node/cluster-node.ts";
import { drainPlan, isMoving, place, type Placement, replicaNodes } from "../topology/placement.ts";
import { onEveryNode, type Topology } from "../topology/topology.ts";
import { splitText } from "./followed-logs.ts";

export interface ShardMovesOptions {
  readonly node: ClusterNode;
  readonly clock: Pick<Clock, "setTimer" | "monotonicMs" | "wallMs">;
  /** Returns a node's name, for messages. */
  readonly nameOf: (node: number) => string;
  /** Returns the reason why the cluster could not continue without a node, or undefined if it could. */
  readonly behind: (node: number) => string | undefined;
  /** Tests only. */
  readonly failpoint?: ClusterFailpoint | undefined;
}

const pollMs = 20;

export class ShardMoves {
  readonly #options: ShardMovesOptions;

  constructor(options: ShardMovesOptions) {
    this.#options = options;
  }

  /**
   * Moves the shard's replicas to `nodes`, the first of which becomes its leader. Resolves when the move is complete.
   */
  async move(shard: number, nodes: readonly number[], untilMs: number): Promise<void> {
    const { node, nameOf, clock } = this.#options;
    if (!node.shards.map.shards.includes(shard)) {
      throw new QuipuError("INVALID_ARGUMENT", `the cluster has no shard ${shard}; quipu shards lists them`);
    }
    if (shard === 0) throw onEveryNode();
    const { running } = this.#nodes();
    const away = nodes.filter((each) => !running.includes(each));
    if (away.length > 0) {
      const names = away.map(nameOf).join(" and ");
      throw new QuipuError("INVALID_ARGUMENT", `${names} cannot be reached, so it cannot copy shard ${shard}`);
    }
    this.#requireStaying(nodes);
    const request = { nodes, reason: "an operator moved it", nowMs: clock.wallMs() };
    await this.#topology.changePlacement(shard, (present) => place(present, request));
    // A drain of one of these nodes may have begun concurrently.
    for (const each of nodes) if (this.#topology.draining.includes(each)) await this.moveAway(each);
    this.#requireStaying(nodes);
    const isInProgress = { code: "INDOUBT", state: `shard ${shard} is being moved` } as const;
    await this.#until(untilMs, isInProgress, () => this.#unmoved(shard));
  }

  #requireStaying(nodes: readonly number[]): void {
    const draining = nodes.filter((each) => this.#topology.draining.includes(each));
    if (draining.length === 0) return;
    const what = `${draining.map(this.#options.nameOf).join(" and ")} ${draining.length === 1 ? "is" : "are"} being drained`;
    throw new QuipuError(
      "INVALID_ARGUMENT",
      `${what}. Choose other nodes, or first: quipu cluster drain NAME --cancel`,
    );
  }

  /**
   * Moves all replicas of placed shards off the node, and also its vote if another node can take it. The node stays a
   * member. Rejects with INVALID_ARGUMENT, and changes nothing, if there are too few other nodes.
   */
  async drain(node: number, untilMs: number): Promise<void> {
    const isInProgress = { code: "INDOUBT", state: `${this.#options.nameOf(node)} is being drained` } as const;
    // Both throw if there are too few other nodes.
    this.#drainPlan(node);
    this.#requireTargets(node);
    await this.beginDrain(node);
    await this.#until(
      untilMs,
      isInProgress,
      () => this.#undrained(node),
      () => this.moveAway(node),
    );
  }

  /**
   * Throws if all other running nodes are drained. Some node must take the leaders, even if every node has every shard.
   */
  #requireTargets(node: number): void {
    const { nameOf } = this.#options;
    const others = this.#nodes().running.filter((each) => each !== node);
    if (others.length === 0 || others.some((each) => !this.#topology.draining.includes(each))) return;
    const what = `${others.map(nameOf).join(" and ")} ${others.length === 1 ? "is" : "are"} drained, so no node is left to lead`;
    throw new QuipuError(
      "INVALID_ARGUMENT",
      `${what}. Remove drained nodes, or give one back: quipu cluster drain NAME --cancel`,
    );
  }

  #drainPlan(node: number): ReadonlyMap<number, readonly number[]> {
    const { draining, replicas } = this.#topology;
    const targets = this.#nodes().running.filter((each) => each !== node && !draining.includes(each));
    return drainPlan({ node, placements: this.#placed, targets, replicas, nameOf: this.#options.nameOf });
  }

  /** Moves the remaining replicas off a removed node. Resolves when no placement names the node. */
  async releaseShards(node: number, untilMs: number): Promise<void> {
    const isOut = {
      code: "INDOUBT",
      state: `${this.#options.nameOf(node)} is out of the cluster, but do not stop it yet`,
    } as const;
    await this.#until(
      untilMs,
      isOut,
      () => this.#unreleased(node),
      () => this.moveAway(node),
    );
  }

  /** Chooses other nodes for all replicas that the node has or is about to get. */
  async moveAway(node: number): Promise<void> {
    const { nameOf, clock } = this.#options;
    for (const [shard, nodes] of this.#drainPlan(node)) {
      const request = { nodes, reason: `${nameOf(node)} is drained`, nowMs: clock.wallMs() };
      await this.#topology.changePlacement(shard, (present) => {
        return present.nodes.includes(node) ? place(present, request) : present;
      });
    }
  }

  /** Marks the node as draining, so that it gets no new leaders or replicas. */
  async beginDrain(node: number): Promise<void> {
    const { all } = this.#nodes();
    await this.#topology.changeDraining((present) => [
      ...new Set([...present.filter((each) => all.includes(each)), node]),
    ]);
  }

  /** Removes the draining mark, so that the node may get leaders and replicas again. */
  async endDrain(node: number): Promise<void> {
    await this.#topology.changeDraining((present) => present.filter((each) => each !== node));
  }

  /**
   * Returns the placed shards that have a replica on the node. The node must not leave the cluster until they have
   * moved.
   */
  placedOn(node: number): readonly number[] {
    if (this.#options.failpoint === "leaves-with-its-shards") return [];
    return [...this.#placed].flatMap(([shard, placement]) => (replicaNodes(placement).includes(node) ? [shard] : []));
  }

  #unmoved(shard: number): string | undefined {
    const placement = this.#topology.placementOf(shard);
    if (!isMoving(placement)) return undefined;
    const { running } = this.#nodes();
    return moveText(placement, this.#options.nameOf, (node) => running.includes(node));
  }

  #unreleased(node: number): string | undefined {
    // Also wait for first placements: they are made without checking the shard's log, which may still need a removed
    // node.
    const [first] = [...this.#placed].filter(([, placement]) => placement.settled.group === 0 && isMoving(placement));
    const left = this.placedOn(node)[0] ?? first?.[0];
    if (left === undefined) return splitText(this.#options.node);
    return `shard ${left}: ${this.#unmoved(left) ?? `it still has a replica on ${this.#options.nameOf(node)}`}`;
  }

  #undrained(node: number): string | undefined {
    const { nameOf, behind, node: own } = this.#options;
    const unreleased = this.#unreleased(node);
    if (unreleased !== undefined) return unreleased;
    const led = own.shards.map.shards.find((shard) => {
      const { leader } = own.leadershipOf(shard);
      return leader !== undefined && nodeOf(leader) === node;
    });
    return led === undefined ? behind(node) : `${nameOf(node)} still leads shard ${led}`;
  }

  get #topology(): Topology {
    const { topology } = this.#options.node;
    if (topology === undefined) throw new QuipuError("OVERLOADED", "the node is starting");
    return topology;
  }

  get #placed(): ReadonlyMap<number, Placement> {
    const placed = new Map<number, Placement>();
    for (const shard of this.#options.node.shards.map.shards) {
      const placement = this.#topology.placementOf(shard);
      if (!placement.isEverywhere) placed.set(shard, placement);
    }
    return placed;
  }

  #nodes(): { readonly running: readonly number[]; readonly all: readonly number[] } {
    const { configuration, progress, member } = this.#requireLeader();
    const members = membersOf(configuration);
    const isActive = (each: MemberId): boolean =>
      each === member || progress.some((other) => other.member === each && other.active);
    return { running: nodesOf(members.filter(isActive)), all: nodesOf(members) };
  }

  #requireLeader(): CoreView {
    const view = this.#options.node.metadataGroup?.inspect();
    if (view?.role === "leader") return view;
    throw new QuipuError("OVERLOADED", "this node does not lead the cluster any more; retry");
  }

  /** Polls until there is no reason to wait. At `untilMs`, rejects with the code and text of `reached`. */
  async #until(
    untilMs: number,
    reached: { readonly code: "INDOUBT"; readonly state: string },
    reasonToWait: () => string | undefined,
    goOn: () => Promise<void> = () => Promise.resolve(),
  ): Promise<void> {
    const { clock } = this.#options;
    for (;;) {
      this.#requireLeader();
      await goOn();
      const reason = reasonToWait();
      if (reason === undefined) return;
      if (clock.monotonicMs() >= untilMs) {
        throw new QuipuError(reached.code, `${reached.state}: ${reason}. Run the command again to go on waiting`);
      }
      await new Promise<void>((resolve) => void clock.setTimer(pollMs, resolve));
    }
  }
}

/** Describes what a move is waiting for, for operators. */
export function moveText(
  { nodes, leaving, isCopied }: Placement,
  nameOf: (node: number) => string,
  isRunning: (node: number) => boolean,
): string {
  const names = (of: readonly number[]): string => of.map(nameOf).join(", ");
  const away = nodes.filter((node) => !isRunning(node));
  if (!isCopied && away.length > 0) {
    return `${names(away)} cannot be reached; start ${away.length === 1 ? "it" : "them"}, or move the shard to other nodes`;
  }
  if (!isCopied) return `the data is copied to each of ${names(nodes)} that lacks it`;
  return leaving.length > 0
    ? `the requests in progress on ${names(leaving)} are being answered`
    : "the old replicas are removed from the log";
}

function nodesOf(members: readonly MemberId[]): readonly number[] {
  return [...new Set(members.map(nodeOf))].toSorted((left, right) => left - right);
}
