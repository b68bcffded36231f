/**
 * Decides if clients may use this node. The gate is closed while there is a {@link ClosingReason}. Steps of transactions
 * that have begun still pass, and so do changes of the cluster's own data.
 */
import { Listeners, type QuipuError } from "@quipu/core";
import { type Command, isRead, isSlotChange, isStep, systemDatabase } from "@quipu/state";
import type { Caller, HandlerRequest, ReadRequest } from "./caller.ts";
import { NodeResources, type NodeResourcesOptions } from "./node-resources.ts";

/** If there are several reasons, clients get the error of the first. All but "removed" stop linearizable reads too. */
export type ClosingReason =
  /** A standby was promoted in place of this cluster, and has newer values (docs/design/backup.md#standby). */
  | "replaced"
  /** This node was removed from its cluster. Without the gate, changes would time out as INDOUBT. */
  | "removed"
  /** This node stands aside, and the others serve its clients (docs/design/health.md). */
  | "sick"
  /** The same, from the moment when its memory or disk is full until it has caught up again. */
  | "full"
  /** The part of "full" during which its replicas apply and fetch nothing. */
  | "out";

/** A part of the node that works on requests which have passed the gate. */
export interface Admitted {
  /** True if a request that arrived at or before this monotonic time may still be unanswered. */
  owesSince(ms: number): boolean;
}

export class WriteGate {
  /** The limits for the requests that pass. */
  readonly resources: NodeResources;
  /** The parts of the node that have unanswered requests. Each part adds and removes itself. */
  readonly admitted: Set<Admitted> = new Set();
  readonly #errors: Record<ClosingReason, QuipuError | undefined> = {
    replaced: undefined,
    removed: undefined,
    sick: undefined,
    full: undefined,
    out: undefined,
  };
  /** The first of `#errors`, which every request reads. */
  #refusal: QuipuError | undefined;
  readonly #closings = new Listeners<ClosingReason>();

  constructor(resources: NodeResourcesOptions = {}) {
    this.resources = new NodeResources(resources);
  }

  /** Refuses clients with `error`, until {@link open} is called with the same reason. */
  close(reason: ClosingReason, error: QuipuError): void {
    const isNew = this.#errors[reason] === undefined;
    this.#set(reason, error);
    if (isNew) this.#closings.notify(reason);
  }

  open(reason: ClosingReason): void {
    this.#set(reason, undefined);
  }

  #set(reason: ClosingReason, error: QuipuError | undefined): void {
    this.#errors[reason] = error;
    this.#refusal = this.#errors.replaced ?? this.#errors.removed ?? this.aside;
  }

  /** Calls `listener` whenever a reason begins to apply. Returns a function that removes it. */
  onClose(listener: (reason: ClosingReason) => void): () => void {
    return this.#closings.add(listener);
  }

  /** Returns the error for clients if the reason applies. */
  errorOf(reason: ClosingReason): QuipuError | undefined {
    return this.#errors[reason];
  }

  /** The error for changes, or undefined if the gate is open. */
  get refusal(): QuipuError | undefined {
    return this.#refusal;
  }

  /** The error for linearizable reads. */
  get readRefusal(): QuipuError | undefined {
    return this.#refusal && (this.#errors.replaced ?? this.aside);
  }

  /** The error for changes and linearizable reads that other nodes would serve. */
  get aside(): QuipuError | undefined {
    return this.#errors.sick ?? this.#errors.full ?? this.#errors.out;
  }

  get isOut(): boolean {
    return this.#errors.out !== undefined;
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
    const ofReads = this.readRefusal;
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
