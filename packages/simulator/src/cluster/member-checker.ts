/**
 * Tracks and checks one member of one Raft group: its log as last seen, the earliest time at which each entry can be
 * durable, and its highest term, vote and positions. This record survives restarts and the loss of the disk.
 */
import type { Configuration, CoreView } from "@quipu/consensus";
import { check } from "../failure.ts";
import type { TrackedMember, ObservedGroup } from "./checker.ts";
import type { DurableTime } from "./durable-time.ts";
import type { EntryRegistry } from "./entry-registry.ts";

/** The sync number of data that was found on the disk at a start, and so is certainly durable. */
const sinceEver = -1;

export class MemberChecker implements TrackedMember {
  readonly name: string;
  readonly #time: DurableTime;
  /** The last sync that had completed when the process died. Undefined while it runs. */
  #doneAtDeath: number | undefined;
  #isNewIncarnation = true;
  /**
   * The index of the first tracked entry. From there on, `#terms` has each entry's term, and `#seenAt` the sync that
   * was in progress when the entry was first seen.
   */
  #first = 1;
  #terms: number[] = [];
  #seenAt: number[] = [];
  /** Indexes of configuration entries in the log, ascending. */
  #configurations: number[] = [];
  /** The highest index that the log has had since it began after `#begunAfter`. */
  #reached = 0;
  #begunAfter = 0;
  #hardStateSeenAt = sinceEver;
  #last: CoreView | undefined;
  /** The group as last observed. A different object means that the process has reopened the group. */
  #group: ObservedGroup | undefined;
  /** The highest term that others have seen this member vote in. */
  #promisedTerm = 0;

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

  died(): void {
    this.#doneAtDeath ??= this.#time.done;
    this.#isNewIncarnation = true;
  }

  /** Like {@link durableTerm}, but a living member must itself consider the entry persisted. */
  heldTerm(index: number): number | undefined {
    return this.isAlive && index > (this.#last?.persisted ?? 0) ? undefined : this.durableTerm(index);
  }

  /**
   * Returns the term of the entry at `index` if it can be durable on this member, or could when the member was last
   * observed.
   */
  durableTerm(index: number): number | undefined {
    const start = this.#last?.start;
    if (start !== undefined && index <= start.index) return index === start.index ? start.term : undefined;
    const at = index - this.#first;
    const seenAt = this.#seenAt[at];
    return seenAt !== undefined && seenAt < this.#done ? this.#terms[at] : undefined;
  }

  /** True if `index` is below the start of this member's log, so that everything up to it can be durable here. */
  isBelowStart(index: number): boolean {
    return this.#last !== undefined && index <= this.#last.start.index;
  }

  get isHardStateDurable(): boolean {
    return this.#hardStateSeenAt < this.#done;
  }

  promised(term: number): void {
    this.#promisedTerm = Math.max(this.#promisedTerm, term);
  }

  get #done(): number {
    return this.#doneAtDeath ?? this.#time.done;
  }

  /**
   * Records and checks the state after a step. Returns the index of the first new entry, or `view.last + 1` if there is
   * none.
   */
  observe(group: ObservedGroup, view: CoreView, registry: EntryRegistry): number {
    // A process that reopens a group has only what is on its disk, as after a crash.
    if (group !== this.#group) this.died();
    this.#group = group;
    const before = this.#last;
    if (this.#isNewIncarnation) {
      if (before !== undefined) this.#checkRestored(group, view, before);
      this.#begin(group, view);
    } else if (before !== undefined) this.#checkForward(view, before);
    if (before === undefined || view.term !== before.term || view.vote !== before.vote) {
      this.#hardStateSeenAt = this.#isNewIncarnation ? sinceEver : this.#time.now;
    }
    const from = this.#takeLog(group, view, registry);
    // Reset `#reached` if the log was restored or replaced by a snapshot.
    const isAnew = this.#isNewIncarnation || view.start.index > (before?.delivered ?? 0);
    this.#reached = isAnew ? view.last : Math.max(this.#reached, view.last);
    if (isAnew) this.#begunAfter = view.start.index;
    this.#last = view;
    this.#isNewIncarnation = false;
    this.#checkPersisted(view, before?.persisted ?? 0);
    this.#checkConfiguration(group, view);
    return from;
  }

  /** Checks at a start that everything that was certainly durable is there, and that no promise is forgotten. */
  #checkRestored(group: ObservedGroup, view: CoreView, before: CoreView): void {
    check(
      view.term >= this.#promisedTerm,
      "durable-lost",
      () => `${this.name} starts in term ${view.term}, it had voted in ${this.#promisedTerm}`,
    );
    check(
      view.start.index < this.#begunAfter || view.last <= this.#reached,
      "log-order",
      () => `${this.name} starts with a log up to ${view.last}, it reached only ${this.#reached}`,
    );
    const upTo = Math.min(before.persisted, this.#first + this.#terms.length - 1);
    for (let index = Math.max(view.start.index + 1, this.#first); index <= upTo; index++) {
      const term = this.durableTerm(index);
      if (term === undefined) continue;
      const found = group.entry(index)?.term;
      check(
        found === term,
        "durable-lost",
        () => `${this.name} starts with term ${found} at ${index}, ${term} was durable there`,
      );
    }
  }

  /** Checks that the member considers no entry durable that cannot be durable yet. */
  #checkPersisted(view: CoreView, before: number): void {
    for (let index = Math.max(before, view.start.index) + 1; index <= view.persisted; index++) {
      const isDurable = this.durableTerm(index) !== undefined;
      check(isDurable, "promise-not-durable", () => `${this.name} takes ${index} for durable, which cannot be`);
    }
  }

  /** The last configuration in the log is in force, committed or not (Raft §6). */
  #checkConfiguration(group: ObservedGroup, view: CoreView): void {
    const { start, last } = view;
    this.#configurations = this.#configurations.filter((index) => index > start.index && index <= last);
    const index = this.#configurations.at(-1) ?? start.index;
    const entry = group.entry(index);
    const expected = index > start.index && entry?.kind === "configuration" ? entry.configuration : start.configuration;
    check(
      view.configurationIndex === index && (view.configuration === expected || isSame(view.configuration, expected)),
      "configuration",
      () =>
        `${this.name} goes by the configuration of ${view.configurationIndex}, its log has the last one at ${index}`,
    );
  }

  #begin(group: ObservedGroup, view: CoreView): void {
    this.#doneAtDeath = undefined;
    this.#first = view.start.index + 1;
    this.#terms = [];
    this.#seenAt = [];
    this.#configurations = [];
    for (let index = this.#first; index <= view.persisted; index++) {
      this.#terms.push(group.entry(index)?.term ?? 0);
      this.#seenAt.push(sinceEver);
    }
  }

  #checkForward(view: CoreView, before: CoreView): void {
    check(view.term >= before.term, "went-back", () => `${this.name}: term ${before.term} -> ${view.term}`);
    const keepsVote = view.term > before.term || before.vote === undefined || view.vote === before.vote;
    check(keepsVote, "went-back", () => `${this.name}: vote in term ${view.term}: ${before.vote} -> ${view.vote}`);
    for (const what of ["committed", "delivered"] as const) {
      check(view[what] >= before[what], "went-back", () => `${this.name}: ${what} ${before[what]} -> ${view[what]}`);
    }
    check(
      view.start.index >= before.start.index,
      "went-back",
      () => `${this.name}: start ${before.start.index} -> ${view.start.index}`,
    );
  }

  /**
   * Finds the new entries, by searching back from the end to the last known one, and compares them with other members'
   * entries. Returns the index of the first new one.
   */
  #takeLog(group: ObservedGroup, view: CoreView, registry: EntryRegistry): number {
    const { last, start } = view;
    if (start.index >= this.#first + this.#terms.length || last < this.#first) {
      this.#first = start.index + 1;
      this.#terms = [];
      this.#seenAt = [];
    }
    let kept = Math.min(last, this.#first + this.#terms.length - 1);
    while (kept > start.index && kept >= this.#first && group.entry(kept)?.term !== this.#terms[kept - this.#first])
      kept--;
    const from = this.#isNewIncarnation ? start.index + 1 : kept + 1;
    const before = this.#last;
    if (!this.#isNewIncarnation && before !== undefined && start.index < before.committed) {
      check(
        kept >= Math.min(before.committed, last) && last >= before.committed,
        "committed-changed",
        () => `${this.name}: the log changed from ${kept + 1} on, ${before.committed} was committed`,
      );
    }
    this.#configurations = this.#configurations.filter((index) => index < from);
    this.#terms.length = Math.max(0, kept + 1 - this.#first);
    this.#seenAt.length = this.#terms.length;
    let previousTerm: number = from - 1 === start.index ? start.term : (group.entry(from - 1)?.term ?? -1);
    for (let index = from; index <= last; index++) {
      const entry = group.entry(index);
      check(entry !== undefined, "log-order", () => `${this.name}: no entry ${index} in ${start.index}..${last}`);
      check(
        entry.index === index && entry.term >= previousTerm && entry.term <= view.term,
        "log-order",
        () => `${this.name}: at ${index} stands ${entry.index} of term ${entry.term} after term ${previousTerm}`,
      );
      registry.seen(this.name, entry, previousTerm);
      previousTerm = entry.term;
      if (entry.kind === "configuration") this.#configurations.push(index);
      if (index > kept) {
        this.#terms.push(entry.term);
        this.#seenAt.push(this.#time.now);
      }
    }
    return from;
  }
}

function isSame(left: Configuration, right: Configuration): boolean {
  return JSON.stringify(left) === JSON.stringify(right);
}
