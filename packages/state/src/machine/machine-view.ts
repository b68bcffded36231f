/** What a machine shows of its state. Nothing here changes it. */
import type { Int64 } from "@quipu/core";
import type { SlotSet } from "@quipu/routing";
import { findForRead } from "../access/overdue.ts";
import { versionAt } from "../access/version.ts";
import { systemDatabase } from "../common/codec-fields.ts";
import { minimumEnd } from "../common/counter-entry.ts";
import type { KeyName } from "../common/keys.ts";
import type { DatabaseStatistics } from "../common/keyspace.ts";
import type { OutcomeValue } from "../common/outcome.ts";
import type { LinePlace } from "../common/resumed.ts";
import { storeKeySlot } from "../common/store-key.ts";
import { evaluateRead, type ReadOperation } from "../operations/operations.ts";
import type { Removal } from "../tables/counters/recent-removals.ts";
import type { RuleTable } from "../tables/rules/rule-table.ts";
import type { State } from "../tables/state.ts";
import type { WarningStore } from "../tables/warnings/warning-store.ts";
import { lineBefore } from "../transactions/needs.ts";
import { hasPreparedChange } from "../transactions/prepared-changes.ts";
import { type TransactionInProgress, transactionsInProgress } from "../transactions/view.ts";
import type { FoundChange } from "../watch/change-search.ts";
import { watchedValue } from "../watch/key-watch.ts";
import { hashChanges, hashPendingCountOf, stateHashOf } from "./checkpoint.ts";
import { nextTickMs, removeDueKeys } from "./end-due.ts";
import { KeyLookups } from "./key-lookups.ts";
import { databasesOf, type MachineStatistics, statisticsOf } from "./machine-statistics.ts";

export abstract class MachineView {
  protected readonly state: State;
  /** Counts the lookups of {@link MachineView.read} and {@link MachineView.find}. */
  readonly lookups: KeyLookups = new KeyLookups();
  #presentMs: () => number = () => 0;

  constructor(state: State) {
    this.state = state;
  }

  get logTimeMs(): number {
    return this.state.logTimeMs;
  }

  /** The work of all commands and reads so far, in steps (budget.ts). Who runs many of them pauses by it. */
  get spentSteps(): number {
    return this.state.budget.spent;
  }

  /** Applies from the record on that raised it. */
  get featureLevel(): number {
    return this.state.featureLevel;
  }

  /** Since when the shard has its slots. Records that were sent to it before are void. */
  get epoch(): number {
    return this.state.epoch;
  }

  /** The shard was split, and its state is not divided yet. */
  get isDividing(): boolean {
    return this.state.split !== undefined;
  }

  /** The slots of the shard. Undefined: those that it got when the cluster was bootstrapped. */
  get slots(): SlotSet | undefined {
    return this.state.slots;
  }

  /**
   * When log time has to move on, so that something ends. Infinity: nothing will end. In the past: more is due than one
   * record takes.
   */
  get nextDueMs(): number {
    return nextTickMs(this.state);
  }

  get statistics(): MachineStatistics {
    return statisticsOf(this.state);
  }

  /** Databases that have keys, without that of the system. */
  get databases(): readonly DatabaseStatistics[] {
    return databasesOf(this.state);
  }

  /** 0 if this incarnation of the node has written no record, or is not the present one. */
  lastNumber(node: number, incarnation: number, isRemote: boolean = false): number {
    return this.state.writers.lastNumber(node, incarnation, isRemote);
  }

  /** The present incarnation of the node. Records of lower incarnations are void. 0: it has written no record. */
  currentIncarnation(node: number, isRemote: boolean = false): number {
    return this.state.writers.currentIncarnation(node, isRemote);
  }

  /** The last waiting command for each key that the read names. A caller that has commands there reads after them. */
  lineBefore(operation: ReadOperation): readonly LinePlace[] {
    return lineBefore(this.state.intents, operation);
  }

  /** The number of transactions over shards that this replica has prepared. It only grows, and is not a part of the state. */
  get preparedCount(): number {
    return this.state.branches.preparedCount;
  }

  /** The same for those that it has committed or aborted. */
  get finishedCount(): number {
    return this.state.branches.finishedCount;
  }

  /**
   * True if a prepared transaction would change what the read sees. `preparedCount`: an earlier {@link MachineView.preparedCount}; transactions
   * that were prepared since then are ignored.
   */
  hasPreparedChange(operation: ReadOperation, preparedCount: number = Infinity): boolean {
    return hasPreparedChange(this.state, operation, preparedCount);
  }

  /** True if this replica lacks the script, and has room for one more that came with EVAL. */
  wouldKeepScript(hash: Uint8Array): boolean {
    const { scripts } = this.state;
    return scripts.hasRoomForEval && scripts.get(hash) === undefined;
  }

  /** About the most steps that the script has taken lately on this replica. Undefined: it has not run here, or long ago. */
  stepsOfScript(hash: Uint8Array): number | undefined {
    return this.state.scripts.runner?.stepsOf(hash);
  }

  /** Whether a machine that follows only this slot needs an entry of a state. The large tables have their entries by slot. */
  needsEntry(slot: number, storeKey: Uint8Array): boolean {
    const { counters, idempotency } = this.state;
    const isBySlot = storeKey[0] === counters.prefix || storeKey[0] === idempotency.prefix;
    return !isBySlot || storeKeySlot(storeKey) === slot || storeKey[3] === systemDatabase;
  }

  /** Commands wait for a transaction. */
  get hasWaiting(): boolean {
    return this.state.line.entries.idLimit > 0;
  }

  /** How much open holds have taken of the counter, which its value still has. */
  heldOf({ database, key }: KeyName): bigint {
    const { counters } = this.state;
    const id = counters.find(database, key);
    return id < 0 || counters.held.holds(id) === 0 ? 0n : -BigInt(counters.held.sum(id, minimumEnd));
  }

  /** When the key expires, in log time. Infinity: never, or it does not exist. */
  expiresAtMsOf({ database, key }: KeyName): number {
    const { counters } = this.state;
    const id = counters.find(database, key);
    return id < 0 || counters.expiresAt(id) < 0 ? Infinity : counters.expiresAt(id);
  }

  /** Parts of holds over several shards whose primaries have to be asked whether they have ended. */
  get overdueHoldParts(): Iterable<{ readonly name: KeyName; readonly primary: KeyName }> {
    return this.state.holds.overdueParts();
  }

  /** The last ones that rules have given, as this replica has them. */
  get warnings(): Pick<WarningStore, "after" | "afterRecord" | "deliveredUpTo" | "size"> {
    return this.state.warnings;
  }

  /** As this replica has them, which may be behind. */
  get rules(): Pick<RuleTable, "list" | "areWindowsSettled"> {
    return this.state.counters.rules;
  }

  /** Looks at the next slice of counters or holds. False: there are no more. */
  search(search: { look(state: State): boolean }): boolean {
    return search.look(this.state);
  }

  /** The value of a key, and when it has changed. If the key does not exist, the position may be too late (removals.ts). */
  lastChangeOf(name: KeyName): FoundChange {
    const { database, key } = name;
    const value = watchedValue(this.state.counters, findForRead(this.state, database, key));
    return { database, key, value, position: versionAt(this.state, name) };
  }

  /** Keys that were removed after the position and do not exist. Undefined: that is too long ago for this replica to know. */
  removedAfter(lsn: number): readonly Removal[] | undefined {
    const { counters } = this.state;
    const { recent } = counters.removals;
    if (lsn < recent.since) return undefined;
    return recent.after(lsn).filter(({ database, key }) => counters.find(database, key) < 0);
  }

  /** Keys that transactions claim, or that commands wait for. */
  get claimedKeys(): number {
    return this.state.intents.size;
  }

  /** True if {@link CounterMachine.transactions} has any. */
  get hasTransactions(): boolean {
    return this.state.branches.size > 0 || this.state.decisions.size > 0;
  }

  /** Transactions over shards that are not complete here, in no order. Do not change the machine while you iterate. */
  get transactions(): Iterable<TransactionInProgress> {
    return transactionsInProgress(this.state);
  }

  /** Reads the present state, between records or between the commands of a record. */
  read(operation: ReadOperation): OutcomeValue {
    const state = this.state;
    if (state.expiresLazily) removeDueKeys(state);
    // Log time stops while no record is written, but the remaining time of a key does not.
    const nowMs = operation.type === "timeToLive" || operation.type === "readScript" ? this.presentMs : state.logTimeMs;
    state.budget.begin();
    const outcome = evaluateRead(state, operation, state.limits.readBytesMax, nowMs);
    // The cluster's own documents are looked at all the time.
    if (operation.database !== systemDatabase) this.lookups.count(operation, outcome);
    return outcome;
  }

  /** The time from which relative expiry times count. Without a replica, log time. */
  get presentMs(): number {
    return Math.max(this.state.logTimeMs, this.#presentMs());
  }

  /**
   * Sets the clock for the remaining time of keys in reads that are not logged. Whether a key exists depends only on
   * the log.
   */
  tellTime(presentMs: () => number): void {
    this.#presentMs = presentMs;
  }

  /** Live keys of a database in one hash slot. */
  keysInSlot(database: number, slot: number): number {
    return this.state.counters.slotLists(database)?.sizeOf(slot) ?? 0;
  }

  /** GET without objects: -1 if absent, else a handle for valueOf, valid until the next change. */
  find(database: number, bytes: Uint8Array, start: number, end: number): number {
    if (this.state.expiresLazily) removeDueKeys(this.state);
    const handle = findForRead(this.state, database, bytes, start, end);
    if (handle < 0) this.lookups.misses++;
    else this.lookups.hits++;
    return handle;
  }

  /** Do not change the returned bytes: they are the stored ones. */
  valueOf(handle: number): Int64 | Uint8Array {
    return this.state.counters.value(handle);
  }

  /** 16 hexadecimal digits, equal on replicas at the same position. */
  stateHash(): string {
    return stateHashOf(this.state);
  }

  /**
   * Number of entries that {@link CounterMachine.stateHash} would hash now, at about 0.1 µs each, besides the backlog
   * of a load.
   */
  get hashPendingCount(): number {
    return hashPendingCountOf(this.state);
  }

  /** Hashes up to `count` of them, so that {@link CounterMachine.stateHash} takes less time. */
  hashChanges(count: number): void {
    hashChanges(this.state, count);
  }
}
