/**
 * Reports to readers the changes that the replica of one shard applies, and the earlier changes that they have missed.
 */
import type { Clock } from "@quipu/core";
import {
  ChangeSearch,
  type CounterMachine,
  type FoundChange,
  type KeyWatcher,
  lastOperations,
  type WatchedRecord,
} from "@quipu/state";
import type { ClusterFailpoint } from "../common/failpoint.ts";
import {
  type ChangeEvent,
  type Departure,
  type GapReason,
  isOnChannels,
  type Leg,
  type ReportedEvent,
  warningEvent,
  type WarningEvent,
} from "./event.ts";
import { type EventReader, keyBytesOf } from "./event-reader.ts";
import type { Audience, Interest, Watcher } from "./interest.ts";
import type { SlotPositions } from "./slot-positions.ts";

/** The pause between two slices of a search, in which the node does other work. */
const pauseMs = 1;
/** A reader that is this many splits and merges behind gets present values instead of single events. */
const epochsMax = 128;

/** A reader of a prefix that has missed the changes after `after`, up to `upTo`. */
interface Absent {
  readonly reader: EventReader;
  readonly after: SlotPositions;
  readonly upTo: number;
  readonly found: FoundChange[];
  /** True if `found` is incomplete, because the reader could not queue more. */
  isTooFarBehind?: boolean;
}

/** The record that has begun an epoch of the shard. */
interface EpochStart {
  readonly position: number;
  readonly departure?: Departure;
  /** The departure from the source of a merge, if this shard is its target. */
  readonly arrival?: Departure;
}

export interface ShardEventsOptions {
  readonly shard: number;
  readonly machine: CounterMachine;
  readonly interest: Interest;
  /** Returns the number of recent events that this replica may remember. */
  readonly journalRoom: () => number;
  /** See {@link WatchedShards.isStandby}. */
  readonly isStandby?: boolean | undefined;
  readonly failpoint?: ClusterFailpoint | undefined;
  readonly clock: Pick<Clock, "setTimer">;
}

export class ShardEvents implements KeyWatcher {
  readonly machine: CounterMachine;
  readonly #options: ShardEventsOptions;
  readonly #shard: number;
  readonly #readers = new Set<Watcher>();
  readonly #journal: Journal;
  /** By epoch, for the last {@link epochsMax} that began while this object watched. */
  readonly #starts = new Map<number, EpochStart>();
  /** The readers that wait for a search, or are in one. One search serves all that arrived since the last one began. */
  readonly #absent = new Map<Watcher, Absent>();
  #cancelSearch: (() => void) | undefined;

  constructor(options: ShardEventsOptions) {
    this.#options = options;
    this.machine = options.machine;
    this.#shard = options.shard;
    this.#journal = new Journal(this.machine.appliedLsn);
    this.machine.watch(this);
  }

  close(): void {
    this.#cancelSearch?.();
    this.machine.watch(undefined);
    this.dismiss();
  }

  /** The position up to which all changes were reported. */
  get appliedLsn(): number {
    return this.machine.appliedLsn - (this.machine.failure === undefined ? 0 : 1);
  }

  /** Notes that the keys of a new audience are watched from now on. */
  widen(audience: Audience): void {
    this.#journal.widen(audience, this.machine.appliedLsn);
  }

  /** True if the watcher is a reader that has joined. */
  has(watcher: Watcher): watcher is EventReader {
    return this.#readers.has(watcher);
  }

  /**
   * Attaches a reader, and finds the changes that it has missed. If its leg is over, it only gets the rest of that. Returns
   * false if the replica has not reached the leg yet.
   */
  join(reader: EventReader): boolean {
    if (this.#readers.has(reader)) return true;
    const { machine, shard } = this.#options;
    const leg = reader.legOf(shard);
    if (leg === undefined || machine.isSplitting || machine.epoch < leg.epoch) return false;
    const [after, upTo] = [this.#positionsOf(reader, leg), machine.appliedLsn];
    const recent = leg.isLive ? this.#recentFor(reader, leg, after.lowest()) : undefined;
    if (machine.epoch > leg.epoch) {
      this.#endLeg(reader, recent && this.#starts.get(leg.epoch + 1), recent);
      return true;
    }
    this.#readers.add(reader);
    reader.attach(shard, this);
    if (recent !== undefined) this.#report(reader, upTo, recent);
    else if (after.lowest() >= upTo || this.#options.failpoint === "missed-changes-not-told")
      this.#report(reader, upTo, []);
    // The state has no messages.
    else if (isOnChannels(reader.query)) this.#report(reader, upTo, [], "changes");
    else if (reader.query.isPrefix) {
      this.#absent.set(reader, { reader, after, upTo, found: [] });
      this.#searchSoon();
    } else this.#report(reader, upTo, this.#missedOfKey(reader, after, upTo));
    return true;
  }

  /** True if a reader of this leg would miss single events here, because the replica's state came from a later snapshot. */
  isAheadOf(reader: EventReader, leg: Leg): boolean {
    const after = this.#positionsOf(reader, leg).lowest();
    return after < this.machine.appliedLsn && this.#recentFor(reader, leg, after) === undefined;
  }

  /** Returns the positions after which the reader needs events. The slots of a frozen source rest until the takeover. */
  #positionsOf(reader: EventReader, leg: Leg): SlotPositions {
    const seen = reader.seenIn(leg);
    const { arrival, position = 0 } = this.#starts.get(leg.epoch) ?? {};
    if (arrival === undefined) return seen;
    return seen.changed(reader.shareOf(arrival.slots), (own) => (own === arrival.upTo ? position : own));
  }

  /** Returns each single event after the position, or undefined if some may be missing. */
  #recentFor(reader: EventReader, { epoch }: Leg, after: number): readonly ReportedEvent[] | undefined {
    const { interest } = this.#options;
    if (epoch <= this.machine.epoch - epochsMax) return undefined;
    // Before that, some of the slots may have changed in another shard.
    if (after < (this.#starts.get(epoch)?.position ?? 0)) return undefined;
    const recent = this.#journal.after(after, interest.covering(reader.query));
    return recent?.filter((event) => reader.wants(event));
  }

  /** Sends the last page of a leg. Without `next`, the reader gets the rest as present values, from the following legs. */
  #endLeg(reader: EventReader, next: EpochStart | undefined, recent: readonly ReportedEvent[] = []): void {
    const upTo = next?.position ?? 0;
    const events = recent.filter(({ position }) => position <= upTo);
    reader.receive(this.#shard, { upTo, events, gap: undefined, end: { departure: next?.departure } });
  }

  leave(watcher: Watcher): void {
    if (!this.has(watcher)) return;
    this.#readers.delete(watcher);
    this.#absent.delete(watcher);
    watcher.detach(this.#shard);
  }

  /** Detaches all readers. */
  dismiss(): void {
    for (const reader of this.#readers) this.leave(reader);
  }

  #report(reader: EventReader, upTo: number, events: readonly ReportedEvent[], gap?: GapReason): void {
    reader.receive(this.#shard, { upTo, events, gap });
  }

  #missedOfKey(reader: EventReader, after: SlotPositions, upTo: number): readonly ReportedEvent[] {
    const change = this.machine.lastChangeOf(reader.query);
    // A reader that begins now gets the present value, and no old warnings.
    if (after.lowest() === 0) return [this.#eventOf(change)];
    const changed = change.position.lsn > after.lowest() ? [this.#eventOf(change)] : [];
    return inOrder([...changed, ...this.#warningsFor(reader, after, upTo)]);
  }

  #eventOf({ database, key, value, position }: FoundChange): ChangeEvent {
    return { type: "change", shard: this.#shard, position: position.lsn, database, key, value };
  }

  /**
   * Returns the warnings that a reader has missed, as far as the state still has them: it keeps only the most recent
   * ones.
   */
  #warningsFor(reader: EventReader, after: SlotPositions, upTo: number): readonly WarningEvent[] {
    return this.machine.warnings
      .raisedAfter(after.lowest())
      .map((warning) => warningEvent(this.#shard, warning))
      .filter((warning) => reader.wants(warning) && isMissed({ after, upTo }, warning.key, warning.position));
  }

  // KeyWatcher

  wants(database: number, key: Uint8Array): boolean {
    return this.#options.interest.of(database, key) !== undefined;
  }

  applied(record: WatchedRecord): void {
    const { position, changes, isWhole, bytes, byScripts } = record;
    const { interest, journalRoom } = this.#options;
    const raised = record.warnings.map((warning) => warningEvent(this.#shard, warning));
    const warnings = interest.divide(raised);
    // All readers share the objects of the events.
    const events = changes.map((change) => ({ type: "change" as const, shard: this.#shard, position, ...change }));
    const published = this.#options.isStandby === true ? [] : record.messages;
    const messages = published.map((each) => ({ type: "message" as const, shard: this.#shard, position, ...each }));
    const wanted = interest.divide<ReportedEvent>([...events, ...messages]);
    if ([...wanted.keys()].some((audience) => [...audience.watchers].some(({ query }) => query.includesOperations))) {
      const operationOn = lastOperations(bytes, byScripts);
      for (const event of events) Object.assign(event, { changedBy: operationOn(event) });
    }
    this.#journal.add(position, isWhole ? [...events, ...raised, ...messages] : undefined, journalRoom());
    for (const [audience, own] of wanted) {
      for (const watcher of audience.watchers) {
        if (this.has(watcher)) watcher.changed(this.#shard, position, own, warnings.get(audience));
      }
    }
    if (!isWhole) for (const reader of this.#following) this.#reportTruncated(reader, position);
    const start = epochStartOf(record, this.#shard);
    if (start !== undefined) this.#beginEpoch(start);
  }

  get #following(): readonly EventReader[] {
    return [...this.#readers].filter((watcher) => this.has(watcher));
  }

  /** Ends the legs of all readers. Searches are given up, because the shard has other keys now. */
  #beginEpoch(start: EpochStart): void {
    this.#starts.set(this.machine.epoch, start);
    this.#starts.delete(this.machine.epoch - epochsMax);
    this.#cancelSearch?.();
    this.#cancelSearch = undefined;
    for (const reader of this.#following) {
      const isUpToDate = !this.#absent.has(reader);
      this.leave(reader);
      this.#endLeg(reader, isUpToDate ? start : undefined);
    }
  }

  /** Handles a record that has changed more keys than it reports. */
  #reportTruncated(reader: EventReader, position: WatchedRecord["position"]): void {
    if (isOnChannels(reader.query)) return;
    if (reader.query.isPrefix) return reader.lose("changes");
    const change = this.machine.lastChangeOf(reader.query);
    if (change.position.lsn === position) reader.changed(this.#shard, position, [this.#eventOf(change)]);
  }

  // Readers that have missed changes

  #searchSoon(): void {
    this.#cancelSearch ??= this.#options.clock.setTimer(0, () => {
      this.#cancelSearch = undefined;
      if (this.#absent.size > 0) this.#search(new Map(this.#absent));
    });
  }

  #search(absent: ReadonlyMap<Watcher, Absent>): void {
    const { interest, clock } = this.#options;
    const slice: FoundChange[] = [];
    const search = new ChangeSearch({
      after: Math.min(...[...absent.values()].map(({ after }) => after.lowest())),
      wants: (database, key) => this.wants(database, key),
      found: (change) => slice.push(change),
    });
    const step = (): void => {
      this.#cancelSearch = undefined;
      if (this.machine.isDiscarded) return this.dismiss();
      const hasMore = this.machine.search(search);
      for (const [{ watchers }, changes] of interest.divide(slice.splice(0))) {
        for (const watcher of watchers) note(absent.get(watcher), changes);
      }
      if (hasMore) {
        this.#cancelSearch = clock.setTimer(pauseMs, step);
        return;
      }
      for (const each of absent.values()) if (this.#absent.get(each.reader) === each) this.#found(each);
      this.#searchSoon();
    };
    step();
  }

  #found({ reader, after, upTo, found, isTooFarBehind }: Absent): void {
    this.#absent.delete(reader);
    if (isTooFarBehind === true || found.length > reader.waitingMax) return this.#report(reader, upTo, [], "changes");
    const lacksNames = this.machine.unnamedRemovals.some(({ slots, lastLsn }) => after.lowest(slots) < lastLsn);
    const removed = lacksNames ? undefined : this.machine.removedAfter(after.lowest());
    const changes = [
      ...found.map((change) => ({ event: this.#eventOf(change), index: change.position.index })),
      ...(removed ?? []).flatMap(({ database, key, lsn }) => {
        const isWanted = reader.wants({ database, key }) && isMissed({ after, upTo }, key, lsn);
        const event = { type: "change", shard: this.#shard, position: lsn, database, key, value: null } as const;
        return isWanted ? [{ event, index: 0 }] : [];
      }),
    ];
    changes.sort((left, right) => left.event.position - right.event.position || left.index - right.index);
    const events = inOrder([...changes.map(({ event }) => event), ...this.#warningsFor(reader, after, upTo)]);
    this.#report(reader, upTo, events, removed === undefined ? "removals" : undefined);
  }
}

function epochStartOf({ position, split, merge }: WatchedRecord, shard: number): EpochStart | undefined {
  if (split !== undefined) return { position, departure: { slots: split.leaving, upTo: split.base } };
  if (merge === undefined) return undefined;
  const departure = { slots: merge.sourceSlots, upTo: merge.base - 1 };
  return shard === merge.source ? { position, departure } : { position, arrival: departure };
}

function isMissed({ after, upTo }: Pick<Absent, "after" | "upTo">, key: Uint8Array, position: number): boolean {
  return position <= upTo && position > after.ofKey(key);
}

/** The recent events of a replica, with which it takes over readers from another replica, or from an earlier leg. */
class Journal {
  readonly #events: ReportedEvent[] = [];
  #size = 0;
  /** The journal has the events after this position. */
  #since: number;
  /** The same for the keys of each audience that came later than the journal. */
  readonly #watchedSince = new WeakMap<Audience, number>();

  constructor(since: number) {
    this.#since = since;
  }

  widen(audience: Audience, position: number): void {
    this.#watchedSince.set(audience, position);
  }

  /** Adds the events of a record. They are undefined if not all are known. */
  add(position: number, events: readonly ReportedEvent[] | undefined, room: number): void {
    if (events === undefined) this.#since = position;
    for (const event of events ?? []) this.#events.push(event);
    this.#size += sizeOf(events ?? []);
    while (this.#size > room) {
      const dropped = this.#events.splice(0, Math.ceil(this.#events.length / 4));
      this.#size -= sizeOf(dropped);
      this.#since = Math.max(this.#since, dropped.at(-1)?.position ?? 0);
    }
  }

  /** Returns the events after the position, or undefined if some that the audience wants may be missing. */
  after(position: number, audience: Audience | undefined): readonly ReportedEvent[] | undefined {
    if (position < this.#since || audience === undefined) return undefined;
    if (position < (this.#watchedSince.get(audience) ?? 0)) return this.after(position, audience.wider);
    return this.#events.slice(this.#events.findLastIndex((event) => event.position <= position) + 1);
  }
}

/** Counts events. 256 bytes of keys take about as much memory as one. */
function sizeOf(events: readonly ReportedEvent[]): number {
  return events.length + keyBytesOf(events) / 256;
}

/** Sorts events by position. The sort is stable, so within a record, changes stay before warnings. */
function inOrder(events: readonly ReportedEvent[]): readonly ReportedEvent[] {
  return events.toSorted((left, right) => left.position - right.position);
}

/**
 * Collects the changes in the missed range, until they are more than the reader can queue. Later changes are reported as
 * they are applied.
 */
function note(absent: Absent | undefined, changes: readonly FoundChange[]): void {
  if (absent === undefined || absent.reader.query.only === "warnings") return;
  const { reader, found } = absent;
  absent.isTooFarBehind ||= found.length > reader.waitingMax;
  if (absent.isTooFarBehind) return;
  for (const change of changes) if (isMissed(absent, change.key, change.position.lsn)) found.push(change);
}
