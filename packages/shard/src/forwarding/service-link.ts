/**
 * Sends the requests of a remote shard to a forwarding service: chooses the service, detects when it has failed, and
 * switches to another one.
 *
 * A request ends in one of three ways: with an answer; with a definite error, if no service can have handled it; or
 * with an unknown one. Records never go to two services at the same time, so that they reach the log in order.
 */
import type { MemberId } from "@quipu/consensus";
import { ByteReader, type Clock, DecodeError, QuipuError, type Random } from "@quipu/core";
import { forwardedBytesMax, type ShardReply } from "@quipu/protocol";
import type { RemoteShardLimits } from "../replica/forwarding-limits.ts";
import type { SnapshotLink } from "../snapshot/settings.ts";
import {
  decodeAnswer,
  encodeRequest,
  type ForwardedAnswer,
  type ForwardedRequest,
  type ShardReport,
} from "./requests.ts";

export interface ServiceLinkOptions {
  readonly shard: number;
  readonly link: SnapshotLink;
  readonly clock: Pick<Clock, "monotonicMs" | "setTimer">;
  readonly random: Random;
  /** Nodes with a replica of the shard. */
  readonly replicas: () => readonly MemberId[];
  readonly limits: RemoteShardLimits;
  /** Called with the shard's state in each reply. */
  readonly onReport: (report: ShardReport) => void;
}

type Answer = Exclude<ForwardedAnswer, { readonly type: "refused" | "opened" }>;

interface Answered {
  readonly answer: Answer;
  readonly report: ShardReport;
  readonly service: MemberId;
}

interface Call {
  /** Number of this call of `ask`. */
  readonly order: number;
  readonly body: Uint8Array;
  /** True for records. All records in flight go to the same service. */
  readonly isOrdered: boolean;
  readonly replyMsMax: number;
  readonly resolve: (answered: Answered) => void;
  readonly reject: (error: QuipuError) => void;
}

interface SentCall extends Call {
  readonly service: MemberId;
  readonly sentMs: number;
}

interface ChosenService {
  readonly member: MemberId;
  /** Undefined until the service has issued a ticket. */
  ticket: number | undefined;
  /** The time of the last message from the service, or of the first request to it. */
  heardMs: number;
  /** The time since which the service's log has had no leader. Undefined if it has one. */
  leaderlessSinceMs: number | undefined;
}

/** The interval at which timeouts are checked. */
const checkMs = 50;
/** The maximum number of requests that wait for a service. The callers have tighter limits of their own. */
const waitingMax = 1024;

export class ServiceLink {
  readonly #options: ServiceLinkOptions;
  readonly #reader = new ByteReader();
  /** Requests that are not sent yet. */
  #waiting: Call[] = [];
  readonly #sent = new Map<number, SentCall>();
  readonly #parts = new ReplyParts();
  #service: ChosenService | undefined;
  /** A better service. The link switches to it when no record is in flight. */
  #wanted: MemberId | undefined;
  /** Nodes whose service has failed, each with the time until which it is avoided. */
  readonly #avoided = new Map<MemberId, number>();
  /** The time since which no service has accepted requests. Undefined while one does. */
  #unservedSinceMs: number | undefined;
  /** The time at which a service was last chosen. */
  #chosenMs = Number.NEGATIVE_INFINITY;
  #lastRequest: number;
  #calls = 0;
  #cancelCheck: (() => void) | undefined;
  #closedBecause: QuipuError | undefined;

  constructor(options: ServiceLinkOptions) {
    this.#options = options;
    // Start at a random number, so that the requests of an earlier process of this node have other numbers.
    this.#lastRequest = options.random.uint32() * 0x10_0000;
    options.link.handle("shardReply", (from, message) => this.#onReply(from, message));
  }

  /** The reachable nodes that have a replica of the shard. */
  get candidates(): readonly MemberId[] {
    const { replicas, link } = this.#options;
    const peers = new Set(link.peers());
    return replicas().filter((service) => peers.has(service) || service === link.member);
  }

  ask(request: ForwardedRequest, replyMsMax: number = this.#options.limits.replyMsMax): Promise<Answered> {
    return new Promise((resolve, reject) => {
      if (this.#closedBecause !== undefined) return reject(this.#closedBecause);
      if (this.#waiting.length >= waitingMax) return reject(noService());
      const body = encodeRequest(request);
      if (body.length > forwardedBytesMax) {
        const text = `a request to a shard on another node has at most ${forwardedBytesMax} bytes; name fewer keys`;
        return reject(new QuipuError("VALUE_TOO_LARGE", text));
      }
      const isOrdered = request.type === "record";
      const order = ++this.#calls;
      this.#waiting.push({ order, body, isOrdered, replyMsMax, resolve, reject });
      this.#pump();
    });
  }

  /** Avoids the service of `member` for a while, and switches to another one if there is one. */
  avoid(member: MemberId): void {
    this.#avoided.set(member, this.#options.clock.monotonicMs() + this.#options.limits.avoidMs);
    if (this.#service?.member === member) this.#leave("the node that serves this shard has failed");
    this.#pump();
  }

  close(error: QuipuError): void {
    this.#closedBecause = error;
    this.#cancelCheck?.();
    const unknown = new QuipuError("LOG_APPEND_UNKNOWN", error.message);
    for (const call of this.#sent.values()) call.reject(unknown);
    for (const call of this.#waiting.splice(0)) call.reject(error);
    this.#sent.clear();
  }

  // Choosing a service

  #choose(): MemberId | undefined {
    const nowMs = this.#options.clock.monotonicMs();
    const { candidates } = this;
    const healthy = candidates.filter((member) => (this.#avoided.get(member) ?? 0) <= nowMs);
    if (this.#wanted !== undefined && healthy.includes(this.#wanted)) return this.#wanted;
    const among = healthy.length > 0 ? healthy : candidates;
    return among[Math.floor(this.#options.random.uint32() % Math.max(1, among.length))];
  }

  #open(): void {
    const nowMs = this.#options.clock.monotonicMs();
    this.#unservedSinceMs ??= nowMs;
    const member = this.#choose();
    // If all services have just failed, wait a little before asking one again.
    const isAvoided = member !== undefined && (this.#avoided.get(member) ?? 0) > nowMs;
    if (member === undefined || (isAvoided && nowMs - this.#chosenMs < checkMs)) return;
    this.#chosenMs = nowMs;
    this.#wanted = undefined;
    this.#service = { member, ticket: undefined, heardMs: nowMs, leaderlessSinceMs: undefined };
    this.#send(member, 0, encodeRequest({ type: "open" }), ++this.#lastRequest);
  }

  /** Stops using the present service. The requests that it has not answered fail with an unknown outcome. */
  #leave(why: string): void {
    const { member } = this.#service as ChosenService;
    this.#service = undefined;
    for (const [request, call] of this.#sent) {
      if (call.service !== member) continue;
      this.#sent.delete(request);
      this.#parts.drop(request);
      call.reject(new QuipuError("LOG_APPEND_UNKNOWN", why));
    }
  }

  // Requests

  #pump(): void {
    if (this.#closedBecause !== undefined) return;
    if (this.#waiting.length > 0 && this.#service === undefined) this.#open();
    this.#checkLater();
    const service = this.#service;
    if (service?.ticket === undefined) return;
    const isLeaving = this.#wanted !== undefined && this.#wanted !== service.member;
    if (isLeaving && !this.#hasRecords) {
      // Reads in flight at the old service continue.
      this.#service = undefined;
      return this.#open();
    }
    const { clock } = this.#options;
    const held: Call[] = [];
    for (const call of this.#waiting.splice(0)) {
      if (isLeaving && call.isOrdered) {
        held.push(call);
        continue;
      }
      const request = ++this.#lastRequest;
      this.#sent.set(request, { ...call, service: service.member, sentMs: clock.monotonicMs() });
      this.#send(service.member, service.ticket, call.body, request);
    }
    this.#waiting.push(...held);
  }

  get #hasRecords(): boolean {
    for (const { isOrdered } of this.#sent.values()) if (isOrdered) return true;
    return false;
  }

  #send(to: MemberId, ticket: number, body: Uint8Array, request: number): void {
    const { link, shard } = this.#options;
    link.send(to, { type: "shardRequest", shard, ticket, request, body });
  }

  // Replies

  #onReply(from: MemberId, reply: ShardReply): void {
    const nowMs = this.#options.clock.monotonicMs();
    if (this.#service?.member === from) this.#service.heardMs = nowMs;
    const call = this.#sent.get(reply.request);
    const isOpening = this.#service?.member === from && this.#service.ticket === undefined;
    if (call === undefined ? !isOpening : call.service !== from) return;
    const bytes = this.#parts.add(reply);
    if (bytes === undefined) return;
    try {
      this.#reader.reset(bytes);
      const { report, answer } = decodeAnswer(this.#reader);
      this.#options.onReport(report);
      if (this.#service?.member === from) {
        this.#service.leaderlessSinceMs = report.isLeaderless ? (this.#service.leaderlessSinceMs ?? nowMs) : undefined;
      }
      if (call === undefined) this.#opened(from, answer);
      else this.#answered(reply.request, call, answer, report);
      this.#prefer(report.leader);
    } catch (error) {
      if (!(error instanceof DecodeError)) throw error;
      this.avoid(from);
    }
    this.#pump();
  }

  #opened(from: MemberId, answer: ForwardedAnswer): void {
    if (answer.type !== "opened") return this.avoid(from);
    (this.#service as ChosenService).ticket = answer.ticket;
    this.#unservedSinceMs = undefined;
  }

  #answered(request: number, call: SentCall, answer: ForwardedAnswer, report: ShardReport): void {
    if (answer.type === "opened") return;
    this.#sent.delete(request);
    if (answer.type !== "refused") return call.resolve({ answer, report, service: call.service });
    const { error, isElsewhere } = answer;
    if (isElsewhere && error.outcome === "definite") {
      // This service has not handled the request, so another one may.
      this.#waiting.push(call);
      this.#waiting.sort((left, right) => left.order - right.order);
    } else call.reject(error);
    if (isElsewhere) this.avoid(call.service);
  }

  /** Prefers the service on the shard's leader, which saves each record a network hop. */
  #prefer(leader: MemberId | undefined): void {
    const { clock, limits } = this.#options;
    const nowMs = clock.monotonicMs();
    if (leader === undefined || leader === this.#service?.member) this.#wanted = undefined;
    // After an election, nodes may disagree for a while.
    else if (nowMs - this.#chosenMs < limits.avoidMs || (this.#avoided.get(leader) ?? 0) > nowMs) return;
    else if (this.candidates.includes(leader)) this.#wanted = leader;
  }

  // Timeouts

  #checkLater(): void {
    const isOpening = this.#service !== undefined && this.#service.ticket === undefined;
    if (this.#waiting.length === 0 && this.#sent.size === 0 && !isOpening) return;
    this.#cancelCheck ??= this.#options.clock.setTimer(checkMs, () => {
      this.#cancelCheck = undefined;
      this.#check();
      this.#pump();
    });
  }

  #check(): void {
    const { clock, limits } = this.#options;
    const nowMs = clock.monotonicMs();
    const service = this.#service;
    // An election ends soon, but a node that is cut off from the others stays without a leader.
    const isCutOff = nowMs - (service?.leaderlessSinceMs ?? nowMs) >= limits.serviceSilentMsMax;
    if (service !== undefined && (isCutOff || this.#isSilent(service, nowMs))) this.avoid(service.member);
    else if (service?.ticket !== undefined && nowMs - service.heardMs >= limits.pingMs) {
      // A ping: any reply shows that the service is alive and merely has no outcome yet. Nothing waits for the reply.
      this.#send(service.member, service.ticket, encodeRequest({ type: "figures" }), ++this.#lastRequest);
    }
    for (const [request, call] of this.#sent) {
      if (nowMs - call.sentMs < call.replyMsMax) continue;
      this.#sent.delete(request);
      this.#parts.drop(request);
      call.reject(new QuipuError("LOG_APPEND_UNKNOWN", "the node that serves this shard did not reply"));
    }
    if (this.#unservedSinceMs === undefined || nowMs - this.#unservedSinceMs < limits.unservedMsMax) return;
    this.#unservedSinceMs = undefined;
    for (const call of this.#waiting.splice(0)) call.reject(noService());
  }

  #isSilent({ member, ticket, heardMs }: ChosenService, nowMs: number): boolean {
    let sinceMs = ticket === undefined ? heardMs : Infinity;
    for (const call of this.#sent.values()) if (call.service === member) sinceMs = Math.min(sinceMs, call.sentMs);
    return nowMs - Math.max(sinceMs, heardMs) >= this.#options.limits.serviceSilentMsMax;
  }
}

/** The definite error for a request that was sent to no service. */
function noService(): QuipuError {
  return new QuipuError("NOQUORUM", "no node with a replica of this shard can be reached; nothing was changed");
}

/** More than a service sends (`ReplyRoom`). A larger reply comes from a faulty node. */
const replyBytesMax = 128 * 1024 * 1024;

interface Partial {
  readonly bytes: Uint8Array;
  /** Offsets of the parts that have arrived: the network may repeat them. */
  readonly offsets: Set<number>;
  missingBytes: number;
}

/** Reassembles replies that take several messages, such as the reply to KEYS on a large database. */
class ReplyParts {
  readonly #partial = new Map<number, Partial>();

  /** Adds a part. Returns the whole reply once its last part has arrived, otherwise undefined. */
  add({ request, totalBytes, offset, data }: ShardReply): Uint8Array | undefined {
    if (data.length === totalBytes) return data;
    if (totalBytes > replyBytesMax) return undefined;
    const partial = this.#partial.get(request) ?? {
      bytes: new Uint8Array(totalBytes),
      offsets: new Set(),
      missingBytes: totalBytes,
    };
    if (partial.bytes.length !== totalBytes || partial.offsets.has(offset)) return undefined;
    this.#partial.set(request, partial);
    partial.bytes.set(data, offset);
    partial.offsets.add(offset);
    partial.missingBytes -= data.length;
    if (partial.missingBytes > 0) return undefined;
    this.#partial.delete(request);
    return partial.bytes;
  }

  /** Discards the parts of a request whose reply is no longer expected. */
  drop(request: number): void {
    this.#partial.delete(request);
  }
}
