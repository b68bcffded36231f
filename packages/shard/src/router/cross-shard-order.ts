/**
 * Keeps the order of one caller's commands on the same keys, while commands over several shards ("crossShard") are among them. `INCR a,
 * MSET a 1 b 2, GET a` gives the replies of a single machine. Commands on different slots do not wait for each other.
 *
 * Each slot has a line. Commands on this slot alone run together, because their shard keeps their order. A crossing begins when it is at the
 * front of all its lines; it runs alone, or together with others if all of them commute.
 *
 * Commands on many slots of one shard, or on whole databases, are in no line (`slotMany`). They wait until no crossing is in progress, and
 * later commands wait for them.
 */
import { NumberMap } from "@quipu/core";

/** Instead of a slot: a command on several slots, or on unknown ones. */
export const slotMany = -1;
/** Instead of a slot: a command whose order does not matter, such as a reply that the connection makes itself. */
export const slotNone = -2;

/** Instead of a slot: one of several reads without an order. It still says where the read goes. At most `slotNone`. */
export function unordered(slot: number): number {
  return slot < 0 ? slotNone : slotNone - 1 - slot;
}

/** Undefined: no slot, or several. */
export function placedSlot(mark: number): number | undefined {
  if (mark >= 0) return mark;
  return mark < slotNone ? slotNone - 1 - mark : undefined;
}

/** `commuting`: a crossing that may overtake others of this kind. */
type Kind = "single" | "crossShard" | "commuting";

interface Waiter {
  readonly begin: () => void;
  readonly kind: Kind;
  /** In how many lines other commands are before it. */
  linesLeft: number;
}

interface Line {
  /** Number of commands that their shard is executing. */
  inProgress: number;
  /** The kind of all these commands. */
  kind: Kind;
  readonly queue: Waiter[];
}

/** Not in a line yet: it is on many slots and has to wait, or it came after such a command. */
interface Parked {
  /** Undefined: they are not known yet. */
  slots: readonly number[] | number | undefined;
  begin: () => void;
  readonly kind: Kind;
}

export class CrossShardOrder {
  readonly #lines = new NumberMap<Line>();
  /** Number of crossings that have begun or are in line. */
  #crossShard = 0;
  /** Number of commands on many slots that their shard is executing. */
  #manyInProgress = 0;
  readonly #parked: Parked[] = [];
  /**
   * Commands to begin, one after another. If one is refused at once, it lets the next one begin; a loop keeps the stack
   * short.
   */
  readonly #ready: (() => void)[] = [];
  #isBeginning = false;

  /** True: no command waits here, and no new one would have to. */
  get isOver(): boolean {
    return this.#crossShard === 0 && this.#parked.length === 0 && this.#ready.length === 0;
  }

  /** Counts a command that its shard was already executing when the first crossing came. */
  foundInProgress(slot: number): void {
    if (slot === slotMany) this.#manyInProgress += 1;
    else if (slot > slotNone) this.#line(slot).inProgress += 1;
  }

  /** True: the command may go to its shard at once, and counts as in progress. */
  admits(slot: number): boolean {
    if (slot <= slotNone) return true;
    if (this.#parked.length > 0 || this.#ready.length > 0) return false;
    if (slot === slotMany) {
      if (this.#crossShard > 0) return false;
      this.#manyInProgress += 1;
      return true;
    }
    const line = this.#line(slot);
    if (line.queue.length > 0 || !mayJoin(line, "single")) return false;
    line.inProgress += 1;
    line.kind = "single";
    return true;
  }

  /** The command was not admitted, and begins later. */
  park(slot: number, begin: () => void): void {
    this.#parked.push({ slots: slot, begin, kind: "single" });
    // If it only waits for a line, it enters this line now.
    this.#release();
    this.#beginReady();
  }

  /** `slots`: each once. `commutes`: its order among others of this kind does not matter. */
  cross(slots: readonly number[], begin: () => void, commutes = false): void {
    this.#parked.push({ slots, begin, kind: commutes ? "commuting" : "crossShard" });
    this.#release();
    this.#beginReady();
  }

  /** Keeps the place of a crossing whose slots are not known yet. Later commands wait until the returned function is called. */
  crossLater(): (slots: readonly number[], begin: () => void) => void {
    const parked: Parked = { slots: undefined, begin: () => undefined, kind: "crossShard" };
    this.#parked.push(parked);
    return (slots, begin) => {
      parked.slots = slots;
      parked.begin = begin;
      this.#release();
      this.#beginReady();
    };
  }

  /** A command on one slot, or on many slots of one shard, has its answer. */
  left(slot: number): void {
    if (slot <= slotNone) return;
    if (slot === slotMany) {
      this.#manyInProgress -= 1;
      this.#release();
    } else {
      const line = this.#line(slot);
      line.inProgress -= 1;
      this.#advance(slot, line);
    }
    this.#beginReady();
  }

  crossed(slots: readonly number[]): void {
    this.#crossShard -= 1;
    for (const slot of slots) {
      const line = this.#line(slot);
      line.inProgress -= 1;
      this.#advance(slot, line);
    }
    this.#release();
    this.#beginReady();
  }

  #line(slot: number): Line {
    const known = this.#lines.get(slot);
    if (known !== undefined) return known;
    const line: Line = { inProgress: 0, kind: "single", queue: [] };
    this.#lines.set(slot, line);
    return line;
  }

  #enter(slots: readonly number[], begin: () => void, kind: Kind): void {
    this.#crossShard += 1;
    const waiter: Waiter = { begin, kind, linesLeft: slots.length };
    // A script without keys is in no line.
    if (slots.length === 0) this.#ready.push(begin);
    for (const slot of slots) {
      const line = this.#line(slot);
      line.queue.push(waiter);
      this.#advance(slot, line);
    }
  }

  /** Begins the commands at the front of this line that may run. */
  #advance(slot: number, line: Line): void {
    for (;;) {
      const first = line.queue[0];
      if (first === undefined) {
        if (line.inProgress === 0) this.#lines.delete(slot);
        return;
      }
      if (!mayJoin(line, first.kind)) return;
      line.queue.shift();
      line.inProgress += 1;
      line.kind = first.kind;
      first.linesLeft -= 1;
      if (first.linesLeft === 0) this.#ready.push(first.begin);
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
        const line = this.#line(slots);
        line.queue.push({ begin, kind, linesLeft: 1 });
        this.#advance(slots, line);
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
function mayJoin({ inProgress, kind }: Line, joining: Kind): boolean {
  return inProgress === 0 || (kind === joining && kind !== "crossShard");
}
