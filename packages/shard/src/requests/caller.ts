/**
 * The interface between a client's connection ({@link Caller}) and the code that serves it ({@link RequestHandler}):
 * the replica of the only shard, or the router of several.
 *
 * Order: all requests of one caller are answered in the order of submission. So a RESP connection needs no reply queue
 * of its own, provided that it keeps the rules of {@link ReadRequest} and {@link Caller.deciding}.
 */
import { type Int64, int64FromBigInt, invariant, type Lsn, QuipuError } from "@quipu/core";
import type { SlotSet } from "@quipu/routing";
import type { Command, CounterMachine, OutcomeValue, ReadOperation, RunOutcome } from "@quipu/state";
import type { SearchResult, ShardSearch } from "./shard-search.ts";
import type { RecordTimes } from "./write-times.ts";

/** The connection of a caller. */
export interface CallerClient {
  /** The client's `host:port`. */
  readonly address: string;
  /** On the monotonic clock. */
  readonly connectedAtMs: number;
  readonly isClosed: boolean;
}

/**
 * The receiver of replies: a connection, an HTTP request, or an embedded call. `tag` is a 32-bit integer that the
 * caller chooses for each request, and gets back with the reply. The methods are called in the middle of a record, so
 * they must catch their own exceptions.
 */
export interface Caller {
  /**
   * The name of the user whose requests these are, for the log (docs/design/backup.md#history). A request may be
   * written long after it was submitted, so the name must not change while one is in progress.
   */
  user?: string | undefined;
  /** Decides which keys a listing covers for a Redis Cluster client. */
  readonly client?: CallerClient | undefined;
  /** True if the caller never has two requests in progress, so that a decision may go to the shard's leader. */
  readonly isSingle?: boolean | undefined;
  /** The router's state for this caller. Only the router uses it. */
  routing?: object | undefined;
  /**
   * The state of the `DecisionHandler` for this caller, from its first decision (Q.ADMIT, Q.REPORT) on. A caller must submit
   * that decision while it has no request in progress. The bytes of any decision must stay unchanged until its reply.
   */
  deciding?: object | undefined;
  /**
   * Called if the request was not executed because its shard was split while it was in flight. `slots` are the slots
   * that the shard had before. If absent, the router sends the request again.
   */
  returned?(request: HandlerRequest<Lsn>, slots: SlotSet): void;
  /** Delivers the reply to one addition. This is the hot path, so no object is allocated. */
  deliverInteger(tag: number, value: Int64): void;
  /** Delivers any other reply, including that to a refused addition. `outcome` never changes, so it may be kept. */
  deliver(tag: number, outcome: OutcomeValue): void;
  /**
   * Reports that the request got no answer from the state machine. `error.outcome` tells whether it may have been
   * applied.
   */
  fail(tag: number, error: QuipuError): void;
  /**
   * Refuses the request that is being submitted, because it is not allowed; no handler gets it. A caller with ordered
   * replies puts this one after those of earlier requests. If absent, {@link fail} is called.
   */
  refuse?(tag: number, error: QuipuError): void;
  /** Called when it is the turn of a {@link LocalReplyRequest}. */
  localReply(tag: number): void;
  /** Called once after a series of deliveries to this caller, which should now send its buffered replies. */
  flush(): void;
}

/** A log position for each shard, by shard number. For a shard that is missing, any position is acceptable. */
export type ShardPositions = ReadonlyMap<number, Lsn>;

/** Adds to one counter. This is the hot path, so a caller that submits many reuses one object. */
export interface AddRequest {
  readonly type: "add";
  readonly database: number;
  /** The buffer that holds the key, from `start` to `end`. */
  readonly bytes: Uint8Array;
  readonly start: number;
  readonly end: number;
  readonly delta: Int64;
}

/**
 * Adds to one counter under an idempotency key (Q.ONCE). Equivalent to a `write` of a once command, but needs no
 * objects for the command.
 */
export interface OnceAddRequest {
  readonly type: "onceAdd";
  readonly id: { readonly bytes: Uint8Array; readonly start: number; readonly end: number };
  readonly retentionMs: number;
  readonly bornAtMs: number | null;
  readonly add: AddRequest;
}

/**
 * Any command that is logged, except the additions of the hot path. Reads inside a transaction, once or session command
 * are logged with it.
 */
export interface WriteRequest {
  readonly type: "write";
  readonly command: Command;
}

/** Reserves the turn for a reply that the caller makes itself (PING), after the caller's unfinished commands. */
export interface LocalReplyRequest {
  readonly type: "localReply";
}

/**
 * A read that is not logged.
 *
 * `readInOrder`: evaluated in order, after the caller's own unfinished writes.
 *
 * `read`: linearizable, for a caller with no unfinished write. It waits until the log is applied up to a tail that
 * was requested after this call; one tail serves all waiting reads. A caller must not submit a write, local reply or
 * `readInOrder` before its pending reads are answered, because that request would overtake them.
 *
 * Both then wait for the prepared transactions that change their keys, and fail with ABORTED if these do not end in
 * time.
 */
export interface ReadRequest {
  readonly type: "read" | "readInOrder";
  /**
   * Instead of waiting for a prepared transaction: "ignore" it (read modes `session` and `stale`), or "refuse" with
   * ABORTED at once.
   */
  readonly ifReserved?: "ignore" | "refuse" | undefined;
  readonly operation: ReadOperation;
}

/**
 * A `session` read: waits until `position` is applied, and fails with OVERLOADED if that takes more than a few seconds.
 * With several shards, `position` is either one in the log of the shard that is read, or a map with one for each shard.
 */
export interface ReadAfterRequest<Position = Lsn | ShardPositions> {
  readonly type: "readAfter";
  readonly position: Position;
  readonly operation: ReadOperation;
}

/**
 * A request to a {@link RequestHandler}. The handler copies what it keeps, so the object and its bytes may be reused
 * after `submit`.
 */
export type HandlerRequest<Position = Lsn | ShardPositions> =
  | AddRequest
  | OnceAddRequest
  | WriteRequest
  | LocalReplyRequest
  | ReadRequest
  | ReadAfterRequest<Position>;

export interface RequestHandler {
  /** Submits a request. The answer goes to `caller`, with `tag`. Never throws: a refusal goes to the caller too. */
  submit(caller: Caller, tag: number, request: HandlerRequest): void;
  /**
   * Returns the machine if a linearizable read may be evaluated on it right now: the engine knows its tail without I/O,
   * everything below the tail is applied, and no key is reserved. Otherwise returns undefined, and the caller must
   * submit a `read`.
   */
  readableNow(): CounterMachine | undefined;
  /** The machine for `stale` reads, whatever its position. Undefined if there are several shards. Do not change it. */
  readonly machine: CounterMachine | undefined;
  /** With several shards: the machine of each shard that has a replica on this node. See {@link machinesOf}. */
  readonly machines?: readonly CounterMachine[];
  /** The position of the record whose outcome is being delivered. Valid during `deliver` and `deliverInteger`. */
  readonly deliveringLsn: Lsn;
  /** The shard of the record whose outcome is being delivered. May be unset if there is only one shard. */
  readonly deliveringShard?: number;
  /**
   * The times of the record whose outcome is being delivered, if this node wrote it. Valid only during the call,
   * because the object is reused.
   */
  readonly deliveringTimes?: RecordTimes | undefined;
  /** True while the handler's queues are full. A server then stops reading its socket, or answers OVERLOADED. */
  readonly overloaded: boolean;
  /** Returns the timestamp that a new record would get now, in milliseconds since the Unix epoch. */
  stampNowMs(): number;
  /**
   * With several shards: the summary of each, including those without a replica on this node. See {@link summariesOf}.
   */
  readonly summaries?: readonly ShardSummary[];
  /** The epoch of the shard map, which grows with each split and merge. Undefined without a router. */
  readonly mapEpoch?: number | undefined;
  /** Runs a search in the shards without a replica on this node, by asking nodes that have one. */
  searchElsewhere?(search: ShardSearch): Promise<readonly SearchResult[]>;
}

/** Returns the summary of every shard behind a handler. */
export function summariesOf(
  handler: Pick<RequestHandler, "machine" | "machines" | "summaries">,
): readonly ShardSummary[] {
  return handler.summaries ?? machinesOf(handler);
}

/** The figures that a node knows about a shard, whether or not it has a replica. A machine is also a summary. */
export type ShardSummary = Pick<
  CounterMachine,
  "logTimeMs" | "presentMs" | "appliedLsn" | "statistics" | "databases" | "featureLevel"
>;

/** The request handler of one shard. */
export interface ShardHandler extends RequestHandler {
  /** Undefined if this node has no replica of the shard. `summary` is set in that case. */
  readonly machine: CounterMachine | undefined;
  readonly summary?: ShardSummary | undefined;
  /** Runs a search on a node that has a replica. Only handlers without a machine have this method. */
  search?(search: ShardSearch): Promise<SearchResult>;
  submit(caller: Caller, tag: number, request: HandlerRequest<Lsn>): void;
}

/** The request handler of one replica. */
export interface ReplicaHandler extends ShardHandler {
  readonly machine: CounterMachine;
}

export function summaryOf({ machine, summary }: Pick<ShardHandler, "machine" | "summary">): ShardSummary {
  const known = machine ?? summary;
  invariant(known !== undefined, "the handler of a shard has neither a machine nor a summary");
  return known;
}

/** Returns the machines of all shards behind a handler that have a replica on this node. */
export function machinesOf({
  machine,
  machines,
}: Pick<RequestHandler, "machine" | "machines">): readonly CounterMachine[] {
  return machines ?? (machine === undefined ? [] : [machine]);
}

/** Returns the time from which lifetimes count now, the earliest of all local shards. 0 while the log is being read. */
export function presentMsOf(handler: Pick<RequestHandler, "machine" | "machines">): number {
  const times = machinesOf(handler).map(({ presentMs }) => presentMs);
  return times.length === 0 ? 0 : Math.min(...times);
}

/** The result of a run of equal additions, from which the reply to each folded addition is computed. */
export interface RunResult {
  readonly first: Int64;
  readonly delta: Int64;
  readonly admitted: number;
  /** The ordinal of the next caller to be answered. */
  next: number;
  /** The outcome for the callers from ordinal `admitted` on. */
  readonly rejection: OutcomeValue;
}

export function runResult(run: RunOutcome, next: number): RunResult {
  const { first, delta, admitted } = run;
  return { first, delta, admitted, next, rejection: refusal(run) };
}

/** Returns `first + ordinal * delta`, exactly. It fits in 64 bits, because the machine has admitted it. */
export function valueAt(first: Int64, delta: Int64, ordinal: number): Int64 {
  if (typeof first === "number" && typeof delta === "number") {
    const value = first + delta * ordinal;
    if (Number.isSafeInteger(value)) return value === 0 ? 0 : value;
  }
  const exact = int64FromBigInt(BigInt(first) + BigInt(delta) * BigInt(ordinal));
  invariant(exact !== undefined, `the run left int64: ${first} + ${ordinal} * ${delta}`);
  return exact;
}

export function refusal({ rejection: code, detail }: Pick<RunOutcome, "rejection" | "detail">): OutcomeValue {
  return detail === undefined ? { type: "error", code } : { type: "error", code, detail };
}

/**
 * The error for commands that were in flight when their shard was split (docs/design/sharding.md#splits). They were
 * certainly not executed. The router and the transaction coordinators resend them according to the new map, so clients
 * do not see this error.
 */
export class ReturnedError extends QuipuError {
  constructor() {
    super("OVERLOADED", "the shard was split or merged while the command was in flight; nothing was changed, retry");
  }
}
