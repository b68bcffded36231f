/**
 * A loglet in a datastore whose appends go through the shard's leader, if that is another node and does its job. This
 * node reads, seals and trims it directly.
 */
import type { MemberId } from "@quipu/consensus";
import { type Clock, lsn, type Lsn, QuipuError, type Random } from "@quipu/core";
import { closedError, Forwarder, sealedError, unknownError } from "@quipu/log";
import type { Appended, Loglet, OrderedStream, Subscription, Tail } from "@quipu/log";
import type { ServiceAppend, ServiceAppendOutcome, ServiceAppendReply } from "@quipu/protocol";
import type { ShardLink } from "@quipu/shard";
import { activeMs } from "./batch-notices.ts";

export interface OneWriterOptions {
  readonly shard: number;
  /** Reaches the other replicas of the shard. */
  readonly link: Pick<ShardLink, "member" | "peers" | "send" | "handle">;
  readonly clock: Pick<Clock, "setTimer" | "monotonicMs">;
  readonly random: Random;
  /** Returns the member that writes for all nodes. Undefined if none is known; each node then writes directly. */
  readonly leader: () => MemberId | undefined;
  /** Rejects if this node may no longer write. Undefined if it is known that it may. */
  readonly confirmMember?: () => Promise<void> | undefined;
  /** See `ExternalService.isReplicated`. */
  readonly isReplicated?: () => boolean | undefined;
}

/** The timeout for the leader's reply: several times as long as a service takes on a busy machine. */
const answerMsMax = 3_000;
/** The time for which a node writes directly after the leader has left an append unanswered. */
const bypassMs = 30_000;
/** The interval of the check for timeouts and for a change of the leader. */
const checkIntervalMs = 100;
/** The maximum number of appends without an outcome. A replica has only a few records in flight. */
const appendsMax = 1024;

/** The stream of one node's appends to the leader. */
export const appendStream: OrderedStream<readonly Uint8Array[]> = {
  type: "stream",
  // Far more than a replica has in flight.
  window: 64,
  windowBytesMax: 8 * 1024 * 1024,
  // Longer than a service usually takes, and short enough for several attempts.
  resendMs: 500,
  // 5 MB/s: repeated appends must not fill a slow link.
  resendBytesMax: 512 * 1024,
  bytesOf: (records) => records.reduce((sum, record) => sum + record.length, 0),
};

interface Append {
  /** The number of this call of `append`, from 1. */
  readonly order: number;
  readonly content: readonly Uint8Array[];
  readonly resolve: (appended: Appended) => void;
  readonly reject: (error: unknown) => void;
}

export class ForwardingLoglet implements Loglet {
  readonly inner: Loglet;
  /** Identifies the log in messages. */
  readonly #number: number;
  readonly #options: OneWriterOptions;
  readonly #onClose: () => void;
  readonly #forwarder: Forwarder<Append, readonly Uint8Array[], ServiceAppendOutcome, { readonly member: MemberId }>;
  /** The number of appends that this node is writing directly. */
  #direct = 0;
  #calls = 0;
  /** The `order` of the latest append that a leader has put into the log. */
  #appended = 0;
  /** The `order` of the latest one that it has refused. This node writes up to there, and gets the service's own error. */
  #refused = 0;
  /** The leader that has last failed to answer, and the time until which it is not asked. */
  #silent: { readonly member: MemberId; readonly untilMs: number } | undefined;
  /** The time at which the leader was last told that this node reads. */
  #readingMs = -Infinity;
  #cancelCheck: (() => void) | undefined;

  constructor(inner: Loglet, number: number, options: OneWriterOptions, onClose: () => void) {
    this.inner = inner;
    this.#number = number;
    this.#options = options;
    this.#onClose = onClose;
    const { clock, random } = options;
    this.#forwarder = new Forwarder({
      mode: appendStream,
      random,
      nowMs: () => clock.monotonicMs(),
      routeOf: ({ order }) => {
        const member = order > this.#refused ? this.#otherWriter() : undefined;
        if (member === undefined) return "here";
        return this.#direct === 0 ? { member } : undefined;
      },
      timeoutMsOf: () => answerMsMax,
      send: ({ member }, rpc) => this.#send(member, rpc),
      offerHere: ({ order, content, resolve, reject }) => {
        this.#forwarder.shift();
        // If a later append is already in the log, a retry would break the order.
        if (order < this.#appended) reject(new QuipuError("OVERLOADED", "the leader rejected the append"));
        else this.#write(content).then(resolve, reject);
      },
      onReply: (append, outcome) => this.#onOutcome(append, outcome),
      onLost: ({ reject }, why) => reject(unknownError(`the leader ${why}`)),
      onRefused: (_, appends) => (this.#refused = Math.max(this.#refused, ...appends.map(({ order }) => order))),
      onTimeout: ({ member }) => (this.#silent = { member, untilMs: clock.monotonicMs() + bypassMs }),
    });
  }

  get engine(): string {
    return this.inner.engine;
  }

  get needsRollover(): boolean {
    return this.inner.needsRollover === true;
  }

  get problem(): string | undefined {
    return this.inner.problem;
  }

  get isLeaderless(): boolean {
    return this.inner.isLeaderless === true;
  }

  append(records: readonly Uint8Array[]): Promise<Appended> {
    const count = this.#forwarder.size + this.#direct;
    if (count >= appendsMax) return Promise.reject(new QuipuError("OVERLOADED", `${count} appends are in progress`));
    if (this.#forwarder.size === 0 && this.#otherWriter() === undefined) return this.#write(records);
    return new Promise((resolve, reject) => {
      this.#forwarder.push({ order: ++this.#calls, content: records, resolve, reject });
      this.#pump();
    });
  }

  onReply(from: MemberId, rpc: ServiceAppendReply["rpc"]): void {
    this.#forwarder.receive(from, rpc);
    this.#pump();
  }

  /** The log of a cluster that a standby has replaced still answers, and an evicted node has not been told of that. */
  async tail(): Promise<Tail> {
    this.#askForBatches();
    const [tail] = await Promise.all([this.inner.tail(), this.#options.confirmMember?.()]);
    return tail;
  }

  read(from: Lsn, onDelivery: Parameters<Loglet["read"]>[1]): Subscription {
    return this.inner.read(from, onDelivery);
  }

  trim(upTo: Lsn): Promise<void> {
    return this.inner.trim(upTo);
  }

  seal(): Promise<void> {
    return this.inner.seal();
  }

  async close(): Promise<void> {
    this.#onClose();
    this.#cancelCheck?.();
    for (const { reject } of this.#forwarder.takeUnanswered()) reject(closedError("unknown"));
    for (const { reject } of this.#forwarder.takeWaiting()) reject(closedError());
    await this.inner.close();
  }

  /** Returns the node to which appends go. Undefined if this node has to write them itself. */
  #otherWriter(): MemberId | undefined {
    const { leader, link, clock } = this.#options;
    const writer = leader();
    if (writer === undefined || writer === link.member) return undefined;
    const isSilent = writer === this.#silent?.member && clock.monotonicMs() < this.#silent.untilMs;
    return isSilent || !link.peers().includes(writer) ? undefined : writer;
  }

  #send(leader: MemberId, rpc: ServiceAppend["rpc"]): void {
    const { shard, link } = this.#options;
    link.send(leader, { type: "serviceAppend", shard, log: this.#number, rpc });
  }

  /** A read would have to fetch the batches that the leader holds back. Any request stops that, even one for a ticket. */
  #askForBatches(): void {
    const { clock, isReplicated } = this.#options;
    const leader = isReplicated?.() === true ? this.#otherWriter() : undefined;
    if (leader === undefined || clock.monotonicMs() - this.#readingMs < activeMs / 2) return;
    this.#readingMs = clock.monotonicMs();
    this.#send(leader, { kind: "open", nonce: 0 });
  }

  #write(records: readonly Uint8Array[]): Promise<Appended> {
    const appended = this.inner.append(records);
    this.#direct += 1;
    appended.then(this.#written, this.#written);
    return appended;
  }

  readonly #written = (): void => {
    this.#direct -= 1;
    if (this.#forwarder.size > 0) this.#pump();
  };

  #onOutcome({ order, resolve, reject }: Append, outcome: ServiceAppendOutcome): "declined" | void {
    switch (outcome.kind) {
      case "appended":
        this.#appended = Math.max(this.#appended, order);
        return resolve({ first: lsn(outcome.first), last: lsn(outcome.last) });
      case "sealed":
        return reject(sealedError());
      case "failed":
        this.#refused = Math.max(this.#refused, order);
        return "declined";
      case "unknown":
        return reject(unknownError("the leader does not know the outcome"));
    }
  }

  /** The check runs only while there are appends, so that a quiet node does not wake for it. */
  #pump(): void {
    this.#forwarder.pump();
    if (this.#forwarder.size > 0) {
      this.#cancelCheck ??= this.#options.clock.setTimer(checkIntervalMs, () => this.#check());
    } else {
      this.#cancelCheck?.();
      this.#cancelCheck = undefined;
    }
  }

  /** A leader that is replaced usually still answers, so it has until this check. */
  #check(): void {
    this.#cancelCheck = undefined;
    const { leader, link } = this.#options;
    const asked = this.#forwarder.leader?.member;
    if (asked !== (leader() ?? asked)) this.#forwarder.leave("was replaced");
    else if (asked !== undefined && !link.peers().includes(asked)) this.#forwarder.leave("is unreachable");
    else this.#forwarder.tick();
    this.#pump();
  }
}
