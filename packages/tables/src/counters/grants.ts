/**
 * Grants: the parts of a counter's value that have an id, and may start, end or be revoked (docs/design/books.md#grants).
 *
 * Grants are spent in the order of their ends, so one number says what is left of each: their sum. A subtraction
 * changes only this number. The list is written again when a grant is added, starts or is closed.
 *
 * A closed grant keeps as much as the holds from before that moment have reserved. Only they can spend it.
 */
import { type Int64, int64Max, int64Saturate } from "@quipu/core";
import { type BoundEnd, maximumEnd, minimumEnd, type StoredGrants } from "../common/counter-entry.ts";
import { version2Level } from "../common/feature-level.ts";
import type { ContentHash } from "../common/hash.ts";
import { keepImported } from "../merge/merge-table.ts";
import type { EffectiveRule } from "../rules/rule-set.ts";
import { ByteColumn, fromSlab } from "../storage/byte-column.ts";
import { Float64Column, IdMap } from "../storage/columns.ts";
import { ExpiryHeap, type KeyOrder } from "../storage/expiry-heap.ts";
import type { EndContext } from "../storage/state-table.ts";
import {
  afterDebt,
  cutTo,
  decodeGrants,
  type Grant,
  inOrder,
  isClosed,
  isSpendable,
  isUnfiled,
  isWaiting,
  listGrants,
  storeGrants,
  sumLeft,
  sumStarted,
  takeFrom,
} from "./grant-list.ts";
import type { HeldTotals } from "./held-counters.ts";

/** A counter's value with its grants. */
export interface Credit {
  readonly value: Int64;
  readonly grants: readonly Grant[];
}

/** What follows from a list without closed grants, whatever is held. */
export interface GrantSummary {
  readonly dueMs: number;
  readonly hasWaiting: boolean;
}

/** What a list says about all times in `[fromMs, toMs)`, in which none of its grants starts or ends. */
interface Outlook {
  readonly fromMs: number;
  readonly toMs: number;
  /** The sum of the spendable grants that end later. These are spent last. -1 if a waiting grant has started by then. */
  readonly lasting: number;
}

function outlookOf(grants: readonly Grant[], atMs: number): Outlook {
  const live = grants.filter((grant) => grant.left > 0 && !isClosed(grant));
  const times = live.map((grant) => grant.startsAtMs || grant.expiresAtMs);
  const hasStart = live.some((grant) => isWaiting(grant) && grant.startsAtMs <= atMs);
  return {
    fromMs: Math.max(...times.filter((timeMs) => timeMs <= atMs)),
    toMs: Math.min(...times.filter((timeMs) => timeMs > atMs)),
    lasting: hasStart ? -1 : sumLeft(live, (grant) => isSpendable(grant) && grant.expiresAtMs > atMs),
  };
}

/** The parts of the counter table that this module uses. */
interface Counters {
  readonly held: HeldTotals;
  isPresent(id: number): boolean;
  value(id: number): Int64 | Uint8Array;
  limit(id: number, end: BoundEnd): Int64 | null;
  room(id: number, end: BoundEnd): Int64 | null;
  ruleOf(id: number): EffectiveRule;
  write(id: number, value: Int64, lsn: number, index: number): void;
  setGrants(id: number, grants: StoredGrants | null): void;
}

const fieldSpendable = 0;
/** The {@link Grant.closedAt} of the last closed grant that is still held, or 0. */
const fieldLastClosed = 1;
/** 1 if a grant has not started. */
const fieldIsWaiting = 2;
/** Ending a grant takes as long as ending this many keys, and once more for each {@link costBytes} of the list. */
const endCost = 2;
const costBytes = 32;
/** A list costs a step for two bytes, up to this number, which is the time for the most grants. */
export const listStepsMax = 4_000;
const listStepsMaxOfVersion1 = 900;
const freeStepsMax = 64;

/** The grants of all counters, by id. A counter without any takes no memory here. */
export class CounterGrants {
  /**
   * The time at which each counter is due: 0 if its closed grants have more than is held, or one is unfiled, and otherwise its next start or end. It
   * follows from the grants and the holds, so the expiry of a hold changes no counter, and needs no intent on one.
   */
  readonly expiry: ExpiryHeap;
  /** Called when a counter may have become due. */
  onDue: () => void = () => undefined;
  /** Stores the receipt of an unfiled grant of a counter. Undefined where the list has to carry it to the shard. */
  file: ((id: number, grant: Grant) => void) | undefined = undefined;
  /** True if any counter has had a grant since this table was loaded. */
  wasUsed = false;
  /** False if {@link CounterGrants.stepsOf} is 0 for all counters with an ended grant. */
  mayCostSteps = false;
  readonly #counters: Counters;
  readonly #shard: { readonly featureLevel: number };
  readonly #lists = new ByteColumn();
  readonly #fields = new Float64Column(3);
  /** By counter and {@link HeldAmount.afterGrant}: the sum of the holds that came too late for an ended grant. */
  readonly #lateHolds = new IdMap<Map<number, bigint>>();
  /** Kept until the list changes, because no request pays for {@link CounterGrants.changesBy}. */
  readonly #outlooks = new IdMap<Outlook>();

  constructor(counters: Counters, order: KeyOrder, shard: { readonly featureLevel: number }) {
    this.#shard = shard;
    this.#counters = counters;
    this.expiry = new ExpiryHeap(order);
  }

  get(id: number): StoredGrants | null {
    if (this.bytesOf(id) === 0) return null;
    return { list: this.#lists.get(id, fromSlab), spendable: this.#fields.get(id, fieldSpendable) };
  }

  hash(id: number, hash: ContentHash): void {
    if (this.bytesOf(id) === 0) return;
    this.#lists.hash(id, hash);
    hash.double(this.#fields.get(id, fieldSpendable));
  }

  bytesOf(id: number): number {
    return Math.max(0, this.#lists.lengthOf(id));
  }

  /** True if something is left of a grant of the counter. */
  has(id: number): boolean {
    const fields = this.#fields;
    return fields.get(id, fieldSpendable) > 0 || this.lastClosed(id) > 0 || fields.get(id, fieldIsWaiting) > 0;
  }

  lastClosed(id: number): number {
    return this.#fields.get(id, fieldLastClosed);
  }

  /** True if a hold with this {@link HeldAmount.afterGrant} was open at the end of a grant that is still held. */
  keepsClosed(id: number, afterGrant: number): boolean {
    return this.lastClosed(id) > afterGrant;
  }

  /** With the summary, a rollback brings the list back without decoding it, which no request has paid for. */
  summaryOf(id: number): GrantSummary | undefined {
    if (this.bytesOf(id) === 0 || this.lastClosed(id) > 0) return undefined;
    const dueMs = this.expiry.timeOf(id);
    return { dueMs: dueMs < 0 ? Infinity : dueMs, hasWaiting: this.#fields.get(id, fieldIsWaiting) > 0 };
  }

  /** Only for {@link KeyStore.setGrants}, which tracks the change. */
  set(id: number, stored: StoredGrants | null, summary?: GrantSummary): void {
    // A rollback usually brings back the very list that is stored.
    if (stored !== null && this.get(id)?.list === stored.list)
      return this.#fields.set(id, stored.spendable, fieldSpendable);
    this.#outlooks.delete(id);
    if (this.bytesOf(id) > 0) this.#lists.delete(id);
    if (stored !== null) this.#lists.set(id, stored.list);
    const grants = stored === null || summary !== undefined ? [] : decodeGrants(stored.list);
    this.wasUsed = true;
    this.#fields.ensure(id);
    this.#fields.set(id, stored?.spendable ?? 0, fieldSpendable);
    this.#fields.set(id, grants.findLast((grant) => isClosed(grant) && grant.left > 0)?.closedAt ?? 0, fieldLastClosed);
    this.#fields.set(id, Number(summary?.hasWaiting ?? grants.some(isWaiting)), fieldIsWaiting);
    this.#noteSteps(id);
    if (summary === undefined) this.#schedule(id, grants);
    else this.#setDue(id, summary.dueMs);
  }

  #noteSteps(id: number): void {
    this.mayCostSteps ||= this.lastClosed(id) > 0 && this.stepsOf(id) > 0;
  }

  /** Notes that the value of a counter with grants changes. */
  spend(id: number, before: Int64, after: Int64): void {
    if (after >= before) return;
    const taken =
      typeof before === "number" && typeof after === "number" ? before - after : Number(BigInt(before) - BigInt(after));
    this.#fields.set(id, Math.max(0, this.#fields.get(id, fieldSpendable) - taken), fieldSpendable);
  }

  /** Returns the grants after a hold has booked `delta`, of which it has held these portions. All are negative. */
  afterSettling(id: number, delta: Int64, held: readonly { delta: Int64; afterGrant: number }[]): StoredGrants | null {
    const grants = listGrants(this.get(id));
    const rest = held.reduce(
      (each, portion) => takeFrom(each, -Number(portion.delta), ({ closedAt }) => closedAt > portion.afterGrant),
      grants,
    );
    return storeGrants(takeFrom(rest, -Number(delta) - (sumLeft(grants) - sumLeft(rest)), isSpendable));
  }

  /** Call this after a hold on a live counter was added (`sign` 1) or removed (-1). */
  changeHeld(id: number, delta: Int64, sign: 1 | -1, afterGrant: number): void {
    if (afterGrant > 0) {
      const sums = this.#lateHolds.get(id) ?? new Map<number, bigint>();
      const sum = (sums.get(afterGrant) ?? 0n) + BigInt(sign) * BigInt(delta);
      if (sum === 0n) sums.delete(afterGrant);
      else sums.set(afterGrant, sum);
      if (sums.size === 0) this.#lateHolds.delete(id);
      else this.#lateHolds.set(id, sums);
      this.#noteSteps(id);
    }
    // A new hold frees nothing, and the end of one keeps nothing.
    if (this.keepsClosed(id, afterGrant) && this.isDue(id, 0) === (sign === 1)) this.reschedule(id);
  }

  /**
   * Call this after all portions of an amount were added or removed. Their sum changes with the first one, so until the last
   * one it is not known which of them keep a closed grant. `id` may be -1.
   */
  afterPortions(id: number): void {
    if (id >= 0 && this.lastClosed(id) > 0 && this.#shard.featureLevel >= version2Level) this.reschedule(id);
  }

  /** Forgets the holds of a counter that is removed. */
  dropHolds(id: number): void {
    if (this.#lateHolds.size > 0) this.#lateHolds.delete(id);
  }

  /** Computes the time at which the counter is due. If it was set aside, it is in the heap again. */
  reschedule(id: number): void {
    if (this.bytesOf(id) > 0) this.#schedule(id, decodeGrants(this.#lists.get(id, fromSlab)));
  }

  #schedule(id: number, grants: readonly Grant[]): void {
    const hasTooMuch = this.lastClosed(id) > 0 && sumLeft(this.#trimmed(id, grants)) < sumLeft(grants);
    const nextMs = (grant: Grant): number => (isClosed(grant) ? Infinity : grant.startsAtMs || grant.expiresAtMs);
    this.#setDue(id, hasTooMuch || grants.some(isUnfiled) ? 0 : Math.min(...grants.map(nextMs)));
  }

  #setDue(id: number, dueMs: number): void {
    if (dueMs === Infinity) return this.expiry.remove(id);
    this.expiry.set(id, dueMs);
    this.onDue();
  }

  isDue(id: number, untilMs: number): boolean {
    const dueMs = this.expiry.timeOf(id);
    return dueMs >= 0 && dueMs <= untilMs;
  }

  /** True if a grant of which something is left starts or ends up to `untilMs`. It is the same on all replicas. */
  changesBy(id: number, untilMs: number): boolean {
    // The time at which a counter is due may belong to a spent grant, and may differ between replicas.
    if (!this.isDue(id, untilMs) || this.bytesOf(id) === 0) return false;
    let outlook = this.#outlooks.get(id);
    if (outlook === undefined || untilMs < outlook.fromMs || untilMs >= outlook.toMs) {
      outlook = outlookOf(decodeGrants(this.#lists.get(id, fromSlab)), untilMs);
      this.#outlooks.set(id, outlook);
    }
    return this.#fields.get(id, fieldSpendable) > outlook.lasting;
  }

  /** Returns the {@link Grant.closedAt} of a grant that is closed next, at about `atMs`. */
  nextClosedAt(id: number, grants: readonly Grant[], atMs: number): number {
    let last = grants.findLast(isClosed)?.closedAt ?? 0;
    for (const afterGrant of this.#lateHolds.get(id)?.keys() ?? []) last = Math.max(last, afterGrant);
    return Math.max(atMs, last + 1);
  }

  /** Cuts each closed grant to what the holds from before need beyond the earlier grants. */
  #trimmed(id: number, grants: readonly Grant[]): readonly Grant[] {
    const late = [...(this.#lateHolds.get(id) ?? [])].sort(([one], [other]) => other - one);
    // Begin with the holds from before all ends. Each later grant has more of them.
    let held = late.reduce<number | bigint>(
      (rest, [, sum]) => BigInt(rest) - sum,
      this.#counters.held.sum(id, minimumEnd),
    );
    let kept = 0;
    return grants.map((grant) => {
      if (!isClosed(grant)) return grant;
      while ((late.at(-1)?.[0] ?? Infinity) < grant.closedAt) held = BigInt(held) + (late.pop()?.[1] ?? 0n);
      const left = Math.max(0, Math.min(grant.left, -Number(held) - kept - grant.ahead));
      kept += left;
      return cutTo(grant, left);
    });
  }

  /** Closes the grants that end up to `untilMs`, and takes from the value what no hold needs of the closed ones. */
  closeUntil(id: number, { value: present, grants: before }: Credit, untilMs: number): Credit {
    const counters = this.#counters;
    const ends = (grant: Grant): boolean => isSpendable(grant) && grant.expiresAtMs <= untilMs;
    let next = before.some(ends) ? this.nextClosedAt(id, before, 0) : 0;
    const closed = before.map((grant) => {
      if (!ends(grant)) return grant;
      next = Math.max(next, grant.expiresAtMs) + 1;
      return { ...grant, closedAt: next - 1 };
    });
    const grants = this.#trimmed(id, next === 0 ? before : inOrder(closed));
    const wanted = int64Saturate(BigInt(present) - BigInt(sumLeft(before) - sumLeft(grants)));
    // Only a rule that came after the grant may forbid the loss. A closed grant pays no debt, nor for holds that a
    // chargeback has left without cover.
    const { onlyUp, overdraft, minimum } = counters.ruleOf(id);
    const isFree = overdraft || (minimum ?? 0) <= 0 || present < sumStarted(before);
    const lowest = onlyUp
      ? present
      : ((isFree ? counters.room(id, minimumEnd) : counters.limit(id, minimumEnd)) ?? wanted);
    return { value: wanted >= lowest ? wanted : lowest < present ? lowest : present, grants };
  }

  /** Adds a waiting grant to the value, as far as the counter has room. */
  #start(id: number, { value, grants }: Credit, grant: Grant): Credit {
    const room = Number(BigInt(this.#counters.limit(id, maximumEnd) ?? int64Max) - BigInt(value));
    const added = cutTo(grant, Math.max(0, Math.min(grant.left, room)));
    const started = { ...added, left: afterDebt(added.left, grants, Number(value)), startsAtMs: 0 };
    const next = int64Saturate(BigInt(value) + BigInt(added.left));
    return { value: next, grants: grants.map((each) => (each.id === grant.id ? started : each)) };
  }

  /** Returns the steps (budget.ts) to read and write the grants of a counter. A few grants are free. */
  stepsOf(id: number): number {
    const most = this.#shard.featureLevel < version2Level ? listStepsMaxOfVersion1 : listStepsMax;
    const steps = Math.min(this.bytesOf(id) >> 1, most) + 8 * (this.#lateHolds.get(id)?.size ?? 0);
    return steps <= freeStepsMax ? 0 : steps;
  }

  /** Returns the value and the grants that a counter has after all starts and ends up to `untilMs`. */
  afterEnds(id: number, untilMs: number): Credit {
    let credit: Credit = { value: this.#counters.value(id) as Int64, grants: listGrants(this.get(id)) };
    const starting = credit.grants.filter((grant) => isWaiting(grant) && grant.startsAtMs <= untilMs);
    for (const grant of starting.sort((left, right) => left.startsAtMs - right.startsAtMs))
      credit = this.#start(id, this.closeUntil(id, credit, grant.startsAtMs), grant);
    return this.closeUntil(id, credit, untilMs);
  }

  /** Stores the credit of a counter. If the value changes, it gets this position as its version. */
  put(id: number, { value, grants }: Credit, lsn: number, index: number): void {
    const { file } = this;
    if (value !== this.#counters.value(id)) this.#counters.write(id, value, lsn, index);
    this.#counters.setGrants(id, storeGrants(file === undefined ? grants : grants.filter(({ left }) => left > 0)));
    for (const grant of grants) if (isUnfiled(grant)) file?.(id, grant);
  }

  applyEnds(id: number, untilMs: number, lsn: number, index: number): void {
    this.put(id, this.afterEnds(id, untilMs), lsn, index);
  }

  costOf(id: number): number {
    return endCost + Math.floor(this.bytesOf(id) / costBytes);
  }

  /** Handles a counter that is due at the start of a record. */
  end(id: number, context: EndContext): void {
    const counters = this.#counters;
    if (!counters.isPresent(id)) {
      // It was flushed, or has left in a split, perhaps with millions of others.
      context.stayed++;
      this.expiry.retire((each) => !counters.isPresent(each));
    } else if (context.isImported(id)) keepImported(this.expiry, id, context);
    else if (context.hasIntent(id)) {
      context.stayed++;
      this.expiry.setAside(id);
    } else this.applyEnds(id, context.logTimeMs, context.lsn, context.index);
  }
}
