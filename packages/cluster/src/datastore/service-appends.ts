/**
 * Sends this node's appends to a log in a datastore, either through the shared writer (the shard's leader) or
 * directly. Appends reach the log in the order of the calls.
 *
 * Appends go to the writer in an ordered stream of calls. The node changes between the two routes only when all appends
 * on the old route have an outcome.
 */
import type { MemberId } from "@quipu/consensus";
import { type Clock, lsn, QuipuError, type Random } from "@quipu/core";
import { type Appended, type Loglet, type OrderedStream, RpcClient } from "@quipu/log";
import type { ServiceAppend, ServiceAppendOutcome, ServiceAppendReply } from "@quipu/protocol";

export interface ServiceAppendsOptions {
  readonly inner: Loglet;
  readonly clock: Pick<Clock, "setTimer" | "monotonicMs">;
  readonly random: Random;
  readonly member: MemberId;
  /** Returns the member that writes for all nodes. Undefined if none is known; each node then writes directly. */
  readonly leader: () => MemberId | undefined;
  readonly isReachable: (member: MemberId) => boolean;
  readonly send: (to: MemberId, rpc: ServiceAppend["rpc"]) => void;
}

/** The timeout for the writer's reply: several times as long as a service takes on a busy machine. */
const answerMsMax = 3_000;
/** The time for which a node writes directly after the writer has left an append unanswered. */
const bypassMs = 30_000;
/** The interval of the check for timeouts and for a change of the writer. */
const checkIntervalMs = 100;
/** The maximum number of appends without an outcome. A replica has only a few records in flight. */
const appendsMax = 1024;

/** The stream of one node's appends to the writer. */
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
  readonly records: readonly Uint8Array[];
  readonly resolve: (appended: Appended) => void;
  readonly reject: (error: unknown) => void;
  /** True if the writer has refused the append. This node then writes it directly, and gets the service's own error. */
  readonly isRefused: boolean;
  /** The time at which it was sent to the writer. */
  askedMs: number;
}

interface Stream {
  readonly writer: MemberId;
  readonly client: RpcClient<Append, readonly Uint8Array[], ServiceAppendOutcome>;
}

export class ServiceAppends {
  readonly #options: ServiceAppendsOptions;
  /** The appends that were not sent yet, in the order of the calls. */
  #waiting: Append[] = [];
  #stream: Stream | undefined;
  /** The appends that the writer has certainly not written. Nothing is sent until all others have an outcome. */
  readonly #refused: Append[] = [];
  /** The number of direct appends to the service that are in flight. */
  #own = 0;
  #calls = 0;
  /** The `order` of the latest append that the writer has put into the log. */
  #appended = 0;
  /** The writer that has last failed to answer, and the time until which it is not asked. */
  #silent: { readonly writer: MemberId; readonly untilMs: number } | undefined;
  #cancelCheck: (() => void) | undefined;

  constructor(options: ServiceAppendsOptions) {
    this.#options = options;
  }

  append(records: readonly Uint8Array[]): Promise<Appended> {
    const count = this.#waiting.length + this.#sent.length + this.#refused.length + this.#own;
    if (count >= appendsMax) return Promise.reject(new QuipuError("OVERLOADED", `${count} appends are in progress`));
    return new Promise((resolve, reject) => {
      this.#waiting.push({ order: ++this.#calls, records, resolve, reject, isRefused: false, askedMs: Infinity });
      this.#pump();
    });
  }

  onReply(from: MemberId, { rpc }: ServiceAppendReply): void {
    if (from === this.#stream?.writer) this.#stream.client.receive(rpc);
    this.#pump();
  }

  close(): void {
    this.#cancelCheck?.();
    const closed = (outcome: "definite" | "unknown"): QuipuError =>
      new QuipuError("SHUTTING_DOWN", "the log is closed", { outcome });
    for (const { reject } of this.#sent) reject(closed("unknown"));
    for (const { reject } of [...this.#refused.splice(0), ...this.#waiting.splice(0)]) reject(closed("definite"));
    this.#stream = undefined;
  }

  /** The appends that wait for the writer's reply. */
  get #sent(): readonly Append[] {
    return this.#stream?.client.calls ?? [];
  }

  #onOutcome(append: Append, outcome: ServiceAppendOutcome): void {
    switch (outcome.kind) {
      case "appended":
        this.#appended = Math.max(this.#appended, append.order);
        return append.resolve({ first: lsn(outcome.first), last: lsn(outcome.last) });
      case "sealed":
        return append.reject(new QuipuError("LOG_SEALED", "the log is sealed"));
      case "failed":
        return void this.#refused.push(append);
      case "unknown":
        return append.reject(unknown("does not know the outcome"));
    }
  }

  /** Puts the refused appends back at the head of the queue. */
  #requeueRefused(): void {
    const again: Append[] = [];
    for (const append of this.#refused.splice(0).sort((left, right) => left.order - right.order)) {
      // If a later append is already in the log, a retry would break the order.
      if (append.order < this.#appended) append.reject(new QuipuError("OVERLOADED", "the leader rejected the append"));
      else again.push({ ...append, isRefused: true });
    }
    this.#waiting = [...again, ...this.#waiting];
  }

  #pump(): void {
    if (this.#refused.length > 0) {
      if (this.#sent.length > 0) return;
      this.#requeueRefused();
    }
    for (let next = this.#waiting[0]; next !== undefined; next = this.#waiting[0]) {
      const writer = next.isRefused ? undefined : this.#writer;
      const isSameWay = writer === undefined ? this.#sent.length === 0 : this.#own === 0 && this.#mayAsk(writer);
      if (!isSameWay) return;
      this.#waiting.shift();
      if (writer === undefined) this.#write(next);
      else this.#ask(writer, next);
    }
  }

  /** The node to which appends go. Undefined if this node has to write them itself. */
  get #writer(): MemberId | undefined {
    const { leader, member, isReachable, clock } = this.#options;
    const writer = leader();
    if (writer === this.#silent?.writer && clock.monotonicMs() < (this.#silent?.untilMs ?? 0)) return undefined;
    return writer === undefined || writer === member || !isReachable(writer) ? undefined : writer;
  }

  #mayAsk(writer: MemberId): boolean {
    return (writer === this.#stream?.writer && this.#stream.client.hasRoom) || this.#sent.length === 0;
  }

  #write({ records, resolve, reject }: Append): void {
    this.#own += 1;
    this.#options.inner
      .append(records)
      .then(resolve, reject)
      .finally(() => {
        this.#own -= 1;
        this.#pump();
      });
  }

  #ask(writer: MemberId, append: Append): void {
    if (writer !== this.#stream?.writer || this.#stream.client.hasEnded) this.#stream = this.#streamTo(writer);
    append.askedMs = this.#options.clock.monotonicMs();
    this.#stream.client.call(append, append.records, answerMsMax);
    this.#checkLater();
  }

  #streamTo(writer: MemberId): Stream {
    const { send, clock, random } = this.#options;
    const client: Stream["client"] = new RpcClient({
      mode: appendStream,
      random,
      nowMs: () => clock.monotonicMs(),
      send: (rpc) => send(writer, rpc),
      onReply: (append, outcome) => this.#onOutcome(append, outcome),
      onLost: (append, why) => {
        const isLate = clock.monotonicMs() - append.askedMs >= answerMsMax;
        if (isLate) this.#silent = { writer, untilMs: clock.monotonicMs() + bypassMs };
        append.reject(unknown(why));
      },
      onRefused: (appends) => this.#refused.push(...appends),
    });
    return { writer, client };
  }

  #checkLater(): void {
    this.#cancelCheck ??= this.#options.clock.setTimer(checkIntervalMs, () => {
      this.#cancelCheck = undefined;
      const [leader, stream] = [this.#options.leader(), this.#stream];
      if (leader !== undefined && leader !== stream?.writer) stream?.client.end("was replaced");
      else if (stream !== undefined && !this.#options.isReachable(stream.writer)) stream.client.end("is unreachable");
      else stream?.client.tick();
      this.#pump();
      if (this.#sent.length > 0) this.#checkLater();
    });
  }
}

function unknown(why: string): QuipuError {
  return new QuipuError(
    "LOG_APPEND_UNKNOWN",
    `the append may still appear in the log: the node that writes to it ${why}`,
  );
}
