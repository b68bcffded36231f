/**
 * One reader of events. The events that it has not taken yet wait in a queue. If the queue gets long, only the last
 * change and the last warning of each key are kept; if there are too many keys, the reader gets a gap instead.
 *
 * A reader follows some shards. Each of them reports to it from a local replica or from another node, and that can change
 * at any time. A split child is followed only after its parent has reported all before the split, which keeps the events
 * of each key in order.
 */
import { type Clock, type Lsn, type QuipuError, stringOfBytes } from "@quipu/core";
import { digestOf, type KeyName } from "@quipu/state";
import type { EventFailpoint } from "../common/failpoint.ts";
import type { ShardPositions } from "../requests/caller.ts";
import {
  type ChangeEvent,
  type ChildPosition,
  type EventPage,
  type EventQuery,
  type GapReason,
  positionsText,
  type ReadEvent,
  type ReportedEvent,
  type WarningEvent,
} from "./event.ts";

/** A queue item without an event: all events of the shard up to `position` come before it. */
interface Mark {
  readonly type: "mark";
  readonly shard: number;
  readonly position: number;
  /** True for the first position in a split child. Other marks only save work, and may be dropped. */
  readonly isFirst?: true;
}

type Waiting = ReportedEvent | Mark;

/** The state of a shard that a reader follows. */
interface Followed {
  /** See {@link EventReader.isLive}. */
  isLive: boolean;
  /** The local replica that reports the changes, if one does. */
  replica?: { readonly appliedLsn: number } | undefined;
}

/**
 * The maximum number of events that wait for all readers of a node together: some 60 MB, and at most 512 MB of keys. Each
 * reader gets an equal share. As many again may wait for other nodes.
 */
const waitingMaxOfAll = 1_000_000;
/** The maximum number of events that wait for one reader. More would be stale by the time it reads them. */
const waitingMaxOfOne = 20_000;

/** Returns the number of events that may wait for each reader, if there are `readers` of them. */
export function waitingMaxOf(readers: number): number {
  return Math.min(waitingMaxOfOne, Math.floor(waitingMaxOfAll / Math.max(1, readers)));
}

/** The services that a reader needs from its node. */
export interface ReaderHost {
  /** Returns the maximum number of events that may wait for one reader. */
  waitingMax(): number;
  /** Called when a shard has handed the reader on to a split child. */
  followsMore(reader: EventReader): void;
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
  readonly #followed = new Map<number, Followed>();

  /** `after` is the position to resume from, or undefined to begin now. */
  constructor(host: ReaderHost, query: EventQuery, after: ShardPositions | undefined) {
    this.#host = host;
    this.query = query;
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

  /** Takes all that waits, for a node that reads only this shard. Returns undefined during a search. */
  takePage(shard: number): EventPage | undefined {
    const upTo = this.seenOf(shard);
    if (upTo === undefined || this.#catchingUp.has(shard)) return undefined;
    const events = this.#queue.filter((item) => item.type !== "mark");
    const others = [...this.shards].filter((each) => each !== shard);
    const page = {
      upTo,
      events,
      gap: this.#gap,
      children: others.map((child) => ({ child, after: this.seenOf(child) })),
    };
    this.#gap = undefined;
    this.#replaceQueue([]);
    return page;
  }

  get hasQueued(): boolean {
    return this.#queue.length > 0 || this.hasGap;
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

  /** True while missed changes are being searched, or a shard has not answered yet. Nothing can be taken meanwhile. */
  get isSearching(): boolean {
    return this.#catchingUp.size > 0 || [...this.#followed.values()].some(({ isLive }) => !isLive);
  }

  /** True once the reader has a position in each shard, so that it gets every change from now on. */
  get hasBegun(): boolean {
    return [...this.shards].every((shard) => this.#seen.has(shard));
  }

  /** Resolves when {@link EventReader.hasBegun}, or the reader is closed. Rejects if it is ended. Uses `onEvents`. */
  async begun(): Promise<void> {
    while (!this.hasBegun) await new Promise<void>((resolve) => (this.onEvents = resolve));
    if (this.endedBecause !== undefined) throw this.endedBecause;
  }

  /** The position from which to resume after the events taken so far. It also advances while the keys do not change. */
  get position(): string {
    if (this.#queue.length === 0 && this.#catchingUp.size === 0 && this.#gap === undefined) {
      for (const [shard, seen] of this.#seen) this.#taken.set(shard, this.seenOf(shard) ?? seen);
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
    return this.#host.waitingMax();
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
    this.#followed.clear();
    this.#catchingUp.clear();
    // The position must not pass the events that are dropped here.
    this.#seen.clear();
    this.#replaceQueue([]);
    this.#host.closed(this);
    this.onEvents();
  }

  end(why: QuipuError): void {
    this.endedBecause = why;
    this.close();
  }

  // Shards

  /** The shards that the reader follows. It also yields those that are added meanwhile. */
  get shards(): Iterable<number> {
    return this.#followed.keys();
  }

  follows(shard: number): boolean {
    return this.#followed.has(shard);
  }

  /** Follows the shard from the reader's position in it. If it has none, from `after`, and without that from now on. */
  follow(shard: number, after: number | undefined, isLive = false): void {
    if (this.follows(shard)) return;
    this.#followed.set(shard, { isLive });
    if (after === undefined || this.#seen.has(shard)) return;
    this.#seen.set(shard, after);
    this.#taken.set(shard, after);
  }

  /**
   * True if the reader has been up to date with the keys of the shard. It is then owed each single change, while one that
   * was away gets only the present values.
   */
  isLive(shard: number): boolean {
    return this.#followed.get(shard)?.isLive === true;
  }

  /** Returns the position after which the reader needs the shard's events, or undefined if it begins now. */
  seenOf(shard: number): number | undefined {
    const seen = this.#seen.get(shard);
    if (seen === undefined) return undefined;
    return this.#catchingUp.get(shard) ?? Math.max(seen, this.#followed.get(shard)?.replica?.appliedLsn ?? 0);
  }

  /** Called when a local replica starts to report its changes. It must send the earlier ones to `receive`. */
  attach(shard: number, replica: NonNullable<Followed["replica"]>): void {
    const after = this.#seen.get(shard);
    if (after !== undefined) this.#catchingUp.set(shard, after);
    this.#followed.set(shard, { isLive: this.isLive(shard), replica });
  }

  /** Called when the local replica reports no more changes. */
  detach(shard: number): void {
    const [followed, seen] = [this.#followed.get(shard), this.seenOf(shard)];
    if (followed === undefined || seen === undefined) return;
    followed.replica = undefined;
    this.#seen.set(shard, seen);
    // The next source reports again what was queued during a search.
    if (this.#catchingUp.delete(shard)) this.#takeAbove(shard, seen);
  }

  /** Takes the shard's items above a position out of the queue. */
  #takeAbove(shard: number, position: number): readonly Waiting[] {
    const isAbove = (item: Waiting): boolean => item.shard === shard && item.position > position;
    const above = this.#queue.filter(isAbove);
    if (above.length > 0) this.#replaceQueue(this.#queue.filter((item) => !isAbove(item)));
    return above;
  }

  /** Queues a page. It may begin before the reader's position, but not after it. */
  receive(shard: number, { upTo, events, gap, children }: EventPage): void {
    const followed = this.#followed.get(shard);
    if (followed === undefined) return;
    const seen = this.#catchingUp.get(shard) ?? this.#seen.get(shard);
    const later = this.#catchingUp.delete(shard) ? this.#takeAbove(shard, Math.max(upTo, seen ?? 0)) : [];
    if (seen === undefined) this.#taken.set(shard, upTo);
    const count = this.#queue.length;
    const keyBytes = this.#keyBytes;
    // A search does not find the keys that have left. So the position must name their new shard before it moves on.
    for (const { child, after } of children) {
      if (after !== undefined && after <= upTo) this.#mark(child, Math.max(after, seen ?? 0));
    }
    // A key that has never existed has its present value at position 0.
    const isNew = ({ position }: ReportedEvent): boolean => seen === undefined || seen === 0 || position > seen;
    this.#push(events.filter((event) => isNew(event) && (event.type === "warning" || !this.#skipsChanges)));
    if (upTo > (seen ?? 0)) this.#queue.push({ type: "mark", shard, position: upTo });
    this.#push(later);
    this.#seen.set(shard, Math.max(upTo, this.#seen.get(shard) ?? 0));
    this.handOver(shard, children);
    followed.isLive = true;
    if (gap === "changes" && upTo > (seen ?? 0)) return this.lose(gap);
    // Unknown removals are no gap for a reader that wants only warnings.
    if (gap === "removals" && !this.#skipsChanges) this.#gap ??= gap;
    this.#queued(this.#queue.length - count, this.#keyBytes - keyBytes);
  }

  /** Follows the children of a shard that has reported all its changes before their splits. */
  handOver(shard: number, children: readonly ChildPosition[]): void {
    for (const { child, after } of children) {
      if (this.follows(child) || !this.follows(shard)) continue;
      if (after !== undefined) this.#mark(child, after);
      this.#followed.set(child, { isLive: this.isLive(shard) });
      if (!this.query.isPrefix) this.#followed.delete(shard);
      this.#host.followsMore(this);
    }
  }

  /** Gives the reader a position in a split child, unless it has one. */
  #mark(child: number, position: number): void {
    if (this.#seen.has(child) || this.follows(child)) return;
    this.#seen.set(child, position);
    this.#queue.push({ type: "mark", shard: child, position, isFirst: true });
  }

  #push(items: readonly Waiting[]): void {
    for (const item of items) this.#queue.push(item);
    this.#keyBytes += keyBytesOf(items);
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
    const keyBytes = this.#keyBytes;
    this.#push(events);
    this.#queued(events.length, this.#keyBytes - keyBytes);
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
  get fullness(): number {
    return Math.max(this.#queue.length, this.#keyBytes / keyBytesPerEvent) / this.waitingMax;
  }

  /** Called after `count` events were queued. Shortens the queue if necessary, and wakes the reader in its turn. */
  #queued(count: number, keyBytes: number): void {
    if (this.fullness > 1) {
      this.#replaceQueue(withLastChanges(this.#queue, this.waitingMax / 2));
      // Require half of the queue to be free, so that it is not shortened again for each new event.
      if (this.fullness > 1 / 2) return this.lose("changes");
    }
    // Matching and sending 32 bytes of a key can take as long as a short event.
    this.#host.turns.run(this.#wake, count + (keyBytes >> 5));
  }
}

/** The room for keys in a queue, for each event that it may hold. */
const keyBytesPerEvent = 512;

/** Returns the size of the keys and fields. */
export function keyBytesOf(items: readonly Waiting[]): number {
  let bytes = 0;
  for (const item of items) {
    if (item.type !== "mark") bytes += item.key.length;
    if (item.type === "warning") bytes += item.field?.length ?? 0;
  }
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
    const isKept = item.type === "mark" ? item.isFirst === true : seen.size < seen.add(nameOf(item)).size;
    if (isKept) kept.push(item);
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
