/**
 * Whether a node is the only one of its cluster, at present. A node that is alone writes its logs as fast as a server that no other node can
 * join. The configurations in its groups say it: it hears of each one when that is written, before the new member can do anything.
 */
import { type Configuration, type MemberId, membersOf } from "@quipu/consensus";

export class SingleNodeTracker {
  readonly #own: MemberId;
  #isAlone = true;
  /** Called once, before another node can write to a log. */
  onFirst: () => void = () => undefined;

  constructor(own: MemberId) {
    this.#own = own;
  }

  /** Stays false until the next start, also if all other nodes are removed. */
  get isAlone(): boolean {
    return this.#isAlone;
  }

  /** Must be told of every configuration in the log of every group. A node that has not joined its group yet knows an empty one. */
  onConfiguration(configuration: Configuration): void {
    const members = membersOf(configuration);
    if (!this.#isAlone || (members.length === 1 && members[0] === this.#own)) return;
    this.#isAlone = false;
    this.onFirst();
  }
}
