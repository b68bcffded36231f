/**
 * Sends the appends of a shard's replicas to a log in a datastore through the shard's leader. Concurrent writers
 * would conflict, and a single writer can batch the records of all nodes. Whoever has written a batch passes it on to
 * the other replicas.
 *
 * This only affects speed. A node writes directly if it cannot reach a leader, or if the leader refuses. If the leader
 * does not answer, the outcome is unknown, and the replica appends the record again under the same id.
 */
import type { MemberId } from "@quipu/consensus";
import { QuipuError } from "@quipu/core";
import { type Loglet, RpcServer } from "@quipu/log";
import type { ServiceAppend, ServiceAppendOutcome } from "@quipu/protocol";
import { crc32 } from "node:zlib";
import { BatchNotices } from "./batch-notices.ts";
import { appendStream, ForwardingLoglet, type OneWriterOptions } from "./forwarding-loglet.ts";

/** The maximum number of streams that the writer remembers. Each replica has one for each segment. */
const streamsMax = 512;

const encoder = new TextEncoder();
const decoder = new TextDecoder();

/** Sends appends to the datastore through the shard's leader, and performs them if this node is the leader. */
export class OneWriter {
  readonly #options: OneWriterOptions;
  readonly #logs: Map<number, ForwardingLoglet> = new Map();
  readonly #notices: BatchNotices;
  readonly #server: RpcServer<readonly Uint8Array[], ServiceAppendOutcome>;

  constructor(options: OneWriterOptions) {
    this.#options = options;
    this.#server = new RpcServer({ mode: appendStream, random: options.random, clientsMax: streamsMax });
    const { link, clock } = options;
    this.#notices = new BatchNotices(link, clock);
    link.handle("serviceAppend", (from, message) => this.#onAppend(from, message));
    link.handle("serviceAppendReply", (from, { log, rpc }) => this.#logs.get(log)?.onReply(from, rpc));
    link.handle("serviceBatch", (_from, { log, batch, token }) =>
      this.#logs.get(log)?.inner.batches?.receive(batch, decoder.decode(token)),
    );
  }

  /** Wraps an open loglet so that only the leader writes to it. `parameters` identify it on all nodes. */
  add(inner: Loglet, parameters: string): Loglet {
    const number = crc32(parameters);
    const log = new ForwardingLoglet(inner, number, this.#options, () => {
      if (this.#logs.get(number) === log) this.#logs.delete(number);
    });
    this.#logs.set(number, log);
    inner.batches?.written.add(({ batch, token }) => this.#passOn(number, batch, token));
    return log;
  }

  #passOn(log: number, batch: Uint8Array, token: string): void {
    const { shard, link, leader, isReplicated } = this.#options;
    const message = { type: "serviceBatch", shard, log, batch, token: encoder.encode(token) } as const;
    // If a failover can lose the newest batches, the replicas are its witnesses, and must see them at once.
    this.#notices.written(message, isReplicated?.() === true && leader() === link.member);
  }

  #onAppend(from: MemberId, { log, rpc }: ServiceAppend): void {
    const { shard, link, leader } = this.#options;
    this.#notices.heard(from);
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
