/**
 * State that every role has: the promise, what was accepted, the slots; and the few steps common to
 * all roles. The rules of each subject are in their own files, as functions on this state.
 */
import { invariant } from "@quipu/core";
import { membersOf } from "../configuration.ts";
import type { CoreOptions, Entry, HardState, LogStart } from "../contract.ts";
import { CoreState } from "../core-state.ts";
import { entryBytes, higher, lower, moved } from "../entries.ts";
import type { LogIndex, MemberId, Term } from "../quantities.ts";
import { noBallot, ordinalsMax, proposerOf } from "./ballot.ts";
import { Election } from "./election.ts";
import type { MultiPaxosFailpoint } from "./failpoint.ts";
import { PaxosLog } from "./log.ts";
import type { AcceptedBallot, PaxosMessage } from "./messages.ts";
import type { RoleState } from "./role.ts";
import { checkPaxosSettings, type MultiPaxosSettings } from "./settings.ts";

const nothingAccepted: AcceptedBallot = { ballot: noBallot, freeFrom: 0 as LogIndex };

interface PendingBallot {
  readonly ballot: Term;
  readonly freeFrom: LogIndex;
  /** The entries received in this ballot so far, only in memory. */
  readonly entries: Map<LogIndex, Entry>;
  /** Received without a gap up to here. */
  received: LogIndex;
  told: LogIndex;
  bytes: number;
}

export class PaxosState extends CoreState<PaxosMessage> {
  readonly settings: MultiPaxosSettings;
  readonly failpoint: MultiPaxosFailpoint | undefined;
  readonly log: PaxosLog;
  /** The log itself knows which of its slots are durable. */
  readonly durability: Pick<PaxosLog, "persisted" | "completedToken">;
  readonly election: Election;
  role: RoleState = { role: "follower", leader: undefined, silentTicks: 0 };
  /** Fixed for the lifetime of the group; empty in a member that has not joined a group yet. */
  #voters: readonly MemberId[] = [];
  #others: readonly MemberId[] = [];
  #quorums: Quorums;
  /** Lower ballots are not accepted; never decreases. */
  #promised: Term;
  /** accepted.ballot <= promised; never decreases. */
  #accepted: AcceptedBallot;
  /** The leader of `accepted.ballot` reported that every slot up to this one is chosen. */
  #told: LogIndex = 0 as LogIndex;
  /** A later ballot whose leader was heard, but in which this member does not accept yet. */
  #pending: PendingBallot | undefined;
  /** Every slot up to this one is chosen, or accepted in `accepted.ballot`. */
  #received: LogIndex;
  /** The delivered position that the hard state on disk contains. */
  #noted: LogIndex;
  #writtenToken = 0;

  constructor(options: CoreOptions<MultiPaxosSettings> & { readonly failpoint?: MultiPaxosFailpoint | undefined }) {
    super(options);
    checkPaxosSettings(options.settings);
    this.settings = options.settings;
    this.failpoint = options.failpoint;
    const { hardState, start, entries } = options.restored;
    this.log = this.durability = new PaxosLog(options.restored);
    this.election = new Election(hardState.term, options.random, options.settings);
    this.#quorums = quorumsOf([], options.settings);
    this.#promised = hardState.term;
    this.#accepted = hardState.accepted ?? nothingAccepted;
    this.#received = this.log.committed;
    this.#noted = higher(this.log.committed, start.index);
    this.join(start);
    // An entry above the restored promise would mean that another leader could have chosen a different value in its
    // slot.
    const highest = entries.reduce((most, entry) => Math.max(most, entry.term), this.#accepted.ballot as number);
    invariant(highest <= this.#promised, `A2: restored promise ${this.#promised}, but accepted in ${highest}`);
  }

  get voters(): readonly MemberId[] {
    return this.#voters;
  }

  /** All other members. */
  get others(): readonly MemberId[] {
    return this.#others;
  }

  get quorums(): Quorums {
    return this.#quorums;
  }

  get isVoter(): boolean {
    return this.#voters.includes(this.member);
  }

  get promised(): Term {
    return this.#promised;
  }

  get accepted(): AcceptedBallot {
    return this.#accepted;
  }

  /** A later ballot whose leader was heard; undefined if `accepted.ballot` is the latest. */
  get pending(): Readonly<PendingBallot> | undefined {
    return this.#pending;
  }

  /** Everything up to here was received from the latest leader. */
  get received(): LogIndex {
    return this.#pending === undefined ? this.#received : higher(this.#pending.received, this.log.committed);
  }

  /** Everything up to here is chosen, or accepted in the latest leader's ballot. */
  get held(): LogIndex {
    return this.#pending === undefined ? this.#received : this.log.committed;
  }

  /** Everything up to here is durable, and is chosen or accepted in the latest leader's ballot. */
  get match(): LogIndex {
    return lower(this.held, this.log.persisted);
  }

  /** Joins the group described by this start. This is permanent. */
  join(start: LogStart): void {
    const { configuration } = start;
    if (configuration.voters.length === 0) return;
    invariant(configuration.voters.length <= ordinalsMax, `${configuration.voters.length} voters`);
    invariant(configuration.outgoing.length === 0, "A3: the members of a Multi-Paxos group do not change");
    this.#voters = configuration.voters;
    this.#others = membersOf(configuration).filter((member) => member !== this.member);
    this.#quorums = quorumsOf(this.#voters, this.settings);
  }

  /** Returns the member's index among the voters as a bit, or 0 if it has no vote. */
  bitOf(member: MemberId): number {
    const ordinal = this.#voters.indexOf(member);
    return ordinal < 0 ? 0 : 1 << ordinal;
  }

  owns(member: MemberId, ballot: Term): boolean {
    if (this.failpoint === "ballot-without-node") return this.#voters.includes(member);
    return proposerOf(ballot, this.#voters) === member;
  }

  promise(ballot: Term): void {
    invariant(ballot > this.#promised, `A2: promise went back: ${this.#promised} -> ${ballot}`);
    this.#promised = ballot;
    this.#pending = undefined;
    this.election.knows(ballot);
    this.#persistHardState();
  }

  /** Begins to follow a leader whose ballot is later than the one in which this member accepts. */
  follow(ballot: Term, freeFrom: LogIndex): void {
    this.#pending = {
      ballot,
      freeFrom,
      entries: new Map(),
      received: this.log.committed,
      told: 0 as LogIndex,
      bytes: 0,
    };
  }

  /** Keeps an entry of the pending ballot. */
  hold(entry: Entry): void {
    if (this.#pending === undefined || this.#pending.entries.has(entry.index)) return;
    this.#pending.entries.set(entry.index, entry);
    this.#pending.bytes += entryBytes(entry);
  }

  /**
   * Switches to the pending ballot once everything that its leader recovered has arrived. This happens all at once,
   * because all slots after the chosen prefix must belong to one ballot: a mixture could bring back old values, above
   * what the leader has recovered or proposed, that the leader did not find.
   */
  adopt(): void {
    const pending = this.#pending;
    if (pending === undefined) return;
    const { ballot, freeFrom, entries, told } = pending;
    let received = higher(pending.received, this.log.committed);
    while (entries.has(moved(received, 1))) received = moved(received, 1);
    pending.received = received;
    if (moved(received, 1) < freeFrom) return;
    this.acceptIn(ballot, freeFrom);
    const fresh = [...entries.values()].filter(({ index }) => index > this.log.committed);
    if (fresh.length > 0) this.write(fresh.sort((a, b) => a.index - b.index));
    this.#told = told;
  }

  /**
   * From now on this member accepts in `ballot`. The order rule: its leader was free to choose from `freeFrom` on,
   * because a phase-1 quorum had accepted nothing there. So no value of a lower ballot can be chosen there, and none
   * may reappear above what this leader chooses.
   */
  acceptIn(ballot: Term, freeFrom: LogIndex): void {
    if (!(ballot > this.#accepted.ballot)) invariant(false, `A6: accepts in ${ballot} after ${this.#accepted.ballot}`);
    const { log } = this;
    const stale = higher(freeFrom, moved(log.committed, 1));
    if (log.last >= stale) {
      log.truncateFrom(stale);
      this.outbox.persist().truncateFrom = stale;
    }
    this.#accepted = { ballot, freeFrom };
    this.#pending = undefined;
    this.#told = 0 as LogIndex;
    this.#received = log.committed;
    this.#persistHardState();
  }

  /** Accepts or learns entries: they replace the content of their slots. */
  write(entries: readonly Entry[]): void {
    const { token } = this.outbox.persist();
    this.log.putAll(entries, token);
    this.#writtenToken = token;
    this.outbox.persistAppend(entries);
  }

  /** True if this step writes entries. */
  get writes(): boolean {
    return this.#writtenToken === this.outbox.openToken;
  }

  /** Records the chosen position that the latest leader reported. */
  hearChosen(upTo: LogIndex): void {
    // The report says nothing about values accepted under an earlier leader.
    const pending = this.#pending;
    if (pending !== undefined) pending.told = higher(pending.told, upTo);
    else this.#told = higher(this.#told, upTo);
  }

  /** Advances the chosen, received and delivered positions as far as the slots are known to be correct. */
  advance(): void {
    const { log } = this;
    const { ballot } = this.#accepted;
    let chosen = log.committed;
    while (log.sealedAt === undefined && chosen < this.#told) {
      const next = moved(chosen, 1);
      if (log.entry(next)?.term !== ballot) break;
      chosen = next;
    }
    this.commitTo(chosen);
    let received = higher(this.#received, log.committed);
    while (log.entry(moved(received, 1))?.term === ballot) received = moved(received, 1);
    this.#received = received;
  }

  /** A state snapshot replaces everything up to `start.index`. */
  restart(start: LogStart): void {
    const persist = this.outbox.persist();
    persist.append = this.log.restart(start, persist.token);
    this.restarted(start);
    this.#noted = start.index;
    this.#received = higher(this.#received, start.index);
    this.advance();
  }

  /** Ends the current role and follows `leader`, if there is one. */
  becomeFollower(leader: MemberId | undefined): void {
    if (this.role.role === "leader") {
      for (const request of this.role.reads.takeAll()) this.outbox.reply(request, "dropped", leader);
    }
    this.role = { role: "follower", leader, silentTicks: 0 };
  }

  /**
   * Saves the delivered position from time to time, if this step persists anyway. At a seal it saves it at once: a sealed
   * log may never have a quorum again, so after a restart nobody could tell this member what was chosen.
   */
  noteChosen(): void {
    const unnoted = this.delivered - this.#noted;
    const isAtSeal = unnoted > 0 && this.delivered + 1 >= (this.log.sealIndex ?? Infinity);
    if (isAtSeal || (this.outbox.openToken !== undefined && unnoted >= this.settings.chosenNotedSlots))
      this.#persistHardState(false);
  }

  #persistHardState(isGate = true): void {
    const persist = this.outbox.persist();
    persist.hardState = this.#hardState();
    this.#noted = this.delivered;
    if (isGate) this.gateToken = persist.token;
  }

  #hardState(): HardState {
    return {
      term: this.#promised,
      vote: undefined,
      ...(this.#accepted.ballot > 0 ? { accepted: this.#accepted } : {}),
      ...(this.delivered > 0 ? { chosen: this.delivered } : {}),
    };
  }
}

interface Quorums {
  readonly phase1: number;
  readonly phase2: number;
}

/**
 * Flexible quorums (Howard, Malkhi and Spiegelman 2016): it is enough that every phase-1 quorum overlaps every phase-2
 * quorum.
 */
export function quorumsOf(voters: readonly MemberId[], settings: MultiPaxosSettings): Quorums {
  const size = voters.length;
  const majority = Math.floor(size / 2) + 1;
  const phase1 = settings.phase1Quorum === 0 ? majority : settings.phase1Quorum;
  const phase2 = settings.phase2Quorum === 0 ? majority : settings.phase2Quorum;
  if (size === 0) return { phase1, phase2 };
  invariant(
    phase1 <= size && phase2 <= size && phase1 + phase2 > size,
    `A3: quorums of ${phase1} and ${phase2} among ${size} voters may not overlap`,
  );
  return { phase1, phase2 };
}
