/**
 * The leader's view of another member's progress, which decides what may be sent to it (etcd calls this flow control).
 *
 * - probe: it is unknown where the logs match; one message at a time, until it or a heartbeat is answered.
 * - replicate: entries are sent ahead of answers, within a window of messages and bytes.
 * - snapshot: the entries that it needs are trimmed; it is only told to fetch a snapshot.
 */
import { invariant } from "@quipu/core";
import { moved } from "../entries.ts";
import { InFlight } from "../in-flight.ts";
import type { LogIndex, Term } from "../quantities.ts";

export class Progress {
  state: "probe" | "replicate" | "snapshot" = "probe";
  /** The member's log is durable and equal to the leader's up to here; never decreases. */
  match: LogIndex = 0 as LogIndex;
  /** match < next. Entries from here on have not been sent. */
  next: LogIndex;
  /** True if the member was heard from since the last check of the quorum. */
  active: boolean;
  /**
   * True if the member was heard from between the last two checks. Right after a check no member has had time to
   * answer.
   */
  wasActive = false;
  /** Highest barrier that the member has echoed; never decreases. */
  barrier = 0;
  /** Highest commit position sent to the member; if it was lost, the next heartbeat repeats it. */
  commitSent: LogIndex = 0 as LogIndex;
  /**
   * True after a heartbeat was sent. If entries are still unanswered when its answer arrives, they may be lost, and the
   * leader sends a message to find out.
   */
  probesForLoss = false;
  /** In state `probe`: a message is in flight. */
  probing = false;
  /**
   * In state `snapshot`: the end of the member's log at the last replication attempt. A report of the same end is not
   * new information.
   */
  #triedIndex: LogIndex | undefined;
  #triedTerm: Term | undefined;
  /** `next` and `match` when the last heartbeat was due. */
  #nextAtHeartbeat = Infinity;
  #matchAtHeartbeat = Infinity;
  /** In state `replicate`: unanswered messages, ascending. */
  readonly #inFlight: InFlight = new InFlight();

  constructor(next: LogIndex, active: boolean) {
    this.next = next;
    this.active = active;
  }

  /** True if the member was heard from lately. Unlike `active`, it stays true right after a check of the quorum. */
  get heardLately(): boolean {
    return this.active || this.wasActive;
  }

  /**
   * Call this whenever a heartbeat is due. Returns false if entries were sent and acknowledged since the last call: they
   * have done all that a heartbeat does (Raft §5.2).
   */
  needsHeartbeat(): boolean {
    const isBusy = this.next > this.#nextAtHeartbeat && this.match > this.#matchAtHeartbeat;
    this.#nextAtHeartbeat = this.next;
    this.#matchAtHeartbeat = this.match;
    return !isBusy || this.state !== "replicate";
  }

  mayAppend(messagesMax: number, bytesMax: number): boolean {
    switch (this.state) {
      case "probe":
        return !this.probing;
      case "replicate":
        return this.#inFlight.hasRoom(messagesMax, bytesMax);
      case "snapshot":
        return false;
    }
  }

  /** Records that `count` entries were sent. */
  sent(count: number, bytes: number): void {
    if (this.state === "probe") {
      this.probing = true;
    } else if (count > 0) {
      this.next = moved(this.next, count);
      this.#inFlight.sent(moved(this.next, -1), bytes);
    }
  }

  /** Records that the member has everything up to `match` durably. */
  accepted(match: LogIndex): void {
    if (match > this.match) this.match = match;
    if (this.state !== "replicate") {
      this.next = moved(this.match, 1);
      this.#enter("replicate");
    } else if (this.next <= this.match) {
      this.next = moved(this.match, 1);
    }
    this.#inFlight.arrived(this.match);
  }

  /** True if a refusal of `rejected` is new information. */
  concerns(rejected: LogIndex): boolean {
    switch (this.state) {
      case "probe":
        // Ignore a claim to lack acknowledged entries: the next heartbeat asks again.
        return rejected === this.next - 1 && rejected > this.match;
      case "replicate":
        return rejected > this.match && rejected < this.next;
      case "snapshot":
        return true; // The answer to SnapshotNeeded, which reports the current end of the member's log.
    }
  }

  /** Starts to search for the point where the logs match, from `from` on. */
  probeFrom(from: LogIndex): void {
    this.next = from > this.match ? from : moved(this.match, 1);
    this.#enter("probe");
  }

  /**
   * The member needs a snapshot and reports the end of its log: returns whether to try replication from there. A second
   * attempt from the same end waits for the next heartbeat. The first one failed or was lost; or it only seemed
   * refused, because of an answer that the member sent before it had its snapshot.
   */
  triesFrom(endIndex: LogIndex, endTerm: Term): boolean {
    if (this.#triedIndex === endIndex && this.#triedTerm === endTerm && !this.probesForLoss) return false;
    this.probesForLoss = false;
    this.#triedIndex = endIndex;
    this.#triedTerm = endTerm;
    return true;
  }

  needsSnapshot(): void {
    this.#enter("snapshot");
  }

  #enter(state: Progress["state"]): void {
    invariant(this.match < this.next, `match ${this.match}, next ${this.next}`);
    this.state = state;
    this.probing = false;
    this.#inFlight.clear();
  }
}
