/**
 * A simulated client. It pipelines requests into a replica's request handler, retries those with an unknown outcome
 * under the same idempotency key or session number, and sometimes resends an old request.
 */
import { type Int64, InternalError, lsn as toLsn, type QuipuError, type Random } from "@quipu/core";
import type { Caller, ReplicaHandler } from "@quipu/shard";
import { type Command, type CounterMachine, isTimeInDoubt, type OutcomeValue, type ReadOperation } from "@quipu/state";
import { check } from "../failure.ts";
import { commandText, outcomeText } from "../text.ts";
import type { Trace } from "../trace.ts";
import type { History } from "./history.ts";
import type { Ledger } from "./ledger.ts";
import type { Point } from "./naive-model.ts";
import { ReplyChecker } from "./reply-checker.ts";
import { type Repeatable, Requests } from "./requests.ts";
import { Workload } from "./workload.ts";

export interface ClientOptions {
  readonly name: string;
  readonly random: Random;
  readonly workload: Workload;
  readonly history: History;
  readonly ledger: Ledger;
  readonly trace: Trace;
  readonly pipelineMax: number;
  /** Runs a check inside the code under test, and records its failure instead of throwing it. */
  readonly guard: (action: () => void) => void;
  /** Returns the virtual time. May be omitted if requests have no timeout; the time is then always 0. */
  readonly nowUs?: () => number;
  /** True if the client only reads. */
  readonly readsOnly?: boolean;
  /** Is told of every request and its outcome. */
  readonly observer?: ClientObserver;
}

/** One request of a client, as the history checkers see it. */
export interface ObservedRequest {
  readonly client: string;
  readonly sentUs: number;
  /** Set if the request can be retried under an idempotency key or session number. All attempts are one request. */
  readonly repeatable: Repeatable | undefined;
  /** A read outside of any command. */
  readonly operation: ReadOperation | undefined;
  readonly command: Command | undefined;
}

export interface ClientObserver {
  /** Called with a reply. `point` is where a write took effect, or up to where a read saw the log, if that is known. */
  answered(request: ObservedRequest, reply: string, point: Point | undefined): void;
  /** Called when a request failed, or its connection was lost. */
  failed(request: ObservedRequest, outcome: "definite" | "unknown"): void;
}

/** A running process, as a client sees it. */
export interface Server {
  readonly handler: ReplicaHandler;
  /** False while the process recovers. It then accepts only linearizable reads, which wait. */
  readonly isServing: boolean;
}

interface Pending {
  readonly kind: "write" | "localReply" | "readInOrder" | "read" | "readAfter";
  readonly text: string;
  readonly tally: string | undefined;
  readonly repeatable: Repeatable | undefined;
  readonly operation: ReadOperation | undefined;
  /**
   * The highest position acknowledged to any client when the request was sent, or the position that a `readAfter` asks
   * for.
   */
  readonly sinceLsn: number;
  readonly boundKey: string | undefined;
  readonly sentUs: number;
  readonly command: Command | undefined;
}

/** One connection. Once it is lost, the client ignores it, including the replies from a dead process's last turn. */
class Connection implements Caller {
  readonly #client: SimulatedClient;
  readonly handler: ReplicaHandler;

  constructor(client: SimulatedClient, handler: ReplicaHandler) {
    this.#client = client;
    this.handler = handler;
  }

  deliverInteger(tag: number, value: Int64): void {
    this.#client.answered(this, tag, () => `i:${value}`);
  }

  deliver(tag: number, outcome: OutcomeValue): void {
    this.#client.answered(this, tag, () => outcomeText(outcome), isTimeInDoubt(outcome));
  }

  fail(tag: number, error: QuipuError): void {
    this.#client.failed(this, tag, error);
  }

  localReply(tag: number): void {
    this.#client.localReplied(this, tag);
  }

  flush(): void {
    this.#client.flushed(this);
  }
}

export class SimulatedClient {
  readonly #options: ClientOptions;
  readonly #checker: ReplyChecker;
  readonly #requests: Requests;
  #connection: Connection | undefined;
  #nextTag = 1;
  readonly #pending = new Map<number, Pending>();
  /** Tags whose replies have an order, oldest first. */
  #ordered: number[] = [];
  #unorderedReads = 0;
  #unflushed = false;

  constructor(options: ClientOptions) {
    this.#options = options;
    this.#checker = new ReplyChecker(options.history);
    this.#requests = new Requests(options.name, options.random, options.workload, options.ledger);
  }

  get pendingCount(): number {
    return this.#pending.size;
  }

  /** The number of requests that have an unknown outcome and can be retried. */
  get unresolvedCount(): number {
    return this.#requests.unresolvedCount;
  }

  /** The time at which the oldest unanswered request was sent; infinite if there is none. */
  get oldestSentUs(): number {
    for (const { sentUs } of this.#pending.values()) return sentUs;
    return Number.POSITIVE_INFINITY;
  }

  get hasUnflushed(): boolean {
    return this.#unflushed;
  }

  /** Called when the connection is lost. All requests in progress then have an unknown outcome. */
  disconnected(): void {
    for (const pending of this.#pending.values()) {
      if (pending.repeatable !== undefined) pending.repeatable.inFlight = false;
      this.#options.observer?.failed(this.#observed(pending), "unknown");
    }
    this.#pending.clear();
    this.#ordered = [];
    this.#unorderedReads = 0;
    this.#unflushed = false;
    this.#checker.reset();
    this.#connection = undefined;
  }

  /** Sends some requests in one turn, as one read of a socket would deliver them. */
  go(server: Server): void {
    const { random, pipelineMax } = this.#options;
    this.#connect(server.handler);
    const count = 1 + random.below(pipelineMax);
    const readsOnly =
      this.#options.readsOnly === true ||
      !server.isServing ||
      this.#unorderedReads > 0 ||
      (this.#ordered.length === 0 && random.chance(20, 100));
    if (!readsOnly && random.chance(15, 100)) this.#sendBurst(server.handler, count);
    for (let i = 0; i < count; i++) {
      if (readsOnly) this.#sendRead(server);
      else this.#sendOrdered(server);
    }
  }

  /** Retries at most `requestsMax` requests that have an unknown outcome. */
  resolve(server: Server, requestsMax: number = Number.POSITIVE_INFINITY): void {
    this.#connect(server.handler);
    if (this.#unorderedReads > 0) return;
    for (const repeatable of this.#requests.unresolved().slice(0, requestsMax)) {
      this.#sendRepeatable(server.handler, repeatable);
    }
  }

  /** Sets up the bounds of the bounded keys. */
  bound(server: Server): void {
    this.#connect(server.handler);
    for (const { key, operation } of Workload.boundCommands())
      this.#write(server.handler, operation, undefined, undefined, key);
  }

  // Sending

  #sendOrdered(server: Server): void {
    const { random, workload, trace } = this.#options;
    const { handler } = server;
    if (workload.rules !== undefined && random.chance(45, 100)) {
      return this.#write(handler, workload.rules.next(handler.stampNowMs()), undefined, undefined, undefined);
    }
    const draw = random.below(100);
    if (draw < 6) {
      const tag = this.#register({ kind: "localReply", text: "localReply" });
      this.#ordered.push(tag);
      handler.submit(this.#caller, tag, { type: "localReply" });
    } else if (draw < 20) {
      const operation = workload.read();
      const tag = this.#register({ kind: "readInOrder", text: commandText(operation), operation });
      this.#ordered.push(tag);
      trace.add(`  ${this.#options.name} #${tag} reads in order ${commandText(operation)}`);
      handler.submit(this.#caller, tag, { type: "readInOrder", operation });
    } else if (draw < 40) {
      const key = workload.tallyKey();
      this.#write(
        handler,
        { type: "add", database: 0, key: bytesOfKey(key), delta: 1 },
        `0/${key}`,
        undefined,
        undefined,
      );
    } else if (draw < 58) this.#write(handler, workload.write(), undefined, undefined, undefined);
    else if (draw < 64) this.#write(handler, workload.transaction(), undefined, undefined, undefined);
    else this.#sendRepeatable(handler, this.#requests.next(handler.stampNowMs()));
  }

  /** Sends equal adds in a row, which fold into one run. */
  #sendBurst(handler: ReplicaHandler, count: number): void {
    const operation = this.#options.workload.burst();
    for (let i = 0; i < 2 * count; i++) this.#write(handler, operation, undefined, undefined, undefined);
  }

  #sendRepeatable(handler: ReplicaHandler, repeatable: Repeatable): void {
    repeatable.inFlight = true;
    this.#write(handler, repeatable.command, repeatable.intent.tally, repeatable, undefined);
  }

  #write(
    handler: ReplicaHandler,
    command: Command,
    tally: string | undefined,
    repeatable: Repeatable | undefined,
    boundKey: string | undefined,
  ): void {
    const text = commandText(command);
    const tag = this.#register({ kind: "write", text, tally, repeatable, boundKey, command });
    this.#ordered.push(tag);
    this.#options.ledger.submitted(text, tally, repeatable?.intent);
    this.#options.trace.add(`  ${this.#options.name} #${tag} ${text}`);
    if (command.type === "add") {
      // As a socket's buffer would hold it: the key inside other bytes, which change once the call returns.
      const buffer = padded(command.key);
      handler.submit(this.#caller, tag, {
        type: "add",
        database: command.database,
        bytes: buffer,
        start: 2,
        end: 2 + command.key.length,
        delta: command.delta,
      });
      buffer.fill(0xee);
    } else if (command.type === "once" && command.command.type === "add" && this.#options.random.chance(2, 3)) {
      const { id, retentionMs, bornAtMs, command: inner } = command;
      const [idBuffer, buffer] = [padded(id), padded(inner.key)];
      const idRange = { bytes: idBuffer, start: 2, end: 2 + id.length };
      const end = 2 + inner.key.length;
      handler.submit(this.#caller, tag, {
        type: "onceAdd",
        id: idRange,
        retentionMs,
        bornAtMs,
        add: { type: "add", database: inner.database, bytes: buffer, start: 2, end, delta: inner.delta },
      });
      buffer.fill(0xee);
      idBuffer.fill(0xee);
    } else handler.submit(this.#caller, tag, { type: "write", command });
  }

  #sendRead(server: Server): void {
    const { random, workload, ledger, history } = this.#options;
    const operation = workload.read();
    const text = commandText(operation);
    const draw = server.isServing ? random.below(10) : 0;
    if (draw < 5) {
      const tag = this.#register({ kind: "read", text, operation, sinceLsn: ledger.acknowledgedLsn });
      this.#unorderedReads += 1;
      server.handler.submit(this.#caller, tag, { type: "read", operation });
    } else if (draw < 7) {
      // Use any position that exists; the client may have got it from another client.
      const position = random.below(history.lastLsn + 1);
      const tag = this.#register({ kind: "readAfter", text, operation, sinceLsn: position });
      this.#unorderedReads += 1;
      server.handler.submit(this.#caller, tag, { type: "readAfter", position: toLsn(position), operation });
    } else if (draw < 8) this.#readAt(server.handler.machine, 0, operation);
    else {
      const machine = server.handler.readableNow();
      if (machine !== undefined) this.#readAt(machine, ledger.acknowledgedLsn, operation);
    }
  }

  #readAt(machine: CounterMachine, sinceLsn: number, operation: ReadOperation): void {
    const outcome = machine.read(operation);
    const reply = outcomeText(outcome);
    this.#options.trace.add(`  ${this.#options.name} ${commandText(operation)} -> ${reply}`);
    if (isTimeInDoubt(outcome)) this.#checker.refusedInDoubt(machine.appliedLsn, operation, machine.isTimeInDoubt);
    else this.#checker.read(machine.appliedLsn, sinceLsn, operation, reply);
  }

  #register(pending: Partial<Pending> & Pick<Pending, "kind" | "text">): number {
    const tag = this.#nextTag++;
    this.#pending.set(tag, {
      tally: undefined,
      repeatable: undefined,
      operation: undefined,
      sinceLsn: 0,
      boundKey: undefined,
      command: undefined,
      sentUs: this.#options.nowUs?.() ?? 0,
      ...pending,
    });
    return tag;
  }

  #connect(handler: ReplicaHandler): void {
    if (this.#connection?.handler !== handler) this.#connection = new Connection(this, handler);
  }

  get #caller(): Connection {
    return this.#connection as Connection;
  }

  // Callbacks of connections

  answered(from: Connection, tag: number, reply: () => string, isInDoubt: boolean = false): void {
    if (from === this.#connection) this.#options.guard(() => this.#answered(tag, reply(), isInDoubt));
  }

  localReplied(from: Connection, tag: number): void {
    if (from !== this.#connection) return;
    this.#options.guard(() => {
      const pending = this.#take(tag);
      check(pending.kind === "localReply", "reply-order", () => `${this.#options.name} #${tag} is not a local reply`);
    });
  }

  failed(from: Connection, tag: number, error: QuipuError): void {
    if (from === this.#connection) this.#options.guard(() => this.#failed(tag, error));
  }

  flushed(from: Connection): void {
    if (from === this.#connection) this.#unflushed = false;
  }

  #observed({ sentUs, repeatable, operation, command }: Pending): ObservedRequest {
    return { client: this.#options.name, sentUs, repeatable, operation, command };
  }

  #failed(tag: number, error: QuipuError): void {
    // The node has caught an exception of its own.
    if (error instanceof InternalError) throw error.cause;
    const pending = this.#take(tag);
    const { kind, text, tally, repeatable } = pending;
    this.#options.observer?.failed(this.#observed(pending), error.outcome);
    this.#options.trace.add(`  ${this.#options.name} #${tag} failed: ${error.code} ${error.outcome}`);
    if (repeatable !== undefined) repeatable.inFlight = false;
    if (kind === "write" && error.outcome === "definite") this.#options.ledger.refused(text, tally, repeatable?.intent);
  }

  #answered(tag: number, reply: string, isInDoubt: boolean): void {
    const { name, trace, ledger, workload } = this.#options;
    const pending = this.#take(tag);
    const { kind, text, tally, repeatable, operation, sinceLsn, boundKey } = pending;
    const { handler } = this.#caller;
    // `deliveringLsn` is 0 if this incarnation has delivered nothing yet (its announcement was refused).
    const lsn = handler.deliveringLsn === 0 ? handler.machine.appliedLsn : handler.deliveringLsn;
    trace.add(`  ${name} #${tag} ${text} -> ${reply} @${kind === "write" ? lsn : handler.machine.appliedLsn}`);
    if (kind === "write") {
      const step = this.#checker.write(lsn, text, reply);
      if (repeatable !== undefined) this.#requests.answered(repeatable, reply);
      ledger.acknowledged(text, tally, repeatable?.intent, lsn);
      if (boundKey !== undefined) workload.bounded.add(boundKey);
      this.#options.observer?.answered(this.#observed(pending), reply, { lsn, step });
      return;
    }
    check(operation !== undefined, "reply-order", () => `${name} #${tag} is a local reply and was answered ${reply}`);
    const { appliedLsn } = handler.machine;
    if (isInDoubt) {
      this.#checker.refusedInDoubt(kind === "readInOrder" ? lsn : appliedLsn, operation, handler.machine.isTimeInDoubt);
      return this.#options.observer?.failed(this.#observed(pending), "definite");
    }
    if (kind === "readInOrder") {
      this.#checker.readInOrder(lsn, operation, reply);
      this.#options.observer?.answered(this.#observed(pending), reply, undefined);
      return;
    }
    this.#checker.read(appliedLsn, sinceLsn, operation, reply);
    if (kind === "readAfter") return;
    this.#options.observer?.answered(this.#observed(pending), reply, this.#options.history.endOf(appliedLsn));
  }

  #take(tag: number): Pending {
    const pending = this.#pending.get(tag);
    check(
      pending !== undefined,
      "reply-order",
      () => `${this.#options.name} #${tag} was answered twice, or never asked`,
    );
    this.#pending.delete(tag);
    this.#unflushed = true;
    if (pending.kind === "read" || pending.kind === "readAfter") this.#unorderedReads -= 1;
    else {
      const first = this.#ordered.shift();
      check(first === tag, "reply-order", () => `${this.#options.name} #${tag} was answered before #${first}`);
    }
    return pending;
  }
}

function bytesOfKey(key: string): Uint8Array {
  return Uint8Array.from(key, (character) => character.charCodeAt(0));
}

function padded(bytes: Uint8Array): Uint8Array {
  const buffer = new Uint8Array(bytes.length + 4).fill(0x2a);
  buffer.set(bytes, 2);
  return buffer;
}
