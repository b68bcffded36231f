/** Whether this node was taken out of its cluster. Just after it has joined, the others may not know that yet, so only what lasts counts. */
import type { ClusterNode } from "@quipu/cluster";
import { membersOf, nodeOf } from "@quipu/consensus";
import { type Clock, QuipuError } from "@quipu/core";
import type { WriteGate } from "@quipu/shard";
import type { NodeReport } from "../api/node-report.ts";
import { removalText } from "./log-texts.ts";

/** With two a second, longer than a node takes until all others have heard of it. */
const looksMin = 6;
/** A node that is drained expects its removal. The logs let it go some round trips after the cluster has. */
const drainedLookMs = 10;

export class RemovalWatch {
  readonly #gate: WriteGate | undefined;
  readonly #clock: Pick<Clock, "setTimer">;
  #looks = 0;
  #text: string | undefined;
  /** It was drained, and is no member any more: that needs no second look. */
  #hasLeft = false;
  #cancel: (() => void) | undefined;

  constructor(gate: WriteGate | undefined, clock: Pick<Clock, "setTimer">) {
    this.#gate = gate;
    this.#clock = clock;
  }

  /** Why the node belongs to the cluster no more; undefined: it does, as far as it knows. */
  get text(): string | undefined {
    return this.#looks < looksMin ? undefined : this.#text;
  }

  /** Twice a second. */
  look(name: string, node: ClusterNode | undefined, isServing: boolean, reports: Iterable<NodeReport>): void {
    this.#text = isServing ? undefined : removalText(name, node, [...reports]);
    this.#looks = this.#text === undefined ? 0 : this.#looks + 1;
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
