/**
 * The feature levels that the members of a cluster support, as far as this node knows
 * (docs/design/state-machine.md#feature-levels).
 */
import { type Configuration, type MemberId, membersOf } from "@quipu/consensus";
import { firstFeatureLevel } from "@quipu/state";

/** Twice the maximum size of a configuration, because members change. */
const membersRemembered = 64;

export class FeatureLevels {
  readonly #supported: Map<MemberId, number> = new Map();

  /**
   * Records that `member` understands records up to `level`. The last value counts, because a node may return to an
   * older version.
   */
  supports(member: MemberId, level: number): void {
    this.#supported.delete(member);
    this.#supported.set(member, level);
    const [oldest] = this.#supported.keys();
    if (this.#supported.size > membersRemembered && oldest !== undefined) this.#supported.delete(oldest);
  }

  /** The highest level that all members, including learners, have reported. */
  common(configuration: Configuration): number {
    const members = membersOf(configuration);
    if (members.length === 0) return firstFeatureLevel;
    return Math.min(...members.map((member) => this.#supported.get(member) ?? firstFeatureLevel));
  }
}
