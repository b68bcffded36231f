/**
 * Reads that have to wait: linearizable ones for a tail begun after they came (one tail serves all that wait),
 * `session` ones for a position.
 */
import { type Clock, type Lsn, lsn, QuipuError } from "@quipu/core";
import type { CounterMachine, ReadOperation } from "@quipu/state";
import { stepsPerTurn } from "../common/limits.ts";
import type { Caller, ReadRequest } from "../requests/caller.ts";
import type { TakenBack } from "./taken-back.ts";

interface WaitingRead {
  readonly caller: Caller;
  readonly tag: number;
  readonly request: ReadRequest;
  /** Of a `session` read: the position that it waits for. */
  readonly after?: Lsn;
}

interface ReadGroup {
  /** Answered once every position below this is applied; Infinity while the tail is in progress. */
  readUpTo: number;
  readonly reads: readonly WaitingRead[];
  /** Until when it is waited for. */
  readonly deadlineMs: number;
  /** What its callers are told after that. */
  readonly lateText: string;
}

/** Answers the reads whose positions are reached. */
export interface ReadApplier {
  read(caller: Caller, tag: number, request: ReadRequest): void;
  fail(caller: Caller, tag: number, error: QuipuError): void;
  /** Replies that it has not given yet. */
  readonly owed: { readonly size: number };
}

/** Reads waiting at once; beyond it the newcomer is refused. */
const waitingReadsMax = 100_000;

/**
 * How long a `session` read waits for a position that somebody gave: it may be none of this log's, and what waits for
 * ever would take the places of all others.
 */
const positionWaitMsMax = 5_000;

type ReadMachine = Pick<CounterMachine, "appliedLsn" | "spentSteps">;

export class ReadQueue {
  readonly #machine: ReadMachine;
  readonly #clock: Pick<Clock, "monotonicMs" | "setTimer">;
  #cancelDeadline: (() => void) | undefined;
  /** When the timer of the deadlines fires. */
  #watchedUntilMs = Infinity;
  readonly #applier: ReadApplier;
  readonly #tail: () => Promise<{ readonly tail: Lsn }>;
  readonly #deadlineMs: number;
  readonly #late: (text: string) => QuipuError;
  #waiting: WaitingRead[] = [];
  #groups: ReadGroup[] = [];
  #count = 0;
  #answered = 0;
  /** The reads that the tail in progress is for. */
  #tailInProgress: ReadGroup | undefined;
  /** First position not yet delivered to us. */
  #nextPosition: number;
  #milestones: { readonly tail: Lsn; readonly callback: () => void }[] = [];
  #closedBecause: QuipuError | undefined;
  /** The state is being divided, so nothing can be read from it. */
  #isHeld = false;
  /** Reads have taken many steps, so the next ones are made in a later turn. */
  #isPausing = false;
  /** Reads that name no later position wait for this one. */
  #seenElsewhere: () => number = () => 0;

  /**
   * `deadlineMs`: how long a linearizable read waits for its tail, and then for the log to get there. `late`: the error of those who
   * have waited for too long.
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

  /** Reads since the start. */
  get answered(): number {
    return this.#answered;
  }

  /** A linearizable read. */
  add(caller: Caller, tag: number, { operation, ifReserved }: ReadRequest): void {
    if (!this.#admit(caller, tag)) return;
    this.#waiting.push({ caller, tag, request: { type: "read", operation, ifReserved } });
    this.#startTail();
  }

  /** Clients of this node had their replies from other nodes so far, up to this position: they do not go back behind it. */
  follow(seenElsewhere: () => number): void {
    this.#seenElsewhere = seenElsewhere;
  }

  /** A read that waits until `after` is applied, for a while. */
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

  /** Positions below `nextPosition` are applied: answers whatever waited for them. */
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

  /** As {@link ReadQueue.advance}. */
  resume(nextPosition: number): void {
    this.#isHeld = false;
    this.advance(nextPosition);
  }

  /** Calls back once every position below `tail` is applied. */
  whenApplied(tail: Lsn, callback: () => void): void {
    if (this.#nextPosition >= tail) callback();
    else this.#milestones.push({ tail, callback });
  }

  /** The shard was split, so the reads have to find their way anew. */
  takeBack(): readonly TakenBack[] {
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

  /** Whoever waits is told `error`, and so is whoever comes later. */
  close(error: QuipuError): void {
    this.#closedBecause = error;
    this.#tailInProgress = undefined;
    this.#cancelDeadline?.();
    this.#fail([...this.#groups.flatMap((group) => group.reads), ...this.#waiting], error);
    this.#groups = [];
    this.#waiting = [];
  }

  /** One timer, for the earliest deadline. What waits already is not looked at: there may be very much of it. */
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
      // A tail that does not come must not hold up the reads that came after it began.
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
    const overloaded = (): QuipuError => new QuipuError("OVERLOADED", `${waitingReadsMax} reads are waiting already`);
    caller.fail(tag, this.#closedBecause ?? overloaded());
    caller.flush();
    return false;
  }

  #startTail(): void {
    if (this.#tailInProgress !== undefined || this.#waiting.length === 0 || this.#closedBecause !== undefined) return;
    // Only the reads that wait now are served by this tail: it began after they came.
    const group: ReadGroup = {
      readUpTo: Infinity,
      reads: this.#waiting,
      deadlineMs: this.#clock.monotonicMs() + this.#deadlineMs,
      lateText: `the log did not get to its tail within ${this.#deadlineMs} ms`,
    };
    this.#waiting = [];
    this.#tailInProgress = group;
    this.#groups.push(group);
    this.#watch(group.deadlineMs);
    this.#tail().then(
      ({ tail }) => {
        if (group !== this.#tailInProgress) return; // Too late: its reads were told so.
        this.#tailInProgress = undefined;
        group.readUpTo = tail;
        this.advance(this.#nextPosition);
        this.#startTail();
      },
      (error: unknown) => {
        if (group !== this.#tailInProgress) return;
        this.#tailInProgress = undefined;
        this.#groups = this.#groups.filter((other) => other !== group);
        this.#fail(group.reads, this.#tailFailure(error));
        this.#startTail();
      },
    );
  }

  /** Definite, whatever the log says: a read changes nothing. */
  #tailFailure(error: unknown): QuipuError {
    return error instanceof QuipuError && error.outcome === "definite" ? error : this.#late("the log did not answer");
  }

  /** Returns the reads that are left when the machine has spent `pauseAtSteps`. */
  #answer(reads: readonly WaitingRead[], pauseAtSteps: number): readonly WaitingRead[] {
    let at = 0;
    while (at < reads.length && this.#machine.spentSteps < pauseAtSteps) {
      const { caller, tag, request } = reads[at++] as WaitingRead;
      this.#count -= 1;
      this.#answered += 1;
      this.#applier.read(caller, tag, request);
      // A write to a socket costs more than many reads.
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
