/**
 * The channel for messages between nodes other than log replication: node reports, operators' requests to the leader,
 * and bootstrap and join messages. They are small JSON messages, addressed by node name and sent over the peer
 * transport without a delivery guarantee. If there is no link to a node, they take the route that the peer hub has found
 * for frames (docs/design/peers.md#relays).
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
import { type IndependentCalls, RpcClient, RpcServer } from "@quipu/log";
import { controlBytesMax, encodeControl } from "@quipu/protocol";
import { z } from "zod";
import { type NodeReport, nodeReportSchema, type SentReport } from "./node-report.ts";

const natural = z.number().int().min(0);

const answerSchema = z.discriminatedUnion("kind", [
  z.object({ kind: z.literal("result"), result: z.unknown() }),
  z.object({ kind: z.literal("error"), code: z.string(), text: z.string(), outcome: z.string() }),
]);
type Answer = z.infer<typeof answerSchema>;

const rpcRequestSchema = z.discriminatedUnion("kind", [
  z.object({ kind: z.literal("open"), nonce: natural }),
  z.object({ kind: z.literal("call"), ticket: natural, sequence: natural, body: z.unknown() }),
]);

const rpcResponseSchema = z.discriminatedUnion("kind", [
  z.object({ kind: z.literal("opened"), nonce: natural, ticket: natural }),
  z.object({ kind: z.literal("reply"), ticket: natural, sequence: natural, body: answerSchema }),
  z.object({ kind: z.literal("expired"), ticket: natural }),
  z.object({ kind: z.literal(["missing", "refused"]), ticket: natural, sequence: natural }),
]);

const controlMessageSchema = z.discriminatedUnion("kind", [
  z.object({ kind: z.literal("bootstrap"), message: z.unknown() }),
  z.object({ kind: z.literal("report"), report: nodeReportSchema as z.ZodType<NodeReport, SentReport> }),
  z.object({ kind: z.literal("noReport") }),
  z.object({ kind: z.literal("request"), id: natural, rpc: rpcRequestSchema }),
  z.object({ kind: z.literal("response"), id: natural, rpc: rpcResponseSchema }),
  z.object({ kind: z.literal("onward"), from: z.string(), to: z.string(), message: z.unknown() }),
]);
type ControlMessage = z.infer<typeof controlMessageSchema>;
type SentMessage = z.input<typeof controlMessageSchema>;
type Onward = Extract<ControlMessage, { readonly kind: "onward" }>;

/**
 * The timeout of a request, after which its outcome is unknown. It is longer than a membership change may take (20 s,
 * `changeDeadlineTicks` of the raft engine).
 */
const answerMsMax = 25_000;
/** The interval at which an unanswered request is resent. A request or its answer is lost when a link breaks. */
const repeatMs = 1_000;
/** A node that has not repeated its request for this long has its answer, or has given up. */
const askingMs = 3 * repeatMs;
/** The maximum number of open requests, in each direction. Only operators cause them, so there are few. */
const requestsOpenMax = 64;
/** The maximum number of answers that are kept for repeated requests. Operators send only a few per minute. */
const answersKeptMax = 1_024;
/** The longest text of an error. It fits into a message even if JSON needs six bytes for each character. */
const errorLengthMax = 2_500;
/** Takes the room that the fields of a call and of a relay need around a request or a result. */
const envelope = " ".repeat(512);
/** The part of that for a relay: two names and their fields. */
const onwardBytesMax = 192;

/**
 * Each request has its own client, which repeats it at every tick. So no request fails because of a ticket from before
 * a restart of the receiver.
 */
const mode: IndependentCalls = { type: "calls", window: 1, resendMs: 0 };

interface OpenRequest {
  readonly to: string;
  readonly client: RpcClient<number, unknown, Answer>;
  cancelTick?: () => void;
}

/** The status of a peer, including the relay that reaches it. */
export interface ReachedPeer extends PeerStatus {
  /** The node that relays messages to this peer. Undefined if there is a direct link, or if no relay is available. */
  readonly through?: string | undefined;
}

export type Receiver = Pick<ReachedPeer, "name" | "through">;

/** A node that is only joining has none of the callbacks. */
export interface ControlChannelOptions {
  readonly clock: Clock;
  readonly random: Pick<Random, "uint32">;
  /** Returns the numbers of the nodes that could relay to the named one. */
  readonly relaysTo?: (name: string) => readonly number[];
  /** `report` is undefined if the node has none. Any earlier one is then out of date. */
  readonly onReport?: (from: string, report: NodeReport | undefined) => void;
  /** Called with what is wrong with a message that was dropped. Only a bug of the sender or the receiver causes one. */
  readonly onInvalid?: (from: string, problem: string) => void;
  /** Answers a request of another node. If it rejects, the error is sent to that node. */
  readonly onRequest?: (from: string, request: unknown) => Promise<unknown>;
}

export class ControlChannel {
  readonly #name: string;
  readonly #options: ControlChannelOptions;
  readonly #open: Map<number, OpenRequest> = new Map();
  /** The monotonic time of the latest request from each node. */
  readonly #askedMs: Map<string, number> = new Map();
  #transport: Pick<PeerLinks, "peers" | "sendControl"> | undefined;
  #nextRequest = 0;
  readonly #server: RpcServer<unknown, Answer>;
  /** The number of requests of other nodes that are in progress. */
  #executing = 0;
  #isClosed = false;
  #bootstrapReceiver: ((from: string, message: unknown) => void) | undefined;

  /** `name` is the name of this node. */
  constructor(name: string, options: ControlChannelOptions) {
    this.#name = name;
    this.#options = options;
    this.#server = new RpcServer({ mode, random: options.random, clientsMax: answersKeptMax });
  }

  /** Returns the other nodes. A peer that can only be reached through a relay also counts as `reachable`. */
  peers(): readonly ReachedPeer[] {
    const peers = this.#transport?.peers() ?? [];
    return peers.map((peer) => {
      if (peer.reachable) return peer;
      const relays = this.#options.relaysTo?.(peer.name) ?? [];
      const through = peers.find(({ node = 0, reachable }) => reachable && relays.includes(node))?.name;
      return { ...peer, reachable: through !== undefined, through };
    });
  }

  /**
   * Sets the transport. It cannot be a constructor argument, because it is created with {@link ControlChannel.receive}.
   */
  attach(transport: Pick<PeerLinks, "peers" | "sendControl">): void {
    this.#transport = transport;
  }

  /** Subscribes to bootstrap messages in place of the last receiver, since a node must answer each with one voice. */
  receiveBootstrap(receiver: (from: string, message: unknown) => void): void {
    this.#bootstrapReceiver = receiver;
  }

  sendBootstrap(to: string, message: unknown): void {
    this.#send(to, { kind: "bootstrap", message });
  }

  /** Without a report, this withdraws the last one, which may be from the node's previous process. */
  sendReport(to: readonly Receiver[], report: SentReport | undefined): void {
    if (to.length === 0) return;
    if (report === undefined) return void this.#sendToAll(to, { kind: "noReport" });
    // With very many shards and nodes the report may be too large. It fits without loads and links.
    if (!this.#sendToAll(to, { kind: "report", report }))
      this.#sendToAll(to, { kind: "report", report: { ...report, loads: [], links: [] } });
  }

  /**
   * Sends a request and resolves to its answer. Rejects with the other node's error, or with INDOUBT if no answer came.
   */
  request(to: string, request: unknown): Promise<unknown> {
    if (this.#open.size >= requestsOpenMax) {
      return Promise.reject(new QuipuError("OVERLOADED", `${this.#open.size} requests to other nodes are pending`));
    }
    if (!fits(request))
      return Promise.reject(new QuipuError("VALUE_TOO_LARGE", `the request is too large to forward to ${to}`));
    const id = this.#nextRequest++;
    return new Promise((resolve, reject) => {
      const client = new RpcClient<number, unknown, Answer>({
        mode,
        random: this.#options.random,
        nowMs: () => this.#options.clock.monotonicMs(),
        send: (rpc) => this.#send(to, { kind: "request", id, rpc }),
        onReply: (_, answer) => (answer.kind === "result" ? resolve(answer.result) : reject(errorOf(answer))),
        onLost: (_, why) => {
          if (this.#isClosed) reject(new QuipuError("SHUTTING_DOWN", "the node is stopping", { outcome: "unknown" }));
          else reject(new QuipuError("INDOUBT", `${to} ${why}; see quipu status`));
        },
      });
      const open = { to, client };
      this.#open.set(id, open);
      this.#tickLater(open, false);
      client.call(id, request, answerMsMax);
    }).finally(() => {
      this.#open.get(id)?.cancelTick?.();
      this.#open.delete(id);
    });
  }

  /** True while this node waits for an answer from the other one, or may still have to send one to it. */
  isInCallWith(name: string): boolean {
    const isAsking = this.#options.clock.monotonicMs() - (this.#askedMs.get(name) ?? -Infinity) < askingMs;
    return isAsking || [...this.#open.values()].some(({ to }) => to === name);
  }

  #tickLater(open: OpenRequest, wasGone: boolean): void {
    open.cancelTick = this.#options.clock.setTimer(repeatMs, () => {
      const isGone = this.#peer(open.to)?.reachable !== true;
      this.#tickLater(open, isGone);
      // Any link may be down for a moment, so give up only after two failed checks in a row.
      if (isGone && wasGone) open.client.end("disconnected before it responded");
      else open.client.tick();
    });
  }

  #peer(name: string): ReachedPeer | undefined {
    return this.peers().find((peer) => peer.name === name);
  }

  /** Handles a message from another node. Invalid messages are dropped. */
  receive(from: string, value: unknown): void {
    const message = this.#parse(from, value);
    if (message !== undefined) this.#take(from, message);
  }

  close(): void {
    this.#isClosed = true;
    for (const { client } of this.#open.values()) client.end("has not responded yet");
  }

  #parse(from: string, value: unknown): ControlMessage | undefined {
    const { data, error } = controlMessageSchema.safeParse(value);
    const [issue] = error?.issues ?? [];
    if (issue !== undefined)
      this.#options.onInvalid?.(from, `${issue.path.join(".")}: ${issue.message}`.slice(0, errorLengthMax));
    return data;
  }

  #take(from: string, message: ControlMessage): void {
    switch (message.kind) {
      case "bootstrap":
        this.#bootstrapReceiver?.(from, message.message);
        return;
      case "report":
        this.#options.onReport?.(from, message.report);
        return;
      case "noReport":
        this.#options.onReport?.(from, undefined);
        return;
      case "onward":
        this.#takeOnward(from, message);
        return;
      case "request":
        for (const name of this.#askedMs.keys()) if (!this.isInCallWith(name)) this.#askedMs.delete(name);
        this.#askedMs.set(from, this.#options.clock.monotonicMs());
        this.#server.receive(`${from} ${message.id}`, message.rpc, {
          send: (rpc) => this.#send(from, { kind: "response", id: message.id, rpc }),
          execute: (request, reply) => void this.#execute(from, request).then(reply),
        });
        return;
      case "response": {
        const open = this.#open.get(message.id);
        if (open?.to === from) open.client.receive(message.rpc);
        return;
      }
    }
  }

  async #execute(from: string, request: unknown): Promise<Answer> {
    this.#executing++;
    try {
      if (this.#executing > requestsOpenMax) throw new QuipuError("OVERLOADED", "too many concurrent requests");
      const { onRequest } = this.#options;
      if (onRequest === undefined) throw new QuipuError("OVERLOADED", "the node is starting");
      const result = await onRequest(from, request);
      if (fits(result)) return { kind: "result", result };
      throw new QuipuError("INDOUBT", `the response is too large to forward; send the request to ${this.#name}`);
    } catch (error) {
      const { code, message, outcome } = asQuipuError(error);
      return { kind: "error", code, text: message.slice(0, errorLengthMax), outcome };
    } finally {
      this.#executing--;
    }
  }

  #send(to: string, message: SentMessage): void {
    this.#sendToAll([this.#peer(to) ?? { name: to }], message);
  }

  /** Returns false, and sends nothing, if the message is too large to be relayed. */
  #sendToAll(peers: readonly Receiver[], message: SentMessage): boolean {
    const payload = encodeControl(message);
    if (payload === undefined || payload.length + onwardBytesMax > controlBytesMax) return false;
    for (const { name, through } of peers) {
      if (through === undefined) this.#transport?.sendControl(name, payload);
      else this.#transmit(through, { kind: "onward", from: this.#name, to: name, message });
    }
    return true;
  }

  #transmit(to: string, message: Onward): void {
    const payload = encodeControl(message);
    if (payload !== undefined) this.#transport?.sendControl(to, payload);
  }

  /**
   * Receives or forwards a relayed message. There is at most one relay: a message is forwarded only if it came from its
   * original sender, and only over a direct link.
   */
  #takeOnward(from: string, onward: Onward): void {
    if (onward.to === this.#name) {
      const message = this.#parse(onward.from, onward.message);
      if (message !== undefined && message.kind !== "onward") this.#take(onward.from, message);
    } else if (onward.from === from) this.#transmit(onward.to, onward);
  }
}

function fits(body: unknown): boolean {
  return encodeControl([envelope, body]) !== undefined;
}

function errorOf({ code, text, outcome }: Extract<Answer, { kind: "error" }>): QuipuError {
  const known = code in errorCatalogue ? (code as ErrorCode) : "INDOUBT";
  return new QuipuError(known, text, { outcome: outcome === "definite" ? "definite" : "unknown" });
}

function asQuipuError(error: unknown): QuipuError {
  if (error instanceof QuipuError) return error;
  return new QuipuError("INDOUBT", error instanceof Error ? error.message : String(error), { cause: error });
}
