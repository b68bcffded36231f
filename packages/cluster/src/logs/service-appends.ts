/**
 * This node's appends to one log that a service keeps, on their way to whoever writes there for all nodes, or to the service
 * itself: in the order of the calls. The writer takes the numbers of a stream one after another, so what the network
 * loses, repeats or holds back lets nothing overtake it; and nothing takes the other way before all that went the one way
 * has its outcome.
 */
import type { MemberId } from "@quipu/consensus";
import { type Clock, lsn, QuipuError, type Random } from "@quipu/core";
import type { Appended, Loglet } from "@quipu/log";
import type { ServiceAppend, ServiceAppendReply } from "@quipu/protocol";

export interface ServiceAppendsOptions {
  readonly inner: Loglet;
  /** Says which log it is. */
  readonly log: number;
  readonly clock: Pick<Clock, "setTimer" | "monotonicMs">;
  readonly random: Random;
  readonly member: MemberId;
  /** Who writes for all. Undefined: nobody is known, and each writes by itself. */
  readonly leader: () => MemberId | undefined;
  readonly send: (to: MemberId, message: ServiceAppend) => void;
}

/** Several times what a service takes on a busy machine. */
const answerMsMax = 3_000;
/** How often it looks whether its writer is still the one. */
const lookMs = 100;
/** Without an outcome: a replica has a few records on their way. */
const appendsMax = 1024;
/** A request's number is its stream, and its place there. */
const placesOfStream = 0x1_0000;
const streamsMax = 2 ** 32;
/** Nodes whose place in their stream is remembered: more than any cluster has, with those they replaced. */
const sendersMax = 256;

interface Append {
  readonly records: readonly Uint8Array[];
  readonly resolve: (appended: Appended) => void;
  readonly reject: (error: unknown) => void;
  /** The writer has refused it: this node tries for itself, and hears the service's own words. */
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
  /** Given to nobody, in the order of the calls. */
  #waiting: Append[] = [];
  /** With the writer, and without an outcome or refused there. */
  #sent: Sent[] = [];
  /** With the service. */
  #own = 0;
  #writer: MemberId | undefined;
  #stream: number;
  #nextRequest = 0;
  /** One was refused or got no answer: the stream ends, and what follows waits until all of it has its outcome. */
  #isBroken = false;
  /** The latest one that is in the log. */
  #appended = -1;
  #cancelLook: (() => void) | undefined;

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
    this.#cancelLook?.();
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
    else append.reject(unknown("the node that writes to the log does not know"));
  }

  /** What was refused waits again, before all others, once everything that left with it has its outcome. */
  #settle(): void {
    if (this.#isBroken && this.#sent.every(({ isRefused }) => isRefused)) {
      const again: Append[] = [];
      for (const { append, request } of this.#sent.splice(0)) {
        // Behind a later one it must not stand.
        if (request < this.#appended) append.reject(new QuipuError("OVERLOADED", "who writes to the log refused it"));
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
    return !this.#isBroken && writer === this.#writer && this.#nextRequest % placesOfStream !== 0;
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
    if (writer !== this.#writer || this.#nextRequest % placesOfStream === 0) {
      this.#writer = writer;
      this.#stream = (this.#stream + 1) % streamsMax;
      this.#nextRequest = this.#stream * placesOfStream;
      this.#appended = -1;
    }
    const request = this.#nextRequest++;
    this.#sent.push({ append, request, atMs: clock.monotonicMs(), isRefused: false });
    this.#lookLater();
    send(writer, { type: "serviceAppend", log, request, records: append.records });
  }

  #lookLater(): void {
    this.#cancelLook ??= this.#options.clock.setTimer(lookMs, () => {
      this.#cancelLook = undefined;
      this.#look();
      if (this.#sent.length > 0) this.#lookLater();
    });
  }

  /** What a writer does not answer is in doubt; and so is all that it has, once somebody else is the one. */
  #look(): void {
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

/** Where a sender is in its stream. */
interface Place {
  readonly stream: number;
  /** Every number below it was taken. */
  next: number;
  /** One was refused, and so is all that follows: its sender may have it written otherwise by now. */
  isEnded: boolean;
}

/** A message of a stream that is up to so much older than the known one is late. More may be those of another life. */
const lateStreamsMax = 4096;

/** What the writer remembers of those who ask: nothing is taken twice, and nothing before what was asked for earlier. */
export class SendersInOrder {
  /** By log and sender, who was heard of last at the end. */
  readonly #places: Map<string, Place> = new Map();

  /** `leads`: this member writes, and has the log open. Nobody waits for an answer to what is "repeated". */
  take(from: MemberId, { log, request }: ServiceAppend, leads: boolean): "taken" | "refused" | "repeated" {
    const [stream, number] = [Math.floor(request / placesOfStream), request % placesOfStream];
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
