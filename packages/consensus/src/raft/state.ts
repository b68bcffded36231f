/**
 * State that every role has: term and vote, the log, what is durable, what was delivered; and the few steps common to
 * all roles. The rules of each subject are in their own files, as functions on this state.
 */
import { invariant, type Random } from "@quipu/core";
import type { CoreOptions, LogStart, RequestId } from "../contract.ts";
import { lower } from "../entries.ts";
import { Outbox } from "../outbox.ts";
import type { LogIndex, MemberId, Term } from "../quantities.ts";
import { Durability } from "./durability.ts";
import { RaftLog } from "./log.ts";
import type { RaftMessage } from "./messages.ts";
import type { RaftFailpoint } from "./failpoint.ts";
import type { RoleState } from "./role.ts";
import { checkSettings, type RaftSettings } from "./settings.ts";

export class RaftState {
  readonly member: MemberId;
  readonly settings: RaftSettings;
  readonly random: Random;
  readonly failpoint: RaftFailpoint | undefined;
  readonly log: RaftLog;
  readonly durability: Durability;
  readonly outbox: Outbox<RaftMessage> = new Outbox();
  role: RoleState;
  droppedMessages = 0;
  #term: Term;
  #vote: MemberId | undefined;
  /** start.index <= delivered <= min(committed, persisted); never decreases. */
  #delivered: LogIndex;
  /** Up to here the log is known to be correct from a snapshot, not from the leader of the current term. */
  #installedUpTo: LogIndex = 0 as LogIndex;
  /** Answers may be sent only once this persist is durable: it holds the term or log start that they report. */
  #gateToken = 0;

  constructor(options: CoreOptions<RaftSettings> & { readonly failpoint?: RaftFailpoint }) {
    checkSettings(options.settings);
    this.member = options.member;
    this.settings = options.settings;
    this.random = options.random;
    this.failpoint = options.failpoint;
    this.log = new RaftLog(options.restored, options.failpoint);
    this.durability = new Durability(this.log.last);
    this.#term = options.restored.hardState.term;
    this.#vote = options.restored.hardState.vote;
    this.#delivered = this.log.start.index;
    invariant(this.log.lastTerm <= this.#term, `R1: restored term ${this.#term}, but entries of ${this.log.lastTerm}`);
    this.role = { role: "follower", leader: undefined, elapsedTicks: 0, timeoutTicks: this.drawTimeoutTicks() };
  }

  get term(): Term {
    return this.#term;
  }

  get vote(): MemberId | undefined {
    return this.#vote;
  }

  get delivered(): LogIndex {
    return this.#delivered;
  }

  /** The leader, as far as this member knows. */
  get leader(): MemberId | undefined {
    if (this.role.role === "leader") return this.member;
    return this.role.role === "follower" ? this.role.leader : undefined;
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
    this.#gateToken = persist.token;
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

  drop(): void {
    this.droppedMessages += 1;
  }

  send(to: MemberId, message: RaftMessage): void {
    this.outbox.send(to, message);
  }

  /** Sends an answer once the term (or log start) that it reports is durable. */
  answer(to: MemberId, message: RaftMessage): void {
    if (this.#gateToken > this.durability.completedToken) this.outbox.sendAfter(to, message);
    else this.outbox.send(to, message);
  }

  refuse(request: RequestId, reason: "dropped" | "sealed" | "overloaded" | "refused"): void {
    this.outbox.reply(request, reason, this.leader);
  }

  commitTo(to: LogIndex): void {
    if (to > this.log.committed) this.log.commitTo(to);
    this.deliver();
  }

  /**
   * Delivers entries that are both committed and durable on this member, so that the state never gets ahead of the log.
   */
  deliver(): void {
    const upTo = lower(this.log.committed, this.durability.persisted);
    if (upTo <= this.#delivered) return;
    this.#delivered = upTo;
    this.outbox.push({ type: "commit", upTo });
  }

  truncateFrom(from: LogIndex): void {
    this.log.truncateFrom(from);
    this.durability.truncatedFrom(from);
    this.outbox.persist().truncateFrom = from;
  }

  restart(start: LogStart): void {
    this.log.restart(start);
    this.durability.restartedAt(start.index);
    this.#delivered = start.index;
    const persist = this.outbox.persist();
    persist.restart = this.log.start;
    this.#gateToken = persist.token;
  }

  trustUpTo(index: LogIndex): void {
    if (index > this.#installedUpTo) this.#installedUpTo = index;
  }
}
