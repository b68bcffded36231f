/**
 * The leader's view of another member's progress, which decides what may be sent to it.
 *
 * - probe: it has not answered yet: it gets heartbeats until it answers one.
 * - replicate: entries are sent ahead of answers, within a window of messages and bytes.
 * - snapshot: the entries that it needs are trimmed; it is only told to fetch a snapshot.
 */
import { moved } from "../entries.ts";
import { InFlight } from "../in-flight.ts";
import type { LogIndex } from "../quantities.ts";

export class Progress {
  state: "probe" | "replicate" | "snapshot" = "probe";
  /**
   * Slots up to this one are known to be durable and correct on the member. Decreases only if the member forgot which
   * entries were chosen.
   */
  match: LogIndex = 0 as LogIndex;
  /** match < next. Slots from here on have not been sent. */
  next: LogIndex;
  /** True if the member was heard from since the end of the last election round. */
  active = true;
  /** True if the member was heard from in the previous round. When a round begins, no member has had time to answer. */
  wasActive = false;
  /** Highest barrier that the member has echoed; never decreases. */
  barrier = 0;
  /** Highest commit position sent to the member; if it was lost, the next heartbeat repeats it. */
  chosenSent: LogIndex = 0 as LogIndex;
  /**
   * The number of the first heartbeat since the last check, or -1 if there is none. Slots that were sent before it and
   * are missing in an answer to it, or to a later one, are lost.
   */
  checkNumber = -1;
  checkSent: LogIndex = 0 as LogIndex;
  /** The value of `match` when heartbeat `checkNumber` was sent. */
  checkMatch: LogIndex = 0 as LogIndex;
  /** The member's index among the voters as a bit, or 0 if it has no vote. */
  readonly bit: number;
  readonly #inFlight: InFlight = new InFlight();

  constructor(next: LogIndex, bit: number) {
    this.next = next;
    this.bit = bit;
  }

  maySend(messagesMax: number, bytesMax: number): boolean {
    if (this.state !== "replicate") return false;
    return this.#inFlight.hasRoom(messagesMax, bytesMax);
  }

  /** Records that slots up to `last` were sent. */
  sent(last: LogIndex, bytes: number): void {
    this.next = moved(last, 1);
    this.#inFlight.sent(last, bytes);
  }

  accepted(match: LogIndex): void {
    if (match > this.match) this.match = match;
    if (this.next <= this.match) this.next = moved(this.match, 1);
    this.arrived(this.match);
  }

  /**
   * Lowers `match` for a member that restarted, and no longer knows that entries it learned from earlier ballots are
   * chosen. The slots are still durable, and count.
   */
  forgot(match: LogIndex): void {
    this.match = match;
  }

  /** Records that slots up to `received` have arrived, durable or not. */
  arrived(received: LogIndex): void {
    this.#inFlight.arrived(received);
  }

  /** Treats everything in flight as lost; slots from `from` on are sent again, or for the first time. */
  replicateFrom(from: LogIndex): void {
    this.next = from > this.match ? from : moved(this.match, 1);
    this.#enter("replicate");
  }

  needsSnapshot(): void {
    this.#enter("snapshot");
  }

  #enter(state: Progress["state"]): void {
    this.state = state;
    this.#inFlight.clear();
  }
}
