/**
 * The state of the machine: its tables, log time, and the position in the log. What lasts only while a command is
 * applied is in its {@link ApplyContext}.
 */
import { Budget, ByteWriter, type ErrorCode, type Int64, invariant, type Lsn } from "@quipu/core";
import { firstEpoch, type ShardMerge, type SlotSet } from "@quipu/routing";
import { ApplyContext } from "./apply-context.ts";
import { databaseCount, systemDatabase } from "./common/codec-fields.ts";
import type { CounterFailpoint } from "./common/failpoint.ts";
import { noFeatureLevel } from "./common/feature-level.ts";
import { firstFieldDatabase } from "./common/field-name.ts";
import { HashSum } from "./common/hash.ts";
import type { KeyName } from "./common/keys.ts";
import { clocksAgreeMsMax, type MachineLimits } from "./common/limits.ts";
import type { Resumed } from "./common/resumed.ts";
import type { ShortageEnds } from "./common/shortage.ts";
import type { SplitCommand } from "./common/split-command.ts";
import type { EntryCursor } from "./common/store-entry.ts";
import type { Grant } from "./counters/grant-list.ts";
import { KeyStore } from "./counters/key-store.ts";
import type { PastWindow } from "./holds/hold.ts";
import { HoldStore } from "./holds/hold-store.ts";
import { receiptEndMs, receiptName } from "./holds/receipt.ts";
import { FencingTokens } from "./locks/fencing-tokens.ts";
import { LockStore } from "./locks/lock-store.ts";
import { MergeTable } from "./merge/merge-table.ts";
import type { Meta } from "./meta-entry.ts";
import { idempotencyPrefix, isRetainedPrefix } from "./retained/retained-entry.ts";
import { RetainedTable } from "./retained/retained-table.ts";
import { ScriptClock } from "./scripts/script-clock.ts";
import { ScriptStore } from "./scripts/script-store.ts";
import { IdempotencyStore } from "./sessions/idempotency-store.ts";
import { SessionStore } from "./sessions/session-store.ts";
import { Writers } from "./sessions/writers.ts";
import { tableKeyBytesMax } from "./storage/byte-table.ts";
import { IntentTable } from "./storage/intents.ts";
import { type EndContext, type Ending, endingsOf, type StateTable } from "./storage/state-table.ts";
import { BranchStore } from "./transactions/branch-store.ts";
import { DecisionStore } from "./transactions/decisions.ts";
import { PendingReplies } from "./transactions/pending-replies.ts";
import { WaitQueue } from "./transactions/wait-queue.ts";
import { UndoJournal } from "./undo-journal.ts";
import { WarningStore } from "./warnings/warning-store.ts";

/** Returns the most entries that a new key creates: two for a field, because its hash may be new too. */
export function entriesOfNew(database: number): 1 | 2 {
  return database < firstFieldDatabase ? 1 : 2;
}

/** What an outcome depends on besides the entries of its keys. */
export interface Moment {
  readonly logTimeMs: number;
  readonly featureLevel: number;
}

/** Tests only: watches what each operation, and each step of a transaction, touches while it is applied. */
export interface AccessChecker {
  during<Work extends { readonly type: string }, Result>(
    work: Work,
    apply: (state: State, work: Work) => Result,
  ): Result;
}

export class State implements EndContext, Meta {
  readonly limits: MachineLimits;
  readonly failpoint: CounterFailpoint | undefined;
  /** Hash of all entries. Log time is added when the state hash is computed. */
  readonly sum: HashSum = new HashSum();
  readonly counters: KeyStore;
  readonly retained: RetainedTable;
  readonly idempotency: IdempotencyStore;
  readonly sessions: SessionStore;
  readonly holds: HoldStore;
  readonly journal: UndoJournal;
  readonly context: ApplyContext = new ApplyContext();
  readonly locks: LockStore;
  readonly fencingTokens: FencingTokens;
  readonly scripts: ScriptStore;
  readonly warnings: WarningStore;
  readonly writers: Writers;
  /** The intents of cross-shard transactions on keys. */
  readonly intents: IntentTable;
  readonly branches: BranchStore;
  readonly decisions: DecisionStore;
  readonly pendingReplies: PendingReplies;
  readonly waitQueue: WaitQueue;
  readonly merge: MergeTable;
  /** All tables in memory. With the meta entry and the retained entries, they are everything that is stored. */
  readonly tables: readonly StateTable[];
  readonly endings: readonly Ending[];
  /** The log time in ms. Never decreases. */
  logTimeMs = 0;
  /**
   * The time from which relative times count: log time, or the clock of the record's writer if it is ahead and not
   * trusted yet. So if that clock is right, nothing ends too early.
   */
  clockMs = 0;
  scriptClock: ScriptClock = new ScriptClock();
  /**
   * The smallest lag behind log time of any stored idempotency key that has a time. Never increases. It stays large if
   * log time has been ahead of all clients from the start, and then distinguishes their fresh keys from forgotten ones
   * (apply-once.ts). It is infinite until the shard has stored such a key, or has taken an import.
   */
  keyLagMs: number = Infinity;
  /** True while the tables contain expired keys or grants, or keys that do not have their window yet: see overdue.ts. */
  hasOverdue = false;
  /** True if more was due than the last record could end. It may differ between replicas, and only speeds up ticks. */
  hasMoreToEnd = false;
  /** The operations that may have changed the system database since this state was loaded. It only wakes controllers. */
  systemChanges = 0;
  /** The highest level of all applied records. It decides the meaning of commands on every replica. Never decreases. */
  featureLevel: number = noFeatureLevel;
  epoch: number = firstEpoch;
  slots: SlotSet | undefined;
  /** The split that was applied, while the state is not divided yet: see {@link StateSplit}. */
  split: SplitCommand | undefined;
  /** The merge for which the last record has frozen this shard, or has given it the slots of another one. */
  appliedMerge: ShardMerge | undefined = undefined;
  /** Set if the machine replays only this slot, for the history of a key. */
  onlySlot: number | undefined = undefined;
  /** Set once an outcome in `onlySlot` has depended on what the other slots of a batch have used. */
  needsOtherSlots = false;
  /** For the history of a key: called with each settlement, which may still be rolled back. */
  onSettle: ((hold: KeyName, past: readonly PastWindow[]) => void) | undefined = undefined;
  checker: AccessChecker | undefined = undefined;
  /** The record that is being applied, or was applied last. */
  lsn: Lsn = 0 as Lsn;
  /** Index in the record of the operation being applied; 0 before the first. */
  index = 0;
  /** By database: how often it was flushed. An expired hold remembers the number, because no flush can change it. */
  readonly flushes: number[] = Array<number>(databaseCount).fill(0);
  expiredKeys = 0;
  stayed = 0;
  costAhead = 0;
  readonly shortageEnds: ShortageEnds = { memoryMs: 0, diskMs: 0 };
  /** Steps that the present command or read may still take. */
  readonly budget: Budget;

  constructor(limits: MachineLimits, seed: number, failpoint: CounterFailpoint | undefined) {
    this.limits = limits;
    this.failpoint = failpoint;
    this.budget = new Budget(limits.requestStepsMax);
    invariant(2 * limits.keyBytesMax < tableKeyBytesMax, `keys of ${limits.keyBytesMax} bytes leave no room for names`);
    const writer = new ByteWriter(1_024);
    const tables: StateTable[] = [];
    const store = <Table extends StateTable>(table: Table): Table => {
      const isTaken = isRetainedPrefix(table.prefix) || tables.some(({ prefix }) => prefix === table.prefix);
      invariant(!isTaken, `two tables have prefix ${table.prefix}`);
      tables.push(table);
      return table;
    };
    this.intents = new IntentTable(seed);
    this.pendingReplies = new PendingReplies(seed);
    this.counters = store(new KeyStore(seed, writer, this.sum, this));
    this.counters.fields.leftoverCame = () => this.noteOverdue();
    this.counters.grants.onDue = () => this.noteOverdue();
    store(this.counters.removals);
    store(this.counters.rules);
    this.retained = new RetainedTable(this, seed);
    this.idempotency = new IdempotencyStore(this.retained, writer);
    this.sessions = store(new SessionStore(seed, writer, this.sum));
    this.holds = store(
      new HoldStore(this.counters, { seed, shard: this, retentionMs: limits.holdRetentionMs }, writer, this.sum),
    );
    this.counters.grants.file = (counter, grant) => this.#fileGrant(counter, grant);
    this.journal = new UndoJournal(this.counters, this.holds, this.context.publications);
    const answer = (resumed: Resumed): void => void this.waitQueue.ended.push(resumed);
    this.locks = store(new LockStore({ limits, failpoint, answer }, writer, this.sum));
    this.fencingTokens = store(new FencingTokens(writer, this.sum));
    this.warnings = store(new WarningStore(writer, this.sum));
    this.writers = store(new Writers(failpoint, writer, this.sum));
    this.scripts = store(new ScriptStore(writer, this.sum));
    this.branches = store(new BranchStore(this.intents, this.counters, this.pendingReplies, writer, this.sum));
    this.decisions = store(new DecisionStore(this.pendingReplies, writer, this.sum));
    this.waitQueue = store(new WaitQueue(this.intents, writer, this.sum));
    this.merge = store(new MergeTable(writer, this.sum));
    this.tables = tables;
    this.endings = [
      ...endingsOf(tables),
      this.holds.dueParts,
      // After the holds, whose ends free what they have kept of ended grants.
      { expiry: this.counters.grants.expiry, table: this.counters.grants },
    ];
  }

  /** Replaces the receipt of a grant that leaves the list of its counter. */
  #fileGrant(counter: number, { id, user, expiresAtMs, amount, expired, revoked, revocation }: Grant): void {
    const { counters } = this;
    const name = { database: counters.database(counter), key: receiptName("grant", counters.key(counter), id) };
    const receipt = { amount, expired, revoked, revocation, mark: counters.heldMark(counter) };
    this.holds.putReceipt(name, receipt, user, receiptEndMs(this.logTimeMs, expiresAtMs));
  }

  /** The time that scripts see, and with which new expiries are compared. */
  get commandTimeMs(): number {
    return this.context.pinnedMs ?? this.logTimeMs;
  }

  get drainTimeMs(): number {
    return Math.max(this.commandTimeMs, this.context.readTimeMs);
  }

  /** False for the entries of large tables that a machine with `onlySlot` need not load or import. */
  needsEntry(entry: EntryCursor): boolean {
    if (this.onlySlot === undefined || entry.slot === this.onlySlot) return true;
    if (entry.prefix === this.counters.prefix) return entry.bytes[entry.keyStart + 3] === systemDatabase;
    return entry.prefix !== idempotencyPrefix;
  }

  /** True if the entries of this slot are copies for a merge, which no client may see yet. */
  isImporting(slot: number): boolean {
    return this.merge.imported?.sourceSlots.has(slot) === true;
  }

  /** True for an entry of the counters that a merge has imported. The system database is in no slot. */
  isImported(id: number): boolean {
    const { counters } = this;
    return this.isImporting(counters.slot(id)) && counters.database(id) !== systemDatabase;
  }

  /** True for a live entry of the counters that belongs to this shard. */
  owns(id: number): boolean {
    return this.counters.isPresent(id) && !this.isImported(id);
  }

  /** Returns the number of keys in a slot, without imported ones. */
  keysInSlot(database: number, slot: number): number {
    const isHidden = this.isImporting(slot) && database !== systemDatabase;
    return isHidden ? 0 : (this.counters.slotLists(database)?.sizeOf(slot) ?? 0);
  }

  /** Returns the number of keys in a database, without imported ones. */
  keysIn(database: number): number {
    const lists = this.counters.slotLists(database);
    let size = this.counters.databaseSize(database);
    if (lists === undefined || database === systemDatabase) return size;
    for (const [first, last] of this.merge.imported?.sourceSlots.ranges ?? [])
      for (let slot = first; slot <= last; slot++) size -= lists.sizeOf(slot);
    return size;
  }

  /** The slots whose entries the shard stores: its own, and those that it imports. Undefined as for `slots`. */
  get storedSlots(): SlotSet | undefined {
    const { imported } = this.merge;
    return imported === undefined ? this.slots : imported.targetSlots.with(imported.sourceSlots);
  }

  hasIntent(key: number): boolean {
    const { intents, counters } = this;
    if (intents.size === 0) return false;
    return intents.find(counters.database(key), counters.key(key))?.isOwned === true;
  }

  get isAmending(): boolean {
    return this.context.pinnedMs !== undefined;
  }

  nameHasIntent(database: number, name: Uint8Array): boolean {
    return this.intents.size > 0 && this.intents.find(database, name)?.isOwned === true;
  }

  /** Call this after log time has moved and a record has ended what is due, and after a change of rules. */
  noteOverdue(): void {
    const { expiry, rules, grants } = this.counters;
    const isDue = Math.min(expiry.nextMs, grants.expiry.nextMs) <= this.logTimeMs || grants.expiry.asideCount > 0;
    this.hasOverdue = isDue || !rules.areWindowsSettled;
  }

  /** Moves log time within a record, because a transaction has seen a later time on another shard. */
  catchUpWith(timeMs: number): void {
    if (timeMs <= this.logTimeMs) return;
    this.logTimeMs = timeMs;
    this.clockMs = Math.max(this.clockMs, timeMs);
    this.doubt(this.context.doubtedMs);
    this.noteOverdue();
  }

  /** Sets {@link ApplyContext.doubtedMs} for a clock that shows `clockMs`. */
  doubt(clockMs: number): void {
    this.context.doubtedMs = clockMs > this.logTimeMs + clocksAgreeMsMax ? clockMs : 0;
  }

  /** The size that {@link MachineLimits.storedBytesMax} limits. Session ids have their own limits, together 25 MB. */
  get storedBytes(): number {
    const { counters, holds, locks } = this;
    return counters.storedBytes + holds.storedBytes + locks.storedBytes;
  }

  /** True if this many more bytes may be stored besides the reservations. Always true if memory is freed. */
  hasRoomFor(bytes: number): boolean {
    return bytes <= 0 || (!this.context.isExhausted("bytes") && this.shardHasRoom(0, bytes));
  }

  hasRoomForKeys(count: number): boolean {
    return count === 0 || (!this.context.isExhausted("keys") && this.shardHasRoom(count, 0));
  }

  /** Keys, and the room for those that prepared transactions and open holds may create. */
  get takenKeys(): number {
    return this.counters.size + this.branches.reservedKeys + this.counters.heldNames.keys;
  }

  get takenBytes(): number {
    return this.storedBytes + this.branches.reservedBytes + this.counters.heldNames.bytes;
  }

  /** True if the shard has room for this many more keys and bytes, ignoring the limits of users. */
  shardHasRoom(keys: number, bytes: number): boolean {
    const { keysMax, storedBytesMax } = this.limits;
    return (keys <= 0 || this.takenKeys + keys <= keysMax) && (bytes <= 0 || this.takenBytes + bytes <= storedBytesMax);
  }

  /** The error if a key or value is too long. */
  refusalOfLength(key: Uint8Array, value?: Uint8Array): ErrorCode | null {
    if (key.length > this.limits.keyBytesMax) return "KEY_TOO_LARGE";
    return value !== undefined && value.length > this.limits.valueBytesMax ? "VALUE_TOO_LARGE" : null;
  }

  /** The error if there is no room for value `next` of the key `id`, or for a new key of `keyBytes` (`id` < 0). */
  refusalOfStoring(id: number, database: number, keyBytes: number, next: Int64 | Uint8Array): "OVERLOADED" | null {
    const valueBytes = typeof next === "object" ? next.length : 0;
    if (id >= 0) return this.hasRoomFor(valueBytes - this.counters.textBytes(id)) ? null : "OVERLOADED";
    const entries = entriesOfNew(database);
    if (!this.hasRoomForKeys(entries)) return "OVERLOADED";
    return this.hasRoomFor(entries * keyBytes + valueBytes) ? null : "OVERLOADED";
  }
}
