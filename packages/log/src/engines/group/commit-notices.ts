/**
 * Holds back messages that only carry a new commit position: an AppendEntries without entries, or Chosen. Often a message
 * with records follows within the same turn and carries the position too. So a notice waits until the turn's batches are
 * closed, and is dropped if such a message was sent. In a busy group, a member that is not waiting for the position gets
 * it with the next records. To a core this looks like a network that delays messages, or loses redundant ones.
 */
import type { Envelope, LogIndex, MemberId } from "@quipu/consensus";
import { type Clock, TurnTask } from "@quipu/core";
import type { CoreAdapter, CoreMessage } from "./core-adapter.ts";

/** The number of commits in one tick from which a group is busy: the next records then come within about 12 ms. */
export const busyCommitsMin = 4;
/** A tick that comes this long after the last commit finds the group idle. */
const idleMs = 15;

export type CommitAdapter<Message extends CoreMessage> = Pick<CoreAdapter<Message>, "commitOf" | "carriesOnlyCommit">;

export class CommitNotices<Message extends CoreMessage> {
  readonly #adapter: CommitAdapter<Message>;
  readonly #clock: Pick<Clock, "monotonicMs">;
  readonly #announcing: TurnTask;
  readonly #transmit: (envelope: Envelope<Message>) => void;
  /**
   * Delayed notices: at most one per member, because a later notice replaces an earlier one. Keys are not removed while
   * the group is open.
   */
  readonly #postponed: Map<MemberId, Envelope<Message> | undefined> = new Map();
  #postponedCount = 0;
  /** The index that each member is waiting for: that of its own records, or of a read barrier. */
  readonly #awaited: Map<MemberId, LogIndex> = new Map();
  /** The highest commit position sent to each member. */
  readonly #sentCommits: Map<MemberId, LogIndex> = new Map();
  #isBusy = false;
  /** The newest commit position, its time, and the number of such positions since the last tick. */
  #commit = 0;
  #committedMs = 0;
  #commitsInTick = 0;

  constructor(
    adapter: CommitAdapter<Message>,
    clock: Pick<Clock, "monotonicMs" | "endOfTurn">,
    transmit: (envelope: Envelope<Message>) => void,
  ) {
    this.#adapter = adapter;
    this.#clock = clock;
    this.#transmit = transmit;
    this.#announcing = new TurnTask(clock, "announce", () => this.#announce());
  }

  /** True if no notice is held back, so that the group needs no tick for it. */
  get isIdle(): boolean {
    return this.#postponedCount === 0;
  }

  /** Sends the message at once, or holds it back if it only carries a commit position. */
  send(envelope: Envelope<Message>): void {
    const { to, message } = envelope;
    const commit = this.#adapter.commitOf(message);
    if (commit !== undefined) {
      if (commit > this.#commit) this.#committed(commit);
      const isNews = commit > this.#commitSentTo(to);
      // Without a new position the message is a probe that needs an answer now.
      if (isNews && this.#adapter.carriesOnlyCommit(message)) {
        this.#postpone(to, envelope);
        if (this.#isDue(to)) this.#announcing.request();
        return;
      }
      this.#postpone(to, undefined);
      if (isNews) this.#sentCommits.set(to, commit);
    }
    this.#transmit(envelope);
  }

  /** Records that `member` waits until `index` is committed. */
  awaits(member: MemberId, index: LogIndex): void {
    if (index > (this.#awaited.get(member) ?? 0)) this.#awaited.set(member, index);
    if (this.#postponed.get(member) !== undefined && this.#isDue(member)) this.#announcing.request();
  }

  tick(): void {
    this.#isBusy = this.#commitsInTick >= busyCommitsMin && this.#clock.monotonicMs() - this.#committedMs < idleMs;
    this.#commitsInTick = 0;
    if (!this.#isBusy && !this.isIdle) this.#announcing.request();
  }

  close(): void {
    this.#postponed.clear();
    this.#postponedCount = 0;
  }

  #committed(commit: LogIndex): void {
    this.#commit = commit;
    this.#committedMs = this.#clock.monotonicMs();
    this.#commitsInTick++;
  }

  #isDue(member: MemberId): boolean {
    return !this.#isBusy || (this.#awaited.get(member) ?? 0) > this.#commitSentTo(member);
  }

  #announce(): void {
    for (const [to, envelope] of this.#postponed) {
      if (envelope !== undefined && this.#isDue(to)) this.#release(to, envelope);
    }
  }

  #postpone(to: MemberId, envelope: Envelope<Message> | undefined): void {
    const before = this.#postponed.get(to);
    if (before === envelope) return;
    if (before === undefined) this.#postponedCount++;
    if (envelope === undefined) this.#postponedCount--;
    this.#postponed.set(to, envelope);
  }

  #release(to: MemberId, envelope: Envelope<Message>): void {
    this.#postpone(to, undefined);
    const commit = this.#adapter.commitOf(envelope.message);
    if (commit !== undefined) this.#sentCommits.set(to, commit);
    this.#transmit(envelope);
  }

  #commitSentTo(member: MemberId): LogIndex {
    return this.#sentCommits.get(member) ?? (0 as LogIndex);
  }
}

type AcknowledgementAdapter<Message extends CoreMessage> = Pick<CoreAdapter<Message>, "isAcknowledgement" | "repeats">;

/**
 * Delays repeated acknowledgements: those that answer a message which carried only a commit position. The leader needs
 * one only if the first was lost. So it waits for the next tick, and is dropped if a newer acknowledgement is sent
 * first. To a core this looks like a network that delays messages, or loses redundant ones.
 */
export class RepeatedAnswers<Message extends CoreMessage> {
  readonly #adapter: AcknowledgementAdapter<Message>;
  /** The last acknowledgement that told the leader something new. */
  #last: Envelope<Message> | undefined;
  #held: Envelope<Message> | undefined;

  constructor(adapter: AcknowledgementAdapter<Message>) {
    this.#adapter = adapter;
  }

  /** Returns true if the message is held back. */
  holds(envelope: Envelope<Message>): boolean {
    if (!this.#adapter.isAcknowledgement(envelope.message)) return false;
    const last = this.#last;
    if (last?.to === envelope.to && this.#adapter.repeats(envelope.message, last.message)) {
      this.#held = envelope;
      return true;
    }
    this.#last = envelope;
    this.#held = undefined;
    return false;
  }

  /** Returns the held acknowledgement, which is now to be sent. */
  take(): Envelope<Message> | undefined {
    const held = this.#held;
    this.#held = undefined;
    return held;
  }
}
