/**
 * Detects that this node was removed from its cluster. Just after a node has joined, the others may not know of it yet,
 * so a removal counts only if it persists.
 */
import { nodeOf } from "@quipu/consensus";
import { QuipuError } from "@quipu/core";
import { Controller, type ControllerContext, type WriteGate } from "@quipu/shard";
import type { ClusterNode } from "../node/cluster-node.ts";
import type { NodeReport } from "../peers/node-report.ts";

/**
 * The number of consecutive checks that confirm a removal. At two per second, this is longer than all nodes need to
 * learn of a new one.
 */
const checksMin = 6;
/**
 * The interval of checks on a drained node, which expects its removal. The shards' logs drop it only a few round trips
 * after the cluster does.
 */
const drainedCheckMs = 10;

export class RemovalWatch {
  readonly #gate: WriteGate | undefined;
  readonly #context: ControllerContext;
  #checks = 0;
  #text: string | undefined;
  /** True if the node was drained and is no longer a member. That needs no confirmation. */
  #hasLeft = false;
  /** The frequent checks of a drained node. Undefined on other nodes. */
  #whileDrained: Controller | undefined;

  constructor(gate: WriteGate | undefined, context: ControllerContext) {
    this.#gate = gate;
    this.#context = context;
  }

  /** The reason why this node is no longer a member. Undefined if it still is one, as far as it knows. */
  get text(): string | undefined {
    return this.#checks < checksMin ? undefined : this.#text;
  }

  /** Checks for a removal, and closes the write gate if there was one. Call it twice per second. */
  check(name: string, node: ClusterNode | undefined, isServing: boolean, reports: Iterable<NodeReport>): void {
    this.#text = isServing ? undefined : removalText(name, node, [...reports]);
    this.#checks = this.#text === undefined ? 0 : this.#checks + 1;
    if (node !== undefined) this.#closeGate(name, node);
  }

  close(): void {
    void this.#whileDrained?.close();
    this.#whileDrained = undefined;
  }

  #closeGate(name: string, node: ClusterNode): void {
    const { view } = node;
    if (view === undefined || this.#gate === undefined) return;
    const isDrained = node.topology?.draining.includes(nodeOf(view.member)) === true;
    this.#hasLeft = (isDrained || this.#hasLeft) && !view.isMember;
    const text = this.#hasLeft ? `${name} was removed from the cluster` : this.text;
    if (text === undefined) this.#gate.open("removed");
    else this.#gate.close("removed", new QuipuError("NOT_READY", `${text}; use another node`));
    if (!isDrained || this.#hasLeft) return this.close();
    const reconcile = (): void => this.#closeGate(name, node);
    this.#whileDrained ??= new Controller(this.#context, {
      name: "removal watch",
      intervalMs: drainedCheckMs,
      reconcile,
    });
  }
}

/**
 * Explains why a node that does not serve is no longer a member of the cluster. Returns undefined if it still is one,
 * as far as it knows. `reports` are those of the other nodes.
 */
function removalText(name: string, node: ClusterNode | undefined, reports: readonly NodeReport[]): string | undefined {
  const view = node?.view;
  if (view === undefined) return undefined;
  if (!view.isMember) {
    const isOut = node?.isServing === true && node.logProblem === undefined;
    return isOut ? `${name} was removed from the cluster` : undefined;
  }
  const others = reports.filter(({ leader, members }) => leader !== null && members.length > 0);
  const isKnown = others.length === 0 || others.some(({ members }) => members.includes(view.member));
  return isKnown ? undefined : `${name} was replaced or removed`;
}
