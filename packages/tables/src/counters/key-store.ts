/**
 * All live keys: value, version, expiry, and the keys of each slot.
 *
 * A plain counter whose key has up to 24 bytes is one table entry of 64 bytes, plus 5 of bucket and change flags. Data
 * that few entries have (integers beyond 2^53, byte strings, expiry) is in columns and maps that are allocated
 * on first use.
 */
import { KeyRules } from "../rules/key-rules.ts";
import { type ByteReader, type ByteWriter, DecodeError, type Int64, invariant } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { databaseCount, systemDatabase } from "../common/codec-fields.ts";
import {
  type BoundEnd,
  type Collection,
  type CounterContent,
  collectionValue,
  maximumEnd,
  minimumEnd,
  readContent,
  type StoredGrants,
  writeContent,
} from "../common/counter-entry.ts";
import {
  databaseEnd,
  databasesBehind,
  firstFieldDatabase,
  isListedBySlot,
  isPeriodDatabase,
  isRuleDatabase,
} from "../common/field-name.ts";
import { ContentHash, digestedBytesMin, digestOf, type HashSum } from "../common/hash.ts";
import type { KeyName, Position } from "../common/keys.ts";
import type { EntryCursor } from "../common/store-entry.ts";
import { makeStoreKey, storeKeyHeadBytes } from "../common/store-key.ts";
import { Collections } from "../collections/collections.ts";
import { HashFields, type HashLink } from "../collections/hash-fields.ts";
import { CustomerPlans } from "../rules/customer-plans.ts";
import { Periods } from "../rules/periods.ts";
import type { EffectiveRule } from "../rules/rule-set.ts";
import { RuleTable } from "../rules/rule-table.ts";
import { ByteTable, type EntryChunks, tableKeyBytesMax } from "../storage/byte-table.ts";
import { ChangeTracker, type TrackedEntries } from "../storage/change-tracker.ts";
import { IdMap } from "../storage/columns.ts";
import { CopiedEntries, endDeparted, type LargeTable } from "../storage/copied-entries.ts";
import {
  counterWords,
  fieldFlags,
  fieldValue,
  fieldVersionIndex,
  fieldVersionLsn,
  hasExpiry,
  hasGrants,
  hasHeldMark,
  hasReserved,
  inlineKeyWords,
  isDraining,
  isOfHash,
  kindAbsent,
  kindBig,
  kindBytes,
  kindMask,
  kindNumber,
  loadPlain,
  slotMask,
  warnedMask,
  warnedShift,
} from "../storage/counter-fields.ts";
import { ExpiryHeap } from "../storage/expiry-heap.ts";
import { FlushedDatabases } from "../storage/flushed-databases.ts";
import type { EndContext, EndingTable } from "../storage/state-table.ts";
import type { TableMerge } from "../storage/table-merge.ts";
import type { SplitChild, TableSplit } from "../storage/table-split.ts";
import { ClosedWindows } from "./closed-windows.ts";
import { hashCounter } from "./counter-hash.ts";
import { addCounterSizes, ExpiryMeans, setDatabaseSizes, sizeOf } from "./counter-sizes.ts";
import { type DrainClock, DrainingCounters } from "./draining-counters.ts";
import { endCounter } from "./end-counter.ts";
import { CounterGrants, type GrantSummary } from "./grants.ts";
import { HeldCounters, type HeldKey, HeldNames, HeldTotals, OutlivingHolds, ReservedSums } from "./held-counters.ts";
import { KeyLists } from "./key-lists.ts";
import type { Lookahead } from "./lookahead.ts";
import { mergeCounters, splitCounters } from "./moved-counters.ts";
import { Removals } from "./removals.ts";
import { checkStoredKey } from "./stored-key.ts";

/** First byte of its keys in the store. */
const prefix = 0x63; // c

/** The most loaded keys that are added to their slot at once: about a millisecond. */
const runMax = 16_384;
/** The keys that are discarded in a few milliseconds. */
const discardedPerSlice = 2_000;

/** A live entry as the undo journal saves it. */
export interface CounterImage {
  readonly content: CounterContent;
  /** Null if the entry is a counter or a string. */
  readonly link: HashLink | null;
  readonly grantSummary?: GrantSummary | undefined;
}

export class KeyStore implements EndingTable, TrackedEntries, LargeTable {
  readonly prefix: number = prefix;
  readonly entries: this = this;
  readonly #table: ByteTable;
  readonly #words: EntryChunks;
  /** The amounts reserved by transactions and holds. */
  readonly #reserved = new ReservedSums();
  /** The amounts reserved by holds alone. */
  readonly #held = new HeldCounters();
  readonly heldNames: HeldNames = new HeldNames(this);
  readonly held: HeldTotals = new HeldTotals(this.#held, this.heldNames.amounts);
  readonly #bigs = new IdMap<bigint>();
  readonly #texts = new IdMap<Uint8Array>();
  /** The slot lists by database. Each is created for its first key, because a process may have hundreds of stores. */
  readonly #slotLists: (KeyLists | undefined)[] = [];
  readonly #databaseSizes: number[] = [];
  readonly #databaseBytes = new Float64Array(databaseEnd);
  readonly expiryMeans: ExpiryMeans = new ExpiryMeans();
  readonly #writer: ByteWriter;
  readonly expiry: ExpiryHeap;
  readonly removals: Removals;
  readonly rules: RuleTable;
  readonly keyRules: KeyRules;
  readonly plans: CustomerPlans;
  readonly tracker: ChangeTracker;
  readonly collections: Collections;
  readonly fields: HashFields;
  readonly grants: CounterGrants;
  readonly rates: DrainingCounters;
  readonly periods: Periods;
  readonly windows: ClosedWindows;
  readonly outliving: OutlivingHolds;
  /** Called before a live key gets a new value or version, or is removed alone. */
  onChange: ((id: number) => void) | undefined = undefined;
  departed: CopiedEntries | undefined = undefined;
  /** True from a flush until its counters with holds have been removed. */
  #mayHaveFlushedHolds = false;
  // These sizes include departed entries.
  #size = 0;
  #storedBytes = 0;
  readonly #sum: HashSum;
  /** The latest loaded keys, which all belong to one slot, and are not in its list or in the sizes yet. */
  readonly #run = { database: 0, slot: -1, from: 0, to: 0, keyBytes: 0 };

  constructor(seed: number, writer: ByteWriter, sum: HashSum, shard: DrainClock & { readonly featureLevel: number }) {
    this.#table = new ByteTable(seed, counterWords, inlineKeyWords);
    this.keyRules = new KeyRules(this, this.#table);
    this.plans = new CustomerPlans(this, this.#table);
    this.rules = new RuleTable(sum, this.keyRules, this.plans);
    this.#words = this.#table.entries;
    this.#writer = writer;
    this.#sum = sum;
    this.removals = new Removals(writer, sum);
    this.expiry = new ExpiryHeap(this.#table);
    this.tracker = new ChangeTracker(this, sum);
    this.collections = new Collections(this.#words);
    this.fields = new HashFields(this, this.#table);
    this.grants = new CounterGrants(this, this.#table, shard);
    this.rates = new DrainingCounters(this, this.#words, shard);
    this.periods = new Periods(this, this.#table);
    this.windows = new ClosedWindows(this, shard);
    this.outliving = new OutlivingHolds(seed);
  }

  /** Live keys. */
  get size(): number {
    return this.#size - (this.departed?.count ?? 0);
  }

  /** Size of live keys and byte strings, without tombstones: replicas delete those at different times. */
  get storedBytes(): number {
    return this.#storedBytes - sizeOf(this.departed, "allBytes");
  }
  /** Estimates the objects of the live keys: one for a string or an integer beyond 2^53, and two for a long key. */
  get objectCount(): number {
    const all = this.#texts.size + this.#bigs.size + 2 * this.#table.longKeyCount;
    return (all * this.size) / Math.max(1, this.#table.size);
  }
  databaseBytes(database: number): number {
    return (this.#databaseBytes[database] as number) - sizeOf(this.departed, "bytes", database);
  }
  databaseSize(database: number): number {
    return (this.#databaseSizes[database] ?? 0) - sizeOf(this.departed, "keys", database);
  }

  addSizes(id: number, sizes: Float64Array, sign: 1 | -1): void {
    addCounterSizes(this, id, sizes, sign);
  }

  /** One past the highest id of a live key. */
  get idLimit(): number {
    return this.#table.idLimit;
  }

  /** Prefetches the memory that {@link KeyStore.lookup} of the next keys will read. */
  prefetch(lookahead: Lookahead, bytes: Uint8Array, at: number, end: number): number {
    return lookahead.prefetch(this.#table, bytes, at, end);
  }

  /** Returns the id of the key, which may be a tombstone, or -1. `hash` comes from the lookahead, if known. */
  lookup(database: number, bytes: Uint8Array, start: number, end: number, hash?: number): number {
    const id = this.#table.find(database, bytes, start, end, hash);
    if ((this.departed === undefined && this.heldNames.lost === 0) || id < 0) return id;
    return this.#tidy(id) ? this.#table.find(database, bytes, start, end, hash) : id;
  }

  /** Removes the remains of a flush or a split at this id. Returns false if there were none. */
  #tidy(id: number): boolean {
    const isDeparted = this.departed?.has(id) === true;
    const hasLost = this.heldNames.hasLost(id);
    // Other replicas may have done this long ago, so the undo journal must not record it.
    if (isDeparted) this.tracker.withoutRecorder(() => this.departed?.remove(id));
    if (hasLost) {
      for (const sum of this.heldNames.dropLost(id)) this.#changeReserved(id, sum, -1);
      if (!this.#reserved.has(id)) this.tracker.afterRemoval(id);
    }
    return isDeparted || hasLost;
  }

  /**
   * Deletes all keys of a database, and the amounts held under their names. It visits none of them: they become
   * departed entries.
   */
  flush(clientDatabase: number): void {
    this.heldNames.flush(clientDatabase);
    this.#mayHaveFlushedHolds = true;
    for (const database of databasesBehind(clientDatabase)) {
      if (database < this.#slotLists.length) this.#slotLists[database] = undefined;
      const count = this.databaseSize(database);
      if (count === 0) continue;
      const departed = this.departed ?? new CopiedEntries(this);
      (departed.flushed ??= new FlushedDatabases(this)).add(database);
      departed.addFlushed(count);
      setDatabaseSizes(departed, database, {
        keys: this.#databaseSizes[database] as number,
        bytes: this.#databaseBytes[database] as number,
        expiringKeys: this.expiryMeans.count(database),
        expiriesMs: this.expiryMeans.sumMs(database),
      });
    }
  }

  /** The id of a live key, or -1. */
  find(database: number, bytes: Uint8Array, start: number = 0, end: number = bytes.length): number {
    const id = this.#table.find(database, bytes, start, end);
    return id >= 0 && this.isPresent(id) ? id : -1;
  }

  isPresent(id: number): boolean {
    return (this.#words.word(id, fieldFlags) & kindMask) !== kindAbsent && this.departed?.has(id) !== true;
  }

  /** As {@link KeyStore.isPresent}, but also true for departed entries. */
  hasContent(id: number): boolean {
    return (this.#words.word(id, fieldFlags) & kindMask) !== kindAbsent;
  }

  /**
   * Makes the key live with value 0 and no version. `found` is the result of the lookup just before: -1 or a tombstone.
   */
  create(database: number, bytes: Uint8Array, start: number, end: number, found: number): number {
    const slot = keySlot(bytes, start, end);
    const id = found >= 0 ? found : this.#table.insert(database, bytes, start, end, slot);
    this.#makeLive(id, database, slot, end - start);
    if (!isListedBySlot(database)) this.fields.join(id);
    return id;
  }

  #makeLive(id: number, database: number, slot: number, keyLength: number): void {
    invariant(!this.isPresent(id), `created twice: entry ${id}`);
    this.tracker.beforeChange(id);
    this.#words.setWord(id, fieldFlags, (slot << 8) | kindNumber | (this.#words.word(id, fieldFlags) & hasReserved));
    this.#words.setDouble(id, fieldValue, 0);
    if (isListedBySlot(database)) (this.#slotLists[database] ?? this.#openSlots(database)).add(slot, id);
    this.#size++;
    this.#addBytes(database, keyLength);
    this.departed?.flushed?.noteCreated(id, database);
    this.#databaseSizes[database] = (this.#databaseSizes[database] ?? 0) + 1;
    if (isRuleDatabase(database)) this.keyRules.noteEntry(id);
  }

  #addBytes(database: number, bytes: number): void {
    this.#storedBytes += bytes;
    this.#databaseBytes[database] = (this.#databaseBytes[database] as number) + bytes;
  }

  /** The id of the key, which is created if it is not live. */
  ensure(database: number, key: Uint8Array): number {
    const found = this.lookup(database, key, 0, key.length);
    return found >= 0 && this.isPresent(found) ? found : this.create(database, key, 0, key.length, found);
  }

  #openSlots(database: number): KeyLists {
    const lists = new KeyLists(this.#table);
    while (this.#slotLists.length <= database) this.#slotLists.push(undefined);
    this.#slotLists[database] = lists;
    return lists;
  }

  /** Removes a live key, and keeps its window under KEEP. Clients that watch the key see this position as its version. */
  remove(id: number, lsn: number, index: number, isErased: boolean = false): void {
    if (!isErased && this.windows.isKept(id)) this.windows.close(id);
    this.tracker.beforeChange(id);
    this.onChange?.(id);
    const hash = this.fields.beforeRemoval(id);
    const database = this.database(id);
    // Clients watch only whole hashes.
    if (database < firstFieldDatabase) this.removals.add({ database, key: this.key(id) }, lsn, index);
    this.drop(id);
    if (hash >= 0) this.setVersion(hash, lsn, index);
  }

  /** Removes a live key without recording a removal for watchers, for example because it has moved to another shard. */
  drop(id: number): void {
    this.tracker.beforeChange(id);
    const isDeparted = this.departed?.has(id) === true;
    this.setGrants(id, null);
    this.setCollection(id, null);
    this.#clearValue(id);
    if ((this.#words.word(id, fieldFlags) & hasHeldMark) !== 0) this.#dropHolds(id);
    // The other entries of its hash are departed too, and are swept separately.
    if (isDeparted) this.fields.detach(id);
    else if ((this.#words.word(id, fieldFlags) & isOfHash) !== 0) this.fields.leave(id);
    const expiresAtMs = this.expiresAt(id);
    if (expiresAtMs >= 0) this.expiryMeans.moved(this.database(id), expiresAtMs, -1);
    this.expiry.remove(id);
    const database = this.database(id);
    if (!isDeparted) this.#slotLists[database]?.remove(this.slot(id), id);
    this.#words.setWord(id, fieldFlags, this.#words.word(id, fieldFlags) & ((slotMask << 8) | hasReserved));
    this.#size--;
    this.#addBytes(database, -this.#table.keyLength(id));
    this.#databaseSizes[database] = (this.#databaseSizes[database] as number) - 1;
    if (isRuleDatabase(database)) this.keyRules.noteEntry(id);
    this.tracker.afterRemoval(id);
  }

  /** Returns the current content of the entry, or null if it is not live. */
  image(id: number): CounterImage | null {
    if (!this.isPresent(id)) return null;
    return { content: this.content(id), link: this.fields.linkOf(id), grantSummary: this.grants.summaryOf(id) };
  }

  /** Removes the entry if it is live, and nothing with it: no fields of a hash, and no hash of a last field. */
  dropAlone(id: number): void {
    if (!this.isPresent(id)) return;
    this.tracker.beforeChange(id);
    this.fields.detach(id);
    this.drop(id);
  }

  /**
   * Restores the entry from its image, and changes no other entry. If it is live, it must not have been removed since
   * the image was taken.
   */
  restore(id: number, { content, link, grantSummary }: CounterImage): void {
    if (!this.isPresent(id)) {
      this.#makeLive(id, this.database(id), this.slot(id), this.keyLength(id));
      if (link !== null) this.fields.attach(id, link);
    }
    this.rates.set(id, undefined);
    this.writeAlone(id, content.value, content.versionLsn, content.versionIndex);
    this.rates.set(id, content.drain);
    this.setCollection(id, content.collection);
    this.fields.setOrdinal(id, content.ordinal);
    if (this.expiresAt(id) !== content.expiresAtMs) this.setExpiry(id, content.expiresAtMs);
    this.setWarned(id, content.warned);
    this.setGrants(id, content.grants, grantSummary);
    // The mark does not change while holds are open.
    if (this.#held.holds(id) === 0) this.setHeldMark(id, content.heldMark);
  }

  slot(id: number): number {
    return (this.#words.word(id, fieldFlags) >>> 8) & slotMask;
  }
  database(id: number): number {
    return this.#table.space(id);
  }
  keyLength(id: number): number {
    return this.#table.keyLength(id);
  }

  /** Returns a copy of the key. */
  key(id: number): Uint8Array {
    return this.#table.key(id);
  }

  copyKey(id: number, target: Uint8Array): void {
    this.#table.copyKey(id, target, 0);
  }

  /** False if the value is a byte string. */
  isInteger(id: number): boolean {
    return (this.#words.word(id, fieldFlags) & kindMask) !== kindBytes;
  }

  value(id: number): Int64 | Uint8Array {
    const flags = this.#words.word(id, fieldFlags) & (kindMask | isDraining);
    if (flags === kindNumber) return this.#words.double(id, fieldValue);
    return (flags & isDraining) === 0 ? this.storedValue(id) : this.rates.value(id);
  }

  /** The value at the last change, since which a counter with a rate has drained. */
  storedValue(id: number): Int64 | Uint8Array {
    switch (this.#words.word(id, fieldFlags) & kindMask) {
      case kindNumber:
        return this.#words.double(id, fieldValue);
      case kindBig:
        return this.#bigs.get(id) as bigint;
      default:
        return this.#texts.get(id) ?? collectionValue;
    }
  }

  /** The size of a byte string, of a packed collection, or of the grants of an integer. */
  textBytes(id: number): number {
    if (this.#hasGrants(id)) return this.grants.bytesOf(id);
    return this.isInteger(id) ? 0 : (this.#texts.get(id)?.length ?? this.collections.bytesOf(id));
  }

  versionLsn(id: number): number {
    return this.#words.double(id, fieldVersionLsn);
  }
  versionIndex(id: number): number {
    return this.#words.word(id, fieldVersionIndex) >>> 0;
  }

  /** True if the key has reservations, so that its rule alone does not limit it. A tombstone may have some too. */
  isLimitedItself(id: number): boolean {
    return (this.#words.word(id, fieldFlags) & hasReserved) !== 0;
  }

  /**
   * Returns the furthest value allowed towards one end: the bound, less the reservations. Null if only the range of
   * int64 limits it.
   */
  limit(id: number, end: BoundEnd): Int64 | null {
    const bound = this.bound(id, end);
    return (this.#words.word(id, fieldFlags) & hasReserved) === 0 ? bound : this.#reserved.limit(id, end, bound);
  }

  /**
   * Returns the furthest value allowed towards one end if bounds are ignored and only reservations count. Null if only
   * the range of int64 limits it.
   */
  room(id: number, end: BoundEnd): Int64 | null {
    return (this.#words.word(id, fieldFlags) & hasReserved) === 0 ? null : this.#reserved.limit(id, end, null);
  }

  /** Returns what transactions and holds have reserved towards one end. It may have more than 64 bits. */
  reservedSum(id: number, end: BoundEnd): number | bigint {
    return (this.#words.word(id, fieldFlags) & hasReserved) === 0 ? 0 : this.#reserved.sum(id, end);
  }

  /** Returns the bound in force at one end. Null if there is none. */
  bound(id: number, end: BoundEnd): Int64 | null {
    const rule = this.ruleOf(id);
    return end === minimumEnd ? rule.minimum : rule.maximum;
  }

  /** The rule from the key's prefixes alone. It is cached, so a search can pass over keys without reading them. */
  inheritedRuleOf(id: number): EffectiveRule {
    return this.rules.inheritedBy(id, this.database(id), this.#table);
  }

  ruleOf(id: number): EffectiveRule {
    return this.rules.of(id, this.database(id), this.#table);
  }

  /** The keys of a database by slot. Undefined if it never had one. */
  slotLists(database: number): KeyLists | undefined {
    return this.#slotLists[database];
  }

  setVersion(id: number, lsn: number, index: number): void {
    this.tracker.beforeChange(id);
    this.onChange?.(id);
    this.#words.setDouble(id, fieldVersionLsn, lsn);
    this.#words.setWord(id, fieldVersionIndex, index);
  }

  setValue(id: number, value: Int64 | Uint8Array): void {
    this.tracker.beforeChange(id);
    this.onChange?.(id);
    const flags = this.#words.word(id, fieldFlags);
    if ((flags & hasGrants) !== 0) this.#spendGrants(id, value);
    if ((flags & isDraining) !== 0) this.rates.beforeWrite(id, value);
    if (typeof value === "number") {
      if ((flags & kindMask) !== kindNumber) this.#setKind(id, kindNumber);
      this.#words.setDouble(id, fieldValue, value);
    } else if (typeof value === "bigint") {
      this.#setKind(id, kindBig);
      this.#bigs.set(id, value);
    } else {
      this.#setKind(id, kindBytes);
      if (value === collectionValue) return;
      this.#texts.set(id, value);
      if (isRuleDatabase(this.database(id))) this.keyRules.noteBytes(value);
      // The request that brings a long value pays for its hash, so that a checkpoint does not find hundreds to compute.
      if (value.length >= digestedBytesMin) digestOf(value);
      this.#addBytes(this.database(id), value.length);
    }
  }

  /**
   * Like {@link KeyStore.write}, but does not update the hash of a field. Additions do that themselves, because
   * this is the hot path.
   */
  writeAlone(id: number, value: Int64 | Uint8Array, lsn: number, index: number): void {
    this.setValue(id, value);
    this.#words.setDouble(id, fieldVersionLsn, lsn);
    this.#words.setWord(id, fieldVersionIndex, index);
  }

  /** Writes value and version. For a field, also updates the version of its hash. */
  write(id: number, value: Int64 | Uint8Array, lsn: number, index: number): void {
    this.writeAlone(id, value, lsn, index);
    if ((this.#words.word(id, fieldFlags) & isOfHash) !== 0) this.fields.written(id, lsn, index);
  }

  #hasGrants(id: number): boolean {
    return (this.#words.word(id, fieldFlags) & hasGrants) !== 0;
  }

  #spendGrants(id: number, next: Int64 | Uint8Array): void {
    if (typeof next === "object") this.setGrants(id, null);
    else this.grants.spend(id, this.value(id) as Int64, next);
  }

  /** Replaces the grants of an integer. Call it after a write of the value, which spends the earlier ones. */
  setGrants(id: number, grants: StoredGrants | null, summary?: GrantSummary): void {
    if (grants === null && !this.#hasGrants(id)) return;
    this.tracker.beforeChange(id);
    this.#addBytes(this.database(id), (grants?.list.length ?? 0) - this.grants.bytesOf(id));
    const flags = this.#words.word(id, fieldFlags);
    this.#words.setWord(id, fieldFlags, grants === null ? flags & ~hasGrants : flags | hasGrants);
    this.grants.set(id, grants, summary);
  }

  /** Sets the type and the packed content of an entry whose value is `collectionValue`. */
  setCollection(id: number, collection: Collection | null): void {
    if (collection === null && !this.collections.has(id)) return;
    this.tracker.beforeChange(id);
    this.#addBytes(this.database(id), (collection?.packed.length ?? 0) - this.collections.bytesOf(id));
    this.collections.set(id, collection);
    if (isPeriodDatabase(this.database(id))) this.periods.noteEntry(id);
    if (collection?.packed.length === 0) this.fields.open(id);
  }

  /** Returns the marks of the warnings that were raised and are still active: see {@link CrossingWatch}. */
  warned(id: number): number {
    return (this.#words.word(id, fieldFlags) & warnedMask) >>> warnedShift;
  }

  setWarned(id: number, marks: number): void {
    this.tracker.beforeChange(id);
    const others = this.#words.word(id, fieldFlags) & ~warnedMask;
    this.#words.setWord(id, fieldFlags, others | (marks << warnedShift));
  }

  /** Adds (`sign` 1) or removes (-1) a reservation of `delta` for the key, whether it is live or not. */
  reserve(database: number, key: Uint8Array, delta: Int64, sign: 1 | -1): void {
    const found = this.lookup(database, key, 0, key.length);
    const id = found >= 0 ? found : this.#table.insert(database, key, 0, key.length, keySlot(key, 0, key.length));
    this.#changeReserved(id, delta, sign);
    if (!this.#reserved.has(id) && !this.isPresent(id)) this.tracker.afterRemoval(id);
  }

  #changeReserved(id: number, delta: number | bigint, sign: 1 | -1): void {
    this.#reserved.change(id, delta, sign);
    const flags = this.#words.word(id, fieldFlags);
    this.#words.setWord(id, fieldFlags, this.#reserved.has(id) ? flags | hasReserved : flags & ~hasReserved);
  }

  /** See {@link CounterContent}. */
  heldMark(id: number): Position | null {
    const flags = this.#words.word(id, fieldFlags);
    if ((flags & isOfHash) !== 0) return this.fields.birth(id);
    return (flags & hasHeldMark) === 0 ? null : this.#held.mark(id);
  }

  /** Sets the mark for holds. The counter must have no open holds. */
  setHeldMark(id: number, mark: Position | null): void {
    invariant(this.#held.holds(id) === 0, `a new mark for counter ${id}, which has open holds`);
    this.tracker.beforeChange(id);
    const flags = this.#words.word(id, fieldFlags);
    if ((flags & isOfHash) !== 0) return this.fields.setBirth(id, mark);
    this.#words.setWord(id, fieldFlags, mark === null ? flags & ~hasHeldMark : flags | hasHeldMark);
    if (mark !== null) this.#held.setMark(id, mark);
  }

  /** Adds (`sign` 1) or removes (-1) a hold of `delta` on a live counter that has a mark. */
  changeHeld(id: number, delta: Int64, sign: 1 | -1, expiresAtMs: number): void {
    this.#held.change(id, delta, sign, expiresAtMs);
    this.#changeReserved(id, delta, sign);
  }

  /** Returns the open holds on the customer's counters that are gone. They are the same on all replicas, except for their order. */
  outlivingOf(customer: KeyName): readonly HeldKey[] {
    // Each replica removes flushed counters at its own pace, and their holds are counted only then.
    if (this.#mayHaveFlushedHolds && this.departed?.flushed !== undefined)
      for (let id = 0; id < this.idLimit; id++) if (this.#held.holds(id) > 0) this.#tidy(id);
    this.#mayHaveFlushedHolds = false;
    return this.outliving.ofCustomer(customer);
  }

  /** Drops the held amounts of a counter that is being removed. Reservations of transactions stay. */
  #dropHolds(id: number): void {
    // Commands refuse to remove a held counter, and expired keys are removed before a journal is opened.
    invariant(!this.tracker.isRecording || this.#held.holds(id) === 0, "a held counter goes under an undo journal");
    const holds = this.#held.holds(id);
    if (holds > 0)
      this.outliving.change(
        { database: this.database(id), key: this.key(id) },
        this.#held.mark(id),
        holds,
        this.#held.sum(id, maximumEnd),
      );
    for (const end of [minimumEnd, maximumEnd] as const) this.#changeReserved(id, this.#held.sum(id, end), -1);
    this.#held.clear(id);
    this.grants.dropHolds(id);
  }

  /** Sets the expiry time; -1 removes the expiry. */
  setExpiry(id: number, timeMs: number): void {
    this.tracker.beforeChange(id);
    const before = this.expiresAt(id);
    if (before !== timeMs) this.expiryMeans.moved(this.database(id), before, timeMs);
    const flags = this.#words.word(id, fieldFlags);
    this.#words.setWord(id, fieldFlags, timeMs < 0 ? flags & ~hasExpiry : flags | hasExpiry);
    if (timeMs < 0) this.expiry.remove(id);
    else this.expiry.set(id, timeMs);
  }

  /** Returns the expiry time of the key, or -1. */
  expiresAt(id: number): number {
    return (this.#words.word(id, fieldFlags) & hasExpiry) === 0 ? -1 : this.expiry.timeOf(id);
  }

  #setKind(id: number, kind: number): void {
    this.#clearValue(id);
    this.#words.setWord(id, fieldFlags, (this.#words.word(id, fieldFlags) & ~kindMask) | kind);
  }

  #clearValue(id: number): void {
    const kind = this.#words.word(id, fieldFlags) & kindMask;
    this.#words.setDouble(id, fieldValue, 0);
    if (kind === kindBig) this.#bigs.delete(id);
    if (kind !== kindBytes) return;
    this.#addBytes(this.database(id), -(this.#texts.get(id)?.length ?? 0));
    this.#texts.delete(id);
  }

  hashEntry(id: number, hash: ContentHash): void {
    hashCounter(this, this.#table, id, hash);
  }

  storeKey(id: number): Uint8Array {
    // The slot is kept after the removal, because tombstones have store keys too.
    const key = makeStoreKey(prefix, this.slot(id), this.database(id), this.#table.keyLength(id));
    this.#table.copyKey(id, key, storeKeyHeadBytes);
    return key;
  }

  storeValue(id: number): Uint8Array {
    this.#writer.reset();
    writeContent(this.#writer, this.content(id));
    return this.#writer.copy();
  }

  writeEntry(id: number, out: ByteWriter): void {
    const length = this.#table.keyLength(id);
    const slot = this.slot(id);
    out.varint(storeKeyHeadBytes + length);
    out.u32(prefix | (slot & 0xff00) | ((slot & 0xff) << 16) | (this.database(id) << 24));
    this.#table.writeKey(id, out);
    const value = this.#writer;
    value.reset();
    writeContent(value, this.content(id));
    out.varint(value.length + 1);
    out.append(value);
  }

  content(id: number): CounterContent {
    return {
      value: this.storedValue(id),
      collection: this.collections.get(id),
      ordinal: this.fields.ordinalOf(id),
      versionLsn: this.versionLsn(id),
      versionIndex: this.versionIndex(id),
      expiresAtMs: this.expiresAt(id),
      heldMark: this.heldMark(id),
      warned: this.warned(id),
      grants: this.#hasGrants(id) ? this.grants.get(id) : null,
      drain: this.rates.get(id),
    };
  }

  split(child: SplitChild, twin: KeyStore): TableSplit {
    return splitCounters(this, child, twin);
  }

  merge(): TableMerge {
    return mergeCounters(this);
  }

  *shrink(): Generator<void> {
    yield* this.#table.shrink();
    yield* this.collections.shrink(this.idLimit);
  }

  /** Frees all keys of clients, in slices, when the state is given up. Nothing may be applied or stored afterwards. */
  *discard(): Generator<void> {
    this.tracker.record(undefined);
    for (let database = 0; database < databaseCount; database++) if (database !== systemDatabase) this.flush(database);
    while (this.departed?.sweep(discardedPerSlice) === 0) yield;
    for (let id = 0; id < this.idLimit; id++) {
      if (this.tracker.isStored(id) && !this.hasContent(id)) this.forget(id);
      if (id % discardedPerSlice === 0) yield;
    }
    yield* this.shrink();
  }

  /** Prepares an empty table for a load of about `count` entries. */
  expect(count: number): void {
    this.#table.reserve(count);
  }

  load(slot: number, storeKey: Uint8Array, reader: ByteReader): void {
    const database = storeKey[3] as number;
    const [start, end] = [storeKeyHeadBytes, storeKey.length];
    checkStoredKey(database, slot, end - start);
    const content = readContent(reader);
    this.fields.beginLoad();
    const found = this.#table.find(database, storeKey, start, end);
    if (found >= 0 && this.isPresent(found)) throw new DecodeError("key twice");
    const id = this.create(database, storeKey, start, end, found);
    if (this.slot(id) !== slot) throw new DecodeError(`key of slot ${this.slot(id)} filed under ${slot}`);
    this.#putLoaded(id, content);
  }

  /**
   * Like {@link KeyStore.load}, but several times as fast, for an entry of a file and the rest of its run. It leaves
   * two checks to the state hash: that a key is new, and that it has this slot. No lookup finds the keys before
   * `finishLoad`.
   */
  loadNext(entry: EntryCursor, reader: ByteReader): void {
    const { bytes, view, slot } = entry;
    const database = bytes[entry.keyStart + 3] as number;
    const run = this.#run;
    const table = this.#table;
    if (slot !== run.slot || database !== run.database || table.idLimit !== run.to || run.to - run.from >= runMax) {
      checkStoredKey(database, slot, 0);
      this.#endRun();
      run.slot = slot;
      run.database = database;
      run.from = run.to = table.idLimit;
    }
    do {
      const start = entry.keyStart + storeKeyHeadBytes;
      const { keyEnd } = entry;
      if (keyEnd - start > tableKeyBytesMax || entry.end - keyEnd < 3) throw new DecodeError("a malformed counter");
      const id = table.append(database, bytes, view, start, keyEnd, slot);
      run.keyBytes += keyEnd - start;
      if (loadPlain(this.#words, id, slot, view, entry.valueStart, entry.end)) continue;
      reader.reset(bytes, entry.valueStart, entry.end);
      this.#putLoaded(id, readContent(reader));
      if (reader.remaining !== 0) throw new DecodeError(`${reader.remaining} bytes too many`);
    } while (entry.nextInRun());
    run.to = table.idLimit;
  }

  #endRun(): void {
    const { database, slot, from, to, keyBytes } = this.#run;
    this.fields.beginLoad();
    if (from === to) return;
    if (this.tracker.loadedRange(from, to, isListedBySlot(database))) this.#addToSum(from, to);
    if (isRuleDatabase(database)) this.keyRules.noteDatabase(database);
    if (isListedBySlot(database)) (this.#slotLists[database] ?? this.#openSlots(database)).addRange(slot, from, to);
    else for (let id = from; id < to; id++) this.fields.join(id);
    this.#size += to - from;
    this.#databaseSizes[database] = (this.#databaseSizes[database] ?? 0) + to - from;
    this.#addBytes(database, keyBytes);
    this.#run.from = to;
    this.#run.keyBytes = 0;
  }

  #addToSum(from: number, to: number): void {
    const hash = new ContentHash();
    for (let id = from; id < to; id++) {
      hashCounter(this, this.#table, id, hash);
      hash.finish();
      this.#sum.add(hash);
    }
  }

  #putLoaded(id: number, content: CounterContent): void {
    this.write(id, content.value, content.versionLsn, content.versionIndex);
    this.setCollection(id, content.collection);
    this.fields.setOrdinal(id, content.ordinal);
    if (content.expiresAtMs >= 0) this.setExpiry(id, content.expiresAtMs);
    if (content.heldMark !== null) this.setHeldMark(id, content.heldMark);
    if (content.warned !== 0) this.setWarned(id, content.warned);
    this.setGrants(id, content.grants);
    this.rates.set(id, content.drain);
  }

  finishLoad(): void {
    this.#endRun();
    this.#table.linkAppended();
    this.fields.finishLoad();
  }

  end(id: number, context: EndContext): void {
    if (endDeparted(this, id, context)) return;
    const { planned } = this.inheritedRuleOf(id);
    if (planned === null) endCounter(this, id, context);
    else this.plans.during(this.plans.planOfCounter(planned, id), () => endCounter(this, id, context));
  }

  costOf(id: number): number {
    // A counter that drains is the most frequent to end, and its rule would need its customer's plan.
    const drains = this.inheritedRuleOf(id).rate !== null;
    return this.isPresent(id) && !drains ? this.windows.costOf(id) : 1;
  }

  /** A tombstone with reservations stays until {@link KeyStore.reserve} removes the last one. */
  forget(id: number): void {
    if (this.isLimitedItself(id)) return;
    this.rules.forgetCounter(id);
    this.#table.remove(id);
  }
}
