/**
 * Delays repeated acknowledgements: those that answer a message which carried only a commit position. The leader needs
 * one only if the first was lost. So it waits for the next tick, and is dropped if a newer acknowledgement is sent
 * first. To a core this looks like a network that delays messages, or loses redundant ones.
 */
import type { Envelope } from "@quipu/consensus";
import type { CoreAdapter, CoreMessage } from "./core-adapter.ts";

export type AcknowledgementWords<Message extends CoreMessage> = Pick<
  CoreAdapter<Message>,
  "isAcknowledgement" | "repeats"
>;

export class RepeatedAnswers<Message extends CoreMessage> {
  readonly #words: AcknowledgementWords<Message>;
  /** The last acknowledgement that told the leader something new. */
  #last: Envelope<Message> | undefined;
  #held: Envelope<Message> | undefined;

  constructor(words: AcknowledgementWords<Message>) {
    this.#words = words;
  }

  /** Returns true if the message is held back. */
  holds(envelope: Envelope<Message>): boolean {
    if (!this.#words.isAcknowledgement(envelope.message)) return false;
    const last = this.#last;
    if (last?.to === envelope.to && this.#words.repeats(envelope.message, last.message)) {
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
