/**
 * Keeps every record that one log ever delivered, and replays it through a reference state machine. Checks that a
 * position has the same record for every reader, and that the state after it is the same on every node.
 */
import { invariant, lsn as toLsn } from "@quipu/core";
import { keySlot, SlotSet } from "@quipu/routing";
import {
  commandsOf,
  CounterMachine,
  eachKey,
  type MachineOptions,
  operationsOf,
  readRecordId,
  systemDatabase,
} from "@quipu/state";
import { check } from "../failure.ts";
import { isSameBytes } from "../text.ts";
import type { CommitTimes } from "./commit-times.ts";
import type { NaiveHeader } from "./naive-model.ts";
import { checkMergedEntries } from "./merged-entries.ts";

interface KnownRecord {
  readonly bytes: Uint8Array;
  readonly stateHash: string;
}

export interface RecordHistoryOptions {
  /** Returns the latest time that any clock has shown. */
  readonly latestStampMs: () => number;
  /** The options of the nodes' state machines, on which the state depends. */
  readonly machine?: MachineOptions;
  /** The checker that the shards of a cluster share. */
  readonly commitTimes?: CommitTimes;
  /** Called with the state after each record. */
  readonly onRecord?: (state: CounterMachine) => void;
  /** Called when a record has split the shard, with the initial state of the split child. */
  readonly onSplit?: (child: number, state: CounterMachine) => void;
  /** Called when a record has given the shard the slots of another one. Returns the history of that one. */
  readonly onMerge?: (source: number) => RecordHistory;
}

export class RecordHistory {
  /** The machine with which the nodes' states are compared. It never has a failpoint. */
  protected reference: CounterMachine;
  readonly #records = new Map<number, KnownRecord>();
  readonly #latestStampMs: () => number;
  readonly #onRecord: RecordHistoryOptions["onRecord"];
  readonly #onSplit: RecordHistoryOptions["onSplit"];
  readonly #onMerge: RecordHistoryOptions["onMerge"];
  readonly #commitTimes: CommitTimes | undefined;
  readonly #emptyHash: string;
  /** The hash of the state before the first record. */
  #firstHash: string;
  #firstLsn = 0;
  #lastLsn = 0;
  #isMerged = false;
  #frozenAtMs = 0;
  /** Shards that were split off, with the position of the record that did it. */
  readonly #children: { readonly child: number; readonly at: number }[] = [];

  constructor({ latestStampMs, machine = {}, commitTimes, onRecord, onSplit, onMerge }: RecordHistoryOptions) {
    this.#latestStampMs = latestStampMs;
    this.#commitTimes = commitTimes;
    this.#onRecord = onRecord;
    this.#onSplit = onSplit;
    this.#onMerge = onMerge;
    this.reference = new CounterMachine(machine);
    this.#emptyHash = this.#firstHash = this.reference.stateHash();
  }

  /** Starts the history of a split child from its initial state. */
  begin(state: CounterMachine): void {
    check(this.#lastLsn === 0, "record-changed", () => `a new shard has ${this.#lastLsn} records before its birth`);
    this.reference = state;
    this.#firstHash = state.stateHash();
    this.#firstLsn = this.#lastLsn = state.appliedLsn;
  }

  /** Returns the shards that records up to `position` have split off. */
  childrenUpTo(position: number): readonly number[] {
    return this.#children.filter(({ at }) => at <= position).map(({ child }) => child);
  }

  /** True once the log of another shard has taken over the slots of this one, with all its entries. */
  get isMerged(): boolean {
    return this.#isMerged;
  }

  /** The highest position ever delivered: all below it is acknowledged, by the loglet's contract. */
  get lastLsn(): number {
    return this.#lastLsn;
  }

  /** The log begins above this position. */
  get firstLsn(): number {
    return this.#firstLsn;
  }

  /** The positions that had a record, ascending. */
  get positions(): readonly number[] {
    return [...this.#records.keys()];
  }

  /** Number of positions that had a record. */
  get length(): number {
    return this.#records.size;
  }

  get logTimeMs(): number {
    return this.reference.logTimeMs;
  }

  get featureLevel(): number {
    return this.reference.featureLevel;
  }

  /** The state hash after every record up to `lsn`. */
  hashAt(lsn: number): string {
    if (lsn === this.#firstLsn) return this.#firstHash;
    // Position 0 is that of a replica which still waits for the state of a split child.
    if (lsn === 0) return this.#emptyHash;
    const record = this.#records.get(lsn);
    invariant(record !== undefined, `no record at ${lsn}`);
    return record.stateHash;
  }

  /**
   * Checks that the state of `machine`, including sessions, idempotency entries and transactions, equals the replay of
   * the history up to its position.
   */
  checkState(machine: CounterMachine): void {
    // During a split, the state changes without a record.
    if (machine.isSplitting) return;
    const expected = this.hashAt(machine.appliedLsn);
    const hash = machine.stateHash();
    check(
      hash === expected,
      "state-hash",
      () => `the state at ${machine.appliedLsn} is ${hash} instead of ${expected}`,
    );
  }

  /**
   * Takes a delivered record. A known one must be unchanged; a new one must be above all known ones, and is replayed.
   */
  observe(lsn: number, bytes: Uint8Array): void {
    const known = this.#records.get(lsn);
    if (known !== undefined) {
      check(isSameBytes(known.bytes, bytes), "record-changed", () => `record ${lsn} is not what it was`);
      return;
    }
    check(lsn > this.#lastLsn, "record-changed", () => `a new record at ${lsn}, below ${this.#lastLsn}`);
    this.#lastLsn = lsn;
    const header = readHeader(bytes);
    check(
      header.stampMs <= this.#latestStampMs() + 1,
      "log-time",
      () => `record ${lsn} is stamped ${header.stampMs}, later than any clock: ${this.#latestStampMs()}`,
    );
    this.replay(lsn, bytes, header);
    this.#onRecord?.(this.reference);
    const { stateSplit, appliedMerge, isFrozen } = this.reference;
    if (appliedMerge !== undefined && isFrozen) this.#frozenAtMs = this.logTimeMs;
    if (appliedMerge !== undefined && !isFrozen && this.#onMerge !== undefined) {
      const source = this.#onMerge(appliedMerge.source);
      checkMergedEntries(appliedMerge, source.reference, this.reference, source.#frozenAtMs);
      source.#isMerged = true;
    }
    if (stateSplit !== undefined) {
      while (stateSplit.next(Infinity));
      this.#children.push({ child: stateSplit.split.child, at: lsn });
      this.#onSplit?.(stateSplit.split.child, stateSplit.child);
    }
    this.#records.set(lsn, { bytes: bytes.slice(), stateHash: this.reference.stateHash() });
  }

  /** Like {@link RecordHistory.observe}, for a record of a copy of the log, to which a node may have added a hash. */
  observeCopy(lsn: number, bytes: Uint8Array): void {
    const { endHash } = readRecordId(bytes) ?? {};
    if (endHash === undefined) return this.observe(lsn, bytes);
    const logged = Uint8Array.from(bytes.subarray(0, -(25 + endHash.version.length)));
    // Clear the two flags of the end hash.
    this.observe(lsn, logged.with(3, (logged[3] as number) & ~6));
    const expected = this.hashAt(lsn);
    check(endHash.hash === expected, "state-hash", () => `a copy ends at ${lsn} with ${endHash.hash}, not ${expected}`);
  }

  /** The epoch of a shard that a merge has frozen; otherwise undefined. */
  get frozenEpoch(): number | undefined {
    return this.reference.frozenFor?.sourceEpoch;
  }

  protected replay(lsn: number, bytes: Uint8Array, _header: NaiveHeader): void {
    const slots = this.reference.isFrozen ? SlotSet.of([]) : this.reference.slots;
    if (this.reference.apply(toLsn(lsn), bytes) !== "apply") return;
    this.#commitTimes?.applied(bytes);
    if (slots === undefined) return;
    for (const slot of slotsOf(bytes)) {
      check(
        slots.has(slot),
        "slot-owner",
        () => `record ${lsn} is applied, with slot ${slot}, which the shard has not`,
      );
    }
  }
}

export function readHeader(bytes: Uint8Array): NaiveHeader {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  return {
    featureLevel: view.getUint8(2),
    node: view.getUint32(4, true),
    incarnation: view.getUint32(8, true),
    number: view.getFloat64(12, true),
    stampMs: view.getFloat64(20, true),
    clockMs: view.getUint8(1) === 0 ? 0 : view.getFloat64(bytes.length - 8, true),
  };
}

/** Returns the slots of the keys that the record's commands name. */
function slotsOf(record: Uint8Array): ReadonlySet<number> {
  const slots = new Set<number>();
  for (const command of commandsOf(record)) {
    for (const operation of operationsOf(command))
      eachKey(operation, (database, key) => {
        if (database !== systemDatabase) slots.add(keySlot(key));
      });
  }
  return slots;
}
