/**
 * Sends the requests of a remote shard to a forwarding service: chooses the service, detects when it has failed, and
 * switches to another one.
 *
 * A request ends in one of three ways: with an answer; with a definite error, if no service can have handled it; or
 * with an unknown one.
 */
import type { MemberId } from "@quipu/consensus";
import { ByteReader, type Clock, DecodeError, QuipuError, type Random } from "@quipu/core";
import { RpcClient } from "@quipu/log";
import { forwardedBytesMax, type ReplyPart, type ShardReply } from "@quipu/protocol";
import type { ShardLink } from "../snapshot/settings.ts";
import {
  decodeAnswer,
  encodeRequest,
  type ForwardedAnswer,
  forwardedCalls,
  type ForwardedRequest,
  type ShardReport,
} from "./requests.ts";

export interface ServiceLinkOptions {
  readonly shard: number;
  readonly link: ShardLink;
  readonly clock: Pick<Clock, "monotonicMs" | "setTimer">;
  readonly random: Random;
  /** Nodes with a replica of the shard. */
  readonly replicas: () => readonly MemberId[];
  /** Called with the shard's state in each reply. */
  readonly onReport: (report: ShardReport) => void;
}

type Answer = Exclude<ForwardedAnswer, { readonly type: "refused" }>;

interface Answered {
  readonly answer: Answer;
  readonly report: ShardReport;
  readonly service: MemberId;
}

interface Call {
  readonly body: Uint8Array;
  readonly isRecord: boolean;
  readonly replyMsMax: number;
  readonly resolve: (answered: Answered) => void;
  readonly reject: (error: QuipuError) => void;
}

interface SentCall {
  /** Undefined for a probe, which asks whether a service is serving and has a leader. */
  readonly call: Call | undefined;
  readonly sentMs: number;
  parts?: ReplyParts;
}

interface ChosenService {
  readonly member: MemberId;
  readonly client: RpcClient<SentCall, Uint8Array, Uint8Array>;
  /** False until the service has answered the probe. */
  isServing: boolean;
  /** The time of the last message from the service, or of the first request to it. */
  heardMs: number;
  /** The time since which the service's log has had no leader. Undefined if it has one. */
  leaderlessSinceMs: number | undefined;
}

/** The interval at which timeouts are checked. */
const checkMs = 50;
/** The maximum number of requests that wait for a service. The callers have tighter limits of their own. */
const waitingMax = 1024;
/**
 * A service that owes a reply and has sent nothing for this long is replaced by another. It answers within
 * milliseconds; a garbage collection or a slow disk does not take this long.
 */
const serviceSilentMsMax = 1_000;
/** A service that owes a reply and has sent nothing for this long gets a ping. */
const pingMs = 250;
/** A request whose reply is lost is repeated after this time, if the service still answers others. */
const usualReplyMsMax = 2_000;
/** Requests that no service accepts are refused after more than an election or a restart, and before callers give up. */
const unservedMsMax = 5_000;
/** A service that failed is not chosen again for this time, if there is another. */
const avoidMs = 2_000;

export class ServiceLink {
  readonly #options: ServiceLinkOptions;
  readonly #reader = new ByteReader();
  /** Requests that are not sent yet. */
  readonly #waiting: Call[] = [];
  #service: ChosenService | undefined;
  /** The present service, and earlier ones that may still owe replies to reads. */
  #services: readonly ChosenService[] = [];
  /** A better service. The link switches to it when no record is in flight, because it watches only one for failure. */
  #wanted: MemberId | undefined;
  /** Nodes whose service has failed, or has only forgotten an outcome, each with the time until which it is avoided. */
  readonly #avoided = new Map<MemberId, { readonly untilMs: number; readonly hasFailed: boolean }>();
  /** The time since which no service has accepted requests. Undefined while one does. */
  #unservedSinceMs: number | undefined;
  /** The time at which a service was last chosen. */
  #chosenMs = Number.NEGATIVE_INFINITY;
  #cancelCheck: (() => void) | undefined;
  #closedBecause: QuipuError | undefined;

  constructor(options: ServiceLinkOptions) {
    this.#options = options;
    options.link.handle("shardReply", (from, message) => this.#onReply(from, message));
  }

  /** The reachable nodes that have a replica of the shard. */
  get candidates(): readonly MemberId[] {
    const { replicas, link } = this.#options;
    const peers = new Set(link.peers());
    return replicas().filter((service) => peers.has(service) || service === link.member);
  }

  ask(request: ForwardedRequest, replyMsMax: number = usualReplyMsMax): Promise<Answered> {
    return new Promise((resolve, reject) => {
      if (this.#closedBecause !== undefined) return reject(this.#closedBecause);
      if (this.#waiting.length >= waitingMax) return reject(noService());
      const body = encodeRequest(request);
      if (body.length > forwardedBytesMax) {
        const text = `a request to a shard on another node can have at most ${forwardedBytesMax} bytes; use fewer keys`;
        return reject(new QuipuError("VALUE_TOO_LARGE", text));
      }
      this.#waiting.push({ body, isRecord: request.type === "record", replyMsMax, resolve, reject });
      this.#pump();
    });
  }

  /**
   * Adds `service` to those that do not remember an outcome, and switches to another one. Returns false if none is left
   * to ask. A service that has just failed counts as dead: its node may be sick or full, and refuse requests for hours.
   */
  askElsewhere(service: MemberId, forgottenBy: Set<MemberId>): boolean {
    forgottenBy.add(service);
    const hasFailed = (member: MemberId): boolean =>
      this.#avoided.get(member)?.hasFailed === true && this.#isAvoided(member);
    if (this.candidates.every((member) => forgottenBy.has(member) || hasFailed(member))) return false;
    this.#avoid(service, false);
    return true;
  }

  close(error: QuipuError): void {
    this.#closedBecause = error;
    this.#cancelCheck?.();
    for (const { client } of this.#services) client.end(`has not responded yet: ${error.message}`);
    for (const call of this.#waiting.splice(0)) call.reject(error);
  }

  // Choosing a service

  /**
   * Avoids the service of `member` for a while, and switches to another one if there is one. The requests that the
   * present service has not answered then fail with an unknown outcome.
   */
  #avoid(member: MemberId, hasFailed: boolean = true): void {
    this.#avoided.set(member, { untilMs: this.#options.clock.monotonicMs() + avoidMs, hasFailed });
    if (this.#service?.member === member) {
      this.#service = undefined;
      for (const service of this.#services) if (service.member === member) service.client.end("has failed");
    }
    this.#pump();
  }

  #isAvoided(member: MemberId): boolean {
    return (this.#avoided.get(member)?.untilMs ?? 0) > this.#options.clock.monotonicMs();
  }

  #choose(): MemberId | undefined {
    const { candidates } = this;
    const healthy = candidates.filter((member) => !this.#isAvoided(member));
    if (this.#wanted !== undefined && healthy.includes(this.#wanted)) return this.#wanted;
    const among = healthy.length > 0 ? healthy : candidates;
    return among[Math.floor(this.#options.random.uint32() % Math.max(1, among.length))];
  }

  #open(): void {
    const nowMs = this.#options.clock.monotonicMs();
    this.#unservedSinceMs ??= nowMs;
    const member = this.#choose();
    // If all services have just failed, wait a little before asking one again.
    if (member === undefined || (this.#isAvoided(member) && nowMs - this.#chosenMs < checkMs)) return;
    this.#chosenMs = nowMs;
    this.#wanted = undefined;
    const client = this.#connect(member);
    this.#service = { member, client, isServing: false, heardMs: nowMs, leaderlessSinceMs: undefined };
    this.#services = [...this.#services.filter(owesReplies), this.#service];
    // The probe needs no timeout, because a silent service is replaced.
    client.call({ call: undefined, sentMs: nowMs }, encodeRequest({ type: "probe" }), Infinity);
  }

  #connect(member: MemberId): ChosenService["client"] {
    const { link, shard, clock, random } = this.#options;
    return new RpcClient({
      mode: forwardedCalls,
      random,
      nowMs: () => clock.monotonicMs(),
      send: (rpc) => link.send(member, { type: "shardRequest", shard, rpc }),
      onReply: ({ call }, bytes) => this.#onAnswer(member, call, bytes),
      onLost: ({ call }, why) => call?.reject(unknown(why)),
    });
  }

  // Requests

  #pump(): void {
    if (this.#closedBecause !== undefined) return;
    if (this.#waiting.length > 0 && this.#service === undefined) this.#open();
    this.#checkLater();
    const service = this.#service;
    if (service?.isServing !== true) return;
    const isLeaving = this.#wanted !== undefined && this.#wanted !== service.member;
    if (isLeaving && !service.client.calls.some(({ call }) => call?.isRecord === true)) {
      // Reads in flight at the old service continue.
      this.#service = undefined;
      return this.#open();
    }
    const { clock } = this.#options;
    for (const call of this.#waiting.splice(0))
      service.client.call({ call, sentMs: clock.monotonicMs() }, call.body, call.replyMsMax);
  }

  // Replies

  #onReply(from: MemberId, { rpc }: ShardReply): void {
    if (this.#service?.member === from) this.#service.heardMs = this.#options.clock.monotonicMs();
    for (const { member, client } of this.#services) {
      if (member !== from) continue;
      if (rpc.kind === "reply") {
        const sent = client.callOf(rpc);
        const body = sent === undefined ? undefined : addPart(sent, rpc.body);
        if (body !== undefined) client.receive({ ...rpc, body });
      } else client.receive(rpc);
    }
    // The client ends if the service no longer knows its ticket.
    if (this.#service?.client.hasEnded === true) this.#avoid(this.#service.member);
    this.#pump();
  }

  #onAnswer(from: MemberId, call: Call | undefined, bytes: Uint8Array): void {
    try {
      this.#reader.reset(bytes);
      const { report, answer } = decodeAnswer(this.#reader);
      this.#options.onReport(report);
      if (this.#service?.member === from) {
        const sinceMs = this.#service.leaderlessSinceMs ?? this.#options.clock.monotonicMs();
        this.#service.leaderlessSinceMs = report.isLeaderless ? sinceMs : undefined;
      }
      if (call === undefined) this.#probed(from, answer);
      else this.#answered(from, call, answer, report);
      this.prefer(report.leader);
    } catch (error) {
      if (!(error instanceof DecodeError)) throw error;
      call?.reject(unknown("sent an unreadable reply"));
      this.#avoid(from);
    }
  }

  #probed(from: MemberId, answer: ForwardedAnswer): void {
    if (answer.type !== "serving") return this.#avoid(from);
    if (this.#service?.member !== from) return;
    this.#service.isServing = true;
    this.#unservedSinceMs = undefined;
  }

  #answered(service: MemberId, call: Call, answer: ForwardedAnswer, report: ShardReport): void {
    if (answer.type !== "refused") return call.resolve({ answer, report, service });
    const { error, isElsewhere } = answer;
    // If this service has not handled the request, another one may.
    if (isElsewhere && error.outcome === "definite") this.#waiting.push(call);
    else call.reject(error);
    if (isElsewhere) this.#avoid(service);
  }

  /** Prefers the service on the shard's leader, which saves each record a network hop. */
  prefer(leader: MemberId | undefined): void {
    const nowMs = this.#options.clock.monotonicMs();
    if (leader === undefined || leader === this.#service?.member) this.#wanted = undefined;
    // After an election, nodes may disagree for a while.
    else if (nowMs - this.#chosenMs < avoidMs || this.#isAvoided(leader)) return;
    else if (this.candidates.includes(leader)) this.#wanted = leader;
  }

  // Timeouts

  #checkLater(): void {
    if (this.#cancelCheck !== undefined || (this.#waiting.length === 0 && !this.#services.some(owesReplies))) return;
    this.#cancelCheck = this.#options.clock.setTimer(checkMs, () => {
      this.#cancelCheck = undefined;
      this.#check();
      this.#pump();
    });
  }

  #check(): void {
    const nowMs = this.#options.clock.monotonicMs();
    const service = this.#service;
    // An election ends soon, but a node that is cut off from the others stays without a leader.
    const isCutOff = nowMs - (service?.leaderlessSinceMs ?? nowMs) >= serviceSilentMsMax;
    if (service !== undefined && (isCutOff || this.#isSilent(service, nowMs))) this.#avoid(service.member);
    // The answer to a probe shows whether the service merely has no outcome yet, or is cut off.
    else if (service?.isServing === true && nowMs - service.heardMs >= pingMs) {
      service.client.call({ call: undefined, sentMs: nowMs }, encodeRequest({ type: "probe" }), 2 * serviceSilentMsMax);
    }
    for (const { client } of this.#services) client.tick();
    if (this.#unservedSinceMs === undefined || nowMs - this.#unservedSinceMs < unservedMsMax) return;
    this.#unservedSinceMs = undefined;
    for (const call of this.#waiting.splice(0)) call.reject(noService());
  }

  #isSilent({ member, client, heardMs }: ChosenService, nowMs: number): boolean {
    const { link } = this.#options;
    // Without a connection, there is nothing to wait for.
    if (member !== link.member && !link.peers().includes(member)) return true;
    const sinceMs = client.calls[0]?.sentMs ?? Infinity;
    return nowMs - Math.max(sinceMs, heardMs) >= serviceSilentMsMax;
  }
}

function owesReplies({ client }: ChosenService): boolean {
  return client.calls.length > 0;
}

function unknown(why: string): QuipuError {
  return new QuipuError("LOG_APPEND_UNKNOWN", `the node that serves this shard ${why}`);
}

/** The definite error for a request that was sent to no service. */
function noService(): QuipuError {
  return new QuipuError("NOQUORUM", "no node with a replica of this shard can be reached; nothing was changed");
}

/** More than a service sends (`ReplyRoom`). A larger reply comes from a faulty node. */
const replyBytesMax = 128 * 1024 * 1024;

/** A reply that takes several messages, such as the reply to KEYS on a large database. */
interface ReplyParts {
  readonly bytes: Uint8Array;
  /** Offsets of the parts that have arrived: the network may repeat them. */
  readonly offsets: Set<number>;
  missingBytes: number;
}

/** Adds a part to the reply to a call. Returns the whole reply once its last part has arrived, otherwise undefined. */
function addPart(sent: SentCall, { totalBytes, offset, data }: ReplyPart): Uint8Array | undefined {
  if (data.length === totalBytes) return data;
  if (totalBytes > replyBytesMax) return undefined;
  const parts = (sent.parts ??= { bytes: new Uint8Array(totalBytes), offsets: new Set(), missingBytes: totalBytes });
  if (parts.bytes.length !== totalBytes || parts.offsets.has(offset)) return undefined;
  parts.bytes.set(data, offset);
  parts.offsets.add(offset);
  parts.missingBytes -= data.length;
  return parts.missingBytes > 0 ? undefined : parts.bytes;
}
