/** Unanswered messages to one member: limits how much more may be sent to it (etcd calls this inflights). */
import type { LogIndex } from "./quantities.ts";

interface Message {
  /** Index of the message's last entry. */
  readonly last: LogIndex;
  readonly bytes: number;
}

/** Answered messages are removed from the list in batches of this size: cheap, and the memory is negligible. */
const answeredKeptMax = 64;

export class InFlight {
  /** Sent messages, ascending. */
  #messages: Message[] = [];
  /**
   * The number of answered messages at the front. Removing each one separately would take an eighth of the time of a
   * step.
   */
  #answered = 0;
  #bytes = 0;

  /** True if another message may be sent. */
  hasRoom(messagesMax: number, bytesMax: number): boolean {
    return this.#messages.length - this.#answered < messagesMax && this.#bytes < bytesMax;
  }

  sent(last: LogIndex, bytes: number): void {
    this.#messages.push({ last, bytes });
    this.#bytes += bytes;
  }

  /** Records that the member has received everything up to `index`. */
  arrived(index: LogIndex): void {
    for (; this.#answered < this.#messages.length; this.#answered += 1) {
      const { last, bytes } = this.#messages[this.#answered] as Message;
      if (last > index) break;
      this.#bytes -= bytes;
    }
    if (this.#answered < answeredKeptMax) return;
    this.#messages = this.#messages.slice(this.#answered);
    this.#answered = 0;
  }

  /** Forgets all messages in flight. */
  clear(): void {
    this.#messages = [];
    this.#answered = 0;
    this.#bytes = 0;
  }
}
