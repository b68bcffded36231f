/**
 * Ballot leader election (OmniPaxos, EuroSys 2023, §5). In each round every voter asks all others; a voter that answers
 * is connected, in both directions. A member is happy if it hears from a leader that has a quorum. A member takes over
 * with a higher ballot if it is not happy, hears no happy member, and is connected to a quorum, whatever its log
 * contains. Election messages bind no member; promises are made in phase 1.
 */
import type { Random } from "@quipu/core";
import type { MemberId, Term } from "../quantities.ts";
import { ballotOf, noBallot, roundOf } from "./ballot.ts";
import type { ElectionReply } from "./messages.ts";
import type { MultiPaxosSettings } from "./settings.ts";

/**
 * The rounds for which a member that cannot lead leaves the takeover to others: the current round and three more. The
 * others first learn that this member is not happy, and then find that no member is.
 */
const restingRounds = 4;

/**
 * An answer may arrive this many rounds after its request, because a round trip may take as long as two election
 * timeouts. Later answers are outdated.
 */
const lateRoundsMax = 4;

/**
 * The number of rounds, up to twice as many, for which a late answer extends the time before members count as silent.
 */
const latenessKeptRounds = 8;

interface Heard {
  /** The round of the request. */
  readonly round: number;
  readonly ballot: Term;
  readonly leader: Term;
  readonly happy: boolean;
}

/** The result of a round. */
export interface RoundOutcome {
  readonly takesOver: boolean;
  /** Number of consecutive rounds in which fewer than `needed` members, itself included, would have followed it. */
  readonly lonelyRounds: number;
}

export class Election {
  readonly #settings: MultiPaxosSettings;
  readonly #roundTicks: number;
  /**
   * This member's own ballot, from the last time it took over. After a start it is in round 0; older ballots are not
   * reused, because a takeover always exceeds the durable promise.
   */
  #own: Term = noBallot;
  /** The highest known ballot; never decreases. */
  #leader: Term;
  #happy = false;
  /** After a new leader appears, this many rounds end before any answer can reflect it. */
  #freshRounds = 0;
  /** Starts at a random number, so that answers to an earlier process are not mistaken for current ones. */
  #round: number;
  #elapsedTicks: number;
  /** The latest answer of each member, unless it is too old. */
  readonly #replies: Map<MemberId, Heard> = new Map();
  /**
   * The number of rounds by which answers are late: 0, unless a round trip takes longer than the rest of a round.
   * Without this, with short election timeouts members would count each other as silent, and a new leader would be
   * replaced before it has finished phase 1.
   */
  #lateness = 0;
  /** The lateness of answers in the last few rounds only. */
  #latenessSeen = 0;
  #connected = 0;
  #lonelyRounds = 0;
  /** Number of rounds in which this member still leaves the takeover to others. */
  #restingRounds = 0;

  /** `promised` is the promise found on disk. */
  constructor(promised: Term, random: Random, settings: MultiPaxosSettings) {
    this.#leader = promised;
    this.#settings = settings;
    this.#roundTicks = Math.max(1, Math.floor(settings.electionTicks / 2));
    this.#round = random.uint32();
    // A random offset, so that the first candidate is not disturbed by others that start at the same time.
    this.#elapsedTicks = random.below(this.#roundTicks);
  }

  /** The number of voters, this member included, that were connected in the last round. */
  get connected(): number {
    return this.#connected;
  }

  get round(): number {
    return this.#round;
  }

  /** Advances time by one tick. Returns true if the round ends. */
  tick(): boolean {
    this.#elapsedTicks += 1;
    return this.#elapsedTicks >= this.#roundTicks;
  }

  /** Records a ballot that this member has promised, or knows to block another one. */
  knows(ballot: Term): void {
    if (ballot <= this.#leader) return;
    this.#leader = ballot;
    this.#freshRounds = 1 + this.#lateness;
  }

  /**
   * Yields to a higher ballot for which another member refused ours. Its candidate may have failed, but gets time to be
   * heard.
   */
  yieldsTo(ballot: Term): void {
    if (ballot > this.#leader) {
      this.#leader = ballot;
      this.#freshRounds = this.#lateness;
    }
    this.#happy = false;
  }

  /**
   * Gives the others time to notice that this member cannot lead, and to take over. The time is limited, because they
   * may have failed too.
   */
  rest(): void {
    this.#happy = false;
    this.#freshRounds = 0;
    this.#restingRounds = restingRounds;
  }

  endRest(): void {
    this.#restingRounds = 0;
  }

  replyTo(round: number): ElectionReply {
    return { type: "electionReply", round, ballot: this.#own, leader: this.#leader, happy: this.#happy };
  }

  onReply(from: MemberId, reply: ElectionReply): void {
    const { round, ballot, leader, happy } = reply;
    const late = this.#round - round;
    if (late < 0 || late > lateRoundsMax || round <= (this.#replies.get(from)?.round ?? -1)) return;
    this.#replies.set(from, { round, ballot, leader, happy });
    this.#latenessSeen = Math.max(this.#latenessSeen, late);
    this.#lateness = Math.max(this.#lateness, late);
  }

  /** The next ballot of this member: higher than all it knows, including its durable promise. */
  takeOver(promised: Term, ordinal: number): Term {
    const highest = promised > this.#leader ? promised : this.#leader;
    this.#own = ballotOf(roundOf(highest) + 1, this.#settings.priority, ordinal);
    this.#leader = this.#own;
    this.#happy = true;
    this.#freshRounds = 1 + this.#lateness;
    this.#lonelyRounds = 0;
    return this.#own;
  }

  /** Evaluates the answers of the round, and starts the next. */
  endRound(isProposing: boolean, needed: number, toTakeOver: number): RoundOutcome {
    for (const [member, { round }] of this.#replies) {
      if (round < this.#round - this.#lateness) this.#replies.delete(member);
    }
    const replies = [...this.#replies.values()];
    for (const { ballot } of replies) if (ballot > this.#leader) this.#leader = ballot;
    const followers = 1 + replies.filter(({ leader }) => leader <= this.#own).length;
    const lacksQuorum = followers < needed;
    if (this.#leader === this.#own && this.#own > 0) {
      const seesSuccessor = replies.some(({ leader, happy }) => leader > this.#own && happy);
      this.#happy = isProposing && (!lacksQuorum || seesSuccessor);
    } else {
      const isLed = replies.some(({ ballot, happy }) => ballot === this.#leader && happy);
      this.#happy = isLed && this.#leader > 0;
    }
    if (this.#freshRounds > 0) {
      this.#freshRounds -= 1;
      this.#happy = true;
    }
    this.#connected = replies.length + 1;
    this.#lonelyRounds = lacksQuorum ? this.#lonelyRounds + 1 : 0;
    const mayTakeOver = this.#connected >= toTakeOver && this.#restingRounds === 0;
    const takesOver = mayTakeOver && !this.#happy && replies.every(({ happy }) => !happy);
    if (this.#restingRounds > 0) this.#restingRounds -= 1;
    this.#round += 1;
    if (this.#round % latenessKeptRounds === 0) {
      this.#lateness = this.#latenessSeen;
      this.#latenessSeen = 0;
    }
    this.#elapsedTicks = 0;
    return { takesOver, lonelyRounds: this.#lonelyRounds };
  }
}
