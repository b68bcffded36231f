/**
 * One reader of events. The events that it has not taken yet wait in a queue. If the queue gets long, only the last
 * change and the last warning of each key are kept; if there are too many keys, the reader gets a gap instead. A
 * reader of messages loses those of its busiest channels.
 *
 * A reader follows legs, at most one for each slot. Each of them reports to it from a local replica or from another node,
 * and that can change at any time. An event counts only if it is above the reader's position in its slot, which keeps the
 * events of each key in order.
 */
import { type Lsn, type QuipuError, stringOfBytes } from "@quipu/core";
import { keySlot, slotCount, SlotSet } from "@quipu/routing";
import { digestOf, type KeyName } from "@quipu/state";
import {
  allDatabases,
  type ChannelMessage,
  type ChannelRange,
  coversAllSlots,
  type EventPage,
  type EventQuery,
  type GapReason,
  isInAllDatabases,
  isOnChannels,
  type Leg,
  positionsText,
  type ReadEvent,
  type ReportedEvent,
  type WarningEvent,
} from "./event.ts";
import type { SendingTurns } from "./sending-turns.ts";
import { allSlots, SlotPositions } from "./slot-positions.ts";

/** A queue item without an event: all events of the slots up to `position` come before it. */
interface Mark {
  readonly type: "mark";
  readonly shard: number;
  readonly position: number;
  readonly slots: SlotSet;
  /** True at the beginning of a leg. Other marks only save work, and may be dropped. */
  readonly isFirst?: true;
}

type Waiting = ReportedEvent | Mark;

/** The state of a leg that a reader follows. */
export interface Followed extends Leg {
  /**
   * True if the reader has been up to date with these slots. It is then owed each single change, while one that was away
   * gets only the present values.
   */
  isLive: boolean;
  /** The leg has reported all up to this position. */
  upTo: number;
  /** The highest position that one of the slots had at the beginning. Later changes are new for all of them. */
  readonly newAbove: number;
  /** The local replica that reports the changes, if one does. */
  replica?: { readonly appliedLsn: number } | undefined;
  /** Set when the leg has nothing more to report. */
  end?: EventPage["end"];
}

const noSlots = SlotSet.of([]);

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

/**
 * Messages cannot be merged, so for a burst their queue may exceed its share: up to this size, which another node can
 * fetch in a second, and only while all queues of the node together have less than the second.
 */
const burstBytesMax = 32_000_000;
const burstBytesMaxOfAll = 128_000_000;
/** The size that a queued item counts besides its key and message. */
const itemBytes = 128;
/** A page of messages ends with the record that brings it to this size. */
const pageBytesUsual = 1_000_000;
/** The size of the longest page of messages, which is that of the longest queue of events. */
const pageBytesMax = 10_000_000;
/** The number of ranges of channels whose messages a reader may have lost. With more, it gets a gap. */
export const lostRangesMax = 64;
/** The steps for sending an event. 32 bytes of its key can take as long. */
const eventSteps = 50;

/** The services that a reader needs from its node. */
export interface ReaderHost {
  /** Returns the maximum number of events that may wait for one reader. */
  waitingMax(): number;
  /** The size of the messages that wait for all readers, which these keep up to date. Absent if bursts get no room. */
  readonly unsent?: { bytes: number };
  /** Called when a leg of the reader has ended. */
  legEnded(reader: EventReader): void;
  closed(reader: EventReader): void;
  readonly turns: Pick<SendingTurns, "run">;
  /** The cluster to which the positions belong. */
  readonly cluster?: string | undefined;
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
  /** The size of the messages in the queue, and of those that were taken last and may not be sent yet. */
  #unsentBytes = 0;
  #sendingBytes = 0;
  readonly #wake = (): void => this.onEvents();
  /** The positions up to which changes are in the queue or were taken. */
  #seen: SlotPositions;
  #taken: SlotPositions;
  /** By shard: its slots as of the head of the queue. */
  readonly #takenSlots = new Map<number, SlotSet>();
  /** By shard: changes up to this position are being searched. Later ones are queued, but do not count as seen. */
  readonly #catchingUp = new Map<number, number>();
  #gap: GapReason | undefined;
  /** The channels whose messages were dropped since the last call of `takeLost` or `takePage`. */
  #lost: ChannelRange[] = [];
  /** By shard. */
  readonly #followed = new Map<number, Followed>();
  /** True once the reader has been up to date with all slots. */
  #isLive: boolean;
  #isClosed = false;

  constructor(host: ReaderHost, query: EventQuery, after: SlotPositions, isLive = false) {
    this.#host = host;
    this.query = query;
    this.#seen = coversAllSlots(query) ? after : SlotPositions.all(after.ofKey(query.key));
    this.#taken = this.#seen;
    this.#isLive = isLive;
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
      const isLast = !isSameRecord(item, items[at + 1]);
      if (item.type === "mark" && item.isFirst) this.#takenSlots.set(item.shard, item.slots);
      const slots = item.type === "mark" ? item.slots : (this.#takenSlots.get(item.shard) as SlotSet);
      if (isLast) this.#taken = this.#taken.raised(slots, item.position);
      if (item.type === "change" || item.type === "warning")
        events.push({ event: item, resumeAt: isLast ? this.#takenText : undefined });
    }
    return events;
  }

  /**
   * Takes all messages that wait, oldest first. Others may be missing: see {@link EventReader.hasGap} and
   * {@link EventReader.takeLost}. They count against the room for bursts until the next call.
   */
  takeMessages(): readonly ChannelMessage[] {
    this.#sendingBytes = this.#queuedBytes;
    const messages = this.#queue.filter((item) => item.type === "message");
    this.#replaceQueue([]);
    return messages;
  }

  /** Returns the channels that have lost messages since the last call. */
  takeLost(): readonly ChannelRange[] {
    return this.#lost.splice(0);
  }

  /** Takes what waits, for a node that reads only this shard. Returns undefined during a search. */
  takePage(shard: number): EventPage | undefined {
    const leg = this.#followed.get(shard);
    if (leg === undefined || this.#catchingUp.has(shard)) return undefined;
    this.#advance(leg);
    const all = this.#queue.filter((item) => item.type !== "mark");
    const rest = isOnChannels(this.query) ? all.splice(firstPageLength(all)) : [];
    const [upTo, end] = rest.length === 0 ? [leg.upTo, leg.end] : [(all.at(-1) as ReportedEvent).position, undefined];
    let events = all;
    while (isOnChannels(this.query) && sizeOf(events) > pageBytesMax) events = this.#withoutBusiest(events);
    const page = { upTo, events, lost: this.takeLost(), gap: this.#gap, end };
    this.#gap = undefined;
    this.#replaceQueue(rest);
    return page;
  }

  get backlogLength(): number {
    return this.#queue.length;
  }

  get hasQueued(): boolean {
    return this.#queue.length + this.#lost.length > 0 || this.hasGap;
  }

  /**
   * Returns the number of queue items that hold `count` events. Marks do not count, because an empty result must mean
   * that no event waits.
   */
  #pageLength(count: number): number {
    let events = 0;
    for (const [at, item] of this.#queue.entries()) {
      const isInside = isSameRecord(item, this.#queue[at - 1]);
      if (events >= count && !isInside) return at;
      if (item.type !== "mark") events++;
    }
    return this.#queue.length;
  }

  /** True while missed changes are being searched, or a shard has not answered yet. Nothing can be taken meanwhile. */
  get isSearching(): boolean {
    return this.#catchingUp.size > 0 || !(this.#isLive || this.#isClosed);
  }

  /** True once the reader has a position in each slot, so that it gets every change from now on. */
  get hasBegun(): boolean {
    return this.#isClosed || this.#seen.highest() < Infinity;
  }

  /** Resolves when {@link EventReader.hasBegun}, or the reader is closed. Rejects if it is ended. Uses `onEvents`. */
  async begun(): Promise<void> {
    while (!this.hasBegun) await new Promise<void>((resolve) => (this.onEvents = resolve));
    if (this.endedBecause !== undefined) throw this.endedBecause;
  }

  /** The position from which to resume after the events taken so far. It also advances while the keys do not change. */
  get position(): string {
    if (this.#queue.length === 0 && this.#catchingUp.size === 0 && this.#gap === undefined) {
      for (const leg of this.legs) this.#advance(leg);
      this.#taken = this.#seen;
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
    if (this.query.database === allDatabases) return isInAllDatabases(database);
    return database === this.query.database && isInRange(key, this.query);
  }

  get #takenText(): string {
    return positionsText(this.#taken, this.#host.cluster);
  }

  get #skipsChanges(): boolean {
    return this.query.only === "warnings";
  }

  close(): void {
    this.#isClosed = true;
    this.#followed.clear();
    this.#catchingUp.clear();
    // The position must not pass the events that are dropped here.
    this.#seen = this.#taken;
    this.#sendingBytes = 0;
    this.#replaceQueue([]);
    this.#host.closed(this);
    this.onEvents();
  }

  end(why: QuipuError): void {
    this.endedBecause = why;
    this.close();
  }

  // Legs

  get legs(): Iterable<Readonly<Followed>> {
    return this.#followed.values();
  }

  legOf(shard: number): Readonly<Followed> | undefined {
    return this.#followed.get(shard);
  }

  /** Follows a leg. The reader must follow no other one with the same shard, or with one of the slots. */
  follow({ shard, epoch, slots }: Leg): void {
    if (this.#isClosed) return;
    const newAbove = this.#seen.begun(slots, 0).highest(slots);
    this.#followed.set(shard, { shard, epoch, slots, isLive: this.#isLive, upTo: 0, newAbove });
    if (this.#queue.length > 0)
      return void this.#queue.push({ type: "mark", shard, slots, position: 0, isFirst: true });
    this.#takenSlots.set(shard, slots);
    if (this.#takenSlots.size <= this.#followed.size) return;
    for (const each of this.#takenSlots.keys()) if (!this.#followed.has(each)) this.#takenSlots.delete(each);
  }

  /** Gives up a leg that no source reports to any more. */
  unfollow(shard: number): void {
    this.#followed.delete(shard);
  }

  /** Returns the positions after which the reader needs the events of a leg that has no source. */
  seenIn({ slots }: Leg): SlotPositions {
    return this.#seen.within(slots);
  }

  /** Translates slots of the cluster to those of the reader's positions: see {@link Leg.slots}. */
  shareOf(slots: SlotSet): SlotSet {
    if (coversAllSlots(this.query)) return slots;
    return slots.has(keySlot(this.query.key)) ? allSlots : noSlots;
  }

  /** Notes that the leg has reported all up to the position. */
  #advance(leg: Followed, position = leg.replica?.appliedLsn ?? 0): void {
    if (position <= leg.upTo || this.#catchingUp.has(leg.shard)) return;
    leg.upTo = position;
    this.#seen = this.#seen.raised(leg.slots, position);
  }

  /** Called when a local replica starts to report its changes. It must send the earlier ones to `receive`. */
  attach(shard: number, replica: NonNullable<Followed["replica"]>): void {
    const leg = this.#followed.get(shard) as Followed;
    leg.replica = replica;
    this.#catchingUp.set(shard, Math.max(replica.appliedLsn, leg.upTo));
  }

  /** Called when the local replica reports no more changes. */
  detach(shard: number): void {
    const leg = this.#followed.get(shard);
    if (leg === undefined) return;
    this.#advance(leg);
    leg.replica = undefined;
    // The next source reports again what was queued during a search.
    this.#endSearch(shard);
  }

  /** Removes and returns the shard's events that were queued during its search, if there is one. */
  #endSearch(shard: number): readonly Waiting[] {
    const position = this.#catchingUp.get(shard);
    if (position === undefined) return [];
    this.#catchingUp.delete(shard);
    const isAbove = (item: Waiting): boolean =>
      item.type !== "mark" && item.shard === shard && item.position > position;
    const above = this.#queue.filter(isAbove);
    if (above.length > 0) this.#replaceQueue(this.#queue.filter((item) => !isAbove(item)));
    return above;
  }

  /** Queues a page. It may begin before the reader's position, but not after it. */
  receive(shard: number, { upTo, events, lost = [], gap, end }: EventPage): void {
    const leg = this.#followed.get(shard);
    if (leg === undefined) return;
    const { slots } = leg;
    for (const range of lost) this.#noteLost(range);
    const later = this.#endSearch(shard);
    const [count, keyBytes] = [this.#queue.length, this.#keyBytes];
    const isAhead = upTo > this.#seen.lowest(slots);
    this.#push(events.filter((event) => this.#isNew(event, leg) && (event.type === "warning" || !this.#skipsChanges)));
    if (isAhead) this.#queue.push({ type: "mark", shard, slots, position: upTo });
    this.#push(later);
    if (!leg.isLive && (end === undefined || upTo > 0)) this.#begin(leg, upTo);
    this.#advance(leg, later.at(-1)?.position ?? upTo);
    if (end !== undefined) this.#endLeg(leg, end);
    if (gap === "changes" && isAhead) return this.lose(gap);
    // Unknown removals are no gap for a reader that wants only warnings.
    if (gap === "removals" && !this.#skipsChanges) this.#gap ??= gap;
    this.#queued(this.#queue.length - count, this.#keyBytes - keyBytes);
  }

  #isNew({ type, key, position }: ReportedEvent, { slots }: Leg): boolean {
    // A message belongs to its whole leg, wherever the slot of its channel is.
    if (type === "message") return position > this.#seen.highest(slots);
    const seen = this.#seen.ofKey(key);
    // A key that has never existed has its present value at position 0.
    return position > seen || (seen === 0 && !this.#isLive);
  }

  /** Called with the first page of a leg, if the reader is new. */
  #begin(leg: Followed, upTo: number): void {
    this.#seen = this.#seen.begun(leg.slots, upTo);
    this.#taken = this.#taken.begun(leg.slots, upTo);
    leg.isLive = true;
    this.#isLive = [...this.legs].reduce((sum, { isLive, slots }) => sum + (isLive ? slots.size : 0), 0) === slotCount;
  }

  #endLeg(leg: Followed, end: NonNullable<EventPage["end"]>): void {
    leg.end = end;
    if (end.departure !== undefined)
      this.#seen = this.#seen.raised(this.shareOf(end.departure.slots), end.departure.upTo);
    this.#host.legEnded(this);
  }

  #push(items: readonly Waiting[]): void {
    for (const item of items) this.#queue.push(item);
    this.#keyBytes += keyBytesOf(items);
  }

  /** Queues the changes and warnings, or the messages, of one record. */
  changed(
    shard: number,
    position: Lsn,
    changes: readonly ReportedEvent[],
    warnings: readonly WarningEvent[] = [],
  ): void {
    const leg = this.#followed.get(shard);
    // This node may be behind the node that the reader used before.
    if (leg === undefined || position <= leg.upTo) return;
    const fresh = <Event extends ReportedEvent>(all: readonly Event[]): readonly Event[] =>
      position > leg.newAbove ? all : all.filter((event) => this.#isNew(event, leg));
    const [newChanges, newWarnings] = [this.#skipsChanges ? [] : fresh(changes), fresh(warnings)];
    this.#advance(leg, position);
    // The changes of a record all have different keys, so the queue could not be shortened.
    if (newChanges.length > this.waitingMax && !isOnChannels(this.query)) return this.lose("changes");
    const events = [...newChanges, ...newWarnings];
    if (events.length === 0) return;
    const keyBytes = this.#keyBytes;
    this.#push(events);
    this.#queued(events.length, this.#keyBytes - keyBytes);
  }

  /** Drops the queue and reports a gap. */
  lose(reason: GapReason): void {
    this.#gap = reason;
    this.#replaceQueue([]);
    this.#taken = this.#seen;
    for (const { shard, slots } of this.legs) this.#takenSlots.set(shard, slots);
    this.onEvents();
  }

  #replaceQueue(queue: Waiting[]): void {
    this.#queue = queue;
    this.#keyBytes = keyBytesOf(queue);
    this.#countUnsent();
  }

  /** The used part of the queue's room, by events or by bytes. Above 1, the queue is too long. */
  get fullness(): number {
    return Math.max(this.#queue.length, this.#keyBytes / keyBytesPerEvent) / this.waitingMax;
  }

  get #queuedBytes(): number {
    return this.#queue.length * itemBytes + this.#keyBytes;
  }

  #countUnsent(): void {
    const { unsent } = this.#host;
    if (unsent === undefined || !isOnChannels(this.query)) return;
    unsent.bytes -= this.#unsentBytes;
    this.#unsentBytes = this.#queuedBytes + this.#sendingBytes;
    unsent.bytes += this.#unsentBytes;
  }

  get #hasRoomForBurst(): boolean {
    return this.#queuedBytes <= burstBytesMax && (this.#host.unsent?.bytes ?? Infinity) <= burstBytesMaxOfAll;
  }

  /** Drops the messages of the busiest channels, so that a flood on some channels costs the others nothing. */
  #withoutBusiest<Item extends Waiting>(items: readonly Item[]): Item[] {
    const range = busiestRange(items.filter((item: Waiting) => item.type === "message") as ChannelMessage[]);
    this.#noteLost(range);
    return items.filter((item: Waiting) => item.type === "message" && !isInRange(item.key, range));
  }

  #noteLost(range: ChannelRange): void {
    if (this.#lost.some((other) => (other.isPrefix || !range.isPrefix) && isInRange(range.key, other))) return;
    if (this.#lost.length < lostRangesMax) this.#lost.push(range);
    else this.#gap = "changes";
  }

  /** Called after `count` events were queued. Shortens the queue if necessary, and wakes the reader in its turn. */
  #queued(count: number, keyBytes: number): void {
    if (isOnChannels(this.query)) {
      this.#countUnsent();
      while (this.fullness > 1 && !this.#hasRoomForBurst) this.#replaceQueue(this.#withoutBusiest(this.#queue));
      // The cost of messages depends on their subscribers, which take turns themselves.
      return this.onEvents();
    }
    if (this.fullness > 1) {
      this.#replaceQueue(withLastChanges(this.#queue, this.waitingMax / 2));
      // Require half of the queue to be free, so that it is not shortened again for each new event.
      if (this.fullness > 1 / 2) return this.lose("changes");
    }
    this.#host.turns.run(this.#wake, eventSteps * (count + (keyBytes >> 5)), this.query.user?.owner);
  }
}

function isInRange(key: Uint8Array, range: ChannelRange): boolean {
  const fits = range.isPrefix ? key.length >= range.key.length : key.length === range.key.length;
  return fits && range.key.every((byte, at) => byte === key[at]);
}

/** The number of bytes by which busy channels are told apart. Each costs a pass over their messages. */
const rangeBytesMax = 64;

/** Returns a narrow range of channels that has at least a quarter of the messages' size. */
function busiestRange(messages: readonly ChannelMessage[]): ChannelRange {
  const bytesMin = sizeOf(messages) / 4;
  const endOfName = 256;
  let [inside, length] = [messages, 0];
  for (; length < rangeBytesMax; length++) {
    const bytesByNext = new Float64Array(endOfName + 1);
    for (const message of inside) {
      const next = message.key[length] ?? endOfName;
      bytesByNext[next] = (bytesByNext[next] as number) + messageBytesOf(message);
    }
    const bytes = Math.max(...bytesByNext);
    if (bytes === 0 || bytes < bytesMin) break;
    const next = bytesByNext.indexOf(bytes);
    inside = inside.filter(({ key }) => (key[length] ?? endOfName) === next);
    if (next === endOfName) return { key: (inside[0] as ChannelMessage).key, isPrefix: false };
  }
  return { key: inside[0]?.key.slice(0, length) ?? new Uint8Array(0), isPrefix: true };
}

/** Returns the number of messages in the next page. A reader cannot resume inside a record. */
function firstPageLength(items: readonly ReportedEvent[]): number {
  let bytes = 0;
  for (const [at, item] of items.entries()) {
    if (bytes >= pageBytesUsual && !isSameRecord(item, items[at - 1])) return at;
    bytes += sizeOf([item]);
  }
  return items.length;
}

/** The room for keys in a queue, for each event that it may hold. */
const keyBytesPerEvent = 512;

/** Returns the size of the keys, fields and messages. */
export function keyBytesOf(items: readonly Waiting[]): number {
  let bytes = 0;
  for (const item of items) {
    if (item.type !== "mark") bytes += item.key.length;
    if (item.type === "warning") bytes += item.field?.length ?? 0;
    if (item.type === "message") bytes += item.message.length;
  }
  return bytes;
}

function sizeOf(items: readonly Waiting[]): number {
  return items.length * itemBytes + keyBytesOf(items);
}

/** Returns the memory that a waiting message takes. */
export function messageBytesOf({ key, message }: ChannelMessage): number {
  return itemBytes + key.length + message.length;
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
  const { type, database, key } = event;
  const digest = key.length > namedBytesMax ? JSON.stringify(digestOf(key)) : "";
  name = `${type} ${database} ${stringOfBytes(key.subarray(0, namedBytesMax))}${digest}`;
  names.set(event, name);
  return name;
}
