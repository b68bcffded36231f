/** Tracks and checks one member of a Multi-Paxos group, as ./member-checker.ts does for Raft. Slots may be empty. */
import type { CoreView, Entry } from "@quipu/consensus";
import { check } from "../failure.ts";
import type { TrackedMember, ObservedGroup } from "./checker.ts";
import type { ChosenRegistry } from "./chosen-registry.ts";
import type { DurableTime } from "./durable-time.ts";

/** The sync number of data that was found on the disk at a start, and so is certainly durable. */
const sinceEver = -1;

interface Slot {
  readonly entry: Entry;
  /** The sync that was in progress when the entry was first seen in this ballot. */
  readonly seenAt: number;
  /** The sync that was in progress when the value was first seen, in any ballot. */
  readonly valueSeenAt: number;
}

export class PaxosMemberChecker implements TrackedMember {
  readonly name: string;
  #group: ObservedGroup | undefined;
  readonly #time: DurableTime;
  #doneAtDeath: number | undefined;
  #isNewIncarnation = true;
  readonly #slots = new Map<number, Slot>();
  #hardStateSeenAt = sinceEver;
  #last: CoreView | undefined;
  #promisedBallot = 0;
  /** For each slot, the highest ballot in which the member has told others that it accepted the slot. */
  readonly #said = new Map<number, number>();

  constructor(name: string, time: DurableTime) {
    this.name = name;
    this.#time = time;
  }

  get view(): CoreView | undefined {
    return this.#last;
  }

  get isAlive(): boolean {
    return this.#doneAtDeath === undefined && this.#last !== undefined;
  }

  get isHardStateDurable(): boolean {
    return this.#hardStateSeenAt < this.#done;
  }

  died(): void {
    this.#doneAtDeath ??= this.#time.done;
    this.#isNewIncarnation = true;
  }

  /** Called when the member has sent that it accepted `slot` in `ballot`, or that it knows the chosen value. */
  accepted(slot: number, ballot: number): void {
    this.#said.set(slot, Math.max(ballot, this.#said.get(slot) ?? 0));
  }

  promised(ballot: number): void {
    this.#promisedBallot = Math.max(this.#promisedBallot, ballot);
  }

  durableTerm(index: number): number | undefined {
    const slot = this.#slots.get(index);
    return slot !== undefined && slot.seenAt < this.#done ? slot.entry.term : undefined;
  }

  isBelowStart(index: number): boolean {
    return this.#last !== undefined && index <= this.#last.start.index;
  }

  /** True if the value of `entry` can be on this member's disk, or in the state that has replaced the slot. */
  canHold(entry: Entry, isSame: (left: Entry, right: Entry) => boolean): boolean {
    const slot = this.#slots.get(entry.index);
    const isThere = slot !== undefined && slot.valueSeenAt < this.#done && isSame(slot.entry, entry);
    return isThere || this.isBelowStart(entry.index);
  }

  get #done(): number {
    return this.#doneAtDeath ?? this.#time.done;
  }

  /** Records and checks the state after a step. */
  observe(
    group: ObservedGroup,
    view: CoreView,
    registry: ChosenRegistry,
    isSame: (left: Entry, right: Entry) => boolean,
  ): void {
    // A process that reopens a group has only what is on its disk, as after a crash.
    if (group !== this.#group) this.died();
    this.#group = group;
    const before = this.#last;
    const isNewIncarnation = this.#isNewIncarnation;
    if (isNewIncarnation) this.#checkRestored(group, view, registry);
    else if (before !== undefined) this.#checkForward(view, before);
    if (!isNewIncarnation && before?.term === view.term && view.start.index > before.committed)
      this.#checkKept(group, view);
    if (before === undefined || isNewIncarnation || view.term !== before.term) {
      this.#hardStateSeenAt = isNewIncarnation ? sinceEver : this.#time.now;
    }
    const from =
      isNewIncarnation || before === undefined ? view.start.index : Math.max(view.start.index, before.committed);
    for (let index = from + 1; index <= view.last; index++) this.#take(group.entry(index), index, registry, isSame);
    this.#forget(view, before);
    this.#doneAtDeath = undefined;
    this.#isNewIncarnation = false;
    this.#last = view;
    this.#checkPersisted(view, isNewIncarnation ? view.persisted : (before?.persisted ?? 0));
  }

  #take(
    entry: Entry | undefined,
    index: number,
    registry: ChosenRegistry,
    isSame: (left: Entry, right: Entry) => boolean,
  ): void {
    const known = this.#slots.get(index);
    if (entry === undefined) {
      this.#drop(index);
      return;
    }
    check(entry.index === index, "log-order", () => `${this.name}: at ${index} stands ${entry.index}`);
    registry.seen(this.name, entry);
    const now = this.#isNewIncarnation ? sinceEver : this.#time.now;
    const isSameBallot = known?.entry.term === entry.term;
    const isSameValue = known !== undefined && isSame(known.entry, entry);
    if (isSameBallot && isSameValue && !this.#isNewIncarnation) return;
    this.#slots.set(index, { entry, seenAt: now, valueSeenAt: isSameValue ? Math.min(known.valueSeenAt, now) : now });
  }

  /** Forgets the slots that are no longer in the member's log. */
  #forget(view: CoreView, before: CoreView | undefined): void {
    if (before !== undefined && view.start.index === before.start.index && view.last >= before.last) return;
    for (const index of [...this.#slots.keys()]) {
      if (index <= view.start.index || index > view.last) this.#drop(index);
    }
  }

  /**
   * Forgets a slot. A member that moves to a later ballot drops the slots that its leader did not find
   * (docs/design/consensus.md#multi-paxos), even if it has told others that it accepted them. If one had been chosen,
   * the leader's own slots would show that. At a start, no slot may be missing.
   */
  #drop(index: number): void {
    this.#slots.delete(index);
    if (!this.#isNewIncarnation) this.#said.delete(index);
  }

  /** Checks at a start that nothing that was promised or certainly durable is forgotten. */
  #checkRestored(group: ObservedGroup, view: CoreView, registry: ChosenRegistry): void {
    check(
      view.term >= this.#promisedBallot,
      "durable-lost",
      () => `${this.name} starts in ballot ${view.term}, it had promised ${this.#promisedBallot}`,
    );
    const persisted = this.#last?.persisted ?? 0;
    for (const [index, { entry }] of this.#slots) {
      if (index > persisted || index <= view.start.index) continue;
      const found = group.entry(index)?.term;
      check(
        found !== undefined && found >= entry.term,
        "durable-lost",
        () => `${this.name} starts with ballot ${found} at ${index}, ${entry.term} was durable there`,
      );
    }
    for (const [index, ballot] of this.#said) {
      if (index <= view.start.index) {
        this.#said.delete(index);
        continue;
      }
      const found = group.entry(index)?.term;
      check(
        found !== undefined && (found >= ballot || index <= registry.committedUpTo),
        "durable-lost",
        () => `${this.name} starts with ballot ${found} at ${index}, it had accepted ${ballot} there`,
      );
    }
  }

  /** Checks that a snapshot has not removed the later slots that the member has accepted. */
  #checkKept(group: ObservedGroup, { start }: CoreView): void {
    for (const index of this.#slots.keys()) {
      check(
        index <= start.index || group.entry(index) !== undefined,
        "durable-lost",
        () => `${this.name} has lost slot ${index} by a snapshot at ${start.index}`,
      );
    }
  }

  #checkForward(view: CoreView, before: CoreView): void {
    for (const what of ["term", "committed", "delivered"] as const) {
      check(view[what] >= before[what], "went-back", () => `${this.name}: ${what} ${before[what]} -> ${view[what]}`);
    }
    check(
      view.start.index >= before.start.index,
      "went-back",
      () => `${this.name}: start ${before.start.index} -> ${view.start.index}`,
    );
  }

  #checkPersisted(view: CoreView, before: number): void {
    for (let index = Math.max(before, view.start.index) + 1; index <= view.persisted; index++) {
      const isDurable = this.durableTerm(index) !== undefined;
      check(isDurable, "promise-not-durable", () => `${this.name} takes ${index} for durable, which cannot be`);
    }
  }
}
