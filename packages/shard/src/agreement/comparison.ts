/**
 * Compares the states of the replicas of a shard. Once a second (less often if nothing changes), each replica sends the
 * others its state hashes at agreed positions and the feature level that it understands. Reports when a majority has
 * another state than this replica.
 *
 * The machines choose the positions (state/machine/replay-check.ts). An idle replica also hashes at the end of the log.
 */
import { type Configuration, isQuorum, type MemberId } from "@quipu/consensus";
import type { Clock, Lsn } from "@quipu/core";
import type { PeerMessage, StateHash, StateHashes } from "@quipu/protocol";
import type { CounterMachine, LoggedHash } from "@quipu/state";

/** A difference, for logs and metrics. */
export interface DivergenceReport extends Difference {
  /**
   * The replica that differs. `ours`: a majority has another state. `another's`: a majority has our state. `undecided`:
   * there is no majority for either.
   */
  readonly whose: "ours" | "another's" | "undecided";
  readonly members: readonly MemberId[];
}

export interface ComparisonOptions {
  readonly shard: number;
  readonly link: {
    readonly member: MemberId;
    near(): readonly MemberId[];
    send(to: MemberId, message: PeerMessage): void;
  };
  readonly clock: Pick<Clock, "setTimer">;
  readonly configuration: () => Configuration | undefined;
  /** Called when a majority has another state than this replica. The caller must react at once. */
  readonly onDiverged: (verdict: Extract<Verdict, { readonly type: "diverged" }>) => void;
  /** Called once for each case in which another replica differs, or no majority decides which state is correct. */
  readonly onReport: (report: DivergenceReport) => void;
  /** Called with the feature level of the sender of each message. */
  readonly onFeatureLevel: (member: MemberId, levelMax: number) => void;
  /** Called once a second while a replica runs. */
  readonly onRound: () => void;
}

const roundMs = 1_000;
/** After this many rounds without a change, all reachable replicas have the hashes, and the shard counts as idle. */
const eagerRounds = 10;
/** The interval at which an idle shard repeats its hashes. It is long because hundreds of shards may be idle. */
const idleRoundMs = 30_000;
/** Each hash is sent in this many messages, because messages can get lost. */
const hashesPerMessage = 8;
/** An undecided difference is reported after this many rounds, when the third replica had time to send its hash. */
const timeoutRounds = 5;

interface ComparedReplica {
  readonly machine: CounterMachine;
  readonly incarnation: number;
  /** Position of the state at the last round. */
  roundPosition: Lsn;
  /** Number of rounds since the last change. */
  idleRounds: number;
}

export class StateComparison {
  readonly #options: ComparisonOptions;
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
  #agreements = 0;

  constructor(options: ComparisonOptions) {
    this.#options = options;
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

  /** Number of positions at which a majority had the state of the current replica. */
  get agreements(): number {
    return this.#agreements;
  }

  /** A difference for which no majority decides which state is correct. */
  get undecided(): Difference | undefined {
    return this.#undecidedRounds >= timeoutRounds && this.#verdict.type === "undecided" ? this.#verdict : undefined;
  }

  /** Called after the machine has applied the record at this position. */
  applied(position: Lsn): void {
    const replica = this.#replica;
    if (replica === undefined) return;
    if (this.#isResting) this.#hasten(replica);
    const { newest } = replica.machine.check;
    if (newest?.position === position) this.#add(newest);
  }

  onMessage(from: MemberId, message: StateHashes): void {
    if (message.shard !== this.#options.shard) return;
    this.#options.onFeatureLevel(from, message.featureLevelMax);
    const isFirst = this.#recentHashes.addOther(from, message.incarnation, message.hashes);
    this.#judge();
    if (!isFirst || this.#replica === undefined) return;
    // Answer a newly started replica at once: it may be waiting to learn the feature levels of all members.
    this.#hasten(this.#replica);
    this.#send(this.#replica);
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
    const isSettled = replica.idleRounds >= eagerRounds && this.#verdict.type === "agreed";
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
    this.#options.onRound();
  }

  #send(
    { machine, incarnation }: ComparedReplica,
    hashes: readonly StateHash[] = this.#recentHashes.newest(hashesPerMessage),
  ): void {
    const { shard, link } = this.#options;
    const { featureLevelMax } = machine;
    const message = { type: "stateHash", shard, incarnation, featureLevelMax, hashes } as const;
    for (const peer of link.near()) link.send(peer, message);
  }

  #judge(): void {
    const configuration = this.#options.configuration();
    if (configuration === undefined || this.#replica === undefined) return;
    const verdict = this.#recentHashes.judge(configuration, this.#options.link.member);
    this.#verdict = verdict;
    if (verdict.type === "diverged") {
      // Send this hash to the others, so that they can report the difference too. This replica sends nothing after it
      // ends.
      this.#send(this.#replica, [{ position: verdict.position, hash: verdict.own }]);
      this.#report("ours", verdict, verdict.holders);
      this.#options.onDiverged(verdict);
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
    this.#options.onReport({ whose, position, own, others, members });
  }
}

/** A position at which other replicas have another state than this one. */
export interface Difference {
  readonly position: number;
  readonly own: string;
  /** Hashes of all other replicas at this position. */
  readonly others: readonly { readonly member: MemberId; readonly hash: string }[];
}

type Verdict =
  /** There is nothing to compare yet. */
  | { readonly type: "unknown" }
  /**
   * A majority has our state at the newest position that can be judged. `differing`: members whose last hash differs
   * from ours.
   */
  | { readonly type: "agreed"; readonly position: number; readonly differing: readonly MemberId[] }
  /** A majority, `holders`, has another state. */
  | ({ readonly type: "diverged"; readonly holders: readonly MemberId[] } & Difference)
  /** Some states differ, and no majority decides which one is correct. */
  | ({ readonly type: "undecided" } & Difference);

/** Positions stored for each replica: about a minute, in which a slow replica reaches the positions of the others. */
const hashesMax = 64;
/** Number of replicas stored: twice the maximum size of a configuration, because members change. */
const membersRemembered = 64;

interface MemberHashes {
  readonly incarnation: number;
  readonly hashes: Map<number, string>;
}

/** Stores the state hashes of all replicas by position, and judges whether they agree. Pure. */
export class RecentHashes {
  /** By position, in ascending order. */
  readonly #own: Map<number, string> = new Map();
  readonly #others: Map<MemberId, MemberHashes> = new Map();

  /** Called when this node continues with another state. */
  begin(): void {
    this.#own.clear();
  }

  addOwn(position: number, hash: string): void {
    remember(this.#own, position, hash);
  }

  /**
   * Adds hashes of another member. Ignores late messages of an earlier incarnation. Returns true for the first message
   * of an incarnation.
   */
  addOther(member: MemberId, incarnation: number, hashes: readonly StateHash[]): boolean {
    let known = this.#others.get(member);
    if (known !== undefined && incarnation < known.incarnation) return false;
    const isFirst = known === undefined || incarnation > known.incarnation;
    if (known === undefined || isFirst) known = { incarnation, hashes: new Map() };
    // Keep the members in the order of their last message.
    this.#others.delete(member);
    this.#others.set(member, known);
    for (const { position, hash } of hashes) remember(known.hashes, position, hash);
    const [oldest] = this.#others.keys();
    if (this.#others.size > membersRemembered && oldest !== undefined) this.#others.delete(oldest);
    return isFirst;
  }

  get newestOwn(): number {
    return [...this.#own.keys()].at(-1) ?? 0;
  }

  /** Our newest hashes, in ascending order of position. */
  newest(count: number): readonly StateHash[] {
    return [...this.#own].slice(-count).map(([position, hash]) => ({ position, hash }));
  }

  /**
   * Judges positions from the newest one back to the first at which a majority agrees. That one settles all older
   * positions.
   */
  judge(configuration: Configuration, self: MemberId): Verdict {
    let undecided: Verdict | undefined;
    for (const [position, own] of [...this.#own].reverse()) {
      const difference = { position, own, others: this.#othersAt(position, self) };
      const holdersOf = (hash: string): readonly MemberId[] => [
        ...(hash === own ? [self] : []),
        ...difference.others.filter((other) => other.hash === hash).map(({ member }) => member),
      ];
      const different = difference.others.filter(({ hash }) => hash !== own);
      for (const hash of new Set([own, ...different.map((other) => other.hash)])) {
        const holders = holdersOf(hash);
        if (!isQuorum(configuration, (member) => holders.includes(member))) continue;
        if (hash !== own) return { type: "diverged", holders, ...difference };
        return undecided ?? { type: "agreed", position, differing: this.#differing(configuration, self) };
      }
      if (different.length > 0) undecided ??= { type: "undecided", ...difference };
    }
    return undecided ?? { type: "unknown" };
  }

  /**
   * Members whose newest hash differs from ours at a position where a majority has ours. This position may be older
   * than the newest agreement: a slow replica that differs ends there and sends no later hashes.
   */
  #differing(configuration: Configuration, self: MemberId): readonly MemberId[] {
    const differing: MemberId[] = [];
    for (const [member, { hashes }] of this.#others) {
      const position = Math.max(...[...hashes.keys()].filter((key) => this.#own.has(key)));
      const own = this.#own.get(position);
      if (member === self || own === undefined || hashes.get(position) === own) continue;
      const hasOurs = (voter: MemberId): boolean =>
        voter === self || this.#others.get(voter)?.hashes.get(position) === own;
      if (isQuorum(configuration, hasOurs)) differing.push(member);
    }
    return differing;
  }

  #othersAt(position: number, self: MemberId): Difference["others"] {
    const others: { member: MemberId; hash: string }[] = [];
    for (const [member, { hashes }] of this.#others) {
      const hash = hashes.get(position);
      if (hash !== undefined && member !== self) others.push({ member, hash });
    }
    return others;
  }
}

function remember(hashes: Map<number, string>, position: number, hash: string): void {
  hashes.set(position, hash);
  if (hashes.size <= hashesMax) return;
  hashes.delete(Math.min(...hashes.keys()));
}
