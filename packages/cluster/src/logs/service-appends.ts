/**
 * Sends this node's appends to a log in an external service, either through the shared writer (the cluster's leader) or
 * directly. Appends reach the log in the order of the calls.
 *
 * Requests to the writer are numbered within a stream, and the writer accepts them only in sequence. So lost,
 * duplicated or delayed messages cannot reorder them. The node changes between the two routes only when all appends on
 * the old route have an outcome.
 */
import type { MemberId } from "@quipu/consensus";
import { type Clock, lsn, QuipuError, type Random } from "@quipu/core";
import type { Appended, Loglet } from "@quipu/log";
import type { ServiceAppend, ServiceAppendReply } from "@quipu/protocol";

export interface ServiceAppendsOptions {
  readonly inner: Loglet;
  /** The number that identifies the log in messages. */
  readonly log: number;
  readonly clock: Pick<Clock, "setTimer" | "monotonicMs">;
  readonly random: Random;
  readonly member: MemberId;
  /** Returns the member that writes for all nodes. Undefined if none is known; each node then writes directly. */
  readonly leader: () => MemberId | undefined;
  readonly send: (to: MemberId, message: ServiceAppend) => void;
}

/** The timeout for the writer's reply: several times as long as a service takes on a busy machine. */
const answerMsMax = 3_000;
/** The interval of the check for timeouts and for a change of the writer. */
const checkIntervalMs = 100;
/** The maximum number of appends without an outcome. A replica has only a few records in flight. */
const appendsMax = 1024;
/** The number of requests in one stream. A request's number encodes its stream and its index in the stream. */
const requestsPerStream = 0x1_0000;
const streamsMax = 2 ** 32;
/** The maximum number of senders that the writer remembers: more than any cluster has, counting replaced members. */
const sendersMax = 256;

interface Append {
  readonly records: readonly Uint8Array[];
  readonly resolve: (appended: Appended) => void;
  readonly reject: (error: unknown) => void;
  /** True if the writer has refused the append. This node then writes it directly, and gets the service's own error. */
  readonly isRefused: boolean;
}

interface Sent {
  readonly append: Append;
  readonly request: number;
  readonly atMs: number;
  isRefused: boolean;
}

export class ServiceAppends {
  readonly #options: ServiceAppendsOptions;
  /** The appends that were not sent yet, in the order of the calls. */
  #waiting: Append[] = [];
  /** The appends that were sent to the writer and have no outcome yet, or were refused. */
  #sent: Sent[] = [];
  /** The number of direct appends to the service that are in flight. */
  #own = 0;
  #writer: MemberId | undefined;
  #stream: number;
  #nextRequest = 0;
  /**
   * True after an append was refused or timed out. The stream then ends, and later appends wait until all its requests
   * have an outcome.
   */
  #isBroken = false;
  /** The number of the latest request that is known to be in the log, or -1. */
  #appended = -1;
  #cancelCheck: (() => void) | undefined;

  constructor(options: ServiceAppendsOptions) {
    this.#options = options;
    this.#stream = options.random.uint32();
  }

  append(records: readonly Uint8Array[]): Promise<Appended> {
    const count = this.#waiting.length + this.#sent.length + this.#own;
    if (count >= appendsMax) return Promise.reject(new QuipuError("OVERLOADED", `${count} appends are in progress`));
    return new Promise((resolve, reject) => {
      this.#waiting.push({ records, resolve, reject, isRefused: false });
      this.#pump();
    });
  }

  onReply(from: MemberId, { request, outcome }: ServiceAppendReply): void {
    const sent = this.#sent.find((other) => other.request === request);
    if (sent === undefined || from !== this.#writer) return;
    if (outcome.kind === "refused") {
      sent.isRefused = true;
      this.#isBroken = true;
    } else {
      this.#sent.splice(this.#sent.indexOf(sent), 1);
      this.#end(sent, outcome);
    }
    this.#settle();
  }

  close(): void {
    this.#cancelCheck?.();
    const closed = (outcome: "definite" | "unknown"): QuipuError =>
      new QuipuError("SHUTTING_DOWN", "the log is closed", { outcome });
    for (const { append, isRefused } of this.#sent.splice(0)) append.reject(closed(isRefused ? "definite" : "unknown"));
    for (const { reject } of this.#waiting.splice(0)) reject(closed("definite"));
  }

  #end({ append, request }: Sent, outcome: Exclude<ServiceAppendReply["outcome"], { readonly kind: "refused" }>): void {
    if (outcome.kind === "appended") {
      this.#appended = Math.max(this.#appended, request);
      append.resolve({ first: lsn(outcome.first), last: lsn(outcome.last) });
    } else if (outcome.kind === "sealed") append.reject(new QuipuError("LOG_SEALED", "the log is sealed"));
    else append.reject(unknown("the node that writes to the log does not know the outcome"));
  }

  /**
   * Once all requests of a broken stream have an outcome, puts the refused ones back at the head of the queue. Then
   * sends what it can.
   */
  #settle(): void {
    if (this.#isBroken && this.#sent.every(({ isRefused }) => isRefused)) {
      const again: Append[] = [];
      for (const { append, request } of this.#sent.splice(0)) {
        // If a later request is already in the log, a retry would break the order.
        if (request < this.#appended) append.reject(new QuipuError("OVERLOADED", "the leader refused the append"));
        else again.push({ ...append, isRefused: true });
      }
      this.#waiting = [...again, ...this.#waiting];
      this.#isBroken = false;
      this.#writer = undefined;
    }
    this.#pump();
  }

  #pump(): void {
    for (let next = this.#waiting[0]; next !== undefined; next = this.#waiting[0]) {
      const { leader, member } = this.#options;
      const writer = next.isRefused || leader() === member ? undefined : leader();
      const isSameWay = writer === undefined ? this.#sent.length === 0 : this.#own === 0 && this.#mayAsk(writer);
      if (!isSameWay) return;
      this.#waiting.shift();
      if (writer === undefined) this.#write(next);
      else this.#ask(writer, next);
    }
  }

  #mayAsk(writer: MemberId): boolean {
    if (this.#sent.length === 0) return true;
    return !this.#isBroken && writer === this.#writer && this.#nextRequest % requestsPerStream !== 0;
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
    const { send, log, clock } = this.#options;
    if (writer !== this.#writer || this.#nextRequest % requestsPerStream === 0) {
      this.#writer = writer;
      this.#stream = (this.#stream + 1) % streamsMax;
      this.#nextRequest = this.#stream * requestsPerStream;
      this.#appended = -1;
    }
    const request = this.#nextRequest++;
    this.#sent.push({ append, request, atMs: clock.monotonicMs(), isRefused: false });
    this.#checkLater();
    send(writer, { type: "serviceAppend", log, request, records: append.records });
  }

  #checkLater(): void {
    this.#cancelCheck ??= this.#options.clock.setTimer(checkIntervalMs, () => {
      this.#cancelCheck = undefined;
      this.#failLost();
      if (this.#sent.length > 0) this.#checkLater();
    });
  }

  /**
   * Fails appends with an unknown outcome if the writer has not answered them in time, or if another member has become
   * the writer.
   */
  #failLost(): void {
    const { clock } = this.#options;
    const leader = this.#options.leader();
    const isReplaced = leader !== undefined && leader !== this.#writer;
    const isLost = ({ isRefused, atMs }: Sent): boolean =>
      !isRefused && (isReplaced || clock.monotonicMs() - atMs >= answerMsMax);
    const lost = this.#sent.filter(isLost);
    if (lost.length === 0) return;
    this.#isBroken = true;
    this.#sent = this.#sent.filter((sent) => !lost.includes(sent));
    for (const { append } of lost) append.reject(unknown("the node that writes to the log did not answer"));
    this.#settle();
  }
}

/** A sender's position in its stream. */
interface Place {
  readonly stream: number;
  /** The next expected index. All requests below it were accepted. */
  next: number;
  /**
   * True once a request was refused. All later ones are refused too, because the sender may have written that one by
   * another route.
   */
  isEnded: boolean;
}

/**
 * A message from a stream that is at most this far below the known one is late. A lower stream may be from a new
 * incarnation of the sender.
 */
const lateStreamsMax = 4096;

/** The writer's record of its senders. It ensures that requests are accepted only once, and only in order. */
export class SendersInOrder {
  /** The positions by log and sender, most recently heard last. */
  readonly #places: Map<string, Place> = new Map();

  /**
   * Decides whether to accept a request. `leads` is true if this member is the writer and has the log open. A
   * "repeated" request needs no reply.
   */
  take(from: MemberId, { log, request }: ServiceAppend, leads: boolean): "taken" | "refused" | "repeated" {
    const [stream, number] = [Math.floor(request / requestsPerStream), request % requestsPerStream];
    const key = `${log}/${from}`;
    const known = this.#places.get(key);
    if (known !== undefined && known.stream > stream && known.stream - stream <= lateStreamsMax) return "refused";
    const place = known?.stream === stream ? known : { stream, next: 0, isEnded: false };
    if (number < place.next) return "repeated";
    this.#remember(key, place);
    place.isEnded ||= !leads || number !== place.next;
    if (place.isEnded) return "refused";
    place.next += 1;
    return "taken";
  }

  #remember(key: string, place: Place): void {
    this.#places.delete(key);
    this.#places.set(key, place);
    const [oldest] = this.#places.keys();
    if (this.#places.size > sendersMax && oldest !== undefined) this.#places.delete(oldest);
  }
}

function unknown(why: string): QuipuError {
  return new QuipuError("LOG_APPEND_UNKNOWN", `the append may still appear in the log: ${why}`);
}
