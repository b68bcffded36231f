/**
 * One reader of events. What it has not taken yet waits in a queue. If that gets long, each key keeps its last change and its last warning only; if there are too
 * many keys, the reader gets a gap instead.
 */
import type { Lsn, QuipuError } from "@quipu/core";
import type { SplitCommand } from "@quipu/state";
import type { EventFailpoint } from "../common/failpoint.ts";
import type { ShardPositions } from "../requests/caller.ts";
import {
  type ChangeEvent,
  type EventQuery,
  type GapReason,
  positionsText,
  type ReadEvent,
  type ToldChange,
  type WarningEvent,
} from "./event.ts";

/** Without a change: everything of the shard up to there was told. */
interface Mark {
  readonly type: "mark";
  readonly shard: number;
  readonly position: number;
}

type Told = ChangeEvent | WarningEvent;
type Waiting = Told | Mark;

/** What a reader needs of the node. */
export interface ReaderHost {
  /** Events that may wait for one reader. */
  readonly waitingMax: number;
  /** How far the shard is applied. Undefined: its changes do not come at present. */
  appliedOf(shard: number): number | undefined;
  closed(reader: EventReader): void;
  /** The cluster to which the positions belong. */
  readonly cluster?: string | undefined;
  /** A deliberate bug. */
  readonly failpoint?: EventFailpoint | undefined;
}

export class EventReader {
  readonly query: EventQuery;
  /** Called when there may be something to take, and when the reader is ended. Must not take anything itself. */
  onEvents: () => void = () => undefined;
  /** Why the node tells nothing more. The reader may go on at another one. */
  endedBecause: QuipuError | undefined;
  readonly #host: ReaderHost;
  #queue: Waiting[] = [];
  /** By shard: later changes are still to come. Earlier ones are in the queue, or were taken. */
  readonly #seen: Map<number, number>;
  readonly #taken: Map<number, number>;
  /** By shard: changes after this position are being searched. */
  readonly #catchingUp = new Map<number, number>();
  #gap: GapReason | undefined;
  readonly #resumes: boolean;

  /** `after`: undefined to begin now. A reader of one key then gets its present value first. */
  constructor(host: ReaderHost, query: EventQuery, after: ShardPositions | undefined) {
    this.#host = host;
    this.query = query;
    this.#resumes = after !== undefined;
    this.#seen = new Map(after);
    this.#taken = new Map(after);
  }

  /**
   * The next events, the oldest first: `count`, and those of the same record as the last one, because nobody can go on inside a record.
   * Empty: there are none, or missed changes are still being searched.
   */
  take(count: number): readonly ReadEvent[] {
    if (this.isSearching) return [];
    const events: ReadEvent[] = [];
    if (this.#gap !== undefined) {
      events.push({ event: { type: "gap", reason: this.#gap }, resumeAt: undefined });
      this.#gap = undefined;
    }
    const items = this.#queue.splice(0, this.#pageLength(count));
    for (const [at, item] of items.entries()) {
      const isLast = !isSameRecord(item, items[at + 1]) || this.#host.failpoint === "position-inside-record";
      if (isLast) this.#taken.set(item.shard, item.position);
      if (item.type !== "mark") events.push({ event: item, resumeAt: isLast ? this.#takenText : undefined });
    }
    return events;
  }

  /** Marks do not count: a reader that gets nothing may take it that there is nothing. */
  #pageLength(count: number): number {
    let events = 0;
    for (const [at, item] of this.#queue.entries()) {
      const isInside = isSameRecord(item, this.#queue[at - 1]) && this.#host.failpoint !== "position-inside-record";
      if (events >= count && !isInside) return at;
      if (item.type !== "mark") events++;
    }
    return this.#queue.length;
  }

  /** Missed changes are being searched. Until they are found, nothing can be taken. */
  get isSearching(): boolean {
    return this.#catchingUp.size > 0;
  }

  /** Where to go on if nothing more is taken. Moves on also while the keys do not change. */
  get position(): string {
    if (this.#queue.length === 0 && this.#catchingUp.size === 0 && this.#gap === undefined) {
      for (const shard of this.#seen.keys()) this.passed(shard, this.#host.appliedOf(shard) ?? 0);
      for (const [shard, seen] of this.#seen) this.#taken.set(shard, seen);
    }
    return this.#takenText;
  }

  /** The next event is a gap. Until the reader has it, {@link EventReader.position} hides what is missing. */
  get hasGap(): boolean {
    return this.#gap !== undefined;
  }

  get #takenText(): string {
    return positionsText(this.#taken, this.#host.cluster);
  }

  get #skipsChanges(): boolean {
    return this.query.only === "warnings";
  }

  close(): void {
    this.#queue = [];
    this.#host.closed(this);
  }

  end(why: QuipuError): void {
    this.endedBecause = why;
    this.close();
    this.onEvents();
  }

  // For the shards

  /**
   * From now on the shard tells its changes after `applied`. Returns the position after which the reader has missed something, if it has.
   * `parents`: the shards from which this one was split off, the last one first.
   */
  begin(shard: number, applied: number, parents: readonly number[]): number | undefined {
    const known = [shard, ...parents].map((each) => this.#catchingUp.get(each) ?? this.#seen.get(each));
    const beginning = this.#resumes || !this.query.isPrefix ? 0 : applied;
    const after = known.find((position) => position !== undefined) ?? beginning;
    this.#seen.set(shard, Math.max(after, applied));
    if (!this.#taken.has(shard)) this.#taken.set(shard, after);
    if (after >= applied || this.#host.failpoint === "missed-changes-not-told") return undefined;
    // What came after an earlier beginning is found again.
    this.#queue = this.#queue.filter((item) => item.shard !== shard || item.position <= after);
    this.#catchingUp.set(shard, after);
    return after;
  }

  /** What {@link EventReader.begin} has asked for, in order. `applied`: as given there. */
  caughtUp(shard: number, applied: number, found: readonly Told[], gap: GapReason | undefined): void {
    this.#catchingUp.delete(shard);
    const isWanted = ({ type }: Told): boolean => type === "warning" || !this.#skipsChanges;
    // Who wants no changes misses nothing if removals are unknown.
    if (!this.#skipsChanges || gap !== "removals") this.#gap ??= gap;
    this.#queue = [...found.filter(isWanted), { type: "mark", shard, position: applied }, ...this.#queue];
    this.#shorten();
    this.onEvents();
  }

  /** The changes of one record. */
  changed(shard: number, position: Lsn, changes: readonly ToldChange[], warnings: readonly WarningEvent[] = []): void {
    // This node may be behind the one where the reader was before.
    if (position <= (this.#seen.get(shard) ?? 0)) return;
    this.#seen.set(shard, position);
    if (!this.#skipsChanges)
      for (const change of changes) this.#queue.push({ type: "change", shard, position, ...change });
    else if (warnings.length === 0) return;
    this.#queue.push(...warnings);
    this.#shorten();
    this.onEvents();
  }

  /** The shard has told all changes up to there. */
  passed(shard: number, applied: number): void {
    if (!this.#catchingUp.has(shard)) this.#seen.set(shard, Math.max(this.#seen.get(shard) ?? 0, applied));
  }

  /** Some slots have left the shard. All changes before are told by the shard itself. */
  split(shard: number, { child, base }: SplitCommand): void {
    const missedAfter = this.#catchingUp.get(shard);
    if (missedAfter !== undefined) return void this.#seen.set(child, missedAfter);
    this.#seen.set(child, base);
    this.#queue.push({ type: "mark", shard: child, position: base });
  }

  /** Changes are missing. */
  lose(reason: GapReason): void {
    this.#gap = reason;
    this.#queue = [];
    for (const [shard, position] of this.#seen) this.#taken.set(shard, position);
    this.onEvents();
  }

  #shorten(): void {
    const { waitingMax } = this.#host;
    if (this.#queue.length <= waitingMax) return;
    this.#queue = withLastChanges(this.#queue);
    // So that this is not done again for each new event.
    if (this.#queue.length > waitingMax / 2) this.lose("changes");
  }
}

function isSameRecord(item: Waiting, other: Waiting | undefined): boolean {
  if (item.type === "mark" || other === undefined || other.type === "mark") return false;
  return item.shard === other.shard && item.position === other.position;
}

function withLastChanges(queue: readonly Waiting[]): Waiting[] {
  const names = new Set<string>();
  const kept = queue.toReversed().filter((item) => {
    if (item.type === "mark") return true;
    const name = `${item.type} ${String.fromCharCode(...item.key)}`;
    if (names.has(name)) return false;
    names.add(name);
    return true;
  });
  return kept.toReversed();
}
