/**
 * The rules as a table of the state with one entry. Every shard has the same list (docs/design/state-machine.md#rules).
 *
 * A counter's rule is looked up once, and cached in a column until the list changes. The whole column is then dropped,
 * so no record has to visit all keys. The column is not stored, because it is derived from the keys and the list.
 */
import type { CustomerPlans } from "./customer-plans.ts";
import type { KeyRules } from "./key-rules.ts";
import { type ByteReader, ByteWriter, codec, lsn } from "@quipu/core";
import { positionCodec, systemDatabase } from "../common/codec-fields.ts";
import { type ContentHash, HashSum } from "../common/hash.ts";
import type { Position } from "../common/keys.ts";
import { makeStoreKey } from "../common/store-key.ts";
import type { ByteTable } from "../storage/byte-table.ts";
import { ChangeTracker, type TrackedEntries } from "../storage/change-tracker.ts";
import { Uint8Column } from "../storage/columns.ts";
import type { StateTable } from "../storage/state-table.ts";
import {
  decodeRules,
  encodeRules,
  prefixBytesMax,
  retentionMsMax,
  type Rule,
  type RuleList,
  rulesCodec,
  rulesMax,
} from "./rule.ts";
import {
  type EffectiveRule,
  haveSameEnds,
  haveSameRates,
  haveSameRetentions,
  keepSameWindows,
  noRule,
  RuleSet,
  rulesInForce,
} from "./rule-set.ts";
import { type Floors, floorsAfter, floorsCodec } from "./floors.ts";
import { earlierOf, type KeptSince, keptSinceAfter, keptSinceCodec } from "./kept-since.ts";
import {
  changedWindowsOf,
  type EarlierRetention,
  joinedHistory,
  retentionsOf,
  type RuleHistory,
  withChangedWindows,
} from "./rule-history.ts";
import { bookLimits } from "../common/limits.ts";
import { isWarningLevel } from "./warning-level.ts";
import { exportWhenFrozen, type TableMerge, valueOf } from "../storage/table-merge.ts";
import { copyToChild, type SplitChild, type TableSplit } from "../storage/table-split.ts";

const knownMax = 255;

/** First byte of its key in the store. */
const prefix = 0x75; // u

function isUsable(rule: Rule): boolean {
  const {
    database,
    prefix: { length },
    retentionMs,
    refusalRetentionMs,
    warnBelow,
    warnAbove,
  } = rule;
  if (!isWarningLevel(warnBelow) || !isWarningLevel(warnAbove)) return false;
  if ((rule.keep ?? 0) > bookLimits.keepMax) return false;
  const longestMs = Math.max(retentionMs ?? 0, refusalRetentionMs ?? 0);
  return database !== systemDatabase && length <= prefixBytesMax && longestMs <= retentionMsMax;
}

interface ImportingShard {
  readonly hasKeys: boolean;
  /** False if the shard can't have forgotten a request, so that its own changes of retention don't matter. */
  readonly hasStoredReplies: boolean;
  /** The latest time that an existing idempotency key can have. */
  readonly bornUntilMs: number;
}

export class RuleTable implements StateTable, TrackedEntries {
  readonly prefix: number = prefix;
  readonly entries: this = this;
  readonly idLimit: number = 1;
  readonly tracker: ChangeTracker;
  readonly #keyRules: KeyRules;
  readonly #plans: CustomerPlans;
  /** The rules as they were given. */
  given: RuleSet = new RuleSet({ version: 0, rules: [] });
  /** See {@link rulesInForce}. */
  #set = this.given;
  #before: EarlierRetention = { untilMs: 0, shortestMs: 0 };
  /**
   * The log time at which the current windows were adopted. `areWindowsSettled` is true once all older counters have
   * them (windows.ts).
   */
  windowsSinceMs = 0;
  areWindowsSettled = true;
  /** The position at which the current windows were adopted. */
  windowsSince: Position = { lsn: lsn(0), index: 0 };
  keptSince: KeptSince = [];
  /** Empty below feature level 3. Change it with {@link setFloors}. */
  floors: Floors = [];
  /** The encoded entry in the store: the list, the earlier retention and the fields of the windows. */
  #encoded: Uint8Array = new Uint8Array(0);
  /**
   * By counter id: 1 plus the index of its rule, or 0 if not known. It has one byte per counter, so that it stays in
   * the processor's cache. Rules with a higher index are looked up each time.
   */
  #known = new Uint8Column();

  constructor(sum: HashSum, keyRules: KeyRules, plans: CustomerPlans) {
    this.#keyRules = keyRules;
    this.#plans = plans;
    this.tracker = new ChangeTracker(this, sum);
  }

  get list(): RuleList {
    return this.given.list;
  }

  /** The list whose windows remember recent changes. */
  get listInForce(): RuleList {
    return this.#set.list;
  }

  /** Takes a part of another table's {@link RuleTable.listInForce}. Only for a state without counters. */
  copy(list: RuleList): void {
    const set = new RuleSet(decodeRules(encodeRules(list)));
    this.#take(set, set);
  }

  get history(): RuleHistory {
    const { keptSince, floors } = this;
    const windows = changedWindowsOf(this.listInForce);
    return { earlierRetention: this.#before, retentionRules: retentionsOf(this.list), keptSince, floors, windows };
  }

  /** Adds the history of an export, whose rules have been set. */
  importHistory(history: RuleHistory, { hasKeys, hasStoredReplies, bornUntilMs }: ImportingShard): void {
    // An edited file may have other properties there.
    const exported = new RuleSet(retentionsOf(history.retentionRules));
    // The source's requests meet a change of retention only if this shard has other rules besides.
    const retention = haveSameRetentions(exported, this.given)
      ? history.earlierRetention
      : earlierRetention(history.earlierRetention, exported, Math.max(history.earlierRetention.untilMs, bornUntilMs));
    if (!this.isPresent() && history.floors.length === 0 && retention.untilMs === 0) return;
    this.tracker.beforeChange(0);
    const joined = joinedHistory(this.history, { ...history, earlierRetention: retention });
    const keptSince = earlierOf(this.keptSince, history.keptSince);
    this.#takeHistory({
      ...joined,
      keptSince,
      earlierRetention: hasStoredReplies ? joined.earlierRetention : retention,
    });
    this.#take(this.given, withChangedWindows(this.#set, history.windows, hasKeys));
  }

  #takeHistory(history: RuleHistory): void {
    this.#before = history.earlierRetention;
    this.keptSince = history.keptSince;
    this.floors = history.floors;
  }

  setFloors(floors: Floors): void {
    if (floors.length === 0 && this.floors.length === 0) return;
    this.tracker.beforeChange(0);
    this.floors = floors;
    this.#encode();
  }

  /** False if no key of the database has a rule. */
  has(database: number): boolean {
    return this.#set.has(database) || this.#keyRules.has(database);
  }

  /** True if some counters may only grow. */
  get hasOnlyUp(): boolean {
    return this.#set.hasOnlyUp;
  }

  /** True if the retention of idempotency keys depends on their rules. */
  get hasRetention(): boolean {
    return this.#set.hasRetention;
  }

  /** True if some counters end with a window, or drain at a rate. */
  get hasWindows(): boolean {
    return this.#set.hasWindows;
  }

  /** True if some rules of prefixes have a rate. */
  get hasRates(): boolean {
    return this.#set.hasRates;
  }

  /** True if the closed windows of some counters are kept. */
  get hasKeep(): boolean {
    return this.#set.hasKeep;
  }

  /** True if some rules of prefixes warn. */
  get hasWarnings(): boolean {
    return this.#set.hasWarnings;
  }

  /**
   * True if an idempotency key with the time `bornAtMs` may have been forgotten under earlier rules. `defaultMs` is its
   * retention without a rule.
   */
  mayBeForgotten(bornAtMs: number, logTimeMs: number, defaultMs: number): boolean {
    const { untilMs, shortestMs } = this.#before;
    return bornAtMs < untilMs && bornAtMs <= logTimeMs - Math.min(defaultMs, shortestMs);
  }

  /** Returns what holds for a key, by its own rule, its customer's plan and its prefixes. The key need not exist. */
  find(database: number, bytes: Uint8Array, start: number = 0, end: number = bytes.length): EffectiveRule {
    const rule = this.withoutKeyRule(database, bytes, start, end);
    return this.#keyRules.has(database) ? this.#keyRules.find(rule, database, bytes, start, end) : rule;
  }

  /** Returns what the prefixes of a key and the plan of its customer say. */
  withoutKeyRule(database: number, bytes: Uint8Array, start: number = 0, end: number = bytes.length): EffectiveRule {
    const inherited = this.inherited(database, bytes, start, end);
    return inherited.planned === null ? inherited : this.#plans.find(inherited, database, bytes, start, end);
  }

  /** Returns what the prefixes of a key say. */
  inherited(database: number, bytes: Uint8Array, start: number = 0, end: number = bytes.length): EffectiveRule {
    return this.#set.effective[this.#set.find(database, bytes, start, end)] as EffectiveRule;
  }

  /** Returns the rule for entry `id` of the counters. */
  of(id: number, database: number, counters: ByteTable): EffectiveRule {
    const inherited = this.inheritedBy(id, database, counters);
    const rule = inherited.planned === null ? inherited : this.#plans.of(inherited, id);
    return this.#keyRules.has(database) ? this.#keyRules.of(rule, id) : rule;
  }

  /** Like {@link RuleTable.inherited}, for entry `id` of the counters. */
  inheritedBy(id: number, database: number, counters: ByteTable): EffectiveRule {
    if (!this.#set.has(database)) return noRule;
    const known = this.#known.get(id);
    if (known !== 0) return this.#set.effective[known - 1] as EffectiveRule;
    const found = this.#set.find(database, counters.key(id));
    if (found < knownMax) {
      this.#known.ensure(id);
      this.#known.set(id, found + 1);
    }
    return this.#set.effective[found] as EffectiveRule;
  }

  /** Clears the cached rule of an id, because another key may get the id. */
  forgetCounter(id: number): void {
    if (this.#known.get(id) !== 0) this.#known.set(id, 0);
    this.#keyRules.forgetCounter(id);
  }

  /**
   * Adopts the list if it is newer and valid. Returns "old" if this version or a newer one is already here, and
   * "unsettled" if some counters do not have the current windows yet and would miss them, or end under the wrong
   * rule or rate. `bornUntilMs` is the latest time that an existing idempotency key can have.
   */
  adopt(
    list: RuleList,
    at: Position,
    logTimeMs: number,
    bornUntilMs: number,
  ): "adopted" | "old" | "invalid" | "unsettled" {
    if (list.version <= this.list.version) return "old";
    if (list.rules.length > rulesMax || !list.rules.every(isUsable)) return "invalid";
    // Copy the list, so that its prefixes are not views of the record.
    const set = new RuleSet(decodeRules(encodeRules(list)));
    if (set.problem !== undefined) return "invalid";
    const isSame = haveSameEnds(set, this.#set);
    const sparesOlder = isSame && keepSameWindows(set, this.#set) && haveSameRates(set, this.#set);
    if (!this.areWindowsSettled && !sparesOlder) return "unsettled";
    this.tracker.beforeChange(0);
    if (set.hasRetention || this.hasRetention) this.#before = earlierRetention(this.#before, this.#set, bornUntilMs);
    if (!isSame) {
      this.windowsSinceMs = logTimeMs;
      this.windowsSince = at;
      // Counters that may only grow must also be visited, to remove their old expiry.
      this.areWindowsSettled = !set.hasWindows && !set.hasOnlyUp;
    }
    this.floors = floorsAfter(this.floors, this.given, set);
    this.keptSince = keptSinceAfter(this.keptSince, this.given, set, logTimeMs);
    this.#take(set, rulesInForce(this.#set, set, logTimeMs));
    return "adopted";
  }

  /** True if the list is newer, and adopting it would change when counters end. */
  changesEnds(list: RuleList): boolean {
    return this.#isNewer(list) && !haveSameEnds(new RuleSet(list), this.#set);
  }

  /** True if the list is newer, and adopting it could change what is kept of a window that closes later. */
  changesKept(list: RuleList): boolean {
    if (!this.#isNewer(list)) return false;
    const set = new RuleSet(list);
    return !keepSameWindows(set, this.#set) || (this.hasKeep && !haveSameEnds(set, this.#set));
  }

  #isNewer(list: RuleList): boolean {
    return list.version > this.list.version && list.rules.length <= rulesMax && list.rules.every(isUsable);
  }

  /** Records that all older counters have the windows of this version. */
  settleWindows(version: number): void {
    if (version !== this.list.version || this.areWindowsSettled) return;
    this.tracker.beforeChange(0);
    this.areWindowsSettled = true;
    this.#encode();
  }

  #encode(): void {
    const writer = new ByteWriter(256);
    writer.varint(this.#before.untilMs);
    writer.varint(this.#before.shortestMs);
    writer.varint(this.windowsSinceMs);
    positionCodec.write(writer, this.windowsSince);
    codec.flag.write(writer, this.areWindowsSettled);
    keptSinceCodec.write(writer, this.keptSince);
    rulesCodec.write(writer, this.list);
    const hasChanges = this.#set !== this.given;
    codec.flag.write(writer, hasChanges);
    if (hasChanges) rulesCodec.write(writer, this.listInForce);
    if (this.floors.length > 0) floorsCodec.write(writer, this.floors);
    this.#encoded = writer.copy();
  }

  #take(given: RuleSet, inForce: RuleSet): void {
    this.given = given;
    this.#set = inForce;
    this.#encode();
    this.#known = new Uint8Column();
  }

  isPresent(): boolean {
    return this.list.version > 0 || this.floors.length > 0 || this.#before.untilMs > 0;
  }

  hashEntry(_: number, hash: ContentHash): void {
    hash.start(prefix);
    hash.bytes(this.#encoded);
  }

  storeKey(): Uint8Array {
    return makeStoreKey(prefix, 0, 0, 0);
  }

  storeValue(): Uint8Array {
    return this.#encoded;
  }

  split(child: SplitChild): TableSplit {
    return copyToChild(this, child);
  }

  merge(): TableMerge {
    return { export: (source) => exportWhenFrozen(this, source), import: (entry) => this.#import(valueOf(entry)) };
  }

  load(_slot: number, _storeKey: Uint8Array, reader: ByteReader): void {
    this.tracker.beforeChange(0);
    this.#before = { untilMs: reader.varint(), shortestMs: reader.varint() };
    this.windowsSinceMs = reader.varint();
    this.windowsSince = positionCodec.read(reader);
    this.areWindowsSettled = codec.flag.read(reader);
    this.keptSince = keptSinceCodec.read(reader);
    const readSet = (): RuleSet => new RuleSet(decodeRules(encodeRules(rulesCodec.read(reader))));
    const given = readSet();
    const inForce = codec.flag.read(reader) ? readSet() : given;
    this.floors = reader.remaining > 0 ? floorsCodec.read(reader) : [];
    this.#take(given, inForce);
  }

  /**
   * Takes the stored rules of a merge's source, whose windows are settled. The two shards have the same list (M10), unless
   * one was recovered meanwhile; then the newer list counts.
   */
  #import(reader: ByteReader): void {
    const other = new RuleTable(new HashSum(), this.#keyRules, this.#plans);
    other.load(0, this.storeKey(), reader);
    this.tracker.beforeChange(0);
    this.#takeHistory(joinedHistory(this.history, other.history));
    // No shard settles its windows before the counters of all shards have them.
    if (other.list.version >= this.list.version) this.areWindowsSettled = true;
    if (other.list.version > this.list.version) this.#take(other.given, other.#set);
    else this.#encode();
  }

  /** The list is only replaced. */
  forget(): void {}
}

/**
 * A longer retention must not bring back idempotency keys that were forgotten under a shorter one: their requests would
 * be applied again. So for keys from before a change, the shortest retention of earlier rules counts, too. Such a
 * request is refused, unless its reply is still stored.
 *
 * Returns the earlier retention after a change of rules. `present` are the rules that are being replaced.
 */
function earlierRetention(before: EarlierRetention, present: RuleSet, untilMs: number): EarlierRetention {
  const retentions = present.effective.map(({ retentionMs }) => retentionMs).filter((ms) => ms !== null);
  if (before.untilMs > 0) retentions.push(before.shortestMs);
  return { untilMs, shortestMs: Math.min(Number.MAX_SAFE_INTEGER, ...retentions) };
}
