/**
 * Forwards the reads of a remote shard that do not go through the log. A request may be delayed, or repeated at another
 * forwarding service, so each caller has reads in only one request at a time. That keeps them in order.
 *
 * The linearizable reads of many callers share a request. One that has to wait for a prepared transaction would delay
 * them all, so the service refuses it. Its caller then gets a request of its own, as it does for reads after a position.
 */
import { ByteReader, ByteWriter, type Clock, type Lsn, lsn, QuipuError, sleep } from "@quipu/core";
import { type OutcomeValue, readCommand, type ReadOperation, writeOperation } from "@quipu/state";
import type { ReturnedRequest } from "../replica/returned-requests.ts";
import type { Caller } from "../requests/caller.ts";
import type { ServiceLink } from "./service-link.ts";

/** The terms that all reads of a request have in common. */
interface Terms {
  /** The position that the reads must see. Undefined if they are linearizable. */
  readonly after: Lsn | undefined;
  /** The epoch under which the reads were routed to this shard. */
  readonly epoch: number;
}

interface WaitingRead extends Terms {
  readonly tag: number;
  /** A copy of the operation, because the caller reuses its buffer. */
  readonly operation: ReadOperation;
  /** The size of its encoding. */
  readonly bytes: number;
}

/** The unanswered reads of one caller, the oldest first. */
interface CallerQueue {
  readonly caller: Caller;
  readonly reads: WaitingRead[];
}

/** The reads of one request. */
interface Group extends Terms {
  /** The group has the first `count` reads of each of these queues. */
  readonly parts: readonly { readonly queue: CallerQueue; readonly count: number }[];
  readonly operations: readonly ReadOperation[];
}

/** "returned" if the shard was split in the meantime, so that the reads must be routed again. */
type Answer = { readonly outcomes: readonly (OutcomeValue | QuipuError)[]; readonly position: Lsn } | "returned";

/** The size of the reads in one request, far below that of a message. A longer read travels alone. */
const groupBytesMax = 1024 * 1024;
/** The maximum number of reads in one request, and of such requests in flight. */
const readsOfRequestMax = 4_096;
const readRequestsMax = 16;
/** The maximum number of unanswered reads. Beyond it, clients get OVERLOADED. */
const readsMax = 100_000;
/** The reply timeout for reads that may wait. Longer than a service waits for a position or a transaction. */
const waitingReplyMsMax = 6_000;
/** Pause before a read is repeated. */
const repeatMs = 20;

export interface RemoteReadsOptions {
  readonly link: ServiceLink;
  readonly clock: Clock;
  readonly epoch: () => number;
  /** Returns the position up to which clients of this node have seen the state. */
  readonly seen: () => number;
  readonly onReturned: (epoch: number, returned: readonly ReturnedRequest[]) => void;
  readonly deadlineMs: number;
  readonly late: (text: string) => QuipuError;
  /** Called before outcomes are delivered, with the position of the last record that they reflect. */
  readonly onPosition: (position: Lsn) => void;
}

export class RemoteReads {
  readonly #options: RemoteReadsOptions;
  readonly #writer = new ByteWriter(256);
  readonly #reader = new ByteReader();
  readonly #queues = new Map<Caller, CallerQueue>();
  /** The queues that wait for a shared request. */
  readonly #ready = new Set<CallerQueue>();
  #sharedInFlight = 0;
  #isSendScheduled = false;
  #count = 0;
  #answered = 0;
  #closedBecause: QuipuError | undefined;

  constructor(options: RemoteReadsOptions) {
    this.#options = options;
  }

  /** The number of reads answered since the start. */
  get answered(): number {
    return this.#answered;
  }

  /** Queues a read. It is linearizable if `after` is undefined. */
  add(caller: Caller, tag: number, operation: ReadOperation, after: Lsn | undefined): void {
    if (this.#count >= readsMax || this.#closedBecause !== undefined) {
      caller.fail(tag, this.#closedBecause ?? new QuipuError("OVERLOADED", `${readsMax} reads are already waiting`));
      caller.flush();
      return;
    }
    this.#count += 1;
    const epoch = this.#options.epoch();
    const read = { tag, after, epoch, operation: this.#copy(operation), bytes: this.#writer.length };
    const known = this.#queues.get(caller);
    if (known !== undefined) return void known.reads.push(read);
    const queue = { caller, reads: [read] };
    this.#queues.set(caller, queue);
    this.#continue(queue, false);
  }

  close(error: QuipuError): void {
    this.#closedBecause = error;
    for (const queue of this.#ready) this.#continue(queue, false);
    this.#ready.clear();
  }

  #copy(operation: ReadOperation): ReadOperation {
    this.#writer.reset();
    writeOperation(this.#writer, operation);
    this.#reader.reset(this.#writer.copy());
    return readCommand(this.#reader) as ReadOperation;
  }

  /** Sends the next reads of a queue that has none in flight. `isReserved` is true if the first must be able to wait. */
  #continue(queue: CallerQueue, isReserved: boolean): void {
    const closedBecause = this.#closedBecause;
    if (closedBecause !== undefined)
      this.#deliver(
        queue,
        queue.reads.map(() => closedBecause),
      );
    const [first] = queue.reads;
    if (first === undefined) return void this.#queues.delete(queue.caller);
    if (isReserved || first.after !== undefined) return void this.#send(this.#takeGroup(new Set([queue])), true);
    this.#ready.add(queue);
    if (this.#isSendScheduled) return;
    this.#isSendScheduled = true;
    this.#options.clock.endOfTurn(() => {
      this.#isSendScheduled = false;
      this.#sendReady();
    });
  }

  #sendReady(): void {
    while (this.#ready.size > 0 && this.#sharedInFlight < readRequestsMax) {
      this.#sharedInFlight += 1;
      void this.#send(this.#takeGroup(this.#ready), false).then(() => {
        this.#sharedInFlight -= 1;
        this.#sendReady();
      });
    }
  }

  /** Groups as many reads as fit into one request, but at least one. Removes the queues that it has taken from. */
  #takeGroup(queues: Set<CallerQueue>): Group {
    const [firstQueue] = queues;
    const { after, epoch } = (firstQueue as CallerQueue).reads[0] as WaitingRead;
    const parts: Group["parts"][number][] = [];
    const operations: ReadOperation[] = [];
    let bytes = 0;
    for (const queue of queues) {
      const before = operations.length;
      for (const read of queue.reads) {
        const isFull = operations.length === readsOfRequestMax || bytes + read.bytes > groupBytesMax;
        if (read.after !== after || read.epoch !== epoch || (isFull && operations.length > 0)) break;
        operations.push(read.operation);
        bytes += read.bytes;
      }
      if (operations.length === before) break;
      parts.push({ queue, count: operations.length - before });
      queues.delete(queue);
    }
    return {
      after: after === undefined ? after : lsn(Math.max(after, this.#options.seen())),
      epoch,
      parts,
      operations,
    };
  }

  /** Sends a group, and answers its callers. `waits` is true if the service may let the reads wait. */
  async #send(group: Group, waits: boolean): Promise<void> {
    const answer = await this.#ask(group, waits);
    if (answer === "returned") return this.#return(group);
    this.#options.onPosition(answer.position);
    let at = 0;
    for (const { queue, count } of group.parts) {
      const outcomes = answer.outcomes.slice(at, (at += count));
      const reserved = waits ? -1 : outcomes.findIndex((each) => each instanceof QuipuError && each.code === "ABORTED");
      this.#deliver(queue, reserved < 0 ? outcomes : outcomes.slice(0, reserved));
      this.#continue(queue, reserved >= 0);
    }
  }

  /** Returns the answer, after as many attempts as the deadline allows. Never rejects. */
  async #ask({ after, epoch, operations }: Group, waits: boolean): Promise<Answer> {
    const { link, clock, late, deadlineMs } = this.#options;
    const untilMs = clock.monotonicMs() + deadlineMs;
    const replyMsMax = waits ? waitingReplyMsMax : undefined;
    for (;;) {
      try {
        const { answer, report } = await link.ask({ type: "reads", after, epoch, waits, operations }, replyMsMax);
        if (answer.type === "split") return "returned";
        if (answer.type !== "reads" || answer.outcomes.length !== operations.length) continue;
        return { outcomes: answer.outcomes, position: report.position };
      } catch (error) {
        const isOver = clock.monotonicMs() >= untilMs || this.#closedBecause !== undefined;
        // The error is always definite, because a read changes nothing.
        const definite = error instanceof QuipuError && error.outcome === "definite" ? error : undefined;
        const why = this.#closedBecause ?? definite ?? late("no node with a replica responded to the read");
        if (isOver || definite !== undefined) return { outcomes: operations.map(() => why), position: lsn(0) };
        await sleep(clock, repeatMs);
      }
    }
  }

  /** Returns all reads of the group's callers to the router, including those that were not sent yet. */
  #return({ parts, epoch }: Group): void {
    const returned = parts.flatMap(({ queue: { caller, reads } }) =>
      reads.map(({ tag, operation, after }): ReturnedRequest => ({
        caller,
        tag,
        request: after === undefined ? { type: "read", operation } : { type: "readAfter", position: after, operation },
      })),
    );
    for (const { queue } of parts) this.#queues.delete(queue.caller);
    this.#count -= returned.length;
    this.#options.onReturned(epoch, returned);
  }

  /** Answers the first reads of a queue, one for each outcome. */
  #deliver({ caller, reads }: CallerQueue, outcomes: readonly (OutcomeValue | QuipuError)[]): void {
    if (outcomes.length === 0) return;
    this.#count -= outcomes.length;
    this.#answered += outcomes.length;
    for (const [at, { tag }] of reads.splice(0, outcomes.length).entries()) {
      const outcome = outcomes[at] as OutcomeValue | QuipuError;
      if (outcome instanceof QuipuError) caller.fail(tag, outcome);
      else caller.deliver(tag, outcome);
    }
    caller.flush();
  }
}
