/**
 * Tracks and checks the committed placements of all shards. If a placement says that no other node is in the group,
 * that must be true, because nodes then delete their replicas.
 */
import { nodeOf } from "@quipu/consensus";
import type { Effects } from "../effects.ts";
import { check } from "../failure.ts";
import type { ConsensusChecker } from "./checker.ts";

export interface TrackedPlacement {
  readonly phase: string;
  readonly nodes: readonly number[];
  readonly leaving?: readonly number[];
  readonly drained?: readonly number[];
  readonly reason: string;
  readonly sinceMs?: number;
  readonly settled?: readonly [group: number, index: number];
}

const cancelledMove = "an operator canceled its move";
/** Matches the reasons of the placements that the planner has not chosen. */
const otherReasons = /^an operator|^it was split|is draining$/;

export class PlacementChecker {
  readonly #effects: Effects;
  readonly #checkerOf: (group: number) => ConsensusChecker | undefined;
  /** True if the node's store has the state from before the segment of `group`. */
  readonly #hasData: (shard: number, node: number, group: number) => boolean;
  readonly #placements = new Map<number, TrackedPlacement>();
  /** For each shard, the nodes on which it was last settled. */
  readonly #settledNodes = new Map<number, string>();
  /** The shards whose old nodes may have given up their replicas. */
  readonly #wereListed = new Set<number>();
  /** For each shard, the `settled` of its last placement, as JSON. A move inherits that of the log on all nodes. */
  readonly #settledAt = new Map<number, string>();
  /** The last placements of merged shards. */
  readonly #ended = new Map<number, TrackedPlacement | undefined>();

  constructor(
    effects: Effects,
    checkerOf: (group: number) => ConsensusChecker | undefined,
    hasData: (shard: number, node: number, group: number) => boolean,
  ) {
    this.#effects = effects;
    this.#checkerOf = checkerOf;
    this.#hasData = hasData;
  }

  /** Returns the placement of a shard, or undefined if every node has a replica. */
  of(shard: number): TrackedPlacement | undefined {
    return this.#placements.get(shard) ?? this.#ended.get(shard);
  }

  /** Notes that a merge has ended the shard, so that no node should have it. */
  end(shard: number): void {
    this.#ended.set(shard, this.of(shard));
    this.#placements.delete(shard);
  }

  hasEnded(shard: number): boolean {
    return this.#ended.has(shard);
  }

  /** True if the node should have a replica of the shard once all moves are done. */
  isOn(shard: number, node: number): boolean {
    return !this.hasEnded(shard) && this.of(shard)?.nodes.includes(node) !== false;
  }

  /** True if some shard should have a replica on the node once all moves are done. */
  isWanted(node: number): boolean {
    return [...this.#placements.values()].some(({ nodes }) => nodes.includes(node));
  }

  /** True if no replica is being added or removed. */
  get areSettled(): boolean {
    return [...this.#placements.values()].every(({ phase }) => phase === "placed");
  }

  /** The nodes that some placement names, for a current or a former replica. */
  get nodes(): readonly number[] {
    return [...this.#placements.values()].flatMap(({ nodes, leaving = [], drained = [] }) => [
      ...nodes,
      ...leaving,
      ...drained,
    ]);
  }

  get text(): string {
    return JSON.stringify([...this.#placements]);
  }

  /** Records and checks a placement that the cluster has committed. */
  stored(shard: number, value: Uint8Array): void {
    const placement = JSON.parse(new TextDecoder().decode(value)) as TrackedPlacement;
    const before = this.of(shard);
    const { phase, settled } = placement;
    const hasSettled = JSON.stringify(settled ?? null) !== (this.#settledAt.get(shard) ?? "null");
    this.#settledAt.set(shard, JSON.stringify(settled ?? null));
    if (phase === "everywhere") {
      // Only an operator can take a shard back to all nodes, and only while no node may have given up its replica.
      const isCancelled = placement.reason === cancelledMove && !hasSettled && !this.#wereListed.has(shard);
      check(before === undefined || isCancelled, "placement", () => `shard ${shard} is on all nodes again`);
      if (this.hasEnded(shard)) this.#ended.set(shard, undefined);
      return void this.#placements.delete(shard);
    }
    if (phase !== "copying" || placement.drained !== undefined) this.#wereListed.add(shard);
    if (this.hasEnded(shard)) return void this.#ended.set(shard, placement);
    this.#placements.set(shard, placement);
    // An eviction also changes the nodes, but is no move.
    const isMove = placement.nodes.join() !== before?.nodes.join() && placement.sinceMs !== before?.sinceMs;
    if (isMove && !otherReasons.test(placement.reason)) this.#effects.count("planner changed a placement");
    // A log in a datastore has no group that could settle.
    if (settled === undefined && placement.phase === "placed" && before?.phase === "releasing")
      this.#effects.count("shard moved");
    if (settled === undefined || !hasSettled) return;
    check(phase === "placed", "placement", () => `shard ${shard} has settled while it is ${phase}`);
    const [group, index] = settled;
    const configuration = this.#checkerOf(group)?.configuration;
    const others = [...(configuration?.voters ?? []), ...(configuration?.outgoing ?? [])].filter(
      (member) => !placement.nodes.includes(nodeOf(member)),
    );
    check(
      others.length === 0,
      "placement",
      () => `shard ${shard} is settled on ${placement.nodes.join()} at ${group}/${index}; ${others.join()} still vote`,
    );
    const empty = placement.nodes.filter((node) => !this.#hasData(shard, node, group));
    check(empty.length === 0, "placement", () => `shard ${shard} is settled, and nodes ${empty.join()} have no data`);
    const nodes = placement.nodes.toSorted((left, right) => left - right).join();
    if (nodes !== this.#settledNodes.get(shard)) this.#effects.count("shard moved");
    this.#settledNodes.set(shard, nodes);
  }
}
