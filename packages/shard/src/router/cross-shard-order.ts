/**
 * Keeps the order of one caller's commands on the same keys, while cross-shard commands are among them. `INCR a, MSET a
 * 1 b 2, GET a` gives the replies of a single machine. Commands on different slots do not wait for each other.
 *
 * Each slot has a wait queue. Commands on this slot alone run together, because their shard keeps their order. A
 * cross-shard command begins when it is at the head of all its queues. It runs alone, or together with others if all of
 * them commute.
 *
 * Commands on many slots of one shard, or on whole databases, are in no queue (`slotMany`). They wait until no
 * cross-shard command is in progress, and later commands wait for them.
 */
import { NumberMap } from "@quipu/core";
import { slotCount } from "@quipu/routing";

/** Used instead of a slot for a command on several slots, or on unknown ones. */
export const slotMany = -1;
/** Used instead of a slot for a command whose order does not matter, such as a local reply. */
export const slotNone = -2;
/** From this number on, a wait queue is that of a name instead of a slot. In it, even commands that commute keep their order. */
export const firstOrderedQueue: number = slotCount;

/** The kind of a command. `commuting` is a cross-shard command that may overtake others of the same kind. */
type Kind = "single" | "crossShard" | "commuting";

interface Waiter {
  readonly begin: () => void;
  readonly kind: Kind;
  /** The number of wait queues in which other commands are still ahead of this one. */
  queuesLeft: number;
}

interface SlotQueue {
  /** Number of commands that their shard is executing. */
  inProgress: number;
  /** The kind of all these commands. */
  kind: Kind;
  readonly queue: Waiter[];
}

/** A command that is in no wait queue yet: it is on many slots and has to wait, or it came after such a command. */
interface Parked {
  /** The command's slots, or undefined while they are not known. */
  slots: readonly number[] | number | undefined;
  begin: () => void;
  readonly kind: Kind;
}

export class CrossShardOrder {
  readonly #queues = new NumberMap<SlotQueue>();
  /** Number of cross-shard commands that have begun or are queued. */
  #crossShard = 0;
  /** Number of commands on many slots that their shard is executing. */
  #manyInProgress = 0;
  readonly #parked: Parked[] = [];
  /**
   * Commands that may begin. One that is refused at once lets the next one begin, so they are started in a loop to keep
   * the stack short.
   */
  readonly #ready: (() => void)[] = [];
  #isBeginning = false;

  /** True if no command waits here, and no new one would have to. */
  get isOver(): boolean {
    return this.#crossShard === 0 && this.#parked.length === 0 && this.#ready.length === 0;
  }

  /** Counts a command that its shard was already executing when the first cross-shard command came. */
  foundInProgress(slot: number): void {
    if (slot === slotMany) this.#manyInProgress += 1;
    else if (slot > slotNone) this.#queueOf(slot).inProgress += 1;
  }

  /** Returns true if a command on `slot` may go to its shard at once, and then counts it as in progress. */
  admits(slot: number): boolean {
    if (slot <= slotNone) return true;
    if (this.#parked.length > 0 || this.#ready.length > 0) return false;
    if (slot === slotMany) {
      if (this.#crossShard > 0) return false;
      this.#manyInProgress += 1;
      return true;
    }
    const slotQueue = this.#queueOf(slot);
    if (slotQueue.queue.length > 0 || !mayJoin(slotQueue, "single")) return false;
    slotQueue.inProgress += 1;
    slotQueue.kind = "single";
    return true;
  }

  /** Queues a command that was not admitted. Calls `begin` when it is its turn. */
  park(slot: number, begin: () => void): void {
    this.#parked.push({ slots: slot, begin, kind: "single" });
    // If it only has to wait on its own slot, it enters that wait queue now.
    this.#release();
    this.#beginReady();
  }

  /**
   * Queues a cross-shard command. `slots` must be distinct. `commutes` is true if its order among other such commands
   * does not matter.
   */
  cross(slots: readonly number[], begin: () => void, commutes = false): void {
    this.#parked.push({ slots, begin, kind: commutes ? "commuting" : "crossShard" });
    this.#release();
    this.#beginReady();
  }

  /**
   * Reserves the turn of a cross-shard command whose slots are not known yet. Later commands wait until the returned
   * function is called.
   */
  crossLater(commutes: boolean): (slots: readonly number[], begin: () => void) => void {
    const parked: Parked = { slots: undefined, begin: () => undefined, kind: commutes ? "commuting" : "crossShard" };
    this.#parked.push(parked);
    return (slots, begin) => {
      parked.slots = slots;
      parked.begin = begin;
      this.#release();
      this.#beginReady();
    };
  }

  /** Called when a command on one slot, or on many slots of one shard, has its answer. */
  left(slot: number): void {
    if (slot <= slotNone) return;
    if (slot === slotMany) {
      this.#manyInProgress -= 1;
      this.#release();
    } else {
      const slotQueue = this.#queueOf(slot);
      slotQueue.inProgress -= 1;
      this.#advance(slot, slotQueue);
    }
    this.#beginReady();
  }

  crossed(slots: readonly number[]): void {
    this.#crossShard -= 1;
    for (const slot of slots) {
      const slotQueue = this.#queueOf(slot);
      slotQueue.inProgress -= 1;
      this.#advance(slot, slotQueue);
    }
    this.#release();
    this.#beginReady();
  }

  #queueOf(slot: number): SlotQueue {
    const known = this.#queues.get(slot);
    if (known !== undefined) return known;
    const slotQueue: SlotQueue = { inProgress: 0, kind: "single", queue: [] };
    this.#queues.set(slot, slotQueue);
    return slotQueue;
  }

  #enter(slots: readonly number[], begin: () => void, kind: Kind): void {
    this.#crossShard += 1;
    const waiter: Waiter = { begin, kind, queuesLeft: slots.length };
    // A script without keys is in no wait queue.
    if (slots.length === 0) this.#ready.push(begin);
    for (const slot of slots) {
      const slotQueue = this.#queueOf(slot);
      slotQueue.queue.push(waiter);
      this.#advance(slot, slotQueue);
    }
  }

  /** Begins the commands at the head of this wait queue that may run. */
  #advance(slot: number, slotQueue: SlotQueue): void {
    for (;;) {
      const first = slotQueue.queue[0];
      if (first === undefined) {
        if (slotQueue.inProgress === 0) this.#queues.delete(slot);
        return;
      }
      if (!mayJoin(slotQueue, slot < firstOrderedQueue ? first.kind : "crossShard")) return;
      slotQueue.queue.shift();
      slotQueue.inProgress += 1;
      slotQueue.kind = first.kind;
      first.queuesLeft -= 1;
      if (first.queuesLeft === 0) this.#ready.push(first.begin);
    }
  }

  /** Lets parked commands continue in order, up to the first that still has to wait. */
  #release(): void {
    for (let first = this.#parked[0]; first !== undefined; first = this.#parked[0]) {
      const { slots, begin, kind } = first;
      if (slots === undefined) return;
      if (slots === slotMany ? this.#crossShard > 0 : typeof slots !== "number" && this.#manyInProgress > 0) return;
      this.#parked.shift();
      if (typeof slots !== "number") {
        this.#enter(slots, begin, kind);
      } else if (slots === slotMany) {
        this.#manyInProgress += 1;
        this.#ready.push(begin);
      } else {
        const slotQueue = this.#queueOf(slots);
        slotQueue.queue.push({ begin, kind, queuesLeft: 1 });
        this.#advance(slots, slotQueue);
      }
    }
  }

  #beginReady(): void {
    if (this.#isBeginning) return;
    this.#isBeginning = true;
    for (let begin = this.#ready.shift(); begin !== undefined; begin = this.#ready.shift()) begin();
    this.#isBeginning = false;
  }
}

/** True if a command may run together with those in progress on this slot. */
function mayJoin({ inProgress, kind }: SlotQueue, joining: Kind): boolean {
  return inProgress === 0 || (kind === joining && kind !== "crossShard");
}
