/**
 * Which nodes the leader of the metadata group lets in. The cluster keeps a list of its nodes in its replicated state. A node that has just been elected may
 * have an old copy of it, with a node that an earlier leader has removed. So a leader reads the list in each term before it lets a node in.
 * A node that asks before that asks again.
 */
import type { ConsensusGroup } from "@quipu/log";

export interface AdmittedNodesOptions {
  /** The metadata group; undefined: not open yet. */
  readonly group: () => Pick<ConsensusGroup, "leadership"> | undefined;
  /** As this node knows it. */
  readonly isListed: (node: number) => boolean;
  /** Resolves when this node knows the list as it was when this was called, or later. */
  readonly readList: () => Promise<unknown>;
}

export class AdmittedNodes {
  readonly #options: AdmittedNodesOptions;
  /** In which the list was read, or is being read. */
  #term = -1;
  #isRead = false;

  constructor(options: AdmittedNodesOptions) {
    this.#options = options;
  }

  /** May be called again and again: reads the list if this node has just begun to lead. */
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

  /** On the leader. False also means: not yet. */
  admits(node: number): boolean {
    this.follow();
    return this.#isRead && this.#options.isListed(node);
  }
}
