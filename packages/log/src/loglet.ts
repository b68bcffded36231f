/**
 * The loglet contract: the promises of every engine (memory, local, raft, multi-paxos, ...) to its callers. The
 * comments are the specification; `logletConformance` in @quipu/log/testing checks them.
 *
 * The interface follows Delos (Balakrishnan et al., OSDI 2020): append, check tail, read, trim, seal. Positions are log
 * sequence numbers (LSN): they start at 1 and strictly increase, but may have gaps.
 */
import type { Configuration } from "@quipu/consensus";
import type { Listeners, Lsn } from "@quipu/core";

/** The end of a log. */
export interface Tail {
  /** The first unwritten position: every acknowledged record lies below it. */
  readonly tail: Lsn;
  /** True once the log is sealed, and never false again; `tail` is then final. */
  readonly sealed: boolean;
}

/** Positions of one append: record i of n is at `last - (n - 1 - i)`. */
export interface Appended {
  readonly first: Lsn;
  readonly last: Lsn;
}

/** One delivery to a reader. Deliveries arrive in log order. */
export type LogDelivery =
  | {
      readonly type: "records";
      /** Position of `records[0]`; positions within one delivery are contiguous. */
      readonly first: Lsn;
      /** At least one record. The bytes are read-only: other readers and the log itself may share them. */
      readonly records: readonly Uint8Array[];
    }
  | LogGap;

/** The reader asked for positions that are trimmed or damaged: fetch a snapshot, then continue above it. */
export interface LogGap {
  readonly type: "gap";
  /** All positions up to and including this one are gone. Deliveries continue right above it. */
  readonly trimmedUpTo: Lsn;
  /** Set if they are damaged, and says where. No snapshot may cover them yet, and an operator may put them back. */
  readonly damage?: string | undefined;
}

/** An active read. */
export interface Subscription {
  /** Ends the read: no delivery happens after this returns. Idempotent; may be called during a delivery. */
  close(): void;
}

/**
 * One log on one engine.
 *
 * - Acknowledged means durable (at the engine's fault tolerance) and readable until trimmed.
 * - Deliveries are synchronous: a delivered position is below `tail`, and when a batch becomes durable its
 *   readers get it in the same callback in which the tail moves, before the promise of its append
 *   resolves. So a caller that reads from the start and has caught up always sees
 *   `applied == tailNow().tail - 1`.
 * - The first sealed tail is final: everything below it is readable, and nothing at or above it is ever
 *   acknowledged or delivered.
 */
export interface Loglet {
  /** Name of the engine, for messages and metrics: "local", "memory", "raft", "multi-paxos". */
  readonly engine: string;

  /**
   * Appends all records at contiguous positions, or none. Appends of one caller take effect in call order, so a caller
   * can pipeline them without awaiting each. The log owns the given arrays from now on: changing them afterwards
   * corrupts the log. An empty list is a bug of the caller.
   *
   * Rejects with QuipuError
   * - `LOG_SEALED` (definite): the records are not in this log and never will be; append to the successor.
   * - `LOG_APPEND_UNKNOWN`, `DISK_FAILED` (unknown): the records may be in the log, or appear in it later, below the
   *   sealed
   *   tail. If a leader failed between two messages, perhaps only some of them.
   * - `OVERLOADED`, `NOQUORUM`, `DISK_FULL`, `SHUTTING_DOWN` (definite): not appended. Datastores also use
   *   `LOG_FULL`, and `VALUE_TOO_LARGE` for more than the service can hold in one value.
   */
  append(records: readonly Uint8Array[]): Promise<Appended>;

  /** Returns the tail linearizably: it covers every append that was acknowledged to any caller before this call. */
  tail(): Promise<Tail>;

  /**
   * Like {@link tail}, but without I/O, so that a read is answered in the same turn. Only on engines that run in one
   * process.
   */
  tailNow?(): Tail;

  /**
   * Delivers every committed record from `from` on, in order, and then new ones live, until closed. The first delivery
   * never happens before `read` has returned. Readers are independent of each other.
   */
  read(from: Lsn, onDelivery: (delivery: LogDelivery) => void): Subscription;

  /**
   * Allows the log to remove positions `<= upTo`, now or later; it never removes more. `upTo` is below the tail.
   * Monotone and idempotent.
   */
  trim(upTo: Lsn): Promise<void>;

  /** Closes the log for appends forever. Idempotent; safe concurrently with appends and other seals. */
  seal(): Promise<void>;

  /**
   * Tells the log that it is sealed and has a successor. The other replicas may be gone by now, so the calls in progress
   * end soon, instead of at their deadlines. Only on engines whose calls wait for other replicas.
   */
  supersede?(): void;

  /** Only on engines that replicate the log to several nodes. */
  readonly replication?: LogReplication;

  /** Only in a datastore. */
  readonly batches?: BatchExchange;

  /** True if the log approaches a limit of its service (an int32 version), and should soon get a successor. */
  readonly needsRollover?: boolean;

  /**
   * For a log on an external service: the reason why the service has been unreachable for a while, as readable text.
   * Undefined if it is reachable.
   */
  readonly problem?: string | undefined;

  /** True if the replicas or the service have no leader, or are unreachable, so that appends and tails fail. */
  readonly isLeaderless?: boolean;

  /** Releases resources; stored data stays. Appends in flight resolve, or fail with `SHUTTING_DOWN`. */
  close(): Promise<void>;
}

/** Lets the nodes that read a log in an external service pass its batches on, so that they need not fetch them. */
export interface BatchExchange {
  /** Tells of each batch that this node has written, once the service has acknowledged it. */
  readonly written: Listeners<{ readonly batch: Uint8Array; readonly token: string }>;
  /** Takes a batch that another node has written. Batches may be missing, repeated or out of order. */
  receive(batch: Uint8Array, token: string): void;
}

/**
 * The additional operations of engines with replicas on several nodes. State snapshots are transferred by the layer
 * above the log: a node that lacks trimmed positions gets the state instead. On these engines {@link Loglet.trim} means
 * "the state up to here is durable on this node"; the engine trims what a majority of its members has reported.
 */
export interface LogReplication {
  /**
   * Describes how the log continues above a snapshot of exactly `position`; opaque to the caller. Returns undefined if
   * the position was trimmed, or is not in the log yet.
   */
  startAt(position: Lsn): Uint8Array | undefined;
  /**
   * Tells the log that a state snapshot of exactly the position for which `start` was made is durable on this node. The
   * log restarts above it, unless it already reaches that position. Durable when it resolves. Rejects with LOG_CORRUPT
   * if `start` does not decode. `isOwn` is true if `start` came from this node's log; the log then keeps the records
   * below it.
   */
  installed(start: Uint8Array, isOwn?: boolean): Promise<void>;
  /** The members that currently decide on this log, as far as this node knows. */
  configuration(): Configuration;
  /**
   * Returns the position up to which a majority has the state in synced snapshots, and no live member needs the log. A
   * sealed log that ends there can be discarded.
   */
  agreedUpTo(): Lsn;
  /**
   * Calls `handler`, repeatedly, while this node needs a snapshot of `atLeast` or later; `source` is the node to ask
   * first.
   */
  onSnapshotNeeded(handler: (source: number, atLeast: Lsn) => void): void;
}

/** One segment of a virtual log's chain. Its records are at `base .. end - 1`. */
export interface ChainSegment extends LogletName {
  /** First LSN of this segment; never changes. Position p of the loglet is LSN `(jumpsTo ?? base) + p - 1`. */
  readonly base: Lsn;
  /** If set, the positions from `base` up to this one have no records. */
  readonly jumpsTo?: Lsn;
  /** First LSN after this segment, once it is sealed: the base of its successor. */
  readonly end?: Lsn;
}

/** Identifies one loglet of one engine. */
export interface LogletName {
  /** Name of the engine in the engine table. */
  readonly engine: string;
  /** The data that the engine needs to find this loglet again; opaque to other layers. */
  readonly parameters: string;
}

/** The chain of a virtual log. Segments are contiguous, only the last one is open, and versions increase. */
export interface Chain {
  readonly version: number;
  readonly segments: readonly ChainSegment[];
  /**
   * Present during a switch: the prepared loglet that follows the last segment once that is sealed. Any node that sees
   * it may complete the switch: seal, read the final tail, extend the chain. All nodes arrive at the same chain.
   */
  readonly next?: LogletName & Pick<ChainSegment, "jumpsTo">;
}

/** A chain of loglets that behaves like one log which is never sealed. */
export interface VirtualLog {
  /**
   * Like {@link Loglet.append}, but never fails with `LOG_SEALED`: it follows the chain and appends to the successor.
   */
  append(records: readonly Uint8Array[]): Promise<Appended>;
  tail(): Promise<Tail>;
  /** Returns the tail without I/O. Undefined if the current engine cannot do that, or while the chain is changing. */
  tailNow(): Tail | undefined;
  read(from: Lsn, onDelivery: (delivery: LogDelivery) => void): Subscription;
  trim(upTo: Lsn): Promise<void>;
  /**
   * The replication of the current segment's engine, in positions of this log; undefined if the engine keeps the log on
   * one node only.
   */
  replication?(): LogReplication | undefined;
  /** The chain as this node last saw it. */
  chain(): Chain;
  /**
   * Seals the current segment and continues in a new one on `engine`, without interrupting service.
   * With `instead`, does nothing unless that is the current segment.
   * Returns the resulting chain, which may come from another node that switched first. If this node has no replica of
   * the current segment, it only announces the new one (`next`), and a node with a replica completes the switch.
   *
   * With `jumpsTo`, the records of the new segment have this position or higher ones.
   */
  reconfigure(engine: string, instead?: LogletName, jumpsTo?: Lsn): Promise<Chain>;
  /**
   * Completes a chain whose last segment is sealed without a successor, or whose switch was interrupted (its node
   * failed); otherwise does nothing.
   */
  finishSealedChain(): Promise<void>;
  /** Removes leading segments that no node needs any more. Best effort. */
  dropTrimmed(): Promise<void>;
  /** True if the current segment approaches a limit of its service: see {@link Loglet.needsRollover}. */
  needsRollover(): boolean;
  /** The current segment's {@link Loglet.problem}. */
  problem?(): string | undefined;
  /** The current segment's {@link Loglet.isLeaderless}. */
  isLeaderless?(): boolean;
  /** The number of times that the log moved to another engine while it was open on this node. */
  readonly engineSwitches?: number;
  close(): Promise<void>;
}

/**
 * One engine in the table: creates loglets of its kind and opens them again. `Opened` is `Loglet` if every node that
 * knows a loglet's parameters has a replica or can reach it.
 */
export interface LogletEngine<Opened extends Loglet | undefined = Loglet | undefined> {
  /**
   * Prepares a new loglet and returns its parameters. This happens before the old segment is sealed, to keep the
   * interruption short; a prepared loglet that lost the race is removed with `discard`. `request` tells an engine
   * that several logs share which of them the loglet is for.
   */
  prepare(request?: string): Promise<string>;
  /**
   * Opens the loglet with these parameters, also after a restart. Resolves to undefined if this node has no replica of
   * it.
   */
  open(parameters: string): Promise<Opened>;
  /** Allows the engine to free the storage of a loglet that is no longer in any chain, or is completely trimmed. */
  discard(parameters: string): Promise<void>;
}

/**
 * Versioned registers with compare-and-set. They hold chains and the shard map, and are never stored on a virtual log.
 */
export interface MetadataStore {
  get(key: string): Promise<Register | undefined>;
  /**
   * Sets `key` if its version is `expectedVersion` (0 = absent); the new version is one higher. Durable when it
   * resolves to true. Resolves to false if another writer was first, or the store refuses the value; then nothing changed.
   * In a datastore, that writer may be this very request, if a proxy has sent it twice: read again before acting on false.
   */
  compareAndSet(key: string, expectedVersion: number, value: Uint8Array): Promise<boolean>;
  /**
   * Returns the register as this node knows it, without asking other nodes. It may be outdated, but is never older than
   * what the node returned before, even across restarts. Absent if the node knows only what {@link MetadataStore.get}
   * returns.
   */
  known?(key: string): Register | undefined;
  /** Calls `onChange` when a register may have changed. Only a hint. */
  watch?(onChange: () => void): Subscription;
  /** Durably deletes the registers whose key matches. These keys must never be used again. Only a node's own file has it. */
  remove?(matches: (key: string) => boolean): Promise<void>;
  close?(): Promise<void>;
  /** For a store in a file: writes it again from memory if it is damaged, and resolves to a description of that damage. */
  scrub?(): Promise<string | undefined>;
}

export interface Register {
  /** Counts the writes of the register, from 1. */
  readonly version: number;
  readonly value: Uint8Array;
}
