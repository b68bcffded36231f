/**
 * One reader of events. The events that it has not taken yet wait in a queue. If the queue gets long, only the last
 * change and the last warning of each key are kept; if there are too many keys, the reader gets a gap instead.
 */
import { type Clock, type Lsn, type QuipuError, stringOfBytes } from "@quipu/core";
import { digestOf, type KeyName, type SplitCommand } from "@quipu/state";
import type { EventFailpoint } from "../common/failpoint.ts";
import type { ShardPositions } from "../requests/caller.ts";
import {
  type ChangeEvent,
  type EventQuery,
  type GapReason,
  positionsText,
  type ReadEvent,
  type WarningEvent,
} from "./event.ts";

/** A queue item without an event: all events of the shard up to `position` come before it. */
interface Mark {
  readonly type: "mark";
  readonly shard: number;
  readonly position: number;
}

type ReportedEvent = ChangeEvent | WarningEvent;
type Waiting = ReportedEvent | Mark;

/** The services that a reader needs from its node. */
export interface ReaderHost {
  /** The maximum number of events that may wait for one reader. */
  readonly waitingMax: number;
  /** Returns the applied position of the shard, or undefined if this node gets no changes of it at present. */
  appliedOf(shard: number): number | undefined;
  closed(reader: EventReader): void;
  readonly turns: Pick<SendingTurns, "run">;
  /** The cluster to which the positions belong. */
  readonly cluster?: string | undefined;
  /** A deliberate bug. */
  readonly failpoint?: EventFailpoint | undefined;
}

export class EventReader {
  readonly query: EventQuery;
  /** Called when there may be events to take, and when the reader is ended. Must not call `take` itself. */
  onEvents: () => void = () => undefined;
  /** The reason why this node has ended the reader. The client may resume on another node. */
  endedBecause: QuipuError | undefined;
  readonly #host: ReaderHost;
  #queue: Waiting[] = [];
  /** The size of the keys in the queue. */
  #keyBytes = 0;
  readonly #wake = (): void => this.onEvents();
  /** By shard: the position up to which changes are in the queue or were taken. */
  readonly #seen: Map<number, number>;
  readonly #taken: Map<number, number>;
  /** By shard: changes after this position are being searched. */
  readonly #catchingUp = new Map<number, number>();
  #gap: GapReason | undefined;
  readonly #resumes: boolean;

  /**
   * `after` is the position to resume from, or undefined to begin now. A reader of one key that begins now gets its
   * present value first.
   */
  constructor(host: ReaderHost, query: EventQuery, after: ShardPositions | undefined) {
    this.#host = host;
    this.query = query;
    this.#resumes = after !== undefined;
    this.#seen = new Map(after);
    this.#taken = new Map(after);
  }

  /**
   * Returns the next `count` events, oldest first, plus the remaining events of the last record, because a reader
   * cannot resume inside a record. Returns none while missed changes are being searched.
   */
  take(count: number): readonly ReadEvent[] {
    if (this.isSearching) return [];
    const events: ReadEvent[] = [];
    if (this.#gap !== undefined) {
      events.push({ event: { type: "gap", reason: this.#gap }, resumeAt: undefined });
      this.#gap = undefined;
    }
    const items = this.#queue.splice(0, this.#pageLength(count));
    this.#keyBytes -= keyBytesOf(items);
    for (const [at, item] of items.entries()) {
      const isLast = !isSameRecord(item, items[at + 1]) || this.#host.failpoint === "position-inside-record";
      if (isLast) this.#taken.set(item.shard, item.position);
      if (item.type !== "mark") events.push({ event: item, resumeAt: isLast ? this.#takenText : undefined });
    }
    return events;
  }

  /**
   * Returns the number of queue items that hold `count` events. Marks do not count, because an empty result must mean
   * that no event waits.
   */
  #pageLength(count: number): number {
    let events = 0;
    for (const [at, item] of this.#queue.entries()) {
      const isInside = isSameRecord(item, this.#queue[at - 1]) && this.#host.failpoint !== "position-inside-record";
      if (events >= count && !isInside) return at;
      if (item.type !== "mark") events++;
    }
    return this.#queue.length;
  }

  /** True while missed changes are being searched. Nothing can be taken until they are found. */
  get isSearching(): boolean {
    return this.#catchingUp.size > 0;
  }

  /** The position from which to resume after the events taken so far. It also advances while the keys do not change. */
  get position(): string {
    if (this.#queue.length === 0 && this.#catchingUp.size === 0 && this.#gap === undefined) {
      for (const shard of this.#seen.keys()) this.passed(shard, this.#host.appliedOf(shard) ?? 0);
      for (const [shard, seen] of this.#seen) this.#taken.set(shard, seen);
    }
    return this.#takenText;
  }

  /**
   * True if the next event is a gap. Until the reader has taken it, {@link EventReader.position} hides that events are
   * missing.
   */
  get hasGap(): boolean {
    return this.#gap !== undefined;
  }

  /** The maximum number of events that may wait for this reader at present. */
  get waitingMax(): number {
    return this.#host.waitingMax;
  }

  /** True if the key is one of those that this reader follows. */
  wants({ database, key }: KeyName): boolean {
    const { query } = this;
    const fits = query.isPrefix ? key.length >= query.key.length : key.length === query.key.length;
    return database === query.database && fits && query.key.every((byte, at) => byte === key[at]);
  }

  get #takenText(): string {
    return positionsText(this.#taken, this.#host.cluster);
  }

  get #skipsChanges(): boolean {
    return this.query.only === "warnings";
  }

  close(): void {
    this.#replaceQueue([]);
    this.#host.closed(this);
  }

  end(why: QuipuError): void {
    this.endedBecause = why;
    this.close();
    this.onEvents();
  }

  // Called by the shards

  /**
   * Called when the shard starts to report its changes after `applied`. Returns the position after which the reader has
   * missed changes, or undefined. `parents` are the shards from which this one was split off, the most recent first.
   */
  begin(shard: number, applied: number, parents: readonly number[]): number | undefined {
    const known = [shard, ...parents].map((each) => this.#catchingUp.get(each) ?? this.#seen.get(each));
    const beginning = this.#resumes || !this.query.isPrefix ? 0 : applied;
    const after = known.find((position) => position !== undefined) ?? beginning;
    this.#seen.set(shard, Math.max(after, applied));
    if (!this.#taken.has(shard)) this.#taken.set(shard, after);
    if (after >= applied || this.#host.failpoint === "missed-changes-not-told") return undefined;
    // Drop the queued events after that position: the search finds them again.
    this.#replaceQueue(this.#queue.filter((item) => item.shard !== shard || item.position <= after));
    this.#catchingUp.set(shard, after);
    return after;
  }

  /**
   * Delivers the missed events that {@link EventReader.begin} asked for, in order. `applied` is the value that was
   * passed to `begin`.
   */
  caughtUp(shard: number, applied: number, found: readonly ReportedEvent[], gap: GapReason | undefined): void {
    this.#catchingUp.delete(shard);
    const isWanted = ({ type }: ReportedEvent): boolean => type === "warning" || !this.#skipsChanges;
    // Unknown removals are no gap for a reader that wants only warnings.
    if (!this.#skipsChanges || gap !== "removals") this.#gap ??= gap;
    const missed: readonly Waiting[] = [...found.filter(isWanted), { type: "mark", shard, position: applied }];
    // The positions of a split child begin above those of its parent. So this order is right for each key, whichever of
    // their searches ends first.
    const all = [...this.#queue, ...missed];
    this.#replaceQueue(all.sort((left, right) => left.position - right.position || left.shard - right.shard));
    this.#queued(missed.length, keyBytesOf(missed));
  }

  /** Queues the changes and warnings of one record. */
  changed(shard: number, position: Lsn, changes: readonly ChangeEvent[], warnings: readonly WarningEvent[] = []): void {
    // This node may be behind the node that the reader used before.
    if (position <= (this.#seen.get(shard) ?? 0)) return;
    this.#seen.set(shard, position);
    // The changes of a record all have different keys, so the queue could not be shortened.
    if (!this.#skipsChanges && changes.length > this.waitingMax) return this.lose("changes");
    const events = this.#skipsChanges ? warnings : [...changes, ...warnings];
    if (events.length === 0) return;
    for (const event of events) this.#queue.push(event);
    const keyBytes = keyBytesOf(events);
    this.#keyBytes += keyBytes;
    this.#queued(events.length, keyBytes);
  }

  /** Notes that the shard has reported all changes up to `applied`. */
  passed(shard: number, applied: number): void {
    if (!this.#catchingUp.has(shard)) this.#seen.set(shard, Math.max(this.#seen.get(shard) ?? 0, applied));
  }

  /** Notes that some slots have moved to a split child. The parent reports all changes before the split. */
  split(shard: number, { child, base }: SplitCommand): void {
    const missedAfter = this.#catchingUp.get(shard);
    if (missedAfter !== undefined) return void this.#seen.set(child, missedAfter);
    this.#seen.set(child, base);
    this.#queue.push({ type: "mark", shard: child, position: base });
  }

  /** Drops the queue and reports a gap. */
  lose(reason: GapReason): void {
    this.#gap = reason;
    this.#replaceQueue([]);
    for (const [shard, position] of this.#seen) this.#taken.set(shard, position);
    this.onEvents();
  }

  #replaceQueue(queue: Waiting[]): void {
    this.#queue = queue;
    this.#keyBytes = keyBytesOf(queue);
  }

  /** The used part of the queue's room, by events or by bytes. Above 1, the queue is too long. */
  get #fullness(): number {
    return Math.max(this.#queue.length, this.#keyBytes / keyBytesPerEvent) / this.waitingMax;
  }

  /** Called after `count` events were queued. Shortens the queue if necessary, and wakes the reader in its turn. */
  #queued(count: number, keyBytes: number): void {
    if (this.#fullness > 1) {
      this.#replaceQueue(withLastChanges(this.#queue, this.waitingMax / 2));
      // Require half of the queue to be free, so that it is not shortened again for each new event.
      if (this.#fullness > 1 / 2) return this.lose("changes");
    }
    // Matching and sending 32 bytes of a key can take as long as a short event.
    this.#host.turns.run(this.#wake, count + (keyBytes >> 5));
  }
}

/** The room for keys in a queue, for each event that it may hold. */
const keyBytesPerEvent = 512;

function keyBytesOf(items: readonly Waiting[]): number {
  let bytes = 0;
  for (const item of items) if (item.type !== "mark") bytes += item.key.length;
  return bytes;
}

function isSameRecord(item: Waiting, other: Waiting | undefined): boolean {
  if (item.type === "mark" || other === undefined || other.type === "mark") return false;
  return item.shard === other.shard && item.position === other.position;
}

/** Keeps only the last change and the last warning of each key. Stops when it has kept more than `countMax` items. */
function withLastChanges(queue: readonly Waiting[], countMax: number): Waiting[] {
  const seen = new Set<string>();
  const kept: Waiting[] = [];
  for (let at = queue.length - 1; at >= 0 && kept.length <= countMax; at--) {
    const item = queue[at] as Waiting;
    if (item.type === "mark" || seen.size < seen.add(nameOf(item)).size) kept.push(item);
  }
  return kept.reverse();
}

/** The names of events are cached, because a thousand queues may hold the same event. */
const names = new WeakMap<ReportedEvent, string>();
/** A longer key is named by its beginning and its digest, because sets of very long strings are slow. */
const namedBytesMax = 1_024;

function nameOf(event: ReportedEvent): string {
  let name = names.get(event);
  if (name !== undefined) return name;
  const { type, key } = event;
  const digest = key.length > namedBytesMax ? JSON.stringify(digestOf(key)) : "";
  name = `${type} ${stringOfBytes(key.subarray(0, namedBytesMax))}${digest}`;
  names.set(event, name);
  return name;
}

/** The number of events after which the node does other work: some ten milliseconds. */
const eventsPerTurn = 2_000;

/**
 * Spreads the sending of events over turns of the event loop. One record can give a thousand readers a thousand events
 * each, and the node must answer other clients meanwhile.
 */
export class SendingTurns {
  readonly #clock: Pick<Clock, "setTimer">;
  /** The senders that wait, oldest first, each with the number of its events. */
  readonly #waiting = new Map<() => void, number>();
  /** The number of events since the last pause. */
  #events = 0;

  constructor(clock: Pick<Clock, "setTimer">) {
    this.#clock = clock;
  }

  /**
   * Calls `send`, which sends about `events` events: at once, or in a later turn if others have sent many. A function that
   * is waiting already is called only once.
   */
  run(send: () => void, events: number): void {
    if (this.#waiting.size > 0 || this.#events >= eventsPerTurn) return this.runLater(send, events);
    this.#events += events;
    send();
  }

  /** Like {@link SendingTurns.run}, but never in this turn. Without `events`, the call ends its turn. */
  runLater(send: () => void, events: number = eventsPerTurn): void {
    if (this.#waiting.size === 0) this.#clock.setTimer(1, () => this.#nextTurn());
    this.#waiting.set(send, events + (this.#waiting.get(send) ?? 0));
  }

  #nextTurn(): void {
    const waiting = [...this.#waiting];
    this.#waiting.clear();
    this.#events = 0;
    const due: (() => void)[] = [];
    for (const [send, events] of waiting) {
      if (this.#events >= eventsPerTurn) this.runLater(send, events);
      else {
        this.#events += events;
        due.push(send);
      }
    }
    for (const send of due) send();
  }
}
