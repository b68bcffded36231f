/**
 * Stores the log of a Multi-Paxos group as a journal in the write-ahead log. Slots are accepted in any order, with
 * gaps, and again in a higher ballot, but records in the write-ahead log are contiguous. So each record names its slot,
 * and the last record of a slot counts. The head of the journal is trimmed once its records are obsolete: their slots
 * were trimmed, or were written again further on.
 */
import type { Entry, LogIndex, LogStart } from "@quipu/consensus";
import { NumberQueue } from "@quipu/core";
import {
  encodeGroupState,
  encodeJournalCut,
  encodeJournalEntry,
  type GroupState,
  type JournalRecord,
} from "@quipu/protocol";
import type { GroupWrite } from "../../write-ahead-log/format.ts";
import type { PersistContent } from "./group-host.ts";
import { type LogLayout, type PlannedWrite, stateAfter } from "./log-layout.ts";

/** The slot of a journal record. A negative number stands for a cut of all slots from its absolute value on. */
type Slot = number;

/** A journal as read from disk. */
export interface Journal {
  /** Number of its first record in the write-ahead log. */
  readonly first: number;
  readonly slots: readonly Slot[];
  readonly entries: ReadonlyMap<LogIndex, Entry>;
}

/** Replays a journal from its first record on. */
export class JournalReplay {
  readonly #slots: Slot[] = [];
  readonly #entries: Map<LogIndex, Entry> = new Map();

  take(record: JournalRecord): void {
    this.#slots.push(slotOf(record));
    if (record.kind === "entry") this.#entries.set(record.entry.index, record.entry);
    else for (const slot of this.#entries.keys()) if (slot >= record.from) this.#entries.delete(slot);
  }

  end(first: number): Journal {
    return { first, slots: this.#slots, entries: this.#entries };
  }
}

/** The records that one write appends to the journal, and their slots. */
interface Written {
  readonly slots: Slot[];
  readonly records: Uint8Array[];
}

function put({ slots, records }: Written, entry: Entry): void {
  slots.push(entry.index);
  records.push(encodeJournalEntry(entry));
}

function cut({ slots, records }: Written, from: LogIndex): void {
  slots.push(-Number(from));
  records.push(encodeJournalCut(from));
}

function slotOf(record: JournalRecord): Slot {
  return record.kind === "entry" ? record.entry.index : -Number(record.from);
}

export class JournalLayout implements LogLayout {
  readonly maySplit = true;
  #state: GroupState;
  /** The slot of record `#first + i`. */
  readonly #slots = new NumberQueue();
  /** Number of the first record. */
  #first: number;
  /** The number of the record that holds slot `#below + 1 + i`, or 0 if the slot is empty. */
  readonly #holders = new NumberQueue();
  /** The start of the log on disk. */
  #below: number;

  constructor({ engine, hardState, start, journal }: GroupState & { readonly journal?: Journal }) {
    this.#state = { engine, hardState, start };
    this.#first = journal?.first ?? 1;
    this.#below = start.index;
    this.#append(journal?.slots ?? []);
  }

  get start(): LogStart {
    return this.#state.start;
  }

  plan(persists: readonly PersistContent[]): PlannedWrite | undefined {
    const after = stateAfter(this.#state, persists);
    const written: Written = { slots: [], records: [] };
    for (const persist of persists) {
      if (persist.restart !== undefined && this.#forgets(persist, written.slots)) {
        cut(written, (persist.restart.index + 1) as LogIndex);
      }
      if (persist.truncateFrom !== undefined) cut(written, persist.truncateFrom);
      for (const entry of persist.append) put(written, entry);
    }
    const trimUpTo = this.#idleUpTo(after.start);
    const { records } = written;
    if (after === this.#state && records.length === 0 && trimUpTo === undefined) return undefined;
    const write = {
      ...(after !== this.#state && { hardState: encodeGroupState(after) }),
      ...(trimUpTo !== undefined && { trimUpTo }),
      ...(records.length > 0 && { records }),
    };
    return this.#planned(write, after, written.slots);
  }

  planTrim(trim: LogStart): PlannedWrite | undefined {
    const trimUpTo = this.#idleUpTo(trim);
    if (trim.index <= this.start.index || trimUpTo === undefined) return undefined;
    const after = { ...this.#state, start: trim };
    return this.#planned({ hardState: encodeGroupState(after), trimUpTo }, after, []);
  }

  planRewrite(entries: readonly Entry[]): PlannedWrite {
    const written: Written = { slots: [], records: [] };
    for (const entry of entries) put(written, entry);
    const { slots, records } = written;
    const write = {
      hardState: encodeGroupState(this.#state),
      restartAt: this.#next,
      ...(records.length > 0 && { records }),
    };
    return this.#planned(write, this.#state, slots);
  }

  #planned(write: GroupWrite, after: GroupState, slots: readonly Slot[]): PlannedWrite {
    const { restartAt, trimUpTo } = write;
    return {
      write,
      done: () => {
        this.#state = after;
        if (restartAt !== undefined) this.#begin(restartAt);
        if (trimUpTo !== undefined) this.#drop(trimUpTo);
        this.#beginAfter(after.start.index);
        this.#append(slots);
      },
    };
  }

  get #next(): number {
    return this.#first + this.#slots.length;
  }

  /**
   * True if a restart needs a cut, because the journal holds slots that the core does not repeat. A core that restarts
   * after a snapshot repeats the entries that it keeps above it. They are already in the journal, and stay there: if
   * they were cut and rewritten in several writes, a crash in between would lose accepted values.
   */
  #forgets({ restart, append, restated = append }: PersistContent, before: readonly Slot[]): boolean {
    const start = restart?.index ?? 0;
    const kept = new Set<number>(restated.map(({ index }) => index));
    const isLost = (slot: number): boolean => slot > start && !kept.has(slot);
    return before.some(isLost) || this.#heldSlots().some(isLost);
  }

  /** The last record of the obsolete head of the journal, if the log begins after `start`. */
  #idleUpTo(start: LogStart): number | undefined {
    let at = 0;
    for (; at < this.#slots.length; at++) {
      const slot = this.#slots.at(at) as Slot;
      if (slot > start.index && this.#holders.at(slot - this.#below - 1) === this.#first + at) break;
    }
    return at === 0 ? undefined : this.#first + at - 1;
  }

  #append(added: readonly Slot[]): void {
    let number = this.#next;
    for (const slot of added) {
      const at = slot - this.#below - 1;
      if (slot < 0) this.#holders.cutTo(Math.max(0, -slot - this.#below - 1));
      else if (at >= 0) this.#setHolder(at, number);
      this.#slots.push(slot);
      number += 1;
    }
  }

  #setHolder(at: number, number: number): void {
    if (at < this.#holders.length) {
      this.#holders.set(at, number);
      return;
    }
    // Fill the gap with empty slots. It is bounded, because the core also stores its slots in a contiguous array.
    while (this.#holders.length < at) this.#holders.push(0);
    this.#holders.push(number);
  }

  #heldSlots(): readonly number[] {
    const slots: number[] = [];
    for (let at = 0; at < this.#holders.length; at++) if (this.#holders.at(at) !== 0) slots.push(this.#below + 1 + at);
    return slots;
  }

  /** Drops records that hold no slot above the start. */
  #drop(upTo: number): void {
    this.#slots.dropFirst(upTo + 1 - this.#first);
    this.#first = upTo + 1;
  }

  #beginAfter(start: number): void {
    this.#holders.dropFirst(start - this.#below);
    this.#below = start;
  }

  #begin(first: number): void {
    this.#slots.cutTo(0);
    this.#first = first;
    this.#holders.cutTo(0);
  }
}
