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
import { type ChangeEvent, warningEvent, type WarningEvent } from "./event.ts";
import type { EventReader } from "./event-reader.ts";
import type { Interest } from "./interest.ts";

/** The pause between two slices of a search, in which the node does other work. */
const pauseMs = 1;
/** The pause before a search is tried again while a split is being carried out. */
const splittingPauseMs = 50;

/** A reader of a prefix that has missed the changes after `after`, up to `upTo`. */
interface Absent {
  readonly reader: EventReader;
  readonly after: number;
  readonly upTo: number;
  readonly found: FoundChange[];
  /** True if `found` is incomplete, because the reader could not queue more. */
  isTooFarBehind?: boolean;
}

export interface ShardEventsOptions {
  readonly shard: number;
  readonly machine: CounterMachine;
  readonly interest: Interest;
  readonly readers: ReadonlySet<EventReader>;
  readonly clock: Pick<Clock, "setTimer">;
}

export class ShardEvents implements KeyWatcher {
  readonly machine: CounterMachine;
  readonly #options: ShardEventsOptions;
  readonly #shard: number;
  /** The readers that wait for the next search. One search serves all that arrived since the last one began. */
  #waiting: Absent[] = [];
  #cancelSearch: (() => void) | undefined;

  constructor(options: ShardEventsOptions) {
    this.#options = options;
    this.machine = options.machine;
    this.#shard = options.shard;
    this.machine.watch(this);
  }

  close(): void {
    this.#cancelSearch?.();
    this.machine.watch(undefined);
    for (const reader of this.#options.readers) reader.passed(this.#shard, this.machine.appliedLsn);
  }

  /** Attaches a reader, and finds the changes that it has missed. For `parents`, see {@link EventReader.begin}. */
  join(reader: EventReader, parents: readonly number[]): void {
    const upTo = this.machine.appliedLsn;
    const after = reader.begin(this.#shard, upTo, parents);
    if (after === undefined) return;
    if (!reader.query.isPrefix) return this.#reportCurrent(reader, after, upTo);
    this.#waiting.push({ reader, after, upTo, found: [] });
    this.#searchAfter(0);
  }

  #reportCurrent(reader: EventReader, after: number, upTo: number): void {
    const change = this.machine.lastChangeOf(reader.query);
    const hasChanged = after === 0 || change.position.lsn > after;
    const reported = hasChanged ? [this.#eventOf(change)] : [];
    // A reader that begins now gets no old warnings.
    const missed = after === 0 ? [] : this.#warningsFor(reader, after, upTo);
    reader.caughtUp(this.#shard, upTo, inOrder([...reported, ...missed]), undefined);
  }

  #eventOf({ database, key, value, position }: FoundChange): ChangeEvent {
    return { type: "change", shard: this.#shard, position: position.lsn, database, key, value };
  }

  /**
   * Returns the warnings that a reader has missed, as far as the state still has them: it keeps only the most recent
   * ones.
   */
  #warningsFor(reader: EventReader, after: number, upTo: number): readonly WarningEvent[] {
    return this.machine.warnings
      .afterRecord(after)
      .map((warning) => warningEvent(this.#shard, warning))
      .filter((warning) => warning.position <= upTo && reader.wants(warning));
  }

  // KeyWatcher

  wants(database: number, key: Uint8Array): boolean {
    return this.#options.interest.of(database, key) !== undefined;
  }

  applied(record: WatchedRecord): void {
    const { position, changes, isWhole, bytes, byScripts, split } = record;
    const { interest, readers } = this.#options;
    const warnings = interest.divide(record.warnings.map((warning) => warningEvent(this.#shard, warning)));
    // All readers share the objects of the events.
    const events = changes.map((change) => ({ type: "change" as const, shard: this.#shard, position, ...change }));
    const wanted = interest.divide(events);
    if ([...wanted.keys()].some((audience) => [...audience.readers].some(({ query }) => query.includesOperations))) {
      const operationOn = lastOperations(bytes, byScripts);
      for (const event of events) Object.assign(event, { changedBy: operationOn(event) });
    }
    for (const [audience, own] of wanted) {
      for (const reader of audience.readers) reader.changed(this.#shard, position, own, warnings.get(audience));
    }
    if (!isWhole) for (const reader of readers) this.#reportTruncated(reader, position);
    if (split !== undefined) for (const reader of readers) reader.split(this.#shard, split);
  }

  /** Handles a record that has changed more keys than it reports. */
  #reportTruncated(reader: EventReader, position: WatchedRecord["position"]): void {
    if (reader.query.isPrefix) return reader.lose("changes");
    const change = this.machine.lastChangeOf(reader.query);
    if (change.position.lsn === position) reader.changed(this.#shard, position, [this.#eventOf(change)]);
  }

  // Readers that have missed changes

  #searchAfter(delayMs: number): void {
    this.#cancelSearch ??= this.#options.clock.setTimer(delayMs, () => {
      this.#cancelSearch = undefined;
      if (this.#waiting.length === 0) return;
      // Keys leave the machine during a split.
      if (this.machine.isSplitting) this.#searchAfter(splittingPauseMs);
      else this.#search(new Map(this.#waiting.splice(0).map((absent) => [absent.reader, absent])));
    });
  }

  #search(absent: ReadonlyMap<EventReader, Absent>): void {
    const { interest, clock } = this.#options;
    const slice: FoundChange[] = [];
    const search = new ChangeSearch({
      after: Math.min(...[...absent.values()].map(({ after }) => after)),
      wants: (database, key) => this.wants(database, key),
      found: (change) => slice.push(change),
    });
    const step = (): void => {
      this.#cancelSearch = undefined;
      if (this.machine.isSplitting) {
        this.#waiting.push(...[...absent.values()].map((each) => ({ ...each, found: [] })));
        return this.#searchAfter(splittingPauseMs);
      }
      const hasMore = this.machine.search(search);
      for (const [{ readers }, changes] of interest.divide(slice.splice(0))) {
        for (const reader of readers) note(absent.get(reader), changes);
      }
      if (hasMore) {
        this.#cancelSearch = clock.setTimer(pauseMs, step);
        return;
      }
      for (const each of absent.values()) this.#found(each);
      this.#searchAfter(0);
    };
    step();
  }

  #found({ reader, after, upTo, found, isTooFarBehind }: Absent): void {
    if (isTooFarBehind === true || found.length > reader.waitingMax) {
      reader.caughtUp(this.#shard, upTo, [], undefined);
      return reader.lose("changes");
    }
    const removed = this.machine.removedAfter(after);
    const changes = [
      ...found.map((change) => ({ event: this.#eventOf(change), index: change.position.index })),
      ...(removed ?? []).flatMap(({ database, key, lsn }) => {
        const isWanted = lsn <= upTo && reader.wants({ database, key });
        const event = { type: "change", shard: this.#shard, position: lsn, database, key, value: null } as const;
        return isWanted ? [{ event, index: 0 }] : [];
      }),
    ];
    changes.sort((left, right) => left.event.position - right.event.position || left.index - right.index);
    const events = inOrder([...changes.map(({ event }) => event), ...this.#warningsFor(reader, after, upTo)]);
    reader.caughtUp(this.#shard, upTo, events, removed === undefined ? "removals" : undefined);
  }
}

/** Sorts events by position. The sort is stable, so within a record, changes stay before warnings. */
function inOrder(events: readonly (ChangeEvent | WarningEvent)[]): readonly (ChangeEvent | WarningEvent)[] {
  return events.toSorted((left, right) => left.position - right.position);
}

/**
 * Collects the changes in the missed range, until they are more than the reader can queue. Later changes are reported as
 * they are applied.
 */
function note(absent: Absent | undefined, changes: readonly FoundChange[]): void {
  if (absent === undefined || absent.reader.query.only === "warnings") return;
  const { reader, after, upTo, found } = absent;
  absent.isTooFarBehind ||= found.length > reader.waitingMax;
  if (absent.isTooFarBehind) return;
  for (const change of changes) if (change.position.lsn > after && change.position.lsn <= upTo) found.push(change);
}
