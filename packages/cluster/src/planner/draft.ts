/**
 * The planner's working model: the cluster as it will be once all moves in progress and all steps planned so far are
 * done. It tracks which nodes have which shards, and the resulting load. Each planner rule reads it, and updates it
 * with every step that it adds.
 */
import { invariant } from "@quipu/core";
import { type PlannedNode, type PlannedShard, type PlannerInput, type SlotSpan, systemShard } from "./planner-input.ts";
import type { PlannerSettings } from "./planner-settings.ts";

/** The planner's output. A step may safely be repeated or dropped, because each plan starts from the actual state. */
export type PlannerStep =
  /** Places the shard's replicas on exactly these nodes. The first healthy one leads. */
  | {
      readonly type: "place";
      readonly shard: number;
      readonly nodes: readonly number[];
      /** The nodes that this step replaces, or undefined for all nodes. If the placement has changed meanwhile, the step is skipped. */
      readonly expectedNodes: readonly number[] | undefined;
      /** True if the move is only for balance, so that the shard is not moved again soon. */
      readonly isForBalance: boolean;
      readonly reason: string;
    }
  /** Makes a node that has a replica the shard's leader, by putting it first in the placement. */
  | { readonly type: "lead"; readonly shard: number; readonly node: number; readonly reason: string }
  /** Splits these slots off into a new shard on the same nodes. */
  | { readonly type: "split"; readonly shard: number; readonly slots: readonly SlotSpan[]; readonly reason: string }
  /** Gives all slots of the shard to the shard `into`. */
  | { readonly type: "merge"; readonly shard: number; readonly into: number; readonly reason: string };

export interface Plan {
  /** The steps: at most one for each shard. */
  readonly steps: readonly PlannerStep[];
  /** Notes for operators on what cannot be done at present, or not as configured, and why. */
  readonly remarks: readonly string[];
  /** The number of steps that count against {@link PlannerInput.balanceStepsMax}. */
  readonly balanceSteps: number;
}

/**
 * A node's availability for planning. `healthy`: may be given work. `new`: alive, but not long enough to be given work.
 * `away`: down, but expected back. `lost`: not expected back.
 */
export type Availability = "healthy" | "new" | "draining" | "away" | "lost";

export interface DraftNode extends PlannedNode {
  readonly availability: Availability;
  /** The capacity relative to other nodes, from the label `size`. */
  readonly size: number;
  /** The node's failure domain. Undefined if zones are not considered. */
  readonly zone: string | undefined;
  /** The total load of the replicas that the node will have: see {@link replicaWork}. */
  work: number;
  /** The total load of the shards that the node will lead: see {@link leaderWork}. */
  leaderLoad: number;
  bytes: number;
  /** The size of the replicas that it has to give up. They take memory until their moves are complete. */
  leavingBytes: number;
  /** The number of replicas that are being copied to the node. */
  copies: number;
  /** The size of their files. A replica that leaves is not subtracted, because it keeps its files for a while. */
  copiedBytes: number;
}

export interface DraftShard extends PlannedShard {
  /** The nodes that will have a replica when the plan is done. */
  nodes: readonly number[];
  /** The node that will lead when the plan is done. */
  leader: number | undefined;
  /** Only a leader that a node has reported shows that the shard has a majority. */
  readonly reportedLeader: number | undefined;
  /** True if the shard gets no further step in this plan, because it has one or something else is in progress. */
  hasStepOrIsBusy: boolean;
}

/** A plan in the making: the steps so far, and the cluster as it will be after them. */
export class Draft {
  readonly settings: PlannerSettings;
  /** The nodes, sorted by number. */
  readonly nodes: readonly DraftNode[];
  readonly shards: readonly DraftShard[];
  readonly steps: PlannerStep[] = [];
  readonly remarks: string[] = [];
  /** The number of replicas that a shard should have: as configured, but at most the number of nodes. */
  readonly replicas: number;
  /** True if each of several nodes has all data, and the next node would not have to. */
  readonly hasJustEnoughNodes: boolean;
  readonly #byNumber: ReadonlyMap<number, DraftNode>;

  constructor(input: PlannerInput, settings: PlannerSettings) {
    this.settings = settings;
    const zones = this.#zonesOf(input.nodes);
    this.nodes = input.nodes
      .map((node) => draftNode(node, zones, settings))
      .toSorted((left, right) => left.node - right.node);
    this.#byNumber = new Map(this.nodes.map((node) => [node.node, node]));
    this.replicas = Math.min(input.replicas, this.nodes.length);
    this.hasJustEnoughNodes = input.replicas === this.nodes.length && this.nodes.length > 1;
    this.shards = input.shards
      .toSorted((left, right) => left.shard - right.shard)
      .map((shard) => ({
        ...shard,
        nodes: this.#placementOf(shard),
        leader: this.#leaderOf(shard),
        reportedLeader: shard.leader,
        hasStepOrIsBusy: shard.isBusy,
      }));
    for (const shard of this.shards) this.#count(shard);
  }

  /** Returns the node with this number, or undefined if it has left the cluster. */
  find(node: number): DraftNode | undefined {
    return this.#byNumber.get(node);
  }

  node(number: number): DraftNode {
    const found = this.find(number);
    invariant(found !== undefined, `the cluster has no node ${number}`);
    return found;
  }

  nameOf(number: number): string {
    return this.find(number)?.name ?? `node ${number}`;
  }

  availabilityOf(number: number): Availability {
    return this.find(number)?.availability ?? "lost";
  }

  /** Adds a step to the plan. The shard gets no other step in this plan. */
  add(shard: DraftShard, step: PlannerStep): void {
    invariant(!shard.hasStepOrIsBusy, `shard ${shard.shard} gets a second step`);
    shard.hasStepOrIsBusy = true;
    this.steps.push(step);
  }

  /** Moves the shard and its load to `nodes` in the model. If its leader is not among them, the first one leads. */
  place(shard: DraftShard, nodes: readonly number[]): void {
    const work = replicaWork(shard);
    for (const number of shard.nodes) this.#addLoad(number, -work, -shard.bytes);
    for (const number of nodes) this.#addLoad(number, work, shard.bytes);
    this.#addLeaving(shard, -1);
    shard.nodes = nodes;
    this.#addLeaving(shard, 1);
    const [first] = nodes;
    if (first !== undefined && shard.leader !== undefined && !nodes.includes(shard.leader)) this.lead(shard, first);
  }

  /** Counts a replica that is being copied to the node. */
  copy({ diskBytes }: DraftShard, node: DraftNode): void {
    node.copies += 1;
    node.copiedBytes += diskBytes;
  }

  lead(shard: DraftShard, number: number): void {
    const work = leaderWork(shard);
    const before = shard.leader === undefined ? undefined : this.find(shard.leader);
    if (before !== undefined) before.leaderLoad -= work;
    const next = this.find(number);
    if (next !== undefined) next.leaderLoad += work;
    shard.leader = number;
  }

  /** Returns the number of pairs of these nodes that share a zone. 0 is best. */
  zoneConflicts(nodes: readonly number[]): number {
    const counts = new Map<string, number>();
    let pairs = 0;
    for (const number of nodes) {
      const zone = this.find(number)?.zone;
      if (zone === undefined) continue;
      const others = counts.get(zone) ?? 0;
      pairs += others;
      counts.set(zone, others + 1);
    }
    return pairs;
  }

  #addLoad(number: number, work: number, bytes: number): void {
    const node = this.find(number);
    if (node === undefined) return;
    node.work += work;
    node.bytes += bytes;
  }

  #addLeaving({ replicas, nodes, bytes }: DraftShard, sign: 1 | -1): void {
    for (const replica of replicas) {
      const node = nodes.includes(replica.node) ? undefined : this.find(replica.node);
      if (node !== undefined) node.leavingBytes += sign * bytes;
    }
  }

  #placementOf({ shard, placement, leader }: PlannedShard): readonly number[] {
    if (placement !== undefined && shard !== systemShard) return placement;
    // Put the current leader first, so that it need not change.
    const all = this.nodes.map(({ node }) => node);
    return all.toSorted((left, right) => Number(right === leader) - Number(left === leader));
  }

  /**
   * A shard counts for its preferred leader. The reports show a hand-over only after a while, or never if that node lacks
   * a link (leader-spread.ts), and then it would not help to ask again.
   */
  #leaderOf({ leader, placement: [preferred] = [] }: PlannedShard): number | undefined {
    return preferred !== undefined && this.availabilityOf(preferred) === "healthy" ? preferred : leader;
  }

  #count(shard: DraftShard): void {
    for (const number of shard.nodes) this.#addLoad(number, replicaWork(shard), shard.bytes);
    this.#addLeaving(shard, 1);
    const leader = shard.leader === undefined ? undefined : this.find(shard.leader);
    if (leader !== undefined) leader.leaderLoad += leaderWork(shard);
    if (shard.placement === undefined) return;
    for (const number of shard.nodes) {
      const node = this.find(number);
      if (node?.isAlive === true && !isServing(shard, number)) this.copy(shard, node);
    }
  }

  /** Returns each node's zone. The map is empty unless every node has a zone label. */
  #zonesOf(nodes: readonly PlannedNode[]): ReadonlyMap<number, string> {
    const zones = new Map(nodes.flatMap(({ node, labels: { zone } }) => (zone === undefined ? [] : [[node, zone]])));
    const without = nodes.filter(({ node }) => !zones.has(node)).map(({ name }) => name);
    if (without.length === 0 || zones.size === 0) return zones;
    const names = without.length > 3 ? `${without.length} nodes` : without.join(", ");
    this.remarks.push(
      `zones are ignored because ${names} ${without.length === 1 ? "has" : "have"} no zone=… label; quipu status shows the labels`,
    );
    return new Map();
  }
}

export function isServing({ replicas }: PlannedShard, node: number): boolean {
  return replicas.some((replica) => replica.node === node && replica.isServing);
}

/** Returns the nodes that a step has to wait for. A shard on all nodes cannot replace a lost one, and so goes on without it. */
export function awaitedNodes(draft: Draft, { shard, placement, nodes }: DraftShard): readonly number[] {
  if (placement !== undefined && shard !== systemShard) return nodes;
  return nodes.filter((node) => draft.availabilityOf(node) !== "lost");
}

/** True if all awaited replicas of the shard are serving, and no live node has another one. */
export function isSettled(draft: Draft, shard: DraftShard): boolean {
  const isThere = awaitedNodes(draft, shard).every((node) => isServing(shard, node));
  return isThere && shard.replicas.every(({ node }) => shard.nodes.includes(node) || !draft.find(node)?.isAlive);
}

/** Returns the node's load relative to its size. */
export function relativeLoad({ work, size }: DraftNode): number {
  return work / size;
}

function draftNode(node: PlannedNode, zones: ReadonlyMap<number, string>, settings: PlannerSettings): DraftNode {
  const availability = availabilityOf(node, settings);
  const own = { availability, size: sizeLabel(node) ?? 1, zone: zones.get(node.node) };
  return { ...node, ...own, work: 0, leaderLoad: 0, bytes: 0, leavingBytes: 0, copies: 0, copiedBytes: 0 };
}

function availabilityOf(
  { isAlive, sinceMs, isDraining, isFull = false }: PlannedNode,
  { lostMs, healthyMs }: PlannerSettings,
): Availability {
  // A draining node that is down counts as lost at once, since it was going to be shut down anyway.
  // A full node is not restarting, so only a compaction is worth waiting for.
  if (!isAlive) return isDraining || sinceMs >= (isFull ? lostMs / 20 : lostMs) ? "lost" : "away";
  if (isDraining) return "draining";
  return sinceMs >= healthyMs ? "healthy" : "new";
}

// The planner's measure of load ("work"): one number for what a shard costs a node, where 1 is about the capacity of a
// node of size 1. A constant part makes idle shards count too, and keeps small changes of small loads from causing
// moves.

/**
 * The commands per second that a node of size 1 can handle, measured on one core. Only the ratios
 * of these constants matter.
 */
const commandsPerNode = 100_000;
const bytesPerNode = 4 * 1024 ** 3;
/** The load of an idle shard (heartbeats, checkpoints, a table entry). It equals 1,000 commands/s. */
export const idleWork = 0.01;

/** The largest valid `size` label. Larger values are taken for typing errors. */
const sizeMax = 1_000;

/** Returns the load of one replica of the shard. Every replica applies every change and stores every key. */
export function replicaWork({ bytes, commandsPerSecond }: PlannedShard): number {
  return idleWork + commandsPerSecond / commandsPerNode + bytes / bytesPerNode;
}

/** Returns the additional load of the shard's leader, which sends every record to the other replicas. */
export function leaderWork({ commandsPerSecond }: PlannedShard): number {
  return idleWork + commandsPerSecond / commandsPerNode;
}

/** Returns the node's `size` label as a number. Undefined if it is missing or invalid. */
export function sizeLabel({ labels }: PlannedNode): number | undefined {
  const { size } = labels;
  const number = Number(size);
  return size !== undefined && number > 0 && number <= sizeMax ? number : undefined;
}

// Deterministic helpers for the planner's choices, so that the same cluster always gives the same plan.

/**
 * Returns the item with the smallest key, comparing keys element by element. The first wins a tie. Undefined if there
 * are no items.
 */
export function smallest<Item>(items: readonly Item[], keyOf: (item: Item) => readonly number[]): Item | undefined {
  let found: Item | undefined;
  let least: readonly number[] | undefined;
  for (const item of items) {
    const key = keyOf(item);
    if (least !== undefined && !isLess(key, least)) continue;
    found = item;
    least = key;
  }
  return found;
}

function isLess(left: readonly number[], right: readonly number[]): boolean {
  for (const [index, value] of left.entries()) {
    const other = right[index] as number;
    if (value !== other) return value < other;
  }
  return false;
}

export function sum<Item>(items: readonly Item[], valueOf: (item: Item) => number): number {
  return items.reduce((total, item) => total + valueOf(item), 0);
}
