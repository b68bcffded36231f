/**
 * The part of a member's state that does not depend on the algorithm: what it has delivered, which answers wait for its
 * disk, and what it has reported to its driver. Each core extends it with its own rules.
 */
import { invariant, type Random } from "@quipu/core";
import type { CoreOptions, CoreView, Effect, LogStart, ReplyReason, RequestId, Role } from "./contract.ts";
import { lower, moved } from "./entries.ts";
import { Outbox } from "./outbox.ts";
import type { LogIndex, MemberId, Term } from "./quantities.ts";

interface CoreLog extends Pick<CoreView, "start" | "last" | "lastTerm" | "retainedBytes" | "committed" | "sealedAt"> {
  readonly sealIndex: LogIndex | undefined;
  commitTo(to: LogIndex): void;
  startAt(index: LogIndex): LogStart | undefined;
  trim(upTo: LogIndex): LogStart | undefined;
}

export abstract class CoreState<Message> {
  readonly member: MemberId;
  readonly random: Random;
  readonly entryOf: NonNullable<CoreOptions<unknown>["entryOf"]>;
  readonly outbox: Outbox<Message> = new Outbox();
  abstract readonly log: CoreLog;
  abstract readonly durability: { readonly persisted: LogIndex; readonly completedToken: number };
  abstract readonly role: { readonly role: Role; readonly leader?: MemberId | undefined };
  /** start.index <= delivered <= min(committed, persisted); never decreases. */
  #delivered: LogIndex;
  /** Answers may be sent only once this persist is durable: it holds the term or log start that they report. */
  protected gateToken = 0;
  #droppedMessages = 0;
  #reported: Extract<Effect<Message>, { readonly type: "role" }>;

  constructor({ member, random, restored, entryOf }: CoreOptions<unknown>) {
    this.member = member;
    this.random = random;
    this.entryOf = entryOf ?? ((index, term, data) => ({ index, term, kind: "record", data }));
    this.#delivered = restored.start.index;
    this.#reported = { type: "role", role: "follower", term: restored.hardState.term, leader: undefined };
  }

  get delivered(): LogIndex {
    return this.#delivered;
  }

  /** The leader, as far as this member knows. */
  get leader(): MemberId | undefined {
    return this.role.role === "leader" ? this.member : this.role.leader;
  }

  drop(): void {
    this.#droppedMessages += 1;
  }

  send(to: MemberId, message: Message): void {
    this.outbox.send(to, message);
  }

  /** Sends an answer once the term (or log start) that it reports is durable. */
  answer(to: MemberId, message: Message): void {
    if (this.gateToken > this.durability.completedToken) this.outbox.sendAfter(to, message);
    else this.outbox.send(to, message);
  }

  refuse(request: RequestId, reason: ReplyReason): void {
    this.outbox.reply(request, reason, this.leader);
  }

  /** Refuses a change of the log, because this member does not lead. If it knows that the log is sealed, it says so. */
  refuseChange(request: RequestId): void {
    this.refuse(request, this.log.sealedAt === undefined ? "dropped" : "sealed");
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

  /** Persists that a state snapshot has replaced everything up to `start.index`. */
  protected restarted(start: LogStart): void {
    const persist = this.outbox.persist();
    persist.restart = start;
    this.#delivered = start.index;
    this.gateToken = persist.token;
  }

  startAt(index: LogIndex): LogStart | undefined {
    return index > this.#trimmableUpTo ? undefined : this.log.startAt(index);
  }

  trim(upTo: LogIndex): void {
    const index = lower(upTo, this.#trimmableUpTo);
    const start = index > this.log.start.index ? this.log.trim(index) : undefined;
    if (start !== undefined) this.outbox.persist().trim = start;
  }

  /** The seal stays: a log that began after it would be open again after a restart. */
  get #trimmableUpTo(): LogIndex {
    const { sealedAt } = this.log;
    return sealedAt === undefined ? this.#delivered : lower(this.#delivered, moved(sealedAt, -1));
  }

  /** Completes the view with what only the algorithm knows. */
  view(own: Pick<CoreView, "term" | "vote" | "configuration" | "configurationIndex" | "progress">): CoreView {
    const { log } = this;
    return Object.freeze({
      member: this.member,
      role: this.role.role,
      term: own.term,
      vote: own.vote,
      leader: this.leader,
      start: log.start,
      last: log.last,
      lastTerm: log.lastTerm,
      retainedBytes: log.retainedBytes,
      committed: log.committed,
      delivered: this.#delivered,
      persisted: this.durability.persisted,
      sealedAt: log.sealedAt,
      configuration: own.configuration,
      configurationIndex: own.configurationIndex,
      progress: own.progress.toSorted((a, b) => a.member - b.member),
      droppedMessages: this.#droppedMessages,
    });
  }

  /**
   * Ends a step in `term`, and reports a change of leadership. Checks the invariant `rule`: start <= delivered <=
   * committed <= last, and only durable entries are delivered.
   */
  endStep(term: Term, rule: "R6" | "A7"): readonly Effect<Message>[] {
    const { delivered, leader } = this;
    const { start, committed, last } = this.log;
    const { persisted } = this.durability;
    if (!(start.index <= delivered && delivered <= committed && committed <= last && delivered <= persisted)) {
      invariant(
        false,
        `${rule}: out of order: ${start.index}, ${delivered}, ${committed}, ${last}; ${persisted} durable`,
      );
    }
    const { role } = this.role;
    if (role !== this.#reported.role || term !== this.#reported.term || leader !== this.#reported.leader) {
      this.#reported = { type: "role", role, term, leader };
      this.outbox.push(this.#reported);
    }
    return this.outbox.take();
  }
}
