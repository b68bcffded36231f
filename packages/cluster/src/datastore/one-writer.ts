/**
 * Sends the appends of a shard's replicas to a log in a datastore through the shard's leader. Concurrent writers
 * would conflict, and a single writer can batch the records of all nodes. Whoever has written a batch passes it on to
 * the other replicas.
 *
 * This only affects speed. A node writes directly if it cannot reach a leader, or if the leader refuses. If the leader
 * does not answer, the outcome is unknown, and the replica appends the record again under the same id.
 */
import type { MemberId } from "@quipu/consensus";
import { type Clock, QuipuError, type Random } from "@quipu/core";
import { type Loglet, type LogletEngine, RpcServer } from "@quipu/log";
import type { ServiceAppend, ServiceAppendOutcome } from "@quipu/protocol";
import type { ShardLink } from "@quipu/shard";
import { crc32 } from "node:zlib";
import { appendStream, ForwardingLoglet } from "./forwarding-loglet.ts";

export interface OneWriterOptions {
  readonly shard: number;
  /** Reaches the other replicas of the shard. */
  readonly link: Pick<ShardLink, "member" | "peers" | "send" | "handle">;
  readonly clock: Pick<Clock, "setTimer" | "monotonicMs">;
  readonly random: Random;
  /** Returns the member that writes for all, or undefined if none is known. */
  readonly leader: () => MemberId | undefined;
  /** Rejects if this node may no longer write. Undefined if it is known that it may. */
  readonly confirmMember?: () => Promise<void> | undefined;
}

/** The maximum number of streams that the writer remembers. Each replica has one for each segment. */
const streamsMax = 512;

const encoder = new TextEncoder();
const decoder = new TextDecoder();

/** Sends appends to the datastore through the shard's leader, and performs them if this node is the leader. */
export class OneWriter {
  readonly #options: OneWriterOptions;
  readonly #logs: Map<number, ForwardingLoglet> = new Map();
  readonly #server: RpcServer<readonly Uint8Array[], ServiceAppendOutcome>;

  constructor(options: OneWriterOptions) {
    this.#options = options;
    this.#server = new RpcServer({ mode: appendStream, random: options.random, clientsMax: streamsMax });
    const { link } = options;
    link.handle("serviceAppend", (from, message) => this.#onAppend(from, message));
    link.handle("serviceAppendReply", (from, { log, rpc }) => this.#logs.get(log)?.onReply(from, rpc));
    link.handle("serviceBatch", (_from, { log, batch, token }) =>
      this.#logs.get(log)?.inner.batches?.receive(batch, decoder.decode(token)),
    );
  }

  /** Wraps `engine` so that every node reads its loglets directly, but only the leader writes to them. */
  over(engine: LogletEngine): LogletEngine {
    return {
      prepare: (request) => engine.prepare(request),
      open: async (parameters) => {
        const inner = await engine.open(parameters);
        return inner && this.add(inner, parameters);
      },
      discard: (parameters) => engine.discard(parameters),
    };
  }

  /** Wraps one open loglet in the same way. `parameters` identify it on all nodes. */
  add(inner: Loglet, parameters: string): Loglet {
    const { shard, link, clock, random, leader } = this.#options;
    const number = crc32(parameters);
    const log = new ForwardingLoglet({
      inner,
      clock,
      random,
      member: link.member,
      leader,
      isReachable: (member) => link.peers().includes(member),
      send: (to, rpc) => link.send(to, { type: "serviceAppend", shard, log: number, rpc }),
      onClose: () => {
        if (this.#logs.get(number) === log) this.#logs.delete(number);
      },
    });
    this.#logs.set(number, log);
    if (inner.batches === undefined) return log;
    inner.batches.onWritten = (batch, token) => this.#passOn(number, batch, token);
    inner.batches.beforeTurn = () => this.#options.confirmMember?.();
    return log;
  }

  #passOn(log: number, batch: Uint8Array, token: string): void {
    const { shard, link } = this.#options;
    const message = { type: "serviceBatch", shard, log, batch, token: encoder.encode(token) } as const;
    for (const peer of link.peers()) link.send(peer, message);
  }

  #onAppend(from: MemberId, { log, rpc }: ServiceAppend): void {
    const { shard, link, leader } = this.#options;
    this.#server.receive(`${log}/${from}`, rpc, {
      send: (response) => link.send(from, { type: "serviceAppendReply", shard, log, rpc: response }),
      execute: (records, reply) => {
        const opened = this.#logs.get(log);
        if (opened === undefined || leader() !== link.member) return "refused";
        return void opened.inner.append(records).then(
          ({ first, last }) => reply({ kind: "appended", first, last }),
          (error: unknown) => reply(outcomeOf(error)),
        );
      },
    });
  }
}

function outcomeOf(error: unknown): ServiceAppendOutcome {
  if (!(error instanceof QuipuError)) return { kind: "unknown" };
  return { kind: error.code === "LOG_SEALED" ? "sealed" : error.outcome === "definite" ? "failed" : "unknown" };
}
