/**
 * Decides if clients may change data through this node (docs/design/backup.md#standby). The gate closes when a standby
 * has been promoted in place of this cluster, or this node was removed from its cluster. Steps of transactions that
 * have begun still pass, and so do changes of the cluster's own data. A replaced cluster also refuses linearizable reads,
 * because its successor has newer values.
 */
import type { QuipuError } from "@quipu/core";
import { type Command, type CounterMachine, isRead, isSlotChange, isStep, systemDatabase } from "@quipu/state";
import type { Caller, HandlerRequest, ReadRequest } from "./caller.ts";

/** A part of the node that works on requests which have passed the gate. */
export interface Admitted {
  /** True if a request that arrived at or before this monotonic time may still be unanswered. */
  owesSince(ms: number): boolean;
}

/** What the memory of a node takes, in the estimates of {@link CounterMachine.memoryBytes}. */
export interface MemoryBudget {
  /** The size that its shards may have together. */
  readonly shardBytesMax: number;
  /** The size of a second copy that it can hold for a while, even if it is full. */
  readonly copyBytesMax: number;
  /** The part of that which is taken: by the copies of splits, and by keys that have left but are not freed yet. */
  readonly unfreedBytes: number;
}

export type MachineSizes = Pick<CounterMachine, "memoryBytes" | "filterBytes" | "copyBytes" | "unfreedBytes">;

export class WriteGate {
  /** The parts of the node that have unanswered requests. Each part adds and removes itself. */
  readonly admitted: Set<Admitted> = new Set();
  /** The `shortageBits` that the node's replicas report in their records. The state machines do the refusing. */
  shortages = 0;
  /** The setting for the steps of a request, which the node's records carry. Undefined for the state machine's default. */
  stepsMax: number | undefined;
  /** The bytes that the disk takes before it is short. Infinity if unknown. */
  diskRoomBytes: number = Infinity;
  /** Undefined if unknown. */
  memory: MemoryBudget | undefined;
  /** Lets new entries use the memory of dropped ones at once. It pauses the process. */
  collectGarbage: (() => void) | undefined;
  /** The replicas of the node, which add and remove themselves. An idle one has to write a record to report anything. */
  readonly replicas: Set<{ moveTime(): void; readonly machine: MachineSizes }> = new Set();
  /** The error for clients after a standby has been promoted in place of this cluster. */
  replaced: QuipuError | undefined;
  /**
   * The error for clients after this node was removed from its cluster. Without it, their changes would time out as
   * INDOUBT.
   */
  removed: QuipuError | undefined;
  /** The error for clients while this node stands aside because it is sick. It applies to linearizable reads too. */
  sick: QuipuError | undefined;
  /** The same from the moment when this node drops out because it is full, until it has caught up again. */
  full: QuipuError | undefined;
  /** True while its replicas apply and fetch nothing. */
  isOut = false;

  /** The error for changes and linearizable reads that other nodes would serve. */
  get aside(): QuipuError | undefined {
    return this.sick ?? this.full;
  }

  /** The error for changes, or undefined if the gate is open. */
  get refusal(): QuipuError | undefined {
    return this.replaced ?? this.removed ?? this.aside;
  }

  /**
   * True if every request that arrived up to the monotonic time `ms` is answered. If the gate was closed by then, no
   * more changes will be acknowledged.
   */
  hasAnsweredUntil(ms: number): boolean {
    return ![...this.admitted].some((part) => part.owesSince(ms));
  }

  /** Returns {@link refusal} if the gate stops this request, otherwise undefined. */
  refusalOf(request: HandlerRequest): QuipuError | undefined {
    if (this.refusal === undefined) return undefined;
    const ofReads = this.replaced ?? this.aside;
    switch (request.type) {
      case "localReply":
      case "readAfter":
        return undefined;
      case "read":
      case "readInOrder":
        return request.ifReserved === "ignore" || isOfCluster(request.operation) ? undefined : ofReads;
      case "write":
        if (isOfCluster(request.command)) return undefined;
        return "database" in request.command && isRead(request.command) ? ofReads : this.refusal;
      case "add":
      case "onceAdd":
        return this.refusal;
    }
  }

  /** Fails a linearizable read and returns true if the gate stops it. */
  stopsRead(caller: Caller, tag: number, request: ReadRequest): boolean {
    const refusal = this.refusalOf(request);
    if (refusal === undefined) return false;
    caller.fail(tag, refusal);
    caller.flush();
    return true;
  }
}

function isOfCluster(command: Command): boolean {
  if (isStep(command) || isSlotChange(command)) return true;
  if (command.type === "transaction") return command.operations.every(({ database }) => database === systemDatabase);
  return "database" in command && command.database === systemDatabase;
}
