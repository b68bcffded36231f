/**
 * The leader's side of forwarded operations: it proposes each sequence number of a stream once and in order, and
 * remembers the last answers for senders that did not receive them. This memory covers one term. It survives the end of
 * the leadership, so that this member can still say what it did not propose: it will never lead in that term again.
 */
import type { MemberId, Term } from "@quipu/consensus";
import { NumberMap } from "@quipu/core";
import type { Forward, ForwardReply } from "@quipu/protocol";
import { incarnationOf } from "./forwarder.ts";
import type { Answer, GroupHost, LocalInput } from "./group-host.ts";

type Outcome = ForwardReply["outcome"];

/**
 * The newest stream of one incarnation of a sender. The sender has abandoned older ones and waits for no answer to
 * them.
 */
interface Stream {
  readonly id: number;
  /** Every sequence number below was answered. */
  expected: number;
  /** Answers to the sequence numbers just below `expected`. */
  readonly answers: NumberMap<Outcome>;
  /** Forwards that arrived before the ones below them. */
  readonly early: Map<number, Forward>;
}

/** Incarnations remembered per sender and term: the current one, and earlier ones whose messages may be late. */
const incarnationsOfSenderMax = 16;

export class ForwardReceiver {
  readonly #host: GroupHost;
  /** The last term in which this member led. */
  #ledTerm: Term | undefined;
  /** The streams of `#ledTerm`: one per incarnation of a sender, most recently active last. */
  readonly #streams: Map<MemberId, Stream[]> = new Map();
  /** True if some streams of `#ledTerm` were forgotten. */
  #hasForgotten = false;

  constructor(host: GroupHost) {
    this.#host = host;
  }

  /** Must run before the first operation of a term is proposed. */
  onLeadership(): void {
    const { role, term } = this.#host.leadership;
    if (role !== "leader" || term === this.#ledTerm) return;
    this.#ledTerm = term;
    this.#streams.clear();
    this.#hasForgotten = false;
  }

  /** Must run inside a job. */
  onForward(from: MemberId, forward: Forward): void {
    const { role, term } = this.#host.leadership;
    // This member knows nothing about other terms, so it does not answer.
    if (forward.term !== this.#ledTerm) return;
    // The sender has the same limit: a larger append might not fit the write-ahead log.
    if (forwardBytes(forward) > this.#host.settings.appendBytesMax) return;
    const leads = role === "leader" && term === this.#ledTerm;
    const stream = this.#find(from, forward, leads);
    if (stream === undefined) return;
    const { sequence } = forward;
    const answered = stream.answers.get(sequence);
    const anyOrder = this.#host.failpoint === "forward-order-ignored";
    if (answered !== undefined) this.#reply(from, forward, answered);
    if (answered !== undefined || (sequence < stream.expected && !anyOrder)) return;
    if (!leads) {
      this.#refuseForGood(from, forward);
      return;
    }
    if (sequence !== stream.expected && !anyOrder) {
      this.#keep(stream, forward);
      this.#reply(from, forward, { kind: "outOfOrder", expected: stream.expected });
      return;
    }
    let next: Forward | undefined = forward;
    while (next !== undefined) {
      stream.early.delete(next.sequence);
      this.#propose(from, next, stream);
      // Not accepted: the sender retries it and those after it.
      if (stream.expected <= next.sequence) return;
      next = stream.early.get(stream.expected);
    }
  }

  /** Buffers a forward that arrived early. If it does not fit, it is dropped, and the sender sends it again. */
  #keep(stream: Stream, forward: Forward): void {
    const { forwardWindow, forwardEarlyBytesMax } = this.#host.settings;
    if (forward.sequence >= stream.expected + forwardWindow) return;
    let bytes = forwardBytes(forward);
    for (const other of stream.early.values()) bytes += forwardBytes(other);
    if (bytes <= forwardEarlyBytesMax) stream.early.set(forward.sequence, forward);
  }

  #find(from: MemberId, forward: Forward, leads: boolean): Stream | undefined {
    const streams = this.#streams.get(from) ?? [];
    const place = streams.findIndex(({ id }) => incarnationOf(id) === incarnationOf(forward.stream));
    const known = streams[place];
    if (known !== undefined && place < streams.length - 1) streams.push(...streams.splice(place, 1));
    if (known?.id === forward.stream) return known;
    // The sender has abandoned this stream and begun a new one to this leader.
    if (known !== undefined && known.id > forward.stream) return undefined;
    if (!leads) {
      // The stream is unknown in a term that is over, so none of its operations was proposed.
      if (known !== undefined || !this.#hasForgotten) this.#refuseForGood(from, forward);
      return undefined;
    }
    if (forward.sequence !== 1 && this.#host.failpoint !== "forward-order-ignored") {
      this.#reply(from, forward, { kind: "outOfOrder", expected: 1 });
      return undefined;
    }
    if (streams.length === 0 && this.#streams.size >= this.#host.settings.forwardSendersMax) return undefined;
    const made: Stream = { id: forward.stream, expected: 1, answers: new NumberMap(), early: new Map() };
    if (known !== undefined) streams.pop();
    // Do not wait for gaps in the streams of earlier incarnations.
    for (const earlier of streams) earlier.early.clear();
    streams.push(made);
    if (streams.length > incarnationsOfSenderMax) {
      streams.shift();
      this.#hasForgotten = true;
    }
    this.#streams.set(from, streams);
    return made;
  }

  #propose(from: MemberId, forward: Forward, stream: Stream): void {
    const { operation, sequence } = forward;
    const answer = (outcome: Outcome): void => {
      if (outcome.kind === "proposed") this.#host.awaits(from, outcome.last);
      stream.expected = Math.max(stream.expected, sequence + 1);
      stream.answers.set(sequence, outcome);
      stream.answers.delete(sequence - this.#host.settings.forwardWindow);
      this.#reply(from, forward, outcome);
    };
    const { member, refusal } = this.#host;
    if (operation.kind === "append" && refusal !== undefined) {
      answer({ kind: "refused", reason: "overloaded", leader: member });
      return;
    }
    const makeInput = (request: number): LocalInput =>
      operation.kind === "seal" ? { type: "seal", request } : { type: "propose", request, records: operation.records };
    this.#host.ask(makeInput, (effect) => {
      const outcome = outcomeOf(effect, member);
      if (outcome.kind === "refused" && outcome.reason === "dropped") {
        // Not a final answer: while this member leads, it still expects this number next.
        const { role } = this.#host.leadership;
        const leader = role === "leader" ? member : this.#otherLeader();
        this.#reply(from, forward, { ...outcome, leader });
      } else {
        answer(outcome);
      }
    });
  }

  /** Refuses a forward for good: this member no longer leads in its term, and never will again. */
  #refuseForGood(from: MemberId, forward: Forward): void {
    this.#reply(from, forward, { kind: "refused", reason: "dropped", leader: this.#otherLeader() });
  }

  #otherLeader(): MemberId | undefined {
    const { leader } = this.#host.leadership;
    return leader === this.#host.member ? undefined : leader;
  }

  #reply(to: MemberId, { group, stream, sequence }: Forward, outcome: Outcome): void {
    this.#host.hub.send(to, { type: "forwardReply", group, stream, sequence, outcome });
  }
}

function forwardBytes({ operation }: Forward): number {
  return operation.kind === "seal" ? 0 : operation.records.reduce((sum, record) => sum + record.length, 0);
}

function outcomeOf(answer: Answer, leader: MemberId): Outcome {
  if (answer.type === "proposed") {
    return { kind: "proposed", term: answer.term, first: answer.first, last: answer.last };
  }
  return { kind: "refused", reason: answer.type === "reply" ? answer.reason : "refused", leader };
}
