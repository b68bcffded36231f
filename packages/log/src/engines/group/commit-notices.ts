/**
 * Delays messages that only carry a new commit position: an AppendEntries without entries, or Chosen. Usually a message
 * with records follows within the same turn and carries the position too. So the notice waits until the turn's work is
 * done, and is dropped if such a message was sent. A member that is not waiting for a position gets it a little later,
 * usually with the next records. To a core this looks like a network that delays messages, or loses redundant ones.
 */
import type { Envelope, LogIndex, MemberId } from "@quipu/consensus";
import type { Clock } from "@quipu/core";
import type { CoreAdapter, CoreMessage } from "./core-adapter.ts";

/**
 * The delay of a notice that no member waits for. It grows by a step whenever records made the notices needless, and is
 * halved whenever none came. So a busy group does not pay for notices with every record, whatever its pace.
 */
const delayMsMin = 10;
const delayMsMax = 50;
const delayStepMs = 5;

export type CommitAdapter<Message extends CoreMessage> = Pick<CoreAdapter<Message>, "commitOf" | "carriesOnlyCommit">;

export class CommitNotices<Message extends CoreMessage> {
  readonly #adapter: CommitAdapter<Message>;
  readonly #clock: Pick<Clock, "setTimer">;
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
  #cancelTimer: (() => void) | undefined;
  #delayMs = delayMsMin;

  constructor(
    adapter: CommitAdapter<Message>,
    clock: Pick<Clock, "setTimer">,
    transmit: (envelope: Envelope<Message>) => void,
  ) {
    this.#adapter = adapter;
    this.#clock = clock;
    this.#transmit = transmit;
  }

  /** Sends the message at once, or holds it back if it only carries a commit position. */
  send(envelope: Envelope<Message>): void {
    const { to, message } = envelope;
    const commit = this.#adapter.commitOf(message);
    if (commit !== undefined) {
      const isNews = commit > this.#commitSentTo(to);
      // Without a new position the message is a probe that needs an answer now.
      if (isNews && this.#adapter.carriesOnlyCommit(message)) {
        this.#postpone(to, envelope);
        return;
      }
      this.#postpone(to, undefined);
      if (this.#postponedCount === 0 && this.#cancelTimer !== undefined) this.#endDelay(this.#delayMs + delayStepMs);
      if (isNews) this.#sentCommits.set(to, commit);
    }
    this.#transmit(envelope);
  }

  /** Records that `member` waits until `index` is committed. */
  awaits(member: MemberId, index: LogIndex): void {
    if (index > (this.#awaited.get(member) ?? 0)) this.#awaited.set(member, index);
  }

  /**
   * Called when the current turn's work is done. Sends the notices that members wait for, and sets a timer for the
   * others.
   */
  endOfWork(): void {
    if (this.#postponedCount === 0) return;
    for (const [to, envelope] of this.#postponed) {
      if (envelope !== undefined && (this.#awaited.get(to) ?? 0) > this.#commitSentTo(to)) this.#release(to, envelope);
    }
    if (this.#postponedCount === 0 || this.#cancelTimer !== undefined) return;
    this.#cancelTimer = this.#clock.setTimer(this.#delayMs, () => {
      this.#cancelTimer = undefined;
      this.#endDelay(this.#delayMs / 2);
      for (const [to, envelope] of this.#postponed) if (envelope !== undefined) this.#release(to, envelope);
    });
  }

  close(): void {
    this.#cancelTimer?.();
    this.#cancelTimer = undefined;
    this.#postponed.clear();
    this.#postponedCount = 0;
  }

  #endDelay(nextMs: number): void {
    this.#cancelTimer?.();
    this.#cancelTimer = undefined;
    this.#delayMs = Math.min(delayMsMax, Math.max(delayMsMin, nextMs));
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
