/**
 * Tracks whether a node is currently the only one in its cluster. While it is, it writes its logs as fast as a server
 * that no node can join. The tracker sees each configuration of the node's groups when it is written, before a new
 * member can act.
 */
import { type Configuration, type MemberId, membersOf } from "@quipu/consensus";

export class SingleNodeTracker {
  readonly #own: MemberId;
  #isAlone = true;
  /** Called once, when the first other node appears and before it can write to a log. */
  onFirst: () => void = () => undefined;

  constructor(own: MemberId) {
    this.#own = own;
  }

  /**
   * True while the node is alone. Once false, it stays false until the next start, even if all other nodes are removed.
   */
  get isAlone(): boolean {
    return this.#isAlone;
  }

  /**
   * Must be called with every configuration in the log of every group. A node that has not joined its group yet has an
   * empty one.
   */
  onConfiguration(configuration: Configuration): void {
    const members = membersOf(configuration);
    if (!this.#isAlone || (members.length === 1 && members[0] === this.#own)) return;
    this.#isAlone = false;
    this.onFirst();
  }
}
