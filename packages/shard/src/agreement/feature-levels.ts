/**
 * Raises the feature level of a shard when all its members support a higher one
 * (docs/design/state-machine.md#feature-levels).
 */
import { type Configuration, type MemberId, membersOf, nodeOf } from "@quipu/consensus";
import { type CounterMachine, firstFeatureLevel } from "@quipu/state";

export interface FeatureLevelOptions {
  readonly link: { readonly member: MemberId };
  readonly configuration: () => Configuration | undefined;
  /** Returns the highest feature level of a member, if that is known without a message from it. */
  readonly featureLevelOf?: ((member: MemberId) => number | undefined) | undefined;
  readonly raise: (level: number) => void;
}

/**
 * Nodes take turns to raise the level, in a cycle of this length, so that usually only the first one writes a record.
 * The first one does so as soon as possible, because a new cluster refuses transactions over several shards until then.
 */
const turns = 5;
/** Twice the maximum size of a configuration, because members change. */
const membersRemembered = 64;

export class FeatureLevels {
  readonly #options: FeatureLevelOptions;
  readonly #supported: Map<MemberId, number> = new Map();
  #machine: CounterMachine | undefined;
  /** Number of rounds since a higher level became possible. */
  #raisableRounds = 0;

  constructor(options: FeatureLevelOptions) {
    this.#options = options;
  }

  begin(machine: CounterMachine): void {
    this.#machine = machine;
    this.supports(this.#options.link.member, machine.featureLevelMax);
  }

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

  round(): void {
    if (this.#raisableLevel === undefined) this.#raisableRounds = 0;
    else this.#raisableRounds += 1;
    this.raiseInTurn();
  }

  raiseInTurn(): void {
    const level = this.#raisableLevel;
    if (level === undefined) return;
    const turn = (nodeOf(this.#options.link.member) - 1) % turns;
    if (this.#raisableRounds >= turn) this.#options.raise(level);
  }

  /** The highest level that all members, including learners, have reported, if it is not in force yet. */
  get #raisableLevel(): number | undefined {
    const configuration = this.#options.configuration();
    const machine = this.#machine;
    if (configuration === undefined || machine === undefined) return undefined;
    const levels = membersOf(configuration).map(
      (member) => this.#options.featureLevelOf?.(member) ?? this.#supported.get(member) ?? firstFeatureLevel,
    );
    const level = Math.min(...levels, machine.featureLevelMax);
    return levels.length > 0 && level > machine.featureLevel ? level : undefined;
  }
}
