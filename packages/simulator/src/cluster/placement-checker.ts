/**
 * Which nodes the replicas of each shard are on, as the cluster has committed it, every version of it; and what must hold then: a
 * placement that says that no other node is in the group tells the truth, for nodes delete their replicas because of it.
 */
import { nodeOf } from "@quipu/consensus";
import type { Effects } from "../effects.ts";
import { check } from "../failure.ts";
import type { ConsensusChecker } from "./checker.ts";

export interface BookedPlacement {
  readonly nodes: readonly number[];
  readonly leaving?: readonly number[];
  readonly drained?: readonly number[];
  readonly isCopied?: boolean;
  readonly settled?: readonly [group: number, index: number];
}

export class PlacementChecker {
  readonly #effects: Effects;
  readonly #checkerOf: (group: number) => ConsensusChecker | undefined;
  /** Whether the node has the state from before that group's segment of the log in its store. */
  readonly #hasData: (shard: number, node: number, group: number) => boolean;
  readonly #placements = new Map<number, BookedPlacement>();
  /** By shard: where it was settled last. */
  readonly #settledNodes = new Map<number, string>();

  constructor(
    effects: Effects,
    checkerOf: (group: number) => ConsensusChecker | undefined,
    hasData: (shard: number, node: number, group: number) => boolean,
  ) {
    this.#effects = effects;
    this.#checkerOf = checkerOf;
    this.#hasData = hasData;
  }

  /** Undefined: every node has a replica. */
  of(shard: number): BookedPlacement | undefined {
    return this.#placements.get(shard);
  }

  /** Whether the node is to have a replica of the shard in the end. */
  isOn(shard: number, node: number): boolean {
    return this.of(shard)?.nodes.includes(node) !== false;
  }

  /** Some shard is to have a replica on the node in the end. */
  isWanted(node: number): boolean {
    return [...this.#placements.values()].some(({ nodes }) => nodes.includes(node));
  }

  /** No replica comes or goes. */
  get areSettled(): boolean {
    return [...this.#placements.values()].every(
      ({ leaving = [], drained = [], isCopied }) => isCopied === true && leaving.length + drained.length === 0,
    );
  }

  /** Nodes that some shard names, as a place for a replica or one that was. */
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

  /** The cluster has committed this. */
  stored(shard: number, value: Uint8Array): void {
    const placement = JSON.parse(new TextDecoder().decode(value)) as BookedPlacement;
    const before = this.of(shard);
    this.#placements.set(shard, placement);
    const { settled } = placement;
    if (settled === undefined || JSON.stringify(settled) === JSON.stringify(before?.settled)) return;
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
