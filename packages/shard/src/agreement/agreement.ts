/**
 * Checks that the replicas of a shard have equal states, and raises the feature level when all of them support a higher
 * one.
 */
import { type Configuration, type MemberId, membersOf, nodeOf } from "@quipu/consensus";
import { type CounterMachine, firstFeatureLevel } from "@quipu/state";
import type { WriterIdentity } from "../replica/replica-options.ts";
import type { ShardLink } from "../snapshot/settings.ts";
import { type ComparisonOptions, type Difference, type DivergenceReport, StateComparison } from "./comparison.ts";

export type { DivergenceReport } from "./comparison.ts";

export interface AgreementStatus {
  readonly featureLevel: number;
  /** The newest position at which a majority had the same state as this replica; 0 if there is none yet. */
  readonly comparedUpTo: number;
  /** The states of some replicas differ, and no majority decides which one is correct. */
  readonly undecided: Difference | undefined;
  /** Number of times that this replica differed from a majority. */
  readonly divergences: number;
  /** Number of reports of any kind. */
  readonly reports: number;
}

export interface AgreementOptions extends Pick<ComparisonOptions, "shard" | "clock" | "configuration" | "onReport"> {
  readonly link: Pick<ShardLink, "member" | "near" | "send" | "handle">;
  /**
   * Called when a majority has another state. `mayFetch` is false if the state was already fetched from another
   * replica, and differs again.
   */
  readonly onDiverged: (source: MemberId, mayFetch: boolean) => void;
  /** Returns the highest feature level of a member, if that is known without a message from it. */
  readonly featureLevelOf?: ((member: MemberId) => number | undefined) | undefined;
  readonly raise: (level: number) => void;
  /** Called when another replica reports that it has applied the log up to `position`. */
  readonly onProgress: (member: MemberId, position: number) => void;
}

/**
 * After a fetched state was equal at this many positions (about a minute under load), an earlier divergence is
 * forgotten.
 */
const agreementsToForgive = 60;
/**
 * Nodes take turns to raise the level, in a cycle of this length, so that usually only the first one writes a record.
 * The first one does so as soon as possible, because a new cluster refuses transactions over several shards until then.
 */
const turns = 5;

export class Agreement {
  readonly #options: AgreementOptions;
  readonly #comparison: StateComparison;
  readonly #levels = new FeatureLevels();
  #machine: CounterMachine | undefined;
  #divergences = 0;
  #reports = 0;
  /** True if the current state replaced one that differed. */
  #isSecondTry = false;
  /** Number of rounds since a higher level became possible. */
  #raisableRounds = 0;

  constructor(options: AgreementOptions) {
    this.#options = options;
    const { shard, link, clock, configuration, onReport } = options;
    this.#comparison = new StateComparison({
      shard,
      link,
      clock,
      configuration,
      onDiverged: ({ holders }) => this.diverged(holders[0] as MemberId),
      onReport: (report: DivergenceReport) => {
        this.#reports += 1;
        onReport(report);
      },
      onFeatureLevel: (member, level) => {
        this.#levels.supports(member, level);
        this.#raiseInTurn();
      },
      onRound: () => this.#round(),
    });
    link.handle("stateHash", (from, message) => {
      this.#comparison.onMessage(from, message);
      const newest = message.hashes.at(-1);
      if (message.shard === shard && newest !== undefined) options.onProgress(from, newest.position);
    });
  }

  begin(machine: CounterMachine, identity: WriterIdentity): void {
    this.#machine = machine;
    this.#levels.supports(this.#options.link.member, machine.featureLevelMax);
    this.#comparison.begin(machine, identity.incarnation);
  }

  /** Called when the replica starts serving, so that it can write records. */
  served(): void {
    this.#raiseInTurn();
  }

  end(): void {
    this.#comparison.end();
  }

  applied(position: Parameters<StateComparison["applied"]>[0]): void {
    this.#comparison.applied(position);
  }

  /** The newest position at which a majority had the state of this node; 0 if there is none yet. */
  get agreedUpTo(): number {
    return this.#comparison.agreedUpTo;
  }

  get status(): Omit<AgreementStatus, "featureLevel"> {
    const { agreedUpTo, undecided } = this.#comparison;
    return { comparedUpTo: agreedUpTo, undecided, divergences: this.#divergences, reports: this.#reports };
  }

  /** Handles a state that differs from that of a majority. `source` is the first replica to ask for another one. */
  diverged(source: MemberId): void {
    this.#divergences += 1;
    const mayFetch = !this.#isSecondTry || this.#comparison.agreements >= agreementsToForgive;
    this.#isSecondTry = true;
    this.#comparison.end();
    this.#options.onDiverged(source, mayFetch);
  }

  #round(): void {
    if (this.#raisableLevel === undefined) this.#raisableRounds = 0;
    else this.#raisableRounds += 1;
    this.#raiseInTurn();
  }

  #raiseInTurn(): void {
    const level = this.#raisableLevel;
    if (level === undefined) return;
    const turn = (nodeOf(this.#options.link.member) - 1) % turns;
    if (this.#raisableRounds >= turn) this.#options.raise(level);
  }

  /** The highest level that all members understand, if it is not in force yet. */
  get #raisableLevel(): number | undefined {
    const configuration = this.#options.configuration();
    const machine = this.#machine;
    if (configuration === undefined || machine === undefined) return undefined;
    const level = Math.min(this.#levels.common(configuration, this.#options.featureLevelOf), machine.featureLevelMax);
    return level > machine.featureLevel ? level : undefined;
  }
}

/** Twice the maximum size of a configuration, because members change. */
const membersRemembered = 64;

/**
 * The feature levels that the members of a cluster support, as far as this node knows
 * (docs/design/state-machine.md#feature-levels).
 */
class FeatureLevels {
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
  common(configuration: Configuration, known: AgreementOptions["featureLevelOf"]): number {
    const members = membersOf(configuration);
    if (members.length === 0) return firstFeatureLevel;
    return Math.min(...members.map((member) => known?.(member) ?? this.#supported.get(member) ?? firstFeatureLevel));
  }
}
