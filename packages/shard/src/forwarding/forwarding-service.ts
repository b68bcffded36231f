/**
 * The forwarding service: a node with a replica of a shard serves nodes without one (forwarding nodes). It appends
 * their records unchanged, and returns the outcomes when its own replica has applied them. It submits their reads to
 * its own request handler, and also the decisions that any node sends to the shard's leader.
 *
 * It handles each request at most once, so that a record that it has refused can never appear in the log later.
 */
import { type MemberId, nodeOf } from "@quipu/consensus";
import { ByteReader, type Clock, DecodeError, type Int64, type Lsn, QuipuError, type Random } from "@quipu/core";
import { RpcServer, type VirtualLog } from "@quipu/log";
import { forwardedBytesMax, type RpcResponse } from "@quipu/protocol";
import { commandIdText, type Operation, type OutcomeValue, readRecordId, type RecordId } from "@quipu/state";
import { ReplyRoom } from "../replica/forwarded-results.ts";
import { defaultForwardingLimits, type ForwardingLimits } from "../replica/forwarding-limits.ts";
import type { RememberedListener, RememberedRecords } from "../replica/remembered-records.ts";
import { type Caller, type HandlerRequest, type ReplicaHandler, ReturnedError } from "../requests/caller.ts";
import { searchShard, type ShardSearch } from "../requests/shard-search.ts";
import type { ShardLink } from "../snapshot/settings.ts";
import {
  decodeRequest,
  encodeAnswer,
  type ForwardedAnswer,
  forwardedCalls,
  type ForwardedRequest,
} from "./requests.ts";

/** The parts of a shard that its forwarding service needs. */
export interface ForwardingServiceOptions {
  readonly shard: number;
  readonly link: ShardLink;
  readonly log: Pick<VirtualLog, "append" | "isLeaderless">;
  readonly clock: Clock;
  readonly random: Random;
  /** Returns the leader of a shard's log, as far as this node knows. */
  readonly leaderOf?: (shard: number) => MemberId | undefined;
  readonly forwardingLimits?: Partial<ForwardingLimits> | undefined;
}

/** A request that waits for its reply. */
interface Asker {
  readonly forwarder: MemberId;
  readonly reply: (bytes: Uint8Array) => void;
}

/** The time for which reads share one room for their replies: about as long as it takes to send a full one. */
const readRoomMs = 100;

export class ForwardingService implements RememberedListener {
  readonly #options: ForwardingServiceOptions;
  readonly #handler: ReplicaHandler;
  readonly #remembered: () => RememberedRecords | undefined;
  readonly #limits: ForwardingLimits;
  readonly #server: RpcServer<Uint8Array, Uint8Array>;
  readonly #reader = new ByteReader();
  /** Records that are being appended, by record id. */
  readonly #appending = new Map<string, Asker>();
  #appendingBytes = 0;
  /** The requests that wait for the outcome of a command, by the command's position. */
  readonly #awaited = new Map<string, (Asker & { readonly index: number })[]>();
  #reads = 0;
  #readRoom: ReplyRoom | undefined;

  /** `remembered` returns the remembered records of the serving replica, or undefined if no replica serves. */
  constructor(
    options: ForwardingServiceOptions,
    handler: ReplicaHandler,
    remembered: () => RememberedRecords | undefined,
  ) {
    this.#options = options;
    this.#handler = handler;
    this.#remembered = remembered;
    this.#limits = { ...defaultForwardingLimits, ...options.forwardingLimits };
    this.#server = new RpcServer({
      mode: forwardedCalls,
      random: options.random,
      clientsMax: this.#limits.forwardersMax,
    });
    options.link.handle("shardRequest", (forwarder, { rpc }) => {
      this.#server.receive(forwarder, rpc, {
        send: (response) => this.#send(forwarder, response),
        execute: (body, reply) => this.#onRequest({ forwarder, reply }, body),
      });
    });
  }

  /** Called when the replica has stopped. Tells the forwarding nodes to switch to another service at once. */
  stopped(): void {
    const error = new QuipuError("LOG_APPEND_UNKNOWN", "the replica that serves this shard has stopped");
    for (const asker of this.#appending.values()) this.#answer(asker, { type: "refused", error, isElsewhere: true });
    this.#appending.clear();
    this.#awaited.clear();
  }

  #onRequest(asker: Asker, body: Uint8Array): void {
    let asked: ForwardedRequest;
    try {
      this.#reader.reset(body);
      asked = decodeRequest(this.#reader);
    } catch (error) {
      if (!(error instanceof DecodeError)) throw error;
      this.#refuse(
        asker,
        new QuipuError(
          "INVALID_ARGUMENT",
          `the node that serves this shard does not understand the request: ${error.message}`,
        ),
      );
      return;
    }
    this.#handle(asker, asked);
  }

  #handle(asker: Asker, asked: ForwardedRequest): void {
    const remembered = this.#remembered();
    if (remembered === undefined) return this.#refuse(asker, notServing(), true);
    switch (asked.type) {
      case "probe":
        return this.#answer(asker, { type: "serving" });
      case "record":
        return this.#append(asker, asked.record, remembered);
      case "reads":
        // Some of the slots may have left the shard.
        if (asked.epoch < this.#handler.machine.epoch) return this.#answer(asker, { type: "split", lastNumber: 0 });
        // This replica may not have the slots of a merge yet.
        if (asked.epoch > this.#handler.machine.epoch) return this.#refuse(asker, notServing(), true);
        return this.#read(asker, asked);
      case "decision":
        if (asked.epoch !== this.#handler.machine.epoch) return this.#refuse(asker, new ReturnedError());
        return this.#decide(asker, asked);
      case "waiting":
        return this.#await(asker, asked.commandIds.map(commandIdText), remembered);
      case "search":
        return void this.#search(asker, asked.search);
      case "figures": {
        const { statistics, databases, appliedLsn } = this.#handler.machine;
        return this.#answer(asker, { type: "figures", figures: { statistics, databases, position: appliedLsn } });
      }
    }
  }

  // Records

  #append(asker: Asker, record: Uint8Array, remembered: RememberedRecords): void {
    const { machine, overloaded } = this.#handler;
    const id = readRecordId(record, machine.featureLevelMax);
    if (id === undefined || !id.isRemote || nodeOf(id.node as MemberId) !== nodeOf(asker.forwarder)) {
      const text =
        "a forwarding service appends records only for the node that has written them, in a format that it knows";
      return this.#refuse(asker, new QuipuError("INVALID_ARGUMENT", text));
    }
    const known = remembered.of(id);
    if (known !== undefined) return this.#answer(asker, { type: "applied", results: known });
    if (machine.currentIncarnation(id.node, true) > id.incarnation) return this.#answer(asker, { type: "replaced" });
    const lastNumber = machine.lastNumber(id.node, id.incarnation, true);
    if (lastNumber >= id.number) return this.#answer(asker, { type: "forgotten" });
    // The record is from before a split, so appending it would be useless.
    if (id.epoch < machine.epoch) return this.#answer(asker, { type: "split", lastNumber });
    const name = nameOf(id);
    const isAppending = this.#appending.has(name);
    // The forwarding node has repeated the record, because the reply took too long.
    if (isAppending) return void this.#appending.set(name, asker);
    if (overloaded || this.#appendingBytes > this.#limits.appendingBytesMax) return this.#refuse(asker, busy());
    this.#appending.set(name, asker);
    this.#appendingBytes += record.length;
    const ended = (error?: unknown): void => {
      this.#appendingBytes -= record.length;
      if (error !== undefined) this.#failed(name, error);
    };
    this.#options.log.append([record]).then(() => ended(), ended);
  }

  #failed(name: string, error: unknown): void {
    const asker = this.#appending.get(name);
    if (asker === undefined) return;
    this.#appending.delete(name);
    const cause = error instanceof QuipuError ? error : new QuipuError("LOG_APPEND_UNKNOWN", "the log failed");
    this.#refuse(asker, cause);
  }

  applied(id: RecordId, results: Uint8Array): void {
    const name = nameOf(id);
    const asker = this.#appending.get(name);
    if (asker === undefined) return;
    this.#appending.delete(name);
    this.#answer(asker, { type: "applied", results });
  }

  voided(id: RecordId): void {
    this.#failed(nameOf(id), new QuipuError("LOG_APPEND_UNKNOWN", "a record before this one is missing"));
  }

  // Commands that wait behind a transaction

  #await(asker: Asker, commandIds: readonly string[], remembered: RememberedRecords): void {
    const found = commandIds.map((commandId) => remembered.ofWaiting(commandId));
    const ended = found.flatMap((results, index) => (results === "waits" ? [] : [{ index, results }]));
    if (ended.length > 0) return this.#answer(asker, { type: "waited", ended });
    for (const [index, commandId] of commandIds.entries()) {
      const askers = (this.#awaited.get(commandId) ?? []).filter(({ forwarder }) => forwarder !== asker.forwarder);
      this.#awaited.set(commandId, [...askers, { ...asker, index }]);
    }
  }

  resumed(commandId: string, results: Uint8Array): void {
    const askers = this.#awaited.get(commandId) ?? [];
    this.#awaited.delete(commandId);
    // The forwarding node asks again for its other commands.
    for (const { index, ...asker } of askers) this.#answer(asker, { type: "waited", ended: [{ index, results }] });
  }

  // Reads

  #read(asker: Asker, { after, waits, operations }: Extract<ForwardedRequest, { readonly type: "reads" }>): void {
    if (this.#reads + operations.length > this.#limits.readsMax) return this.#refuse(asker, busy());
    this.#reads += operations.length;
    const caller = new GatheredOutcomes(operations.length, (outcomes) => {
      this.#reads -= operations.length;
      // The replica has stopped or is drained, so the reads may have failed. Another one can answer.
      if (this.#remembered() === undefined) return this.#refuse(asker, notServing(), true);
      this.#answer(asker, { type: "reads", outcomes: this.#withinRoom(outcomes) });
    });
    const handler = this.#handler;
    const ifReserved = waits ? undefined : "refuse";
    for (const [tag, operation] of operations.entries()) {
      if (after === undefined) handler.submit(caller, tag, { type: "read", operation, ifReserved });
      else handler.submit(caller, tag, { type: "readAfter", position: after, operation });
    }
  }

  /** Replaces long outcomes by a refusal once the reads of this moment have used up their room. */
  #withinRoom(outcomes: readonly (OutcomeValue | QuipuError)[]): readonly (OutcomeValue | QuipuError)[] {
    const room = (this.#readRoom ??= new ReplyRoom(this.#limits.replyBytesMax));
    const wasUsed = room.isUsed;
    let refusal: QuipuError | undefined;
    const sent = outcomes.map((each) =>
      each instanceof QuipuError || room.takes(each) ? each : (refusal ??= tooMuchRead()),
    );
    if (room.isUsed && !wasUsed) this.#options.clock.setTimer(readRoomMs, () => (this.#readRoom = undefined));
    return sent;
  }

  // Decisions

  #decide(asker: Asker, { user, decision }: Extract<ForwardedRequest, { readonly type: "decision" }>): void {
    const answer = (outcome: OutcomeValue | QuipuError): void => this.#answer(asker, { type: "decided", outcome });
    const caller: Caller = new GatheredOutcomes(1, ([outcome]) => answer(outcome as OutcomeValue | QuipuError));
    caller.user = user === "" ? undefined : user;
    caller.returned = () => answer(new ReturnedError());
    this.#handler.submit(caller, 0, { type: "write", command: decision });
  }

  // Searches

  async #search(asker: Asker, search: ShardSearch): Promise<void> {
    const ask = (request: HandlerRequest<Lsn>): Promise<OutcomeValue | QuipuError | undefined> =>
      new Promise((resolve) =>
        this.#handler.submit(new GatheredOutcomes(1, ([outcome]) => resolve(outcome)), 0, request),
      );
    const run = async (operation: Operation): Promise<void> => {
      const outcome = await ask({ type: "write", command: operation });
      if (outcome instanceof QuipuError) throw outcome;
      if (outcome?.type === "error") throw new QuipuError(outcome.code, "the shard did not accept the command");
    };
    try {
      const upToDate = await ask({ type: "read", operation: { type: "databaseSize", database: 0 } });
      if (upToDate instanceof QuipuError) throw upToDate;
      const result = await searchShard({ machine: this.#handler.machine, clock: this.#options.clock, run }, search);
      this.#answer(asker, { type: "searched", result });
    } catch (error) {
      if (!(error instanceof QuipuError)) throw error;
      this.#refuse(asker, error);
    }
  }

  // Replies

  #refuse(asker: Asker, error: QuipuError, isElsewhere: boolean = false): void {
    this.#answer(asker, { type: "refused", error, isElsewhere });
  }

  #answer({ reply }: Asker, answer: ForwardedAnswer): void {
    const { shard, log, leaderOf } = this.#options;
    const { machine, overloaded } = this.#handler;
    const report = {
      logTimeMs: machine.logTimeMs,
      position: machine.appliedLsn,
      featureLevel: machine.featureLevel,
      isLeaderless: log.isLeaderless?.() === true,
      isOverloaded: overloaded,
      leader: leaderOf?.(shard),
    };
    reply(encodeAnswer(report, answer));
  }

  /** Sends a response. A reply may take several messages. */
  #send(forwarder: MemberId, rpc: RpcResponse<Uint8Array>): void {
    const { shard, link } = this.#options;
    if (rpc.kind !== "reply") return link.send(forwarder, { type: "shardReply", shard, rpc });
    const { kind, ticket, sequence, body: bytes } = rpc;
    for (let offset = 0; offset < bytes.length; offset += forwardedBytesMax) {
      const body = { totalBytes: bytes.length, offset, data: bytes.subarray(offset, offset + forwardedBytesMax) };
      link.send(forwarder, { type: "shardReply", shard, rpc: { kind, ticket, sequence, body } });
    }
  }
}

/** A caller that collects the outcomes of several requests, and calls `done` when it has all of them. */
class GatheredOutcomes implements Caller {
  readonly #outcomes: (OutcomeValue | QuipuError)[];
  readonly #done: (outcomes: readonly (OutcomeValue | QuipuError)[]) => void;
  #missing: number;

  constructor(count: number, done: (outcomes: readonly (OutcomeValue | QuipuError)[]) => void) {
    this.#outcomes = new Array<OutcomeValue>(count).fill({ type: "nil" });
    this.#missing = count;
    this.#done = done;
  }

  deliverInteger(tag: number, value: Int64): void {
    this.deliver(tag, { type: "integer", value });
  }

  deliver(tag: number, outcome: OutcomeValue): void {
    this.#outcomes[tag] = outcome;
    this.#missing -= 1;
    if (this.#missing === 0) this.#done(this.#outcomes);
  }

  fail(tag: number, error: QuipuError): void {
    this.#outcomes[tag] = error;
    this.#missing -= 1;
    if (this.#missing === 0) this.#done(this.#outcomes);
  }

  localReply(): void {}

  flush(): void {}
}

function nameOf({ node, incarnation, number }: RecordId): string {
  return `${node}/${incarnation}/${number}`;
}

function notServing(): QuipuError {
  return new QuipuError("OVERLOADED", "the node has no serving replica of this shard; nothing was changed");
}

function tooMuchRead(): QuipuError {
  return new QuipuError(
    "OVERLOADED",
    "too many large values are being read from another node at once; read fewer, or retry",
  );
}

function busy(): QuipuError {
  return new QuipuError(
    "OVERLOADED",
    "the node that serves this shard is overloaded; nothing was changed, retry later",
  );
}
