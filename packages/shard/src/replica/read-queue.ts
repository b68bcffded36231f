/**
 * Holds the reads that wait for the log. A linearizable read waits for a tail request that began after it arrived; one
 * request serves all waiting reads, and they are answered in their order. A `session` read waits for a given position.
 */
import { type Clock, type Lsn, lsn, QuipuError } from "@quipu/core";
import type { CounterMachine, ReadOperation } from "@quipu/state";
import { stepsPerTurn } from "../common/limits.ts";
import type { Caller, ReadRequest } from "../requests/caller.ts";
import type { ReturnedRequest } from "./returned-requests.ts";

interface WaitingRead {
  readonly caller: Caller;
  readonly tag: number;
  readonly request: ReadRequest;
  /** The position that a `session` read waits for. */
  readonly after?: Lsn;
}

interface ReadGroup {
  /** Answered once every position below this is applied; Infinity while the tail is in progress. */
  readUpTo: number;
  readonly reads: readonly WaitingRead[];
  /** The monotonic time at which the reads fail. */
  readonly deadlineMs: number;
  /** The error message for reads that miss the deadline. */
  readonly lateText: string;
}

/** Answers the reads whose positions are reached. */
export interface ReadApplier {
  read(caller: Caller, tag: number, request: ReadRequest): void;
  fail(caller: Caller, tag: number, error: QuipuError): void;
  /** The replies that the applier still owes. */
  readonly owed: { readonly size: number };
}

/** The maximum number of waiting reads. Further ones are refused. */
const waitingReadsMax = 100_000;

/**
 * The longest time that a `session` read waits for its position. The client may give a position that this log never
 * reaches, and such reads must not fill the queue.
 */
const positionWaitMsMax = 5_000;

type ReadMachine = Pick<CounterMachine, "appliedLsn" | "spentSteps">;

export class ReadQueue {
  readonly #machine: ReadMachine;
  readonly #clock: Pick<Clock, "monotonicMs" | "setTimer">;
  #cancelDeadline: (() => void) | undefined;
  /** The monotonic time at which the deadline timer fires. */
  #watchedUntilMs = Infinity;
  readonly #applier: ReadApplier;
  readonly #tail: () => Promise<{ readonly tail: Lsn }>;
  readonly #deadlineMs: number;
  readonly #late: (text: string) => QuipuError;
  #waiting: WaitingRead[] = [];
  #groups: ReadGroup[] = [];
  #count = 0;
  #answered = 0;
  /** The reads that wait for the tail request in flight. */
  #tailInProgress: ReadGroup | undefined;
  /** First position not yet delivered to us. */
  #nextPosition: number;
  #milestones: { readonly tail: Lsn; readonly callback: () => void }[] = [];
  #closedBecause: QuipuError | undefined;
  /** True while a split is being carried out, so that the state cannot be read. */
  #isHeld = false;
  /** True while reads are paused until a later turn, because they have taken many steps. */
  #isPausing = false;
  /** Returns the lowest position that a `session` read must see, even if it names an earlier one. */
  #seenElsewhere: () => number = () => 0;

  /**
   * `deadlineMs` is the time for which a linearizable read waits for the tail, and then for the log to be applied up to
   * it. `late` creates the error for reads that have waited too long.
   */
  constructor(
    applier: ReadApplier,
    machine: ReadMachine,
    clock: Pick<Clock, "monotonicMs" | "setTimer">,
    tail: () => Promise<{ readonly tail: Lsn }>,
    deadlineMs: number,
    late: (text: string) => QuipuError,
  ) {
    this.#late = late;
    this.#deadlineMs = deadlineMs;
    this.#applier = applier;
    this.#clock = clock;
    this.#tail = tail;
    this.#nextPosition = machine.appliedLsn + 1;
    this.#machine = machine;
  }

  /** The number of reads answered since the start. */
  get answered(): number {
    return this.#answered;
  }

  /** Queues a linearizable read. */
  add(caller: Caller, tag: number, { operation, ifReserved }: ReadRequest): void {
    if (!this.#admit(caller, tag)) return;
    this.#waiting.push({ caller, tag, request: { type: "read", operation, ifReserved } });
    this.#startTail();
  }

  /**
   * Makes `session` reads wait for the position up to which other nodes have answered this node's clients, so that the
   * clients never see an older state.
   */
  follow(seenElsewhere: () => number): void {
    this.#seenElsewhere = seenElsewhere;
  }

  /** Queues a read that waits until `after` is applied, for at most {@link positionWaitMsMax}. */
  addAfter(caller: Caller, tag: number, after: Lsn, operation: ReadOperation): void {
    const position = lsn(Math.max(after, this.#seenElsewhere()));
    if (!this.#admit(caller, tag)) return;
    const reads = [
      { caller, tag, request: { type: "read", operation, ifReserved: "ignore" }, after: position } as const,
    ];
    if (position < this.#nextPosition && !this.#isHeld && !this.#isPausing) return void this.#answer(reads, Infinity);
    const deadlineMs = this.#clock.monotonicMs() + positionWaitMsMax;
    const lateText = `position ${position} was not reached within ${positionWaitMsMax} ms`;
    this.#groups.push({ readUpTo: position + 1, reads, deadlineMs, lateText });
    this.#watch(deadlineMs);
  }

  /** Reports that the positions below `nextPosition` are applied, and answers the reads that waited for them. */
  advance(nextPosition: number): void {
    this.#nextPosition = nextPosition;
    if (this.#milestones.length > 0) this.#passMilestones();
    if (this.#groups.length === 0 || this.#isHeld || this.#isPausing) return;
    const ready = this.#groups.filter((group) => group.readUpTo <= nextPosition);
    if (ready.length === 0) return;
    this.#groups = this.#groups.filter((group) => group.readUpTo > nextPosition);
    const pauseAtSteps = this.#machine.spentSteps + stepsPerTurn;
    for (const [at, group] of ready.entries()) {
      const reads = this.#answer(group.reads, pauseAtSteps);
      if (this.#machine.spentSteps >= pauseAtSteps) return this.#pause([{ ...group, reads }, ...ready.slice(at + 1)]);
    }
  }

  #pause(left: readonly ReadGroup[]): void {
    this.#groups = [...left, ...this.#groups];
    this.#isPausing = true;
    this.#clock.setTimer(1, () => {
      this.#isPausing = false;
      this.advance(this.#nextPosition);
    });
  }

  /** Reads wait until {@link ReadQueue.resume}, or until their deadlines. */
  hold(): void {
    this.#isHeld = true;
  }

  /** Ends a hold, and then works like {@link ReadQueue.advance}. */
  resume(nextPosition: number): void {
    this.#isHeld = false;
    this.advance(nextPosition);
  }

  /** Calls back once every position below `tail` is applied. */
  whenApplied(tail: Lsn, callback: () => void): void {
    if (this.#nextPosition >= tail) callback();
    else this.#milestones.push({ tail, callback });
  }

  /** Removes and returns all reads after a split, so that they can be routed again. */
  returnAll(): readonly ReturnedRequest[] {
    const reads = [...this.#groups.flatMap((group) => group.reads), ...this.#waiting];
    this.#groups = [];
    this.#waiting = [];
    this.#tailInProgress = undefined;
    this.#count -= reads.length;
    return reads.map(({ caller, tag, request, after }) => ({
      caller,
      tag,
      request: after === undefined ? request : { type: "readAfter", position: after, operation: request.operation },
    }));
  }

  /** Fails all waiting reads, and all later ones, with `error`. */
  close(error: QuipuError): void {
    this.#closedBecause = error;
    this.#tailInProgress = undefined;
    this.#cancelDeadline?.();
    this.#fail([...this.#groups.flatMap((group) => group.reads), ...this.#waiting], error);
    this.#groups = [];
    this.#waiting = [];
  }

  /** Keeps one timer, for the earliest deadline. Does not scan the waiting reads, because there may be very many. */
  #watch(deadlineMs: number): void {
    if (deadlineMs >= this.#watchedUntilMs) return;
    this.#cancelDeadline?.();
    this.#watchedUntilMs = deadlineMs;
    this.#cancelDeadline = this.#clock.setTimer(Math.max(1, deadlineMs - this.#clock.monotonicMs()), () => {
      this.#watchedUntilMs = Infinity;
      this.#giveUpLate();
      this.#watch(this.#groups.reduce((earliest, group) => Math.min(earliest, group.deadlineMs), Infinity));
    });
  }

  #giveUpLate(): void {
    const nowMs = this.#clock.monotonicMs();
    const late = this.#groups.filter((group) => group.deadlineMs <= nowMs);
    this.#groups = this.#groups.filter((group) => group.deadlineMs > nowMs);
    for (const group of late) {
      this.#fail(group.reads, this.#late(group.lateText));
      // A tail request that gets no answer must not delay the reads that arrived after it began.
      if (group === this.#tailInProgress) this.#tailInProgress = undefined;
    }
    this.#startTail();
  }

  #passMilestones(): void {
    const passed = this.#milestones.filter(({ tail }) => tail <= this.#nextPosition);
    this.#milestones = this.#milestones.filter(({ tail }) => tail > this.#nextPosition);
    for (const { callback } of passed) callback();
  }

  #admit(caller: Caller, tag: number): boolean {
    if (this.#count + this.#applier.owed.size < waitingReadsMax && this.#closedBecause === undefined) {
      this.#count += 1;
      return true;
    }
    const overloaded = (): QuipuError => new QuipuError("OVERLOADED", `${waitingReadsMax} reads are already waiting`);
    caller.fail(tag, this.#closedBecause ?? overloaded());
    caller.flush();
    return false;
  }

  #startTail(): void {
    if (this.#tailInProgress !== undefined || this.#waiting.length === 0 || this.#closedBecause !== undefined) return;
    // This tail request serves only the reads that wait now, because it must begin after they arrived.
    const group: ReadGroup = {
      readUpTo: Infinity,
      reads: this.#waiting,
      deadlineMs: this.#clock.monotonicMs() + this.#deadlineMs,
      lateText: `the log did not reach its tail within ${this.#deadlineMs} ms`,
    };
    this.#waiting = [];
    this.#tailInProgress = group;
    this.#groups.push(group);
    this.#watch(group.deadlineMs);
    this.#tail().then(
      ({ tail }) => {
        if (group !== this.#tailInProgress) return; // Too late: its reads have already failed.
        this.#tailInProgress = undefined;
        // No read may overtake an earlier one, whatever the log has answered.
        const earlier = this.#groups.findLast((other) => other !== group && isLinearizable(other));
        group.readUpTo = Math.max(tail, earlier?.readUpTo ?? 0);
        this.advance(this.#nextPosition);
        this.#startTail();
      },
      (error: unknown) => {
        if (group !== this.#tailInProgress) return;
        this.#tailInProgress = undefined;
        // Earlier reads that still wait for the log fail too, so that no reply overtakes theirs.
        const reads = this.#groups.filter(isLinearizable).flatMap((each) => each.reads);
        this.#groups = this.#groups.filter((each) => !isLinearizable(each));
        this.#fail(reads, this.#tailFailure(error));
        this.#startTail();
      },
    );
  }

  /** Returns the error for a failed tail request. It is always definite, because a read changes nothing. */
  #tailFailure(error: unknown): QuipuError {
    return error instanceof QuipuError && error.outcome === "definite" ? error : this.#late("the log did not respond");
  }

  /** Answers reads until the machine has spent `pauseAtSteps`. Returns the remaining ones. */
  #answer(reads: readonly WaitingRead[], pauseAtSteps: number): readonly WaitingRead[] {
    let at = 0;
    while (at < reads.length && this.#machine.spentSteps < pauseAtSteps) {
      const { caller, tag, request } = reads[at++] as WaitingRead;
      this.#count -= 1;
      this.#answered += 1;
      this.#applier.read(caller, tag, request);
      // Flush once per series of a caller: a write to a socket costs more than many reads.
      if (reads[at]?.caller !== caller || this.#machine.spentSteps >= pauseAtSteps) caller.flush();
    }
    return reads.slice(at);
  }

  #fail(reads: readonly WaitingRead[], error: QuipuError): void {
    this.#count -= reads.length;
    for (const [at, { caller, tag }] of reads.entries()) {
      this.#applier.fail(caller, tag, error);
      if (reads[at + 1]?.caller !== caller) caller.flush();
    }
  }
}

function isLinearizable({ reads }: ReadGroup): boolean {
  return reads[0]?.after === undefined;
}
