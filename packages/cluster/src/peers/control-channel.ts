/**
 * The channel for messages between nodes other than log replication: node reports, operators' requests to the leader,
 * and bootstrap and join messages. They are small JSON messages, addressed by node name and sent over the peer
 * transport without a delivery guarantee. If there is no link to a node, they are relayed by a node that has one, as
 * frames are (docs/design/consensus.md#relays).
 */
import {
  type Clock,
  errorCatalogue,
  type ErrorCode,
  type PeerLinks,
  type PeerStatus,
  QuipuError,
  type Random,
} from "@quipu/core";
import { encodeControl } from "@quipu/protocol";
import { z } from "zod";
import { type NodeReport, nodeReportSchema } from "./node-report.ts";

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

/**
 * The timeout of a request, after which its outcome is unknown. It is longer than a membership change may take (20 s,
 * `changeDeadlineTicks` of the raft engine).
 */
const answerMsMax = 25_000;
/**
 * The interval at which an unanswered request is resent, as long as the receiver has not restarted. A request or its
 * answer is lost when a link breaks.
 */
const repeatMs = 1_000;
/** The maximum number of open requests, in each direction. Only operators cause them, so there are few. */
const requestsOpenMax = 64;

interface OpenRequest {
  readonly to: string;
  readonly request: unknown;
  /** Identifies the receiver's process. After a restart, the receiver knows nothing of the request. */
  readonly process: number | undefined;
  readonly untilMs: number;
  readonly resolve: (result: unknown) => void;
  readonly reject: (error: QuipuError) => void;
  wasGone: boolean;
  cancel: () => void;
}

/** The status of a peer, including the relay that reaches it. */
export interface ReachedPeer extends PeerStatus {
  /** The node that relays messages to this peer. Undefined if there is a direct link, or if no relay is available. */
  readonly through: string | undefined;
}

export class ControlChannel {
  readonly #name: string;
  readonly #clock: Clock;
  /** The names of the peers to which each node has links, according to its latest report. */
  readonly #linksOf: Map<string, readonly string[]> = new Map();
  readonly #open: Map<number, OpenRequest> = new Map();
  #transport: Pick<PeerLinks, "peers" | "sendControl"> | undefined;
  #nextRequest: number;
  readonly #answered: AnsweredRequests<ControlMessage>;
  onBootstrap: (from: string, message: unknown) => void = () => undefined;
  onReport: (from: string, report: NodeReport) => void = () => undefined;
  /** Answers a request of another node. If it rejects, the error is sent to that node. */
  onRequest: (from: string, request: unknown) => Promise<unknown> = () =>
    Promise.reject(new QuipuError("OVERLOADED", "the node is starting"));

  /** `name` is the name of this node. */
  constructor(name: string, ports: { readonly clock: Clock; readonly random: Pick<Random, "uint32"> }) {
    this.#name = name;
    this.#clock = ports.clock;
    this.#answered = new AnsweredRequests(ports.clock);
    // Start at a random id, so that peers do not mistake a request for one of this node's previous process.
    this.#nextRequest = ports.random.uint32() * 0x10_0000;
  }

  /** Returns the other nodes. A peer that can only be reached through a relay also counts as `reachable`. */
  peers(): readonly ReachedPeer[] {
    const peers = this.#transport?.peers() ?? [];
    return peers.map((peer) => {
      if (peer.reachable) return { ...peer, through: undefined };
      const isLinked = (other: PeerStatus): boolean =>
        other.reachable && this.#linksOf.get(other.name)?.includes(peer.name) === true;
      const through = peers.find(isLinked)?.name;
      return { ...peer, reachable: through !== undefined, through };
    });
  }

  /**
   * Sets the transport. It cannot be a constructor argument, because it is created with {@link ControlChannel.receive}.
   */
  attach(transport: Pick<PeerLinks, "peers" | "sendControl">): void {
    this.#transport = transport;
  }

  sendBootstrap(to: string, message: unknown): void {
    this.#send(to, { kind: "bootstrap", message });
  }

  sendReport(to: string, report: NodeReport): void {
    const message = { kind: "report", report } as const;
    // With very many shards and nodes the report may be too large. It fits without loads and links.
    const isTooLarge = encodeControl(message) === undefined;
    this.#send(to, isTooLarge ? { kind: "report", report: { ...report, loads: [], links: [] } } : message);
  }

  /**
   * Sends a request and resolves to its answer. Rejects with the other node's error, or with INDOUBT if no answer came.
   */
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
      const why = this.#reasonToGiveUp(open);
      if (why === undefined) return this.#ask(id, open);
      this.#open.delete(id);
      open.reject(new QuipuError("INDOUBT", `${open.to} ${why}; look at quipu status`));
    });
  }

  #reasonToGiveUp(open: OpenRequest): string | undefined {
    if (this.#clock.monotonicMs() >= open.untilMs) return `did not answer within ${answerMsMax} ms`;
    const peer = this.#peer(open.to);
    // Any link may be down for a moment, so give up only after two failed checks in a row.
    const isGone = peer?.reachable !== true && open.wasGone;
    open.wasGone = peer?.reachable !== true;
    return isGone || peer?.process !== open.process ? "went away before it answered" : undefined;
  }

  #peer(name: string): ReachedPeer | undefined {
    return this.peers().find((peer) => peer.name === name);
  }

  /** Handles a message from another node. Invalid messages are dropped. */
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
        this.#linksOf.set(from, message.report.links ?? []);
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
    // A message that barely fits may be too large once it is wrapped for the relay.
    if (encodeControl(onward) !== undefined) this.#transport?.sendControl(to, onward);
  }

  /**
   * Receives or forwards a relayed message. There is at most one relay: a message is forwarded only if it came from its
   * original sender, and only over a direct link.
   */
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

interface Known<Answer> {
  readonly answer: Promise<Answer>;
  isOpen: boolean;
  /** The time at which the entry is forgotten, long after the sender has given up. */
  readonly untilMs: number;
}

/** The maximum number of answers that are kept. Operators send only a few requests per minute. */
const keptMax = 1_024;

/** The time for which an answer is kept. It must be longer than the sender repeats its request. */
const keptMs = 2 * answerMsMax;

/**
 * Deduplicates requests that other nodes repeat until they get an answer. Each request is executed once, and its
 * repetitions get the same answer.
 */
class AnsweredRequests<Answer> {
  readonly #clock: Clock;
  /** The known requests by id, oldest first. */
  readonly #known: Map<string, Known<Answer>> = new Map();
  #open = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /**
   * Executes a request unless it is known, and resolves to the answer to send. Resolves to undefined for a repetition
   * of a request that is still in progress.
   *
   * @throws {QuipuError} OVERLOADED if there are too many requests. The request is then not executed.
   */
  async once(request: string, carryOut: () => Promise<Answer>): Promise<Answer | undefined> {
    this.#forget();
    const known = this.#known.get(request);
    if (known !== undefined) return known.isOpen ? undefined : known.answer;
    if (this.#open >= requestsOpenMax || this.#known.size >= keptMax) {
      throw new QuipuError("OVERLOADED", "too many requests at the same time");
    }
    this.#open++;
    const answer = carryOut();
    const entry = { answer, isOpen: true, untilMs: this.#clock.monotonicMs() + keptMs };
    this.#known.set(request, entry);
    try {
      return await answer;
    } finally {
      entry.isOpen = false;
      this.#open--;
    }
  }

  #forget(): void {
    for (const [request, { isOpen, untilMs }] of this.#known) {
      if (untilMs > this.#clock.monotonicMs()) return;
      if (!isOpen) this.#known.delete(request);
    }
  }
}
