/**
 * Forwards this member's operations to the leader on another node, in order: a stream of numbered messages, each sent
 * again until it is answered. A stream belongs to one term. The leader proposes each number once, and never before the
 * number below it (forward-receiver.ts). So operations enter its log in call order, even if messages are lost, repeated
 * or late.
 */
import type { MemberId, Term } from "@quipu/consensus";
import type { Random } from "@quipu/core";
import type { ForwardReply } from "@quipu/protocol";
import type { GroupHost } from "./group-host.ts";
import type { Operation, Place } from "./operation.ts";

/**
 * The number of streams per incarnation of a sender. It begins a new stream each time it starts forwarding to a leader.
 */
const streamsOfIncarnation = 0x1_0000;

/** Allocates the stream ids of a member in ascending order. When they are used up, it starts a new incarnation. */
export class Streams {
  readonly #random: Random;
  #incarnation: number;
  #begun = 0;

  constructor(random: Random) {
    this.#random = random;
    this.#incarnation = random.uint32();
  }

  next(): number {
    if (this.#begun === streamsOfIncarnation) {
      this.#incarnation = this.#random.uint32();
      this.#begun = 0;
    }
    return this.#incarnation * streamsOfIncarnation + this.#begun++;
  }
}

/**
 * Returns the sender's incarnation in a stream id. Streams of one incarnation are ordered: a leader ignores a stream
 * that is older than one it already knows.
 */
export function incarnationOf(stream: number): number {
  return Math.floor(stream / streamsOfIncarnation);
}

interface Sent {
  readonly sequence: number;
  readonly operation: Operation;
  /** The tick in which the operation was last sent. */
  sentTicks: number;
}

export interface ForwarderHooks {
  placed(operation: Operation, place: Place): void;
  refused(operation: Operation, reason: "sealed" | "overloaded" | "refused"): void;
  /** Called when the leader has stepped down and never proposed these operations. They go to the next leader first. */
  returned(operations: readonly Operation[]): void;
  /** Called when the outcome is unknown: the operation may be in the log, or may still enter it. */
  lost(operation: Operation, why: string): void;
}

export class Forwarder {
  readonly #host: GroupHost;
  readonly #hooks: ForwarderHooks;
  readonly #term: Term;
  readonly #leader: MemberId;
  readonly #stream: number;
  #nextSequence = 1;
  /** Unanswered operations, in the order of their numbers. */
  #window: Sent[] = [];
  /** Total size of the operations in `#window`. */
  #windowBytes = 0;
  /** True if the stream accepts no more operations. */
  #ended = false;
  #deposed = false;
  /**
   * The tick in which the stream last resent a missing number. Once per tick is enough, however many answers report it.
   */
  #wentBackTicks = -1;

  constructor(host: GroupHost, hooks: ForwarderHooks, term: Term, leader: MemberId, stream: number) {
    this.#host = host;
    this.#hooks = hooks;
    this.#term = term;
    this.#leader = leader;
    this.#stream = stream;
  }

  get term(): Term {
    return this.#term;
  }

  get hasEnded(): boolean {
    return this.#ended;
  }

  /** True if the leader answered that it has stepped down. */
  get isDeposed(): boolean {
    return this.#deposed;
  }

  get hasRoom(): boolean {
    const oldest = this.#window[0]?.sequence ?? this.#nextSequence;
    const { forwardWindow, forwardEarlyBytesMax } = this.#host.settings;
    if (this.#ended || this.#windowBytes >= forwardEarlyBytesMax) return false;
    // Limited by sequence number, not by count: the leader remembers only the answers to the last numbers.
    return this.#nextSequence - oldest < forwardWindow;
  }

  send(operation: Operation): void {
    const sent = { sequence: this.#nextSequence++, operation, sentTicks: this.#host.nowTicks };
    this.#window.push(sent);
    this.#windowBytes += operation.bytes;
    this.#transmit(sent);
  }

  onReply(from: MemberId, { stream, sequence, outcome }: ForwardReply): void {
    if (stream !== this.#stream || from !== this.#leader) return;
    if (outcome.kind === "outOfOrder") {
      this.#goBack(outcome.expected);
      return;
    }
    const at = this.#window.findIndex((sent) => sent.sequence === sequence);
    const operation = this.#window[at]?.operation;
    if (operation === undefined) return;
    if (outcome.kind === "refused" && outcome.reason === "dropped") {
      // If it is still the leader but is transferring its leadership, it may accept the operation a little later.
      if (outcome.leader !== from) this.#return(at);
      return;
    }
    if (outcome.kind === "refused") {
      this.#take(at, 1);
      this.#hooks.refused(operation, outcome.reason as "sealed" | "overloaded" | "refused");
      return;
    }
    if (outcome.term !== this.#term || !fits(operation, outcome)) return;
    this.#take(at, 1);
    this.#hooks.placed(operation, outcome);
  }

  /** Sends unanswered operations again, and gives up on a leader that is silent for too long. */
  tick(): void {
    const { nowTicks, settings } = this.#host;
    const oldest = this.#window[0];
    if (oldest !== undefined && oldest.operation.deadlineTicks <= nowTicks) {
      this.end("the leader did not answer");
      return;
    }
    let bytes = 0;
    for (const sent of this.#window) {
      if (nowTicks - sent.sentTicks < settings.forwardRetryTicks) continue;
      bytes += sent.operation.bytes;
      if (bytes > settings.forwardRetryBytesMax && sent !== oldest) return;
      this.#transmit(sent);
    }
  }

  /** Ends the stream because the term is over or the leader is silent. Unanswered operations are reported as lost. */
  end(why: string): void {
    this.#ended = true;
    for (const { operation } of this.#take(0)) this.#hooks.lost(operation, why);
  }

  #take(at: number, count: number = this.#window.length): readonly Sent[] {
    const taken = this.#window.splice(at, count);
    for (const { operation } of taken) this.#windowBytes -= operation.bytes;
    return taken;
  }

  /** Resends the number that the leader waits for; it has everything before it. */
  #goBack(expected: number): void {
    const { nowTicks } = this.#host;
    if (this.#wentBackTicks === nowTicks) return;
    this.#wentBackTicks = nowTicks;
    const missing = this.#window.find(({ sequence }) => sequence === expected);
    if (missing !== undefined) this.#transmit(missing);
  }

  /**
   * Hands back the operations from window index `at` on. The leader has not proposed them, and never will in this term.
   */
  #return(at: number): void {
    this.#ended = true;
    this.#deposed = true;
    this.#hooks.returned(this.#take(at).map(({ operation }) => operation));
    this.end("the leader changed");
  }

  #transmit(sent: Sent): void {
    sent.sentTicks = this.#host.nowTicks;
    this.#host.hub.send(this.#leader, {
      type: "forward",
      group: this.#host.group,
      term: this.#term,
      stream: this.#stream,
      sequence: sent.sequence,
      operation: sent.operation.content,
    });
  }
}

function fits({ content }: Operation, { first, last }: Place): boolean {
  return last - first + 1 === (content.kind === "seal" ? 1 : content.records.length);
}
