/**
 * Open holds, by database and id. Each is one entry under the slot of its id. One that is settled, released or
 * expired moves to closed-holds.ts after its command, when no undo journal can take that back.
 *
 * An open hold costs its id, its content and about 90 bytes, and 20 to 80 for each counter (holds-by-mark.ts). Its amounts
 * are also in two sums at each counter (held-counters.ts), so commands on counters never read holds.
 */
import { ByteReader, type ByteWriter, DecodeError, type Int64, int64Add, invariant } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { databaseCount } from "../common/codec-fields.ts";
import type { ContentHash, HashSum } from "../common/hash.ts";
import { type KeyName, samePosition } from "../common/keys.ts";
import { ownerPrefix, readOwnerPrefix } from "../common/owners.ts";
import { makeStoreKey, storeKeyHeadBytes } from "../common/store-key.ts";
import { usedUpMark } from "../counters/held-counters.ts";
import type { KeyStore } from "../counters/key-store.ts";
import { keepImported } from "../merge/merge-table.ts";
import { ByteColumn, fromSlab } from "../storage/byte-column.ts";
import { ByteTable, type EntryChunks, ownerField, shapeField } from "../storage/byte-table.ts";
import { ChangeTracker, type TrackedEntries } from "../storage/change-tracker.ts";
import type { ExpiryHeap } from "../storage/expiry-heap.ts";
import type { EndContext, Ending, EndingTable } from "../storage/state-table.ts";
import type { TableMerge } from "../storage/table-merge.ts";
import type { SplitChild, TableSplit } from "../storage/table-split.ts";
import { ClosedHolds, type ShardOfHolds } from "./closed-holds.ts";
import { endAt, type HoldEnd, HoldEnds, postponed, readHoldEnd, writeHoldEnd } from "./hold-ends.ts";
import {
  type FoundHold,
  grantReceipt,
  type HeldAmount,
  type HoldContent,
  holdContentCodec,
  holdExpired,
  holdOpen,
  type holdReleased,
  type holdSettled,
  type HoldState,
  holdStateOf,
  type Portion,
  partMark,
  portionsOf,
  withoutNames,
} from "./hold.ts";
import { HoldSummaries } from "./hold-summaries.ts";
import { HoldsByMark } from "./holds-by-mark.ts";
import { lapsePass } from "./lapse.ts";
import { LostNames } from "./lost-names.ts";
import { mergeHolds, splitHolds } from "./moved-holds.ts";
import { planHoldOf } from "./pass.ts";
import { type Receipt, receiptCodec } from "./receipt.ts";

/** First byte of its keys in the store. */
const prefix = 0x68; // h

// The fields of an entry in the table. The fingerprint of the request comes first.
const fieldLow: number = ownerField;
const fieldHigh: number = ownerField + 1;
/** Double. */
const fieldOpenedAtMs: number = ownerField + 2;
/** The state of the hold and, while it is open, the flags for shares; 0 for a tombstone. */
const fieldState: number = ownerField + 4;
const stateMask = 0xff;
const partFlag = 0x100;
const primaryFlag = 0x200;
const entryWords = 6;
/** The flag for an end with two times. It shares the first byte of a stored entry with the state. */
const twoTimesFlag = 0x80;
/** Ending a hold takes as long as ending this many keys, and as long again for each {@link costBytes} of its content. */
const holdCost = 4;
const costBytes = 64;

export interface NewHold extends HoldContent, Pick<FoundHold, "user"> {
  readonly openedAtMs: number;
  readonly end: HoldEnd;
  /** The fingerprint of the request, to recognize a repetition. */
  readonly fingerprint: Pick<ContentHash, "low" | "high">;
}

/** {@link HoldStore.counterOf} of the oldest portion of each amount, from a caller that has just looked them up. */
export type FoundCounters = readonly number[];

export interface HoldStoreOptions {
  readonly seed: number;
  readonly shard: ShardOfHolds;
  readonly retentionMs: number;
}

export class HoldStore implements EndingTable, TrackedEntries {
  readonly prefix: number = prefix;
  readonly entries: this = this;
  readonly #counters: KeyStore;
  readonly #shard: ShardOfHolds;
  readonly #retentionMs: number;
  readonly #table: ByteTable;
  readonly #words: EntryChunks;
  /** The contents of open and expired holds. Settled and released holds need none. */
  readonly #contents = new ByteColumn();
  /** {@link FoundHold.user}, unless it is empty. */
  readonly #users = new ByteColumn();
  readonly #receipts = new ByteColumn();
  readonly summaries: HoldSummaries = new HoldSummaries();
  readonly byMark: HoldsByMark = new HoldsByMark();
  readonly lostNames: LostNames = new LostNames(this);
  readonly #writer: ByteWriter;
  readonly #reader = new ByteReader();
  readonly #ends: HoldEnds;
  readonly expiry: ExpiryHeap;
  readonly tracker: ChangeTracker;
  /** Parts that are due. Their shard has to ask the primary shard if the hold has ended. */
  readonly #overdueParts = new Set<number>();
  /** Notes the parts that are due. That changes no stored state, so replicas need not note the same ones in a record. */
  readonly dueParts: Ending;
  readonly closed: ClosedHolds;
  /** The ids of the entries that were closed since the last move. */
  readonly #justClosed: number[] = [];
  #size = 0;
  #importedCount = 0;
  #partCount = 0;
  #importedPartCount = 0;
  #storedBytes = 0;

  /** `retentionMs` is the time for which an ended hold is remembered. */
  constructor(counters: KeyStore, { seed, shard, retentionMs }: HoldStoreOptions, writer: ByteWriter, sum: HashSum) {
    this.#table = new ByteTable(seed, entryWords, 0);
    this.#counters = counters;
    this.#shard = shard;
    this.closed = new ClosedHolds(shard, retentionMs);
    this.#retentionMs = retentionMs;
    this.#words = this.#table.entries;
    this.#writer = writer;
    this.#ends = new HoldEnds(this.#table, (id) => this.isPart(id));
    this.dueParts = { expiry: this.#ends.ofParts, table: { end: (id) => this.#noteOverdue(id) } };
    this.expiry = this.#ends.expiry;
    this.tracker = new ChangeTracker(this, sum);
  }

  /** Open holds, and those that the last command has ended. */
  get size(): number {
    return this.#size;
  }

  /** The size without imported holds. */
  get ownSize(): number {
    return this.#size - this.#importedCount;
  }

  /** The parts of cross-shard holds in {@link HoldStore.ownSize}. */
  get ownParts(): number {
    return this.#partCount - this.#importedPartCount;
  }

  /** Counts an entry that is added or removed. */
  #count(id: number, sign: 1 | -1): void {
    const name = this.briefName(id);
    const parts = name[0] === partMark && planHoldOf(name) !== "pass" ? sign : 0;
    this.#size += sign;
    this.#partCount += parts;
    if (!this.isImported(id)) return;
    this.#importedCount += sign;
    this.#importedPartCount += parts;
  }

  /** True if the hold is a copy for a merge. No client may see it yet, and only its source may end it. */
  isImported(id: number): boolean {
    return this.#shard.merge.imported?.sourceSlots.has(keySlot(this.name(id))) === true;
  }

  /** Lets the imported holds count and end, because the shard has got their slots. */
  takeOver(): void {
    this.#importedCount = this.#importedPartCount = 0;
    this.expiry.putBack(this.idLimit);
  }

  /** Bytes of ids and contents. */
  get storedBytes(): number {
    return this.#storedBytes;
  }

  /** At least the sum of {@link HoldStore.costOf} over all holds, without that of grants. */
  get cost(): number {
    return holdCost * (this.#size + this.#storedBytes / costBytes);
  }

  costOf(id: number): number {
    return holdCost * (1 + Math.floor((this.contentBytes(id) + this.grantStepsOf(id)) / costBytes));
  }

  /** Returns the steps (budget.ts) for the ended grants that the hold keeps. Each change of the hold reads them. */
  grantStepsOf(id: number): number {
    const { grants } = this.#counters;
    if (!grants.mayCostSteps || !this.isOpen(id)) return 0;
    return this.content(id).amounts.reduce((steps, amount) => {
      const counter = this.#counters.find(this.database(id), amount.key);
      const kept = counter < 0 ? [] : portionsOf(amount).filter((each) => grants.keepsClosed(counter, each.afterGrant));
      return kept.length === 0 ? steps : steps + kept.length * grants.stepsOf(counter);
    }, 0);
  }

  get idLimit(): number {
    return this.#table.idLimit;
  }

  /** Finds a hold in this table, or else among the retained entries. */
  lookUp(database: number, name: Uint8Array, id: number = this.find(database, name)): FoundHold | undefined {
    return id < 0 ? this.closed.find(database, name) : this.found(id);
  }

  found(id: number): FoundHold {
    const contentBytes = this.hasContent(id) ? this.contentBytes(id) : 0;
    const content = (): HoldContent => this.content(id);
    const state = this.state(id);
    const user = this.#userOf(id);
    const receipt = state === grantReceipt ? this.#receipts.get(id) : undefined;
    return {
      id,
      state,
      user,
      openedAtMs: this.openedAtMs(id),
      receipt,
      expiresAtMs: this.expiresAtMs(id),
      contentBytes,
      content,
    };
  }

  #userOf(id: number): Uint8Array {
    return this.#users.lengthOf(id) > 0 ? this.#users.get(id) : ownerPrefix(undefined);
  }

  /** The entry of a hold in this table, or -1. */
  find(database: number, name: Uint8Array): number {
    const id = this.#table.find(database, name, 0, name.length);
    return id >= 0 && this.isPresent(id) ? id : -1;
  }

  isPresent(id: number): boolean {
    return this.#words.word(id, fieldState) !== 0;
  }

  state(id: number): HoldState {
    return (this.#words.word(id, fieldState) & stateMask) as HoldState;
  }

  isOpen(id: number): boolean {
    return (this.#words.word(id, fieldState) & stateMask) === holdOpen;
  }

  /** True if the entry is a part of a cross-shard hold. An open part does not end by itself. */
  isPart(id: number): boolean {
    return (this.#words.word(id, fieldState) & partFlag) !== 0;
  }

  /** True if the hold is open and has all its amounts in this one entry. */
  isWhole(id: number): boolean {
    return this.#words.word(id, fieldState) === holdOpen;
  }

  /** False if {@link overdueParts} yields nothing. */
  get mayHaveOverdueParts(): boolean {
    return this.#overdueParts.size > 0;
  }

  /** Yields the open parts that need an answer from their primary shard. */
  *overdueParts(): Generator<{ readonly name: KeyName; readonly primary: KeyName }, void> {
    for (const id of this.#overdueParts) {
      const { spread } = this.content(id);
      if (spread?.type !== "part" || this.isImported(id)) continue;
      const database = this.database(id);
      yield { name: { database, key: this.name(id) }, primary: { database, key: spread.primary } };
    }
  }

  database(id: number): number {
    return this.#table.space(id);
  }

  /** The id that the client gave. A copy. */
  name(id: number): Uint8Array {
    return this.#table.key(id);
  }

  /** Like {@link HoldStore.name}, for a caller that does not keep it for long. */
  briefName(id: number): Uint8Array {
    return this.#table.key(id, fromSlab);
  }

  openedAtMs(id: number): number {
    return this.#words.double(id, fieldOpenedAtMs);
  }

  /** Returns the time at which the hold ends, or has ended. */
  expiresAtMs(id: number): number {
    return this.#ends.clockMs(id) - (this.isOpen(id) ? 0 : this.#retentionMs);
  }

  endOf(id: number): HoldEnd {
    return this.#ends.of(id);
  }

  /** The log time before which an open hold does not end. */
  dueAtMs(id: number): number {
    return this.#ends.timeOf(id);
  }

  fingerprintOf(id: number): NewHold["fingerprint"] {
    return { low: this.#words.word(id, fieldLow), high: this.#words.word(id, fieldHigh) };
  }

  isOf(id: number, { low, high }: NewHold["fingerprint"]): boolean {
    return this.#words.word(id, fieldLow) === low && this.#words.word(id, fieldHigh) === high;
  }

  /** The content of an open or expired hold. */
  content(id: number): HoldContent {
    const stored = this.#storedContent(id);
    return this.lostNames.has(id) ? withoutNames(stored) : stored;
  }

  #storedContent(id: number): HoldContent {
    this.#reader.reset(this.#contents.get(id, fromSlab));
    return holdContentCodec.read(this.#reader);
  }

  /** Returns the size of a hold's encoded content. */
  contentBytes(id: number): number {
    return this.#contents.lengthOf(id);
  }

  /** Returns the live counter of a held amount; -1 if it is gone, or the amount was reserved under a name. */
  counterOf(database: number, key: Uint8Array, { mark }: Portion): number {
    if (mark === null) return -1;
    const counter = this.#counters.find(database, key);
    const present = counter < 0 ? null : this.#counters.heldMark(counter);
    return present !== null && samePosition(present, mark) ? counter : -1;
  }

  /** True if the counter from which the hold has taken the amount does not exist any more. */
  isGone(database: number, key: Uint8Array, portion: Portion): boolean {
    return portion.mark !== null && this.counterOf(database, key, portion) < 0;
  }

  /** True if any portion of the amount {@link HoldStore.isGone}. */
  hasGonePortion(database: number, amount: HeldAmount): boolean {
    return portionsOf(amount).some((portion) => this.isGone(database, amount.key, portion));
  }

  /** Adds an open hold, which takes its amounts. There must be none with this name, open or ended. */
  add(database: number, name: Uint8Array, hold: NewHold, found?: FoundCounters): void {
    const id = this.#insert(database, name, holdOpen, hold);
    this.#flagShare(id, hold);
    this.#writer.reset();
    holdContentCodec.write(this.#writer, hold);
    this.#setContent(id, this.#writer.buffer.subarray(0, this.#writer.length), hold);
    this.summaries.set(id, hold);
    this.#ends.set(id, hold.end);
    this.#change(id, hold.amounts, 1, found);
  }

  #flagShare(id: number, { spread }: HoldContent): void {
    if (spread === null) return;
    this.#words.setWord(id, fieldState, holdOpen | (spread.type === "part" ? partFlag : primaryFlag));
  }

  #insert(
    database: number,
    name: Uint8Array,
    state: HoldState,
    { openedAtMs, fingerprint, user }: Pick<NewHold, "openedAtMs" | "fingerprint" | "user">,
  ): number {
    const found = this.#table.find(database, name, 0, name.length);
    const id = found >= 0 ? found : this.#table.insert(database, name, 0, name.length);
    invariant(!this.isPresent(id), `hold ${id} added twice`);
    this.tracker.beforeChange(id);
    this.#words.setWord(id, fieldLow, fingerprint.low);
    this.#words.setWord(id, fieldHigh, fingerprint.high);
    this.#words.setDouble(id, fieldOpenedAtMs, openedAtMs);
    this.#words.setWord(id, fieldState, state);
    if (user.length > 0) this.#users.set(id, user);
    this.#count(id, 1);
    this.#storedBytes += name.length;
    return id;
  }

  #setContent(id: number, bytes: Uint8Array, content: HoldContent): void {
    this.#contents.set(id, bytes);
    this.lostNames.add(id, content);
    this.byMark.add(id, content);
    this.#storedBytes += bytes.length;
  }

  #dropContent(id: number): void {
    // A lookup frees the place that a lost name has kept among the counters.
    if (this.lostNames.has(id)) {
      for (const { key } of this.#storedContent(id).amounts)
        this.#counters.lookup(this.database(id), key, 0, key.length);
    }
    this.lostNames.delete(id);
    this.byMark.delete(id);
    this.#storedBytes -= this.#contents.lengthOf(id);
    this.#contents.delete(id);
  }

  /** True if the hold is open or expired. A settled or released hold has no content. */
  hasContent(id: number): boolean {
    return this.state(id) === holdOpen || this.state(id) === holdExpired;
  }

  /** Takes the amounts of an open hold, from those counters that still exist. */
  take(id: number, amounts: readonly HeldAmount[]): void {
    this.#change(id, amounts, 1);
  }

  /** Gives back what {@link HoldStore.take} has taken. Returns the number of counters that got something back. */
  giveBack(id: number, amounts: readonly HeldAmount[], found?: FoundCounters): number {
    return this.#change(id, amounts, -1, found);
  }

  #change(id: number, amounts: readonly HeldAmount[], sign: 1 | -1, found?: FoundCounters, tellsGrants = true): number {
    const change = { database: this.database(id), expiresAtMs: this.expiresAtMs(id), sign, tellsGrants };
    let count = 0;
    for (let at = 0; at < amounts.length; at++) {
      const amount = amounts[at] as HeldAmount;
      const portions = amount.stream === null ? undefined : portionsOf(amount).filter(({ delta }) => delta !== 0);
      if (portions === undefined) count += this.#changePortion(change, amount.key, amount, amount.delta, found?.[at]);
      else if (portions.length === 0)
        this.#counters.outliving.change({ database: change.database, key: amount.key }, usedUpMark, sign);
      else
        count += Math.max(
          0,
          ...portions.map((each) => this.#changePortion(change, amount.key, each, sumAt(portions, each))),
        );
      if (tellsGrants && portions !== undefined && portions.length > 1)
        this.#counters.grants.afterPortions(this.#counters.find(change.database, amount.key));
    }
    return count;
  }

  /** `sum` is what the hold has of the portion's counter, or null if another portion stands for that. Returns 0 if it is gone. */
  #changePortion(change: Change, key: Uint8Array, portion: Portion, sum: Int64 | null, found?: number): 0 | 1 {
    const counters = this.#counters;
    const { database, expiresAtMs, sign } = change;
    const { delta, mark } = portion;
    const counter = mark === null ? counters.find(database, key) : (found ?? this.counterOf(database, key, portion));
    if (mark !== null && counter < 0) {
      // A name that a flush has lost has no real mark.
      if (sum !== null && mark.lsn > 0) counters.outliving.change({ database, key }, mark, sign, sum);
      return 0;
    }
    if (sum !== null && mark === null) counters.heldNames.change({ database, key }, sum, sign, expiresAtMs);
    else if (sum !== null) counters.changeHeld(counter, sum, sign, expiresAtMs);
    if (change.tellsGrants && counter >= 0 && delta < 0)
      counters.grants.changeHeld(counter, delta, sign, portion.afterGrant);
    return 1;
  }

  get outdated(): LostNames | undefined {
    return this.lostNames.count === 0 ? undefined : this.lostNames;
  }

  /**
   * Replaces the content of a hold, whose amounts must have been given back if they change. By default, a hold that a
   * flush has outdated gets the content that readers see.
   */
  rewrite(id: number, content: HoldContent = this.content(id)): void {
    this.tracker.beforeChange(id);
    this.#writer.reset();
    holdContentCodec.write(this.#writer, content);
    this.#dropContent(id);
    this.#setContent(id, this.#writer.copy(), content);
  }

  /** Extends an open hold, so that it does not end before `end`. */
  extend(id: number, end: HoldEnd): void {
    this.#moveEnd(id, this.#ends.extended(id, end));
  }

  /** Changes the end of an open hold, also at its counters. */
  #moveEnd(id: number, end: HoldEnd): void {
    const { amounts } = this.content(id);
    this.tracker.beforeChange(id);
    this.#change(id, amounts, -1, undefined, false);
    this.#setEnd(id, end);
    this.#change(id, amounts, 1, undefined, false);
  }

  /** Postpones the ends of open holds by `byMs`. */
  postpone(byMs: number): void {
    for (let id = 0; id < this.idLimit; id++) {
      if (this.isPresent(id)) this.extend(id, postponed(this.#ends.of(id), byMs));
    }
  }

  /** Returns the image of an entry with an end that is `byMs` later. */
  postponedImage(image: Uint8Array, byMs: number): Uint8Array {
    const reader = this.#reader;
    const writer = this.#writer;
    reader.reset(image);
    const { hasTwoTimes } = readHead(reader);
    writer.reset();
    writer.raw(image.subarray(0, reader.position));
    writeHoldEnd(writer, postponed(readHoldEnd(reader, hasTwoTimes), byMs));
    writer.raw(image.subarray(reader.position));
    return writer.copy();
  }

  /** Settles or releases a hold, whose amounts were given back. A retained one gets an entry, which will hide it. */
  finish(
    { database, key }: KeyName,
    hold: FoundHold,
    state: typeof holdSettled | typeof holdReleased,
    atMs: number,
  ): void {
    const request = { openedAtMs: 0, fingerprint: { low: 0, high: 0 }, user: hold.user };
    const id = hold.id < 0 ? this.#insert(database, key, state, request) : hold.id;
    this.close(id, state, hold.state === holdOpen ? atMs : Math.max(atMs, hold.expiresAtMs));
  }

  /** Ends an open or expired hold, whose amounts were given back. Its retention counts from the clock time `atMs`. */
  close(id: number, state: Exclude<HoldState, typeof holdOpen>, atMs: number): void {
    // An entry must not end before one that it hides: an expired one, or an old part whose name a split has used again.
    // Any other open hold hides none, so the start of a record reads no file.
    const mayHide = !this.isOpen(id) || this.isPart(id);
    const hidden = mayHide ? this.closed.find(this.database(id), this.briefName(id)) : undefined;
    this.tracker.beforeChange(id);
    if (state !== holdExpired && this.hasContent(id)) this.#dropContent(id);
    this.#words.setWord(id, fieldState, state);
    this.#setEnd(id, endAt(Math.max(atMs, hidden?.expiresAtMs ?? atMs) + this.#retentionMs));
    this.#justClosed.push(id);
  }

  /** Returns the receipt with this name, the user toward whose limits it counts, and its end. */
  receipt({ database, key }: KeyName): (Receipt & Pick<FoundHold, "user"> & { readonly untilMs: number }) | undefined {
    const found = this.lookUp(database, key);
    if (found?.receipt === undefined) return undefined;
    this.#reader.reset(found.receipt);
    return { ...receiptCodec.read(this.#reader), user: found.user, untilMs: found.expiresAtMs + this.#retentionMs };
  }

  /** Stores a receipt until `untilMs`, which must not be before the end of one that it replaces. Reads no file. */
  putReceipt({ database, key }: KeyName, receipt: Receipt, user: Uint8Array, untilMs: number): void {
    this.drop(database, key);
    const id = this.#insert(database, key, grantReceipt, { openedAtMs: 0, fingerprint: { low: 0, high: 0 }, user });
    this.#writer.reset();
    receiptCodec.write(this.#writer, receipt);
    this.#receipts.set(id, this.#writer.copy());
    this.#setEnd(id, endAt(untilMs));
    this.#justClosed.push(id);
  }

  /** Moves the holds that have ended out of this table. Call it between commands. */
  moveClosed(): void {
    while (this.#justClosed.length > 0) {
      const id = this.#justClosed.pop() as number;
      if (!this.isPresent(id) || this.isOpen(id)) continue;
      this.closed.add(this.database(id), this.briefName(id), this.found(id));
      this.#remove(id);
    }
  }

  #setEnd(id: number, end: HoldEnd): void {
    this.#overdueParts.delete(id);
    this.#ends.set(id, end);
  }

  /**
   * Handles a due entry: an open hold expires, and an ended one is forgotten. A hold stays open while a cross-shard
   * transaction settles or releases it.
   */
  end(id: number, context: EndContext): void {
    if (!this.isOpen(id)) return this.#remove(id);
    if (this.isImported(id)) return keepImported(this.expiry, id, context, this);
    if (this.#ends.hasTwoTimes(id)) {
      this.#moveEnd(id, this.#ends.revised(id, context));
      if (this.#ends.timeOf(id) > context.logTimeMs) return;
    }
    if (this.isPart(id)) return this.#noteOverdue(id);
    if (context.nameHasIntent(this.database(id), this.name(id))) {
      context.stayed++;
      return this.expiry.setAside(id);
    }
    if (planHoldOf(this.briefName(id)) === "pass")
      return lapsePass(this.#counters, this, id, this.expiresAtMs(id), context);
    const endedAtMs = this.expiresAtMs(id) + (context.clockMs - context.logTimeMs);
    this.expire(id, endedAtMs, context);
  }

  /** Gives back the amounts of an open hold, and marks it as expired at the clock time `atMs`. */
  expire(id: number, atMs: number, context: EndContext): void {
    const { amounts } = this.content(id);
    this.catchUpWindows(this.database(id), amounts, context);
    this.giveBack(id, amounts);
    this.close(id, holdExpired, atMs);
  }

  /**
   * Closes and checks the overdue windows in which these amounts are held. Call it before they are given back. Otherwise a
   * backlog would make such a window look final since the start of the period, and it would be dropped a period early.
   */
  catchUpWindows(database: number, amounts: readonly HeldAmount[], context: EndContext): void {
    const counters = this.#counters;
    if (counters.expiry.nextMs > context.logTimeMs && counters.rules.areWindowsSettled) return;
    for (const amount of amounts) {
      const name = { database, key: amount.key };
      counters.windows.closeIfDue(name, context);
      if (this.hasGonePortion(database, amount)) counters.windows.checkIfDue(name, context);
    }
  }

  #noteOverdue(id: number): void {
    this.#overdueParts.add(id);
    this.#ends.ofParts.setAside(id);
  }

  /**
   * Ends the hold, and then forgets it, each if it is due. Returns false if the entry is gone, so that `id` must not be
   * used any more.
   */
  endIfDue(id: number, context: EndContext): boolean {
    while (this.#ends.timeOf(id) <= context.logTimeMs) {
      const wasOpen = this.isOpen(id);
      this.end(id, context);
      if (!wasOpen) return false;
      if (this.isOpen(id)) return true;
    }
    return true;
  }

  #remove(id: number): void {
    this.tracker.beforeChange(id);
    if (this.hasContent(id)) this.#dropContent(id);
    else if (this.state(id) === grantReceipt) this.#receipts.delete(id);
    this.#words.setWord(id, fieldState, 0);
    this.#overdueParts.delete(id);
    this.#ends.remove(id);
    if (this.#users.lengthOf(id) > 0) this.#users.delete(id);
    this.#count(id, -1);
    this.#storedBytes -= this.#table.keyLength(id);
    this.tracker.afterRemoval(id);
  }

  /** The whole entry, to be restored by {@link HoldStore.putImage}; null if there is none. */
  image(id: number): Uint8Array | null {
    if (!this.isPresent(id)) return null;
    if (this.lostNames.has(id)) return this.storeValueWith(id, this.content(id));
    const writer = this.#writeValue(id);
    const image = fromSlab(writer.length);
    image.set(writer.bytes());
    return image;
  }

  /** Removes the hold with this name, if there is one, and gives its amounts back. */
  drop(database: number, name: Uint8Array): void {
    const id = this.find(database, name);
    if (id >= 0) this.dropEntry(id);
  }

  /** Removes the entry, if it is present, and gives its amounts back. */
  dropEntry(id: number): void {
    if (!this.isPresent(id)) return;
    if (this.isOpen(id)) this.giveBack(id, this.content(id).amounts);
    this.#remove(id);
  }

  /** Adds an entry as it was. There must be none with this name. An open hold takes its amounts. */
  putImage(database: number, name: Uint8Array, image: Uint8Array): void {
    this.#reader.reset(image);
    const { id, amounts } = this.#read(database, name, this.#reader);
    if (this.isOpen(id)) this.take(id, amounts);
    else this.#justClosed.push(id);
  }

  hashEntry(id: number, hash: ContentHash): void {
    const chunk = this.#words.chunk(id);
    const offset = this.#words.offset(id);
    hash.start(prefix);
    hash.words(chunk, offset + shapeField, offset + fieldState + 1);
    this.#table.hashOutlyingKey(id, hash);
    this.#ends.hash(id, hash);
    if (this.#users.lengthOf(id) > 0) this.#users.hash(id, hash);
    if (this.hasContent(id)) this.#contents.hash(id, hash);
    else if (this.state(id) === grantReceipt) this.#receipts.hash(id, hash);
  }

  storeKey(id: number): Uint8Array {
    const name = this.name(id);
    const key = makeStoreKey(prefix, keySlot(name), this.database(id), name.length);
    key.set(name, storeKeyHeadBytes);
    return key;
  }

  storeValue(id: number): Uint8Array {
    return this.#writeValue(id).copy();
  }

  #writeValue(id: number): ByteWriter {
    const writer = this.#startValue(id);
    if (this.hasContent(id)) writer.raw(this.#contents.get(id, fromSlab));
    else if (this.state(id) === grantReceipt) writer.bytesWithLength(this.#receipts.get(id));
    return writer;
  }

  /** The value of the entry with another content. */
  storeValueWith(id: number, content: HoldContent): Uint8Array {
    const writer = this.#startValue(id);
    holdContentCodec.write(writer, content);
    return writer.copy();
  }

  /** Writes the fields before the content. */
  #startValue(id: number): ByteWriter {
    const writer = this.#writer;
    writer.reset();
    writer.raw(this.#userOf(id));
    writer.u8(this.state(id) | (this.#ends.hasTwoTimes(id) ? twoTimesFlag : 0));
    writer.u32(this.#words.word(id, fieldLow));
    writer.u32(this.#words.word(id, fieldHigh));
    writer.varint(this.openedAtMs(id));
    writeHoldEnd(writer, this.#ends.of(id));
    return writer;
  }

  split(child: SplitChild): TableSplit {
    return splitHolds(this, child);
  }

  merge(): TableMerge {
    return mergeHolds(this);
  }

  load(slot: number, storeKey: Uint8Array, reader: ByteReader): void {
    const database = storeKey[3] as number;
    const name = storeKey.subarray(storeKeyHeadBytes);
    if (database >= databaseCount) throw new DecodeError(`no database ${database}`);
    if (keySlot(name) !== slot) throw new DecodeError(`hold of slot ${keySlot(name)} filed under ${slot}`);
    if (this.find(database, name) >= 0) throw new DecodeError("hold twice");
    this.#read(database, name, reader);
  }

  /** Reads what {@link HoldStore.storeValue} has written. Does not take the amounts. */
  #read(
    database: number,
    name: Uint8Array,
    reader: ByteReader,
  ): { readonly id: number; readonly amounts: readonly HeldAmount[] } {
    const { user, state, fingerprint, openedAtMs, hasTwoTimes } = readHead(reader);
    const end = readHoldEnd(reader, hasTwoTimes);
    const id = this.#insert(database, name, state, { openedAtMs, fingerprint, user });
    const start = reader.position;
    const content = this.hasContent(id) ? holdContentCodec.read(reader) : undefined;
    if (content !== undefined) {
      this.summaries.set(id, content);
      if (state === holdOpen) this.#flagShare(id, content);
      this.#setContent(id, reader.source.subarray(start, reader.position), content);
    } else if (state === grantReceipt) this.#receipts.set(id, reader.bytes());
    this.#ends.set(id, end);
    return { id, amounts: content?.amounts ?? [] };
  }

  /** Rebuilds the sums at the counters, which are not stored. */
  finishLoad(): void {
    this.#importedCount = this.#importedPartCount = 0;
    for (let id = 0; id < this.idLimit; id++) {
      if (!this.isOpen(id)) continue;
      this.take(id, this.content(id).amounts);
      if (!this.isImported(id)) continue;
      this.#importedCount++;
      if (this.isPart(id)) this.#importedPartCount++;
    }
  }

  *shrink(): Generator<void> {
    yield* this.#table.shrink();
    yield* this.#contents.shrink(this.idLimit);
  }

  forget(id: number): void {
    this.#table.remove(id);
  }
}

interface Head extends Pick<NewHold, "user" | "fingerprint" | "openedAtMs"> {
  readonly state: HoldState;
  readonly hasTwoTimes: boolean;
}

/** Reads the fields of a stored entry that come before its end. */
function readHead(reader: ByteReader): Head {
  const user = readOwnerPrefix(reader);
  const first = reader.u8();
  const state = holdStateOf(first & ~twoTimesFlag);
  const fingerprint = { low: reader.u32() | 0, high: reader.u32() | 0 };
  const openedAtMs = reader.varint();
  return { user, state, fingerprint, openedAtMs, hasTwoTimes: (first & twoTimesFlag) !== 0 };
}

interface Change {
  readonly database: number;
  readonly expiresAtMs: number;
  readonly sign: 1 | -1;
  readonly tellsGrants: boolean;
}

/** Returns the sum of the portions that have the mark of this one, if it is the first of them; otherwise null. */
function sumAt(portions: readonly Portion[], portion: Portion): Int64 | null {
  const { mark } = portion;
  const alike = portions.filter((each) =>
    mark === null ? each.mark === null : each.mark && samePosition(each.mark, mark),
  );
  return alike[0] === portion ? alike.reduce<Int64>((sum, { delta }) => int64Add(sum, delta) as Int64, 0) : null;
}
