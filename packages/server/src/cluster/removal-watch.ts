/**
 * Detects that this node was removed from its cluster. Just after a node has joined, the others may not know of it yet,
 * so a removal counts only if it persists.
 */
import type { ClusterNode } from "@quipu/cluster";
import { membersOf, nodeOf } from "@quipu/consensus";
import { type Clock, QuipuError } from "@quipu/core";
import type { WriteGate } from "@quipu/shard";
import type { NodeReport } from "../api/node-report.ts";
import { removalText } from "./log-texts.ts";

/**
 * The number of consecutive checks that confirm a removal. At two per second, this is longer than all nodes need to
 * learn of a new one.
 */
const looksMin = 6;
/**
 * The interval of checks on a drained node, which expects its removal. The shards' logs drop it only a few round trips
 * after the cluster does.
 */
const drainedLookMs = 10;

export class RemovalWatch {
  readonly #gate: WriteGate | undefined;
  readonly #clock: Pick<Clock, "setTimer">;
  #checks = 0;
  #text: string | undefined;
  /** True if the node was drained and is no longer a member. That needs no confirmation. */
  #hasLeft = false;
  #cancel: (() => void) | undefined;

  constructor(gate: WriteGate | undefined, clock: Pick<Clock, "setTimer">) {
    this.#gate = gate;
    this.#clock = clock;
  }

  /** The reason why this node is no longer a member. Undefined if it still is one, as far as it knows. */
  get text(): string | undefined {
    return this.#checks < looksMin ? undefined : this.#text;
  }

  /** Checks for a removal, and closes the write gate if there was one. Call it twice per second. */
  look(name: string, node: ClusterNode | undefined, isServing: boolean, reports: Iterable<NodeReport>): void {
    this.#text = isServing ? undefined : removalText(name, node, [...reports]);
    this.#checks = this.#text === undefined ? 0 : this.#checks + 1;
    this.close();
    if (node !== undefined) this.#closeGate(name, node);
  }

  close(): void {
    this.#cancel?.();
  }

  #closeGate(name: string, node: ClusterNode): void {
    const { view } = node;
    if (view === undefined || this.#gate === undefined) return;
    const isDrained = node.placements?.draining.includes(nodeOf(view.member)) === true;
    this.#hasLeft = (isDrained || this.#hasLeft) && !membersOf(view.configuration).includes(view.member);
    const text = this.#hasLeft ? `${name} was taken out of the cluster` : this.text;
    this.#gate.removed = text === undefined ? undefined : new QuipuError("NOT_READY", `${text}; ask another node`);
    if (isDrained && !this.#hasLeft)
      this.#cancel = this.#clock.setTimer(drainedLookMs, () => this.#closeGate(name, node));
  }
}
