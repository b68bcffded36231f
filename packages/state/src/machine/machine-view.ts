/** The read-only interface of a state machine. */
import { hasCode, type Int64, QuipuError } from "@quipu/core";
import type { ShardMerge, SlotSet } from "@quipu/routing";
import { systemDatabase } from "@quipu/tables/common/codec-fields";
import { minimumEnd } from "@quipu/tables/common/counter-entry";
import { companionDatabasesOf, databaseEnd, windowDatabaseOf } from "@quipu/tables/common/field-name";
import type { KeyName } from "@quipu/tables/common/keys";
import type { MachineLimits } from "@quipu/tables/common/limits";
import { failure, type OutcomeValue } from "@quipu/tables/common/outcome";
import type { CommandId } from "@quipu/tables/common/resumed";
import type { EntryCursor } from "@quipu/tables/common/store-entry";
import { compareBytes } from "@quipu/tables/common/store-key";
import { type DatabaseStatistics, sizeOf } from "@quipu/tables/counters/counter-sizes";
import type { Removal, UnnamedRemovals } from "@quipu/tables/counters/removals";
import { sampleSlots } from "@quipu/tables/counters/slot-sample";
import { bookedOf, type HoldState } from "@quipu/tables/holds/hold";
import { Lookups } from "@quipu/tables/retained/lookups";
import type { RuleTable } from "@quipu/tables/rules/rule-table";
import type { State } from "@quipu/tables/state";
import type { WarningStore } from "@quipu/tables/warnings/warning-store";
import { valueForRead } from "../access/grant-ends.ts";
import { findForRead } from "../access/overdue.ts";
import { versionAt } from "../access/version.ts";
import { awaitsTransactions } from "../merge/apply-merge.ts";
import { evaluateRead, lookupsOf, type ReadOperation } from "../operations/operations.ts";
import { type Command, mayLookUp } from "../record/command.ts";
import { waitingBefore } from "../transactions/needs.ts";
import { hasPreparedChange, type TransactionInProgress, transactionsInProgress } from "../transactions/view.ts";
import type { FoundChange } from "../watch/change-search.ts";
import { watchedValue } from "../watch/key-watch.ts";
import { dirtyCountOf, hashChanges, hashPendingCountOf, stateHashOf } from "./checkpoint.ts";
import { nextTickMs } from "./end-due.ts";
import { lookUpFor, ReadAhead } from "./read-ahead.ts";

export abstract class MachineView {
  protected readonly state: State;
  readonly #readAhead: ReadAhead;
  /** Counts the lookups of {@link MachineView.read} and {@link MachineView.find}. */
  readonly lookups: KeyLookups = new KeyLookups();
  /** Returns the steps of a read outside the log. A replica sets it to its node's setting. */
  stepsOfReads: () => number = () => this.state.limits.requestStepsMax;
  #presentMs: () => number = () => 0;
  #doubtedMs: () => number = () => 0;
  #reads = 0;
  /** True once the keys of clients are given up. Reads and searches are then refused, except in the system database. */
  isDiscarded = false;

  constructor(state: State) {
    this.state = state;
    this.#readAhead = new ReadAhead(state);
  }

  /**
   * Reads the blocks that `records[next]` needs, and after a miss those of the later records too. Returns undefined if
   * the record can be applied now without waiting for the disk. Otherwise call it again when the promise has resolved,
   * because the files may have changed. It never rejects: a damaged block fails the command that needs it.
   */
  readAhead(records: readonly Uint8Array[], next: number): Promise<unknown> | undefined {
    return this.#readAhead.before(records, next);
  }

  /** Reads the blocks that all the records need. If files are written meanwhile, see `mustReadAheadAgain`. */
  readAheadAll(records: readonly Uint8Array[]): Promise<void> {
    return this.#readAhead.all(records);
  }

  /** True if the files have changed since `readAheadAll`. No await may come between this check and the records. */
  get mustReadAheadAgain(): boolean {
    return this.#readAhead.isOutdated;
  }

  /** The highest fencing token of any lock, or 0 if none was issued. */
  get highestToken(): number {
    return this.state.fencingTokens.highestOfAll;
  }

  /** Entries changed since the last freeze; an upper bound. */
  get dirtyCount(): number {
    return dirtyCountOf(this.state);
  }

  /** The log time until which new keys are refused, because a replica has reported a shortage. */
  get shortageEndMs(): number {
    const { memoryMs, diskMs } = this.state.shortageEnds;
    return Math.max(memoryMs, diskMs);
  }

  get logTimeMs(): number {
    return this.state.logTimeMs;
  }

  /**
   * The work of all commands and reads so far, in steps (budget.ts). A caller that runs many of them uses it to decide
   * when to pause.
   */
  get spentSteps(): number {
    return this.state.budget.spent;
  }

  /** The feature level in force. It applies from the record that raised it. */
  get featureLevel(): number {
    return this.state.featureLevel;
  }

  /** The epoch of the shard's slots. Records of another epoch are void. */
  get epoch(): number {
    return this.state.epoch;
  }

  /** True if the shard was split, and its entries have not all been moved to the new shard yet. */
  get isSplitting(): boolean {
    return this.state.split !== undefined;
  }

  /** The slots of the shard. Undefined if it still has those that it got when the cluster was bootstrapped. */
  get slots(): SlotSet | undefined {
    return this.state.slots;
  }

  /** The slots whose entries the shard stores: its own, and those that it imports for a merge. */
  get storedSlots(): SlotSet | undefined {
    return this.state.storedSlots;
  }

  /** True if a merge has ended the shard. Its keys may have changed in the target since, so it must answer no read. */
  get isFrozen(): boolean {
    return this.state.merge.frozen !== undefined;
  }

  /** The merge for which the shard is frozen, if it is. */
  get frozenFor(): ShardMerge | undefined {
    return this.state.merge.frozen;
  }

  /** True if it is no use to ask this source of a merge to freeze before some of its open transactions have ended. */
  get awaitsTransactions(): boolean {
    return awaitsTransactions(this.state);
  }

  /** True if this shard, or one that it was split from, has ever been the target of a merge. */
  get hasImported(): boolean {
    return this.state.merge.progress.hasImported;
  }

  /** The merge for which the last record has frozen this shard, or has given it the slots of another one. */
  get appliedMerge(): ShardMerge | undefined {
    return this.state.appliedMerge;
  }

  /**
   * The log time at which the next entry ends, or Infinity if none will. It is in the past if more entries are due than
   * one record ends.
   */
  get nextDueMs(): number {
    return this.isFrozen ? Infinity : nextTickMs(this.state);
  }

  get statistics(): MachineStatistics {
    return statisticsOf(this.state);
  }

  /** Estimates the memory that the entries take, at the sizes in docs/operate/sizing.md. */
  get memoryBytes(): number {
    const { counters, holds, locks } = this.state;
    // An entry has room for 24 bytes of its key.
    const ofCounters = 69 * counters.size + Math.max(0, counters.storedBytes - 24 * counters.size);
    const ofOthers = 100 * holds.size + holds.storedBytes + 300 * locks.contenders;
    return (
      ofCounters + 20 * counters.expiry.size + 48 * counters.grants.expiry.size + 200 * counters.objectCount + ofOthers
    );
  }

  /** Returns `count` slots in ascending order, each of which stands for an equal share of the memory of the keys. */
  sampleSlots(count: number): readonly number[] {
    return sampleSlots(this.state.counters, count);
  }

  /** Estimates the memory for the retained entries that are on disk. */
  get filterBytes(): number {
    const { retained, storedSlots } = this.state;
    return 3.3 * retained.files.reduce((sum, file) => sum + file.entries * file.shareOf(storedSlots), 0);
  }

  /** Statistics of the databases that have keys, except the system database. */
  get databases(): readonly DatabaseStatistics[] {
    return databasesOf(this.state);
  }

  /**
   * Returns the number of the last record of this incarnation of the node; 0 if it has written none, or is not the
   * current incarnation.
   */
  lastNumber(node: number, incarnation: number, isRemote: boolean = false): number {
    return this.state.writers.lastNumber(node, incarnation, isRemote);
  }

  /**
   * Returns the current incarnation of the node, or 0 if it has written no record. Records of lower incarnations are
   * void.
   */
  currentIncarnation(node: number, isRemote: boolean = false): number {
    return this.state.writers.currentIncarnation(node, isRemote);
  }

  /**
   * Returns the last waiting command for each key that the read names. A caller with commands in these wait queues
   * reads after them.
   */
  waitingBefore(operation: ReadOperation): readonly CommandId[] {
    return waitingBefore(this.state.intents, operation);
  }

  /**
   * The number of transactions over shards that this replica has prepared. It only grows, and is not a part of the
   * state.
   */
  get preparedCount(): number {
    return this.state.branches.preparedCount;
  }

  /**
   * The number of cross-shard transactions that this replica has committed or aborted. It only grows, and is not part
   * of the state.
   */
  get finishedCount(): number {
    return this.state.branches.finishedCount;
  }

  /**
   * True if a prepared transaction would change the result of the read. `preparedCount` is an earlier
   * {@link MachineView.preparedCount}; transactions prepared since then are ignored.
   */
  hasPreparedChange(operation: ReadOperation, preparedCount: number = Infinity): boolean {
    return hasPreparedChange(this.state, operation, preparedCount);
  }

  /** True if this replica lacks the script, and has room for one more that came with EVAL. */
  wouldKeepScript(hash: Uint8Array): boolean {
    const { scripts } = this.state;
    return scripts.hasRoomForEval && scripts.get(hash) === undefined;
  }

  /** The number of scripts that the shard knows. */
  get scriptCount(): number {
    return this.state.scripts.size;
  }

  /**
   * Returns roughly the most steps that the script has recently taken on this replica. Undefined if it has not run here
   * recently.
   */
  stepsOfScript(hash: Uint8Array): number | undefined {
    return this.state.scripts.runner?.stepsOf(hash);
  }

  /** Lets a machine that replays only this slot do without most entries of the others. Returns its state, to read. */
  keepOnly(slot: number): State {
    this.state.onlySlot = slot;
    return this.state;
  }

  /** Returns the state for an export, which changes it. The machine must apply nothing afterwards. */
  giveUp(): State {
    return this.state;
  }

  /** See {@link State.needsEntry}. */
  needsEntry(entry: EntryCursor): boolean {
    return this.state.needsEntry(entry);
  }

  get limits(): MachineLimits {
    return this.state.limits;
  }

  /** A hold over shards counts only where its id is, so the sum over all shards has each hold once. */
  get openHolds(): number {
    return this.state.holds.ownSize - this.state.holds.ownParts;
  }

  /** See {@link MachineStatistics.holdEntries}. */
  get holdEntries(): number {
    return this.state.holds.ownSize;
  }

  /** See {@link State.needsOtherSlots}. */
  get needsOtherSlots(): boolean {
    return this.state.needsOtherSlots;
  }

  /** True if a counter has had a grant since this state was loaded. */
  get hasHadGrants(): boolean {
    return this.state.counters.grants.wasUsed;
  }

  /** Returns the state of a hold, or undefined if there is none with this name. */
  stateOfHold({ database, key }: KeyName): HoldState | undefined {
    return this.state.holds.lookUp(database, key)?.state;
  }

  /** Returns the total that the parts of a hold have booked of a counter. Undefined once the hold is settled or released. */
  bookedBy(id: Uint8Array, { database, key }: KeyName): Int64 | undefined {
    const found = this.state.holds.lookUp(database, id);
    if (found === undefined || found.contentBytes === 0) return undefined;
    const amount = found.content().amounts.find((each) => compareBytes(each.key, key) === 0);
    return amount && bookedOf(amount);
  }

  /** See {@link State.onSettle}. */
  listenToSettlements(listener: State["onSettle"]): void {
    this.state.onSettle = listener;
  }

  /** True if more was due than the last record could end. */
  get hasMoreToEnd(): boolean {
    return this.state.hasMoreToEnd;
  }

  /** True if commands wait for a transaction. */
  get hasWaiting(): boolean {
    return this.state.waitQueue.entries.idLimit > 0;
  }

  /** Returns the amount of the counter that open holds have reserved. Its value still includes this amount. */
  heldOf({ database, key }: KeyName): bigint {
    const { counters } = this.state;
    const id = counters.find(database, key);
    return id < 0 || counters.held.holds(id) === 0 ? 0n : -BigInt(counters.held.sum(id, minimumEnd));
  }

  /** Returns the expiry of the key in log time. Infinity if it never expires or does not exist. */
  expiresAtMsOf({ database, key }: KeyName): number {
    const { counters } = this.state;
    const id = counters.find(database, key);
    return id < 0 || counters.expiresAt(id) < 0 ? Infinity : counters.expiresAt(id);
  }

  /** True if the key exists, and drains at a rate. */
  drains({ database, key }: KeyName): boolean {
    const id = this.state.counters.find(database, key);
    return id >= 0 && this.state.counters.rates.drains(id);
  }

  /** The parts of cross-shard holds whose primary shards must be asked if the hold has ended. */
  get overdueHoldParts(): Iterable<{ readonly name: KeyName; readonly primary: KeyName }> {
    return this.state.holds.overdueParts();
  }

  /** The latest warnings that rules have raised, as this replica has them. */
  get warnings(): Pick<WarningStore, "after" | "afterRecord" | "raisedAfter" | "deliveredUpTo" | "size"> {
    return this.state.warnings;
  }

  /** The rules as this replica has them; they may be out of date. */
  get rules(): Pick<RuleTable, "list" | "areWindowsSettled" | "changesKept" | "floors" | "inherited"> {
    return this.state.counters.rules;
  }

  /** Lets a search check the next slice of counters or holds. Returns false if there are no more. */
  search(search: { scan(state: State): boolean }): boolean {
    if (this.isDiscarded) throw new QuipuError("OVERLOADED", "the state of this replica is being replaced; retry");
    const { context } = this.state;
    context.readTimeMs = this.presentMs;
    try {
      return search.scan(this.state);
    } finally {
      context.readTimeMs = 0;
    }
  }

  /**
   * Returns the value of a key and the position of its last change. For a missing key, the position may be later than
   * its removal (removals.ts).
   */
  lastChangeOf(name: KeyName): FoundChange {
    const { database, key } = name;
    const value = watchedValue(this.state.counters, findForRead(this.state, database, key));
    return { database, key, value, position: versionAt(this.state, name) };
  }

  /**
   * Returns the keys that were removed after the position and do not exist. Undefined if this replica no longer
   * remembers removals that far back.
   */
  removedAfter(lsn: number): readonly Removal[] | undefined {
    const { counters } = this.state;
    const { recent } = counters.removals;
    if (lsn < recent.since) return undefined;
    return recent.after(lsn).filter(({ database, key }) => counters.find(database, key) < 0);
  }

  /** The removals that {@link MachineView.removedAfter} lacks, because they happened in other shards. */
  get unnamedRemovals(): readonly UnnamedRemovals[] {
    return [...this.state.counters.removals.recent.unnamed.values()];
  }

  /** The number of keys that have intents, or that commands wait for. */
  get keysWithIntents(): number {
    return this.state.intents.size;
  }

  /** True if {@link CounterMachine.transactions} is not empty. */
  get hasTransactions(): boolean {
    return this.state.branches.size > 0 || this.state.decisions.size > 0;
  }

  /** True if this shard may have to ask others how a transaction or a hold has ended. */
  get mayAwaitOtherShards(): boolean {
    return this.hasTransactions || this.state.holds.mayHaveOverdueParts;
  }

  /** A number that grows when the system database or the rules change. It differs between replicas. */
  get configurationChanges(): number {
    return this.state.systemChanges + this.rules.list.version;
  }

  /** True if a transaction over shards has yet to store its reply under its idempotency key. */
  get hasPendingReplies(): boolean {
    return this.state.pendingReplies.size > 0;
  }

  /** Transactions over shards that are not complete here, in no order. Do not change the machine while you iterate. */
  get transactions(): Iterable<TransactionInProgress> {
    return transactionsInProgress(this.state);
  }

  /**
   * Reads the present state, between records or between the commands of a record. It never waits for the disk: a hold
   * that may be there, and is not among `lookups` ({@link MachineView.lookUp}), gets OVERLOADED.
   */
  read(operation: ReadOperation, lookups?: Lookups): OutcomeValue {
    if (this.isDiscarded && operation.database !== systemDatabase) return failure("OVERLOADED");
    const state = this.state;
    const { retained } = state;
    const ofRecords = retained.lookups;
    retained.lookups = lookups ?? ofRecords;
    retained.isReading = true;
    state.budget.begin(this.stepsOfReads());
    state.context.unloggedRead = ++this.#reads;
    if (state.counters.rules.hasRates) state.context.readTimeMs = this.presentMs;
    const { doubtedMs } = state.context;
    state.doubt(this.#doubtedMs());
    try {
      // Log time would not do, because it stops while no record is written.
      const outcome = evaluateRead(state, operation, state.limits.readBytesMax, () => this.presentMs);
      // Reads of the system database do not count, because the cluster reads its own documents all the time.
      if (operation.database !== systemDatabase) this.lookups.count(operation, outcome);
      return outcome;
    } catch (error) {
      // A read has changed nothing, and the store has noted any damage.
      const needsDisk = hasCode(error, "STORE_CORRUPT", "OVERLOADED");
      if (needsDisk) return failure("OVERLOADED");
      throw error;
    } finally {
      retained.lookups = ofRecords;
      retained.isReading = false;
      state.context.unloggedRead = 0;
      state.context.readTimeMs = 0;
      state.context.doubtedMs = doubtedMs;
    }
  }

  /**
   * Starts to look up, on disk, the idempotency key and the ended holds that a command names, except those that are in
   * `earlier`. Returns undefined if it needs no file.
   */
  lookUp(command: Command, earlier?: Lookups): Lookups | undefined {
    if (this.state.retained.files.length === 0 || !mayLookUp(command)) return undefined;
    const lookups = earlier ?? new Lookups();
    lookUpFor(this.state, lookups, command);
    return lookups.bytes > 0 ? lookups : undefined;
  }

  /** The time from which relative expiry times count. Without a replica, log time. */
  get presentMs(): number {
    return Math.max(this.state.logTimeMs, this.#presentMs());
  }

  /**
   * Sets the clock for the remaining time of keys in reads that are not logged. Whether a key exists depends only on
   * the log. `doubtedMs` returns a time that may have come although the log lacks it, or 0.
   */
  setClock(presentMs: () => number, doubtedMs: () => number = () => 0): void {
    this.#presentMs = presentMs;
    this.#doubtedMs = doubtedMs;
  }

  /** The untrusted clock of the last record, or 0. */
  get doubtedMs(): number {
    return this.state.context.doubtedMs;
  }

  /** True if {@link MachineView.read} may refuse a read because of the time. Do not use `find` then. */
  get isTimeInDoubt(): boolean {
    return this.#doubtedMs() !== 0;
  }

  /** Live keys of a database in one hash slot. */
  keysInSlot(database: number, slot: number): number {
    return this.state.keysInSlot(database, slot);
  }

  /** GET without allocation. Returns a handle for valueOf, valid until the next change, or -1 if the key is missing. */
  find(database: number, bytes: Uint8Array, start: number, end: number): number {
    const handle = findForRead(this.state, database, bytes, start, end);
    if (handle < 0) this.lookups.misses++;
    else this.lookups.hits++;
    return handle;
  }

  /** Returns the value for a handle from `find`. Do not change the returned bytes: they are the stored ones. */
  valueOf(handle: number): Int64 | Uint8Array {
    return valueForRead(this.state, handle);
  }

  /** Returns a hash of the state as 16 hexadecimal digits. It is equal on replicas at the same position. */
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

  /** Hashes up to `count` changed entries in advance, so that {@link CounterMachine.stateHash} takes less time. */
  hashChanges(count: number): void {
    hashChanges(this.state, count);
  }
}

/**
 * Counts reads that found their key and reads that did not, for INFO. Reads in records do not count, because every
 * replica executes them.
 */
class KeyLookups {
  hits = 0;
  misses = 0;

  count(operation: ReadOperation, outcome: OutcomeValue): void {
    const { hits, keys } = lookupsOf(operation, outcome);
    this.hits += hits;
    this.misses += keys - hits;
  }

  reset(): void {
    this.hits = 0;
    this.misses = 0;
  }
}

/** Statistics of a shard, for status and metrics. */
export interface MachineStatistics {
  readonly keys: number;
  readonly keysWithExpiry: number;
  readonly expiredKeys: number;
  readonly sessions: number;
  readonly idempotencyEntries: number;
  /** Open holds, and the parts of holds over shards. */
  readonly holdEntries: number;
  /** Locks with holders or waiters. */
  readonly locks: number;
  /** The holders and waiters of all locks. */
  readonly lockContenders: number;
  readonly writers: number;
  /** Bytes of keys, byte strings, holds and locks. */
  readonly storedBytes: number;
  /**
   * The keys and bytes that count against the limits of the shard, including the room that holds and prepared
   * transactions have reserved.
   */
  readonly takenKeys: number;
  readonly takenBytes: number;
}

function statisticsOf(state: State): MachineStatistics {
  const { counters, sessions, idempotency, holds, locks, writers, expiredKeys, storedBytes } = state;
  let departedExpiring = 0;
  for (let database = 0; database < databaseEnd; database++) {
    departedExpiring += sizeOf(counters.departed, "expiringKeys", database);
  }
  let hidden = counters.databaseSize(systemDatabase);
  let expiring = counters.expiry.size - departedExpiring;
  for (let database = 0; database < systemDatabase; database++) {
    hidden += counters.databaseSize(database) - state.keysIn(database);
    for (const each of companionDatabasesOf(database)) hidden += counters.databaseSize(each);
    expiring -= counters.databaseSize(windowDatabaseOf(database));
  }
  return {
    keys: counters.size - hidden,
    keysWithExpiry: expiring,
    expiredKeys,
    sessions: sessions.size,
    idempotencyEntries: idempotency.sizeOf(),
    holdEntries: holds.ownSize,
    locks: locks.size,
    lockContenders: locks.contenders,
    writers: writers.size,
    storedBytes,
    takenKeys: state.takenKeys,
    takenBytes: state.takenBytes,
  };
}

/** Returns statistics of the databases that have keys, except the system database. */
function databasesOf(state: State): readonly DatabaseStatistics[] {
  const { expiryMeans, departed } = state.counters;
  const numbers = Array.from({ length: systemDatabase }, (_, database) => database);
  return numbers
    .filter((database) => state.keysIn(database) > 0)
    .map((database) => {
      const keysWithExpiry = expiryMeans.count(database) - sizeOf(departed, "expiringKeys", database);
      const sumMs = expiryMeans.sumMs(database) - sizeOf(departed, "expiriesMs", database);
      const meanExpiryMs = keysWithExpiry === 0 ? 0 : sumMs / keysWithExpiry;
      const keys = state.keysIn(database);
      return { database, keys, keysWithExpiry: Math.min(keys, keysWithExpiry), meanExpiryMs };
    });
}
