/**
 * Moves of shards as an operator asks for them, on the node that leads the metadata group. What takes too long is refused with the
 * reason; asked again, it goes on where it was.
 */
import { type CoreView, type MemberId, membersOf, nodeOf } from "@quipu/consensus";
import { type Clock, QuipuError } from "@quipu/core";
import type { ClusterFailpoint } from "@quipu/shard";
import type { ClusterNode } from "../node/cluster-node.ts";
import { drainPlan } from "../placement/drain-plan.ts";
import { isMoving, place, type Placement, replicaNodes } from "../placement/placement.ts";
import { onEveryNode, type Placements } from "../placement/placements.ts";
import { splitText } from "./shard-splits.ts";

export interface ShardMovesOptions {
  readonly node: ClusterNode;
  readonly clock: Pick<Clock, "setTimer" | "monotonicMs" | "wallMs">;
  /** The name of a node, for people. */
  readonly nameOf: (node: number) => string;
  /** Why the cluster could not go on without a node; undefined: it could. */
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

  /** The shard gets its replicas on these nodes, the first of which is to lead. Resolves when it has them. */
  async move(shard: number, nodes: readonly number[], untilMs: number): Promise<void> {
    const { node, nameOf, clock } = this.#options;
    if (!node.shards.map.shards.includes(shard)) {
      throw new QuipuError("INVALID_ARGUMENT", `the cluster has no shard ${shard}; quipu shards lists them`);
    }
    if (shard === 0) throw onEveryNode();
    const { running, all } = this.#nodes();
    const away = nodes.filter((each) => !running.includes(each));
    if (away.length > 0) {
      const names = away.map(nameOf).join(" and ");
      throw new QuipuError("INVALID_ARGUMENT", `${names} cannot be reached, so it cannot copy shard ${shard}`);
    }
    this.#requireStaying(nodes);
    const request = { nodes, clusterNodes: all, reason: "an operator moved it", nowMs: clock.wallMs() };
    await this.#placements.change(shard, (present) => place(present, request));
    // One of them may have been asked to leave in the same moment.
    for (const each of nodes) if (this.#placements.draining.includes(each)) await this.moveAway(each);
    this.#requireStaying(nodes);
    const isInProgress = { code: "INDOUBT", state: `shard ${shard} is being moved` } as const;
    await this.#until(untilMs, isInProgress, () => this.#unmoved(shard));
  }

  #requireStaying(nodes: readonly number[]): void {
    const draining = nodes.filter((each) => this.#placements.draining.includes(each));
    if (draining.length === 0) return;
    const what = `${draining.map(this.#options.nameOf).join(" and ")} ${draining.length === 1 ? "is" : "are"} being drained`;
    throw new QuipuError(
      "INVALID_ARGUMENT",
      `${what}. Choose other nodes, or first: quipu cluster drain NAME --cancel`,
    );
  }

  /**
   * Moves everything that only some nodes have away from this one, and its vote, if another one can have it. It stays a member. Rejects with
   * INVALID_ARGUMENT, and changes nothing, if there are too few other nodes.
   */
  async drain(node: number, untilMs: number): Promise<void> {
    const isInProgress = { code: "INDOUBT", state: `${this.#options.nameOf(node)} is being drained` } as const;
    // Both throw if there are too few other nodes.
    this.#drainPlan(node);
    this.#requireTakers(node);
    await this.beginDrain(node);
    await this.#until(
      untilMs,
      isInProgress,
      () => this.#undrained(node),
      () => this.moveAway(node),
    );
  }

  /** Leaders have to go somewhere, also in a cluster where every node has every shard. */
  #requireTakers(node: number): void {
    const { nameOf } = this.#options;
    const others = this.#nodes().running.filter((each) => each !== node);
    if (others.length === 0 || others.some((each) => !this.#placements.draining.includes(each))) return;
    const what = `${others.map(nameOf).join(" and ")} ${others.length === 1 ? "is" : "are"} drained, so no node is left to lead`;
    throw new QuipuError(
      "INVALID_ARGUMENT",
      `${what}. Remove drained nodes, or give one back: quipu cluster drain NAME --cancel`,
    );
  }

  #drainPlan(node: number): ReadonlyMap<number, readonly number[]> {
    const { draining, replicas } = this.#placements;
    const takers = this.#nodes().running.filter((each) => each !== node && !draining.includes(each));
    return drainPlan({ node, placements: this.#placed, takers, replicas, nameOf: this.#options.nameOf });
  }

  /** Resolves when no shard that is on some nodes only names the node, which is out of the cluster. */
  async letGo(node: number, untilMs: number): Promise<void> {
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

  /** Chooses other nodes for all replicas that the node has or is to get. */
  async moveAway(node: number): Promise<void> {
    const { nameOf, clock } = this.#options;
    const { all } = this.#nodes();
    for (const [shard, nodes] of this.#drainPlan(node)) {
      const request = { nodes, clusterNodes: all, reason: `${nameOf(node)} is drained`, nowMs: clock.wallMs() };
      await this.#placements.change(shard, (present) => {
        return present?.nodes.includes(node) === true ? place(present, request) : present;
      });
    }
  }

  /** The node gets no leaders and no replicas any more. */
  async beginDrain(node: number): Promise<void> {
    const { draining } = this.#placements;
    const { all } = this.#nodes();
    const present = draining.filter((each) => all.includes(each));
    await this.#placements.setDraining([...new Set([...present, node])]);
  }

  /** The node may have leaders and replicas again. */
  async endDrain(node: number): Promise<void> {
    const { draining } = this.#placements;
    if (draining.includes(node)) await this.#placements.setDraining(draining.filter((each) => each !== node));
  }

  /** Shards with a replica on the node that are not on every node: it must not leave the cluster before they are elsewhere. */
  placedOn(node: number): readonly number[] {
    if (this.#options.failpoint === "leaves-with-its-shards") return [];
    return [...this.#placed].flatMap(([shard, placement]) => (replicaNodes(placement).includes(node) ? [shard] : []));
  }

  #unmoved(shard: number): string | undefined {
    const placement = this.#placements.of(shard);
    if (placement === undefined || !isMoving(placement)) return undefined;
    const { running } = this.#nodes();
    return moveText(placement, this.#options.nameOf, (node) => running.includes(node));
  }

  #unreleased(node: number): string | undefined {
    // A shard is placed for the first time without a look at its log, which may need a node that is out of the cluster already.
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

  get #placements(): Placements {
    const { placements } = this.#options.node;
    if (placements === undefined) throw new QuipuError("OVERLOADED", "the node is starting");
    return placements;
  }

  get #placed(): ReadonlyMap<number, Placement> {
    const placed = new Map<number, Placement>();
    for (const shard of this.#options.node.shards.map.shards) {
      const placement = this.#placements.of(shard);
      if (placement !== undefined) placed.set(shard, placement);
    }
    return placed;
  }

  #nodes(): { readonly running: readonly number[]; readonly all: readonly number[] } {
    const { configuration, progress, member } = this.#leading();
    const members = membersOf(configuration);
    const isActive = (each: MemberId): boolean =>
      each === member || progress.some((other) => other.member === each && other.active);
    return { running: nodesOf(members.filter(isActive)), all: nodesOf(members) };
  }

  #leading(): CoreView {
    const view = this.#options.node.metadataGroup?.inspect();
    if (view?.role === "leader") return view;
    throw new QuipuError("OVERLOADED", "this node does not lead the cluster any more; retry");
  }

  /** `reached` is what the operator hears if it takes too long. */
  async #until(
    untilMs: number,
    reached: { readonly code: "INDOUBT"; readonly state: string },
    reasonToWait: () => string | undefined,
    goOn: () => Promise<void> = () => Promise.resolve(),
  ): Promise<void> {
    const { clock } = this.#options;
    for (;;) {
      this.#leading();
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

/** What a move waits for, in words. */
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
    ? `what is in progress on ${names(leaving)} is answered`
    : "the log lets the old replicas go";
}

function nodesOf(members: readonly MemberId[]): readonly number[] {
  return [...new Set(members.map(nodeOf))].toSorted((left, right) => left - right);
}
