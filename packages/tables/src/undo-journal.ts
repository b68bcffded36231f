/**
 * The undo journal: rolls back a failed script, a refused transaction, or the trial run of a `prepare`
 * (docs/design/state-machine.md#undo-journal).
 *
 * While it is open, the first change of an entry saves its old content. So no operation needs to know of the journal,
 * and nothing depends on which keys an operation names. Journals nest, since a script can fail inside a transaction
 * that continues.
 *
 * It covers counters with their hashes, the versions of removed keys, holds, and published messages. Operations on other
 * tables are final or on whole databases, and never run under a journal ({@link canBeUndone}).
 */
import { invariant } from "@quipu/core";
import type { Position } from "./common/keys.ts";
import type { CounterImage, KeyStore } from "./counters/key-store.ts";
import type { HoldStore } from "./holds/hold-store.ts";
import type { ChangeTracker, Recorder } from "./storage/change-tracker.ts";

/** An entry that has changed since the journal was opened. */
export interface Saved<Image> {
  readonly before: Image;
  /** True if the entry was removed meanwhile. It may exist again. */
  wasRemoved: boolean;
}

/** Entries by id, in the order of their first changes. */
type Frame<Image> = Map<number, Saved<Image>>;

const nothingSaved: ReadonlyMap<number, never> = new Map<number, never>();

/** The journal of one table. Removed entries keep their ids until the outermost journal is closed. */
class TableJournal<Image> implements Recorder {
  readonly #tracker: ChangeTracker;
  readonly #imageOf: (id: number) => Image;
  /** One frame for each open journal, the innermost last. Undefined if nothing has changed in it. */
  readonly #frames: (Frame<Image> | undefined)[] = [];
  readonly #removed = new Set<number>();
  #isRestoring = false;

  constructor(tracker: ChangeTracker, imageOf: (id: number) => Image) {
    this.#tracker = tracker;
    this.#imageOf = imageOf;
  }

  /** The entries that have changed under the innermost journal. */
  get saved(): ReadonlyMap<number, Saved<Image>> {
    return this.#frames.at(-1) ?? nothingSaved;
  }

  open(): void {
    if (this.#frames.push(undefined) === 1) this.#tracker.record(this);
  }

  beforeChange(id: number): void {
    if (this.#isRestoring) return;
    const frame = (this.#frames[this.#frames.length - 1] ??= new Map());
    if (!frame.has(id)) frame.set(id, { before: this.#imageOf(id), wasRemoved: false });
  }

  afterRemoval(id: number): void {
    this.#removed.add(id);
    const saved = this.#isRestoring ? undefined : this.saved.get(id);
    if (saved !== undefined) saved.wasRemoved = true;
  }

  /** Stops recording changes until the journal is closed. */
  beginRestore(): void {
    this.#isRestoring = true;
  }

  /** Closes the innermost journal. Unless its changes were taken back, they now belong to the one around it. */
  close(): void {
    invariant(this.#frames.length > 0, "closed a journal that is not open");
    const frame = this.#frames.pop();
    if (this.#frames.length === 0) this.#release();
    else if (frame !== undefined && !this.#isRestoring) this.#merge(frame);
    this.#isRestoring = false;
  }

  #merge(inner: Frame<Image>): void {
    const outer = (this.#frames[this.#frames.length - 1] ??= new Map());
    for (const [id, saved] of inner) {
      const earlier = outer.get(id);
      if (earlier === undefined) outer.set(id, saved);
      else earlier.wasRemoved ||= saved.wasRemoved;
    }
  }

  #release(): void {
    this.#tracker.record(undefined);
    if (this.#removed.size === 0) return;
    for (const id of this.#removed) this.#tracker.afterRemoval(id);
    this.#removed.clear();
  }
}

export class UndoJournal {
  readonly #keyStore: KeyStore;
  readonly #holdStore: HoldStore;
  /** The journals of the tables. A null image means that the entry did not exist. */
  readonly #counters: TableJournal<CounterImage | null>;
  readonly #holds: TableJournal<Uint8Array | null>;
  readonly #removals: TableJournal<Position>;
  readonly #publications: unknown[];
  /** The number of publications when each open journal began, the innermost last. */
  readonly #publishedCounts: number[] = [];

  constructor(counters: KeyStore, holds: HoldStore, publications: unknown[]) {
    this.#publications = publications;
    this.#keyStore = counters;
    this.#holdStore = holds;
    this.#counters = new TableJournal(counters.tracker, (id) => counters.image(id));
    this.#holds = new TableJournal(holds.tracker, (id) => holds.image(id));
    this.#removals = new TableJournal(counters.removals.tracker, (bucket) => counters.removals.get(bucket));
  }

  /** The counters, hashes and fields that have changed under the innermost journal, by id. */
  get changedCounters(): ReadonlyMap<number, Saved<CounterImage | null>> {
    return this.#counters.saved;
  }

  /** The holds that have changed under the innermost journal, by id. */
  get changedHolds(): ReadonlyMap<number, Saved<Uint8Array | null>> {
    return this.#holds.saved;
  }

  get isOpen(): boolean {
    return this.#publishedCounts.length > 0;
  }

  /** Opens a journal, inside the present one if there is one. End it with `commit` or `rollBack`. */
  begin(): void {
    this.#publishedCounts.push(this.#publications.length);
    this.#counters.open();
    this.#holds.open();
    this.#removals.open();
  }

  /** Keeps the changes. A journal around this one can still take them back. */
  commit(): void {
    this.#close();
  }

  /** Takes back every change since the matching `begin`. The state hash is then the same as it was. */
  rollBack(): void {
    const [counters, holds] = [this.#keyStore, this.#holdStore];
    this.#counters.beginRestore();
    this.#holds.beginRestore();
    this.#removals.beginRestore();
    // Holds refer to counters, so they are removed before the counters change, and restored afterwards.
    for (const id of this.#holds.saved.keys()) holds.dropEntry(id);
    // A list of fields may have a new owner, so all new entries are removed before an old one is restored.
    for (const [id, { before, wasRemoved }] of this.#counters.saved) {
      if (before === null || wasRemoved) counters.dropAlone(id);
    }
    for (const [id, { before }] of this.#counters.saved) if (before !== null) counters.restore(id, before);
    for (const [id, { before }] of this.#holds.saved) {
      if (before !== null) holds.putImage(holds.database(id), holds.briefName(id), before);
    }
    for (const [bucket, { before }] of this.#removals.saved) counters.removals.set(bucket, before.lsn, before.index);
    this.#publications.length = this.#publishedCounts.at(-1) as number;
    this.#close();
  }

  #close(): void {
    this.#publishedCounts.pop();
    this.#holds.close();
    this.#removals.close();
    this.#counters.close();
  }
}
