/**
 * State that every role has: term and vote, the log, what is durable; and the few steps common to
 * all roles. The rules of each subject are in their own files, as functions on this state.
 */
import { invariant } from "@quipu/core";
import type { CoreOptions, LogStart } from "../contract.ts";
import { CoreState } from "../core-state.ts";
import type { LogIndex, MemberId, Term } from "../quantities.ts";
import { checkSettings } from "../settings.ts";
import { Durability } from "./durability.ts";
import { RaftLog } from "./log.ts";
import type { RaftMessage } from "./messages.ts";
import type { RaftFailpoint } from "./failpoint.ts";
import type { RoleState } from "./role.ts";
import type { RaftSettings } from "./settings.ts";

export class RaftState extends CoreState<RaftMessage> {
  readonly settings: RaftSettings;
  readonly failpoint: RaftFailpoint | undefined;
  readonly log: RaftLog;
  readonly durability: Durability;
  role: RoleState;
  #term: Term;
  #vote: MemberId | undefined;
  /** Up to here the log is known to be correct from a snapshot, not from the leader of the current term. */
  #installedUpTo: LogIndex = 0 as LogIndex;

  constructor(options: CoreOptions<RaftSettings> & { readonly failpoint?: RaftFailpoint | undefined }) {
    super(options);
    checkSettings("Raft", options.settings);
    this.settings = options.settings;
    this.failpoint = options.failpoint;
    this.log = new RaftLog(options.restored, options.failpoint);
    this.durability = new Durability(this.log.last);
    this.#term = options.restored.hardState.term;
    this.#vote = options.restored.hardState.vote;
    invariant(this.log.lastTerm <= this.#term, `R1: restored term ${this.#term}, but entries of ${this.log.lastTerm}`);
    this.role = { role: "follower", leader: undefined, elapsedTicks: 0, timeoutTicks: this.drawTimeoutTicks() };
  }

  get term(): Term {
    return this.#term;
  }

  get vote(): MemberId | undefined {
    return this.#vote;
  }

  /** Entries up to this one are known from a snapshot: a leader that contradicts them has been deposed. */
  get trustedUpTo(): LogIndex {
    return this.#installedUpTo > this.log.start.index ? this.#installedUpTo : this.log.start.index;
  }

  drawTimeoutTicks(): number {
    return this.settings.electionTicks + this.random.below(this.settings.electionTicks);
  }

  setHardState(term: Term, vote: MemberId | undefined): void {
    invariant(term >= this.#term, `R1: term went back: ${this.#term} -> ${term}`);
    const mayVote = this.#vote === undefined || this.failpoint === "two-votes-per-term";
    invariant(term > this.#term || mayVote, `R1: second vote in term ${term}: ${this.#vote} -> ${vote}`);
    this.#term = term;
    this.#vote = vote;
    // Part of this step's persist, so it is written with or before every entry of the term.
    const persist = this.outbox.persist();
    persist.hardState = { term, vote };
    this.gateToken = persist.token;
  }

  /** Moves to `term`, ends the current role and follows `leader`, if there is one. */
  becomeFollower(term: Term, leader: MemberId | undefined): void {
    if (term > this.#term) this.setHardState(term, undefined);
    invariant(term === this.#term, `R1: follows in term ${term}, but is in ${this.#term}`);
    if (this.role.role === "leader") {
      for (const request of this.role.reads.takeAll()) this.outbox.reply(request, "dropped", leader);
    }
    this.role = { role: "follower", leader, elapsedTicks: 0, timeoutTicks: this.drawTimeoutTicks() };
  }

  truncateFrom(from: LogIndex): void {
    this.log.truncateFrom(from);
    this.durability.truncatedFrom(from);
    this.outbox.persist().truncateFrom = from;
  }

  restart(start: LogStart): void {
    this.log.restart(start);
    this.durability.restartedAt(start.index);
    this.restarted(start);
  }

  trustUpTo(index: LogIndex): void {
    if (index > this.#installedUpTo) this.#installedUpTo = index;
  }
}
