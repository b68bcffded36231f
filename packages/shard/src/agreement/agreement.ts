/**
 * Compares the states of the replicas of a shard. Once a second (less often if nothing changes), each replica sends the
 * others its state hashes at agreed positions. Reports when a majority has another state than this replica.
 *
 * The machines choose the positions (state/machine/replay-check.ts). An idle replica also hashes at the end of the log.
 */
import type { Configuration, MemberId } from "@quipu/consensus";
import type { Clock, Lsn } from "@quipu/core";
import type { StateHash, StateHashes } from "@quipu/protocol";
import type { CounterMachine, LoggedHash } from "@quipu/state";
import type { ShardLink } from "../snapshot/settings.ts";
import { type Difference, RecentHashes, type Verdict } from "./comparison.ts";

export interface AgreementStatus {
  /** The newest position at which a majority had the same state as this replica; 0 if there is none yet. */
  readonly comparedUpTo: number;
  /** The states of some replicas differ, and no majority decides which one is correct. */
  readonly undecided: Difference | undefined;
  /** Number of times that this replica differed from a majority. */
  readonly divergences: number;
  /** Number of reports of any kind. */
  readonly reports: number;
}

/** A difference, for logs and metrics. */
export interface DivergenceReport extends Difference {
  /**
   * The replica that differs. `ours`: a majority has another state. `another's`: a majority has our state. `undecided`:
   * there is no majority for either.
   */
  readonly whose: "ours" | "another's" | "undecided";
  readonly members: readonly MemberId[];
}

export interface AgreementOptions {
  readonly configuration: () => Configuration | undefined;
  readonly shard: number;
  readonly link: Pick<ShardLink, "member" | "near" | "send" | "handle">;
  readonly clock: Pick<Clock, "setTimer">;
  /**
   * Called when a majority has another state. The caller must react at once. `mayFetch` is false if the state was
   * already fetched from another replica, and differs again.
   */
  readonly onDiverged: (source: MemberId, mayFetch: boolean) => void;
  /** Called once for each case in which another replica differs, or no majority decides which state is correct. */
  readonly onReport: (report: DivergenceReport) => void;
  /** Called when another replica reports that it has applied the log up to `position`. */
  readonly onProgress: (member: MemberId, position: number) => void;
}

const roundMs = 1_000;
/** After this many rounds without a change, all reachable replicas have the hashes, and the shard counts as idle. */
const eagerRounds = 10;
/** The same, if a majority has already confirmed the newest state. */
const confirmedRounds = 2;
/** The interval at which an idle shard repeats its hashes. It is long because hundreds of shards may be idle. */
const idleRoundMs = 30_000;
/** Each hash is sent in this many messages, because messages can get lost. */
const hashesPerMessage = 8;
/** An undecided difference is reported after this many rounds, when the third replica had time to send its hash. */
const timeoutRounds = 5;
/**
 * After a fetched state was equal at this many positions (about a minute under load), an earlier divergence is
 * forgotten.
 */
const agreementsToForgive = 60;

interface ComparedReplica {
  readonly machine: CounterMachine;
  readonly incarnation: number;
  /** Position of the state at the last round. */
  roundPosition: Lsn;
  /** Number of rounds since the last change. */
  idleRounds: number;
}

export class Agreement {
  readonly #options: AgreementOptions;
  readonly #recentHashes = new RecentHashes();
  #replica: ComparedReplica | undefined;
  #cancelTimer: (() => void) | undefined;
  #verdict: Verdict = { type: "unknown" };
  #undecidedRounds = 0;
  /** True while the timer for the next round uses the interval of an idle shard. */
  #isResting = false;
  /** Members that were already reported as different. */
  readonly #reported: Set<MemberId> = new Set();
  #agreedUpTo = 0;
  /** Number of positions at which a majority had the state of the current replica. */
  #agreements = 0;
  #divergences = 0;
  #reports = 0;
  /** True if the current state replaced one that differed. */
  #isSecondTry = false;

  constructor(options: AgreementOptions) {
    this.#options = options;
    options.link.handle("stateHash", (from, message) => this.#onMessage(from, message));
  }

  /**
   * Called when a replica with this state starts to apply the log. Ignores all hashes of earlier replicas of this node.
   */
  begin(machine: CounterMachine, incarnation: number): void {
    this.end();
    this.#recentHashes.begin();
    this.#verdict = { type: "unknown" };
    this.#undecidedRounds = 0;
    this.#agreements = 0;
    this.#replica = { machine, incarnation, roundPosition: machine.appliedLsn, idleRounds: 0 };
    this.#roundLater(roundMs);
    this.#send(this.#replica);
  }

  end(): void {
    this.#replica = undefined;
    this.#cancelTimer?.();
  }

  /** The newest position at which a majority had the same state as this replica; 0 if there is none yet. */
  get agreedUpTo(): number {
    return this.#agreedUpTo;
  }

  get status(): AgreementStatus {
    const verdict = this.#verdict;
    const undecided = this.#undecidedRounds >= timeoutRounds && verdict.type === "undecided" ? verdict : undefined;
    return { comparedUpTo: this.#agreedUpTo, undecided, divergences: this.#divergences, reports: this.#reports };
  }

  /** Handles a state that differs from that of a majority. `source` is the first replica to ask for another one. */
  diverged(source: MemberId): void {
    this.#divergences += 1;
    const mayFetch = !this.#isSecondTry || this.#agreements >= agreementsToForgive;
    this.#isSecondTry = true;
    this.end();
    this.#options.onDiverged(source, mayFetch);
  }

  /** Called after the machine has applied the record at this position. */
  applied(position: Lsn): void {
    const replica = this.#replica;
    if (replica === undefined) return;
    if (this.#isResting) this.#hasten(replica);
    const { newest } = replica.machine.check;
    if (newest?.position === position) this.#add(newest);
  }

  #onMessage(from: MemberId, { shard, incarnation, hashes }: StateHashes): void {
    if (shard !== this.#options.shard) return;
    const isFirst = this.#recentHashes.addOther(from, incarnation, hashes);
    this.#judge();
    if (isFirst && this.#replica !== undefined) {
      // A newly started replica compares its state at once, even if the shard is idle.
      this.#hasten(this.#replica);
      this.#send(this.#replica, [from]);
    }
    const newest = hashes.at(-1);
    if (newest !== undefined) this.#options.onProgress(from, newest.position);
  }

  #add(own: LoggedHash | undefined): void {
    if (own === undefined) return;
    this.#recentHashes.addOwn(own.position, own.hash);
    this.#judge();
  }

  #roundLater(afterMs: number): void {
    this.#isResting = afterMs > roundMs;
    this.#cancelTimer = this.#options.clock.setTimer(afterMs, () => this.#round(), "periodic");
  }

  #hasten(replica: ComparedReplica): void {
    replica.idleRounds = 0;
    if (!this.#isResting) return;
    this.#cancelTimer?.();
    this.#roundLater(roundMs);
  }

  #round(): void {
    const replica = this.#replica;
    if (replica === undefined) return;
    const { appliedLsn } = replica.machine;
    replica.idleRounds = appliedLsn === replica.roundPosition ? replica.idleRounds + 1 : 0;
    const rounds = this.#agreedUpTo >= appliedLsn ? confirmedRounds : eagerRounds;
    const isSettled = replica.idleRounds >= rounds && this.#verdict.type === "agreed";
    this.#roundLater(isSettled ? idleRoundMs : roundMs);
    // The shard is idle, so all replicas that have applied everything are at this position too.
    if (appliedLsn === replica.roundPosition && this.#recentHashes.newestOwn < appliedLsn)
      this.#add(replica.machine.check.take(appliedLsn));
    replica.roundPosition = appliedLsn;
    if (this.#verdict.type !== "undecided") this.#undecidedRounds = 0;
    else if (++this.#undecidedRounds === timeoutRounds) this.#report("undecided", this.#verdict, []);
    // A report of this round may have ended the replica.
    if (this.#replica !== replica) return;
    this.#send(replica);
  }

  #send(
    { incarnation }: ComparedReplica,
    receivers: readonly MemberId[] = this.#options.link.near(),
    hashes: readonly StateHash[] = this.#recentHashes.newest(hashesPerMessage),
  ): void {
    const { shard, link } = this.#options;
    const message = { type: "stateHash", shard, incarnation, hashes } as const;
    for (const peer of receivers) link.send(peer, message);
  }

  #judge(): void {
    const configuration = this.#options.configuration();
    if (configuration === undefined || this.#replica === undefined) return;
    const verdict = this.#recentHashes.judge(configuration, this.#options.link.member);
    this.#verdict = verdict;
    if (verdict.type === "diverged") {
      // Send this hash to the others, so that they can report the difference too. This replica sends nothing after it
      // ends.
      this.#send(this.#replica, this.#options.link.near(), [{ position: verdict.position, hash: verdict.own }]);
      this.#report("ours", verdict, verdict.holders);
      this.diverged(verdict.holders[0] as MemberId);
    } else if (verdict.type === "agreed") this.#agreed(verdict);
  }

  #agreed({ position, differing }: Extract<Verdict, { readonly type: "agreed" }>): void {
    if (position > this.#agreedUpTo) this.#agreements += 1;
    this.#agreedUpTo = Math.max(this.#agreedUpTo, position);
    const news = differing.filter((member) => !this.#reported.has(member));
    for (const member of this.#reported) if (!differing.includes(member)) this.#reported.delete(member);
    for (const member of news) this.#reported.add(member);
    if (news.length > 0) this.#report("another's", { position, own: "", others: [] }, news);
  }

  #report(whose: DivergenceReport["whose"], difference: Difference, members: readonly MemberId[]): void {
    const { position, own, others } = difference;
    this.#reports += 1;
    this.#options.onReport({ whose, position, own, others, members });
  }
}
