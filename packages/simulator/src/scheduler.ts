/**
 * Virtual time: a queue of events that run one by one. The seed chooses among events that are due together, so that no
 * code can rely on an order that reality does not promise.
 */
import { invariant, type Random } from "@quipu/core";

/** One run of a process. Once it is dead, its events never happen. */
export interface ProcessIncarnation {
  alive: boolean;
  /** The events that fell due while the process is paused. Undefined if it is not paused. */
  held?: HeldEvent[] | undefined;
}

/** An event that waits for its process to resume. Only for {@link Scheduler.resume}. */
export type HeldEvent = ScheduledEvent;

interface ScheduledEvent {
  dueUs: number;
  /** Drawn when scheduled: the seeded choice among events due at the same time. */
  tieBreak: number;
  readonly sequence: number;
  readonly incarnation: ProcessIncarnation | undefined;
  action: (() => void) | undefined;
}

export class Scheduler {
  readonly #random: Random;
  /** Binary heap, the earliest event first. */
  readonly #heap: ScheduledEvent[] = [];
  #nowUs = 0;
  #sequence = 0;
  #events = 0;
  #lastIncarnation: ProcessIncarnation | undefined;

  constructor(random: Random) {
    this.#random = random;
  }

  get nowUs(): number {
    return this.#nowUs;
  }

  /** The number of events that have run. */
  get events(): number {
    return this.#events;
  }

  /** Advances the time inside an event, as a busy processor does. */
  spend(us: number): void {
    this.#nowUs += us;
  }

  /**
   * Schedules `action`, and returns a function that cancels it. Without an `incarnation`, the event belongs to the
   * outside world and survives every crash.
   */
  schedule(delayUs: number, incarnation: ProcessIncarnation | undefined, action: () => void): () => void {
    invariant(delayUs >= 0, `an event in the past: ${delayUs} us`);
    const event: ScheduledEvent = {
      dueUs: this.#nowUs + delayUs,
      tieBreak: this.#random.uint32(),
      sequence: this.#sequence++,
      incarnation,
      action,
    };
    this.#push(event);
    return () => {
      event.action = undefined;
    };
  }

  /** Cancels the events that belong to no process: those of clients, operators and faults. */
  cancelOutsideEvents(): void {
    for (const event of this.#heap) if (event.incarnation === undefined) event.action = undefined;
  }

  /** Attributes the current event to this process. */
  enter(incarnation: ProcessIncarnation): void {
    this.#lastIncarnation = incarnation;
  }

  /** The process of the last event. Undefined if that event may have changed several processes. */
  get lastIncarnation(): ProcessIncarnation | undefined {
    return this.#lastIncarnation;
  }

  /** Pauses a process, like SIGSTOP, a long garbage collection or a suspended machine. Its events pile up. */
  pause(incarnation: ProcessIncarnation): void {
    incarnation.held ??= [];
  }

  /**
   * Resumes a process. The timers, messages and completions that fell due meanwhile come all at once, in a new random
   * order.
   */
  resume(incarnation: ProcessIncarnation): void {
    const held = incarnation.held ?? [];
    incarnation.held = undefined;
    for (const event of held) {
      event.dueUs = this.#nowUs;
      event.tieBreak = this.#random.uint32();
      this.#push(event);
    }
  }

  /** Runs the next event; false if there is none. */
  step(): boolean {
    for (let event = this.#pop(); event !== undefined; event = this.#pop()) {
      const { action } = event;
      if (action === undefined || event.incarnation?.alive === false) continue;
      if (event.incarnation?.held !== undefined) {
        event.incarnation.held.push(event);
        continue;
      }
      event.action = undefined;
      this.#nowUs = Math.max(this.#nowUs, event.dueUs);
      this.#events += 1;
      this.#lastIncarnation = event.incarnation;
      action();
      return true;
    }
    return false;
  }

  #push(event: ScheduledEvent): void {
    const heap = this.#heap;
    let at = heap.length;
    heap.push(event);
    while (at > 0) {
      const parent = (at - 1) >>> 1;
      if (isBefore(heap[parent] as ScheduledEvent, event)) break;
      heap[at] = heap[parent] as ScheduledEvent;
      at = parent;
    }
    heap[at] = event;
  }

  #pop(): ScheduledEvent | undefined {
    const heap = this.#heap;
    const first = heap[0];
    const last = heap.pop();
    if (first === undefined || last === undefined || first === last) return first;
    let at = 0;
    for (;;) {
      let child = 2 * at + 1;
      if (child >= heap.length) break;
      if (child + 1 < heap.length && isBefore(heap[child + 1] as ScheduledEvent, heap[child] as ScheduledEvent))
        child++;
      if (isBefore(last, heap[child] as ScheduledEvent)) break;
      heap[at] = heap[child] as ScheduledEvent;
      at = child;
    }
    heap[at] = last;
    return first;
  }
}

function isBefore(left: ScheduledEvent, right: ScheduledEvent): boolean {
  if (left.dueUs !== right.dueUs) return left.dueUs < right.dueUs;
  if (left.tieBreak !== right.tieBreak) return left.tieBreak < right.tieBreak;
  return left.sequence < right.sequence;
}
