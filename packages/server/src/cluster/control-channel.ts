/**
 * What nodes of a cluster tell each other beside the log: how they are, requests of operators to whoever leads, and who is
 * to belong to the cluster. Small JSON messages, by node name, on the links of the peer transport; best effort. To a node that
 * cannot be reached they go through one that reaches it, as frames do (decision 0026).
 */
import { type Clock, type ErrorCode, errorCatalogue, QuipuError, type Random } from "@quipu/core";
import type { PeerStatus } from "@quipu/platform/peers/peer-status";
import type { PeerTransport } from "@quipu/platform/peers/peer-transport";
import { encodeControl } from "@quipu/protocol";
import { z } from "zod";
import { type NodeReport, nodeReportSchema } from "../api/node-report.ts";
import { AnsweredRequests } from "./answered-requests.ts";

const requestId = z.number().int().min(0);

const controlMessageSchema = z.discriminatedUnion("kind", [
  z.object({ kind: z.literal("bootstrap"), message: z.unknown() }),
  z.object({ kind: z.literal("report"), report: nodeReportSchema }),
  z.object({ kind: z.literal("request"), id: requestId, request: z.unknown() }),
  z.object({ kind: z.literal("answer"), id: requestId, result: z.unknown() }),
  z.object({ kind: z.literal("refusal"), id: requestId, code: z.string(), text: z.string(), outcome: z.string() }),
  z.object({ kind: z.literal("onward"), from: z.string(), to: z.string(), message: z.unknown() }),
]);
type ControlMessage = z.infer<typeof controlMessageSchema>;
type Onward = Extract<ControlMessage, { readonly kind: "onward" }>;

/** Longer than a change of members may take (20 s, `changeDeadlineTicks` of the raft engine); beyond that nobody knows. */
const answerMsMax = 25_000;
/**
 * How often a request without an answer is sent again, if the other node is still the one that was asked. The first one, or
 * its answer, is lost where a link has just broken.
 */
const repeatMs = 1_000;
/** Operators are few. */
const requestsOpenMax = 64;

interface OpenRequest {
  readonly to: string;
  readonly request: unknown;
  /** Of the other node: its next one knows nothing of the request. */
  readonly process: number | undefined;
  readonly untilMs: number;
  readonly resolve: (result: unknown) => void;
  readonly reject: (error: QuipuError) => void;
  wasGone: boolean;
  cancel: () => void;
}

/** A peer as it is reached. */
export interface ReachedPeer extends PeerStatus {
  /** The node through which it is reached, where this one has no link to it; undefined: none is needed, or there is none. */
  readonly through: string | undefined;
}

export class ControlChannel {
  readonly #name: string;
  readonly #clock: Clock;
  /** By node: to whom it has links, as it said last. */
  readonly #links: Map<string, readonly string[]> = new Map();
  readonly #open: Map<number, OpenRequest> = new Map();
  #transport: Pick<PeerTransport, "peers" | "sendControl"> | undefined;
  #nextRequest: number;
  readonly #answered: AnsweredRequests<ControlMessage>;
  onBootstrap: (from: string, message: unknown) => void = () => undefined;
  onReport: (from: string, report: NodeReport) => void = () => undefined;
  /** Answers a request of another node; what it rejects with is told there. */
  onRequest: (from: string, request: unknown) => Promise<unknown> = () =>
    Promise.reject(new QuipuError("OVERLOADED", "the node is starting"));

  /** `name`: of this node. */
  constructor(name: string, ports: { readonly clock: Clock; readonly random: Pick<Random, "uint32"> }) {
    this.#name = name;
    this.#clock = ports.clock;
    this.#answered = new AnsweredRequests(ports.clock, { openMax: requestsOpenMax, keptMs: 2 * answerMsMax });
    // Other nodes must not take the first request of this process for one of the process before.
    this.#nextRequest = ports.random.uint32() * 0x10_0000;
  }

  /** Other nodes; `reachable` says also of those that are reached through another that they are. */
  peers(): readonly ReachedPeer[] {
    const peers = this.#transport?.peers() ?? [];
    return peers.map((peer) => {
      if (peer.reachable) return { ...peer, through: undefined };
      const isLinked = (other: PeerStatus): boolean =>
        other.reachable && this.#links.get(other.name)?.includes(peer.name) === true;
      const through = peers.find(isLinked)?.name;
      return { ...peer, reachable: through !== undefined, through };
    });
  }

  /** The transport is made with {@link ControlChannel.receive}, so it comes later. */
  attach(transport: Pick<PeerTransport, "peers" | "sendControl">): void {
    this.#transport = transport;
  }

  sendBootstrap(to: string, message: unknown): void {
    this.#send(to, { kind: "bootstrap", message });
  }

  sendReport(to: string, report: NodeReport): void {
    const message = { kind: "report", report } as const;
    // With very many shards and nodes: what matters most fits.
    const isTooLarge = encodeControl(message) === undefined;
    this.#send(to, isTooLarge ? { kind: "report", report: { ...report, loads: [], links: [] } } : message);
  }

  /** Rejects with the other node's refusal; INDOUBT where no answer came. */
  request(to: string, request: unknown): Promise<unknown> {
    if (this.#open.size >= requestsOpenMax) {
      return Promise.reject(new QuipuError("OVERLOADED", `${this.#open.size} requests to other nodes are open`));
    }
    const id = this.#nextRequest++;
    return new Promise((resolve, reject) => {
      const untilMs = this.#clock.monotonicMs() + answerMsMax;
      const { process } = this.#peer(to) ?? {};
      const cancel = (): void => undefined;
      const open: OpenRequest = { to, request, process, untilMs, resolve, reject, wasGone: false, cancel };
      this.#open.set(id, open);
      this.#ask(id, open);
    });
  }

  #ask(id: number, open: OpenRequest): void {
    this.#send(open.to, { kind: "request", id, request: open.request });
    open.cancel = this.#clock.setTimer(repeatMs, () => {
      const why = this.#whyHopeless(open);
      if (why === undefined) return this.#ask(id, open);
      this.#open.delete(id);
      open.reject(new QuipuError("INDOUBT", `${open.to} ${why}; look at quipu status`));
    });
  }

  #whyHopeless(open: OpenRequest): string | undefined {
    if (this.#clock.monotonicMs() >= open.untilMs) return `did not answer within ${answerMsMax} ms`;
    const peer = this.#peer(open.to);
    // For a moment any link may be down.
    const isGone = peer?.reachable !== true && open.wasGone;
    open.wasGone = peer?.reachable !== true;
    return isGone || peer?.process !== open.process ? "went away before it answered" : undefined;
  }

  #peer(name: string): ReachedPeer | undefined {
    return this.peers().find((peer) => peer.name === name);
  }

  /** Anything that a node may send; what is no message is dropped. */
  receive(from: string, value: unknown): void {
    const parsed = controlMessageSchema.safeParse(value);
    if (parsed.success) this.#take(from, parsed.data);
  }

  close(): void {
    for (const { reject, cancel } of this.#open.values()) {
      cancel();
      reject(new QuipuError("SHUTTING_DOWN", "the node is stopping", { outcome: "unknown" }));
    }
    this.#open.clear();
  }

  #take(from: string, message: ControlMessage): void {
    switch (message.kind) {
      case "bootstrap":
        this.onBootstrap(from, message.message);
        return;
      case "report":
        this.#links.set(from, message.report.links ?? []);
        this.onReport(from, message.report);
        return;
      case "onward":
        this.#takeOnward(from, message);
        return;
      case "request":
        void this.#answer(from, message.id, message.request);
        return;
      case "answer":
        this.#settle(from, message.id)?.resolve(message.result);
        return;
      case "refusal":
        this.#settle(from, message.id)?.reject(refusalOf(message));
        return;
    }
  }

  async #answer(from: string, id: number, request: unknown): Promise<void> {
    const refuse = (error: unknown): ControlMessage => {
      const { code, message, outcome } = asQuipuError(error);
      return { kind: "refusal", id, code, text: message, outcome };
    };
    const carryOut = (): Promise<ControlMessage> =>
      this.onRequest(from, request).then((result) => ({ kind: "answer", id, result }), refuse);
    const answer = await this.#answered.once(`${from} ${id}`, carryOut).catch(refuse);
    if (answer !== undefined) this.#send(from, answer);
  }

  #settle(from: string, id: number): OpenRequest | undefined {
    const request = this.#open.get(id);
    if (request === undefined || request.to !== from) return undefined;
    this.#open.delete(id);
    request.cancel();
    return request;
  }

  #send(to: string, message: ControlMessage): void {
    const { through } = this.#peer(to) ?? {};
    if (through === undefined) this.#transport?.sendControl(to, message);
    else this.#sendOnward(through, { kind: "onward", from: this.#name, to, message });
  }

  #sendOnward(to: string, onward: Onward): void {
    // What just fits by itself may not with the names around it.
    if (encodeControl(onward) !== undefined) this.#transport?.sendControl(to, onward);
  }

  /** Through one node at most: only its sender's own word is passed on, and only over a link. */
  #takeOnward(from: string, onward: Onward): void {
    if (onward.to === this.#name) {
      const parsed = controlMessageSchema.safeParse(onward.message);
      if (parsed.success && parsed.data.kind !== "onward") this.#take(onward.from, parsed.data);
    } else if (onward.from === from) {
      const isLinked = this.#transport?.peers().some(({ name, reachable }) => name === onward.to && reachable) === true;
      if (isLinked) this.#sendOnward(onward.to, onward);
    }
  }
}

function refusalOf({ code, text, outcome }: Extract<ControlMessage, { kind: "refusal" }>): QuipuError {
  const known = code in errorCatalogue ? (code as ErrorCode) : "INDOUBT";
  return new QuipuError(known, text, { outcome: outcome === "definite" ? "definite" : "unknown" });
}

function asQuipuError(error: unknown): QuipuError {
  if (error instanceof QuipuError) return error;
  return new QuipuError("INDOUBT", error instanceof Error ? error.message : String(error), { cause: error });
}
