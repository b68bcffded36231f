/**
 * The interface between clients' connections ({@link Caller}) and what serves them ({@link RequestHandler}): the replica of the only
 * shard, or the router in front of several.
 *
 * Order: everything one caller submits is answered in the order of submission, so a RESP connection needs no
 * reply queue of its own, provided that it keeps the rules of {@link ReadRequest}.
 */
import { type Int64, invariant, type Lsn, type QuipuError } from "@quipu/core";
import type { Command, CounterMachine, OutcomeValue, ReadOperation } from "@quipu/state";
import type { SlotSet } from "@quipu/routing";
import type { SearchResult, ShardSearch } from "./shard-search.ts";
import type { RecordTimes } from "./write-times.ts";

/**
 * A connection, an HTTP request, an embedded call. `tag` is the caller's own 32-bit integer: it comes back unchanged. Its
 * methods are called in the middle of a record, so they must catch their own exceptions.
 */
export interface Caller {
  /**
   * The name of the user whose requests these are, for the log (decision 0047). A request may be written long after it was submitted, so
   * the name must not change while one is in progress.
   */
  user?: string | undefined;
  /** What the router keeps about this caller; only the router reads it. */
  routing?: object | undefined;
  /**
   * The shard was split while the request was on its way, so it was not done. `slots`: those that the shard had before. Absent: the
   * router sends the request again.
   */
  sentBack?(request: HandlerRequest<Lsn>, slots: SlotSet): void;
  /** The reply to one add. The hot path: no object is made for it. */
  deliverInteger(tag: number, value: Int64): void;
  /** The reply to anything else, a refused add included. It never changes, so it may be kept. */
  deliver(tag: number, outcome: OutcomeValue): void;
  /** The command got no answer from the state machine; `error.outcome` tells whether it may have been applied. */
  fail(tag: number, error: QuipuError): void;
  /**
   * The request that is just being submitted is not allowed, so no handler gets it. Callers whose replies have an order put this one behind those of
   * earlier requests. Missing: {@link fail} is called.
   */
  refuse?(tag: number, error: QuipuError): void;
  /** The place of a {@link LocalReplyRequest} is reached. */
  localReply(tag: number): void;
  /** Called once after the last of a series of deliveries to this caller: send what has piled up. */
  flush(): void;
}

/** By shard; of one that is missing any position will do. */
export type ShardPositions = ReadonlyMap<number, Lsn>;

/** Adds to one counter. The hot path: whoever submits many uses one object again and again. */
export interface AddRequest {
  readonly type: "add";
  readonly database: number;
  /** Holds the key, from `start` to `end`. */
  readonly bytes: Uint8Array;
  readonly start: number;
  readonly end: number;
  readonly delta: Int64;
}

/** The same under an idempotency key (Q.ONCE); what a `write` of a once command says, without its objects. */
export interface OnceAddRequest {
  readonly type: "onceAdd";
  readonly id: { readonly bytes: Uint8Array; readonly start: number; readonly end: number };
  readonly retentionMs: number;
  readonly bornAtMs: number | null;
  readonly add: AddRequest;
}

/** Any other command that is logged. Reads inside a transaction, once or session are logged with it. */
export interface WriteRequest {
  readonly type: "write";
  readonly command: Command;
}

/** A reply that the caller makes itself (PING), at its place behind the caller's unfinished commands. */
export interface LocalReplyRequest {
  readonly type: "localReply";
}

/**
 * `readInOrder`: at its place behind the caller's own unfinished writes; not logged, evaluated where it stands.
 *
 * `read`: linearizable, for a caller with no unfinished write: waits until applied >= a tail begun after this call. One tail
 * serves all reads then waiting. A caller must not submit a write, ride or readInOrder before its pending reads are
 * answered (it would overtake them).
 *
 * Both then wait for the prepared transactions that change their keys, and fail with CONFLICT if these do not end in time.
 */
export interface ReadRequest {
  readonly type: "read" | "readInOrder";
  /** Instead of waiting for a prepared transaction: "ignore" it (read modes `session` and `stale`), or "refuse" with CONFLICT at once. */
  readonly ifReserved?: "ignore" | "refuse" | undefined;
  readonly operation: ReadOperation;
}

/**
 * A `session` read: waits until `position` is applied; OVERLOADED if that takes more than a few seconds. Of several shards: a
 * position in the log of the shard that is read, or one for each by its number.
 */
export interface ReadAfterRequest<Position = Lsn | ShardPositions> {
  readonly type: "readAfter";
  readonly position: Position;
  readonly operation: ReadOperation;
}

/** What can be asked of a door. A door copies what it keeps, so the object and its bytes may be used again after `submit`. */
export type HandlerRequest<Position = Lsn | ShardPositions> =
  | AddRequest
  | OnceAddRequest
  | WriteRequest
  | LocalReplyRequest
  | ReadRequest
  | ReadAfterRequest<Position>;

export interface RequestHandler {
  /** The answer comes to `caller`, with its `tag`. Never throws: what is refused fails there. */
  submit(caller: Caller, tag: number, request: HandlerRequest): void;
  /**
   * The machine, where a linearizable read may be evaluated on it right now, without waiting: the engine knows its
   * tail without I/O, everything below it is applied, and no key is reserved. Else undefined: use {@link read}.
   */
  readableNow(): CounterMachine | undefined;
  /** The machine for `stale` reads, whatever its position; undefined where there are several. Do not change it. */
  readonly machine: CounterMachine | undefined;
  /** Where there are several, that of each shard with a replica on this node; see {@link machinesOf}. */
  readonly machines?: readonly CounterMachine[];
  /** During `deliver` and `deliverInteger`: the record that the outcome comes from. */
  readonly deliveringLsn: Lsn;
  /** Of the same, where there are several: whose record that is. */
  readonly deliveringShard?: number;
  /** The times of the same record, if this node wrote it. Valid only during the call: its object is used again. */
  readonly deliveringTimes?: RecordTimes | undefined;
  /** True while the replica takes no more (P9): a door stops reading its socket, or answers OVERLOADED. */
  readonly overloaded: boolean;
  /** Log time as a new record would be stamped now, ms since the epoch. */
  stampNowMs(): number;
  /** Where there are several shards: what is known of each, also of those without a machine here. See {@link summariesOf}. */
  readonly summaries?: readonly ShardSummary[];
  /** Has the nodes that have them search the shards without a machine here. */
  searchElsewhere?(search: ShardSearch): Promise<readonly SearchResult[]>;
}

/** Of every shard behind a door. */
export function summariesOf(
  handler: Pick<RequestHandler, "machine" | "machines" | "summaries">,
): readonly ShardSummary[] {
  return handler.summaries ?? machinesOf(handler);
}

/** What a node knows of the state of a shard, whether it has a replica or not. A machine is one. */
export type ShardSummary = Pick<CounterMachine, "logTimeMs" | "presentMs" | "appliedLsn" | "statistics" | "databases">;

/** The door of one shard. */
export interface ShardHandler extends RequestHandler {
  /** Undefined: this node has no replica of the shard. Then there is a `summary`. */
  readonly machine: CounterMachine | undefined;
  readonly summary?: ShardSummary | undefined;
  /** Of a door without a machine. */
  search?(search: ShardSearch): Promise<SearchResult>;
  submit(caller: Caller, tag: number, request: HandlerRequest<Lsn>): void;
}

/** The door of one replica. */
export interface ReplicaHandler extends ShardHandler {
  readonly machine: CounterMachine;
}

export function summaryOf({ machine, summary }: Pick<ShardHandler, "machine" | "summary">): ShardSummary {
  const known = machine ?? summary;
  invariant(known !== undefined, "the handler of a shard has neither a machine nor a summary");
  return known;
}

/** Of every shard behind a door that has a replica on this node. */
export function machinesOf({
  machine,
  machines,
}: Pick<RequestHandler, "machine" | "machines">): readonly CounterMachine[] {
  return machines ?? (machine === undefined ? [] : [machine]);
}

/** The time from which lifetimes count now, of all shards the earliest; 0 while the log is being read. */
export function presentMsOf(handler: Pick<RequestHandler, "machine" | "machines">): number {
  const times = machinesOf(handler).map(({ presentMs }) => presentMs);
  return times.length === 0 ? 0 : Math.min(...times);
}
