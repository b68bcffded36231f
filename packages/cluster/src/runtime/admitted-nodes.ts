/**
 * Decides which nodes the leader of the metadata group admits as members.
 *
 * The cluster keeps a list of its nodes in its replicated state. A newly elected leader may have a stale copy, with a
 * node that an earlier leader has removed. So in each term, the leader reads the list before it admits any node. A node
 * that asks earlier has to ask again.
 */
import type { ConsensusGroup } from "@quipu/log";

export interface AdmittedNodesOptions {
  /** Returns the metadata group, or undefined if it is not open yet. */
  readonly group: () => Pick<ConsensusGroup, "leadership"> | undefined;
  /** True if the node is in this node's copy of the list. */
  readonly isListed: (node: number) => boolean;
  /** Resolves when this node's copy of the list is at least as new as the list was at the call. */
  readonly readList: () => Promise<unknown>;
}

export class AdmittedNodes {
  readonly #options: AdmittedNodesOptions;
  /** The term in which the list was read or is being read. -1 if there is none. */
  #term = -1;
  #isRead = false;

  constructor(options: AdmittedNodesOptions) {
    this.#options = options;
  }

  /** Reads the list if this node has just become the leader. It may be called repeatedly. */
  follow(): void {
    const leadership = this.#options.group()?.leadership;
    if (leadership?.role !== "leader" || leadership.term === this.#term) return;
    const { term } = leadership;
    this.#term = term;
    this.#isRead = false;
    this.#options.readList().then(
      () => (this.#isRead ||= this.#term === term),
      // The next call tries again.
      () => (this.#term = this.#term === term ? -1 : this.#term),
    );
  }

  /** True if the leader may admit the node. Also false while the list has not been read in this term. */
  admits(node: number): boolean {
    this.follow();
    return this.#isRead && this.#options.isListed(node);
  }
}
