/**
 * Grants: the parts of a counter's value that end at a certain time (docs/design/state-machine.md#grants). The rest of
 * the value never ends.
 *
 * Grants are spent in the order of their ends, so one number says what is left of each: their sum. A subtraction
 * changes only this number. The list is written again when a grant is added or ends.
 *
 * A grant that has ended keeps as much as the holds from before its end have reserved. Only they can spend it.
 */
import { ByteReader, ByteWriter, codec, type Int64, int64Saturate } from "@quipu/core";
import { listOf } from "../common/codec-fields.ts";
import { type BoundEnd, minimumEnd, type StoredGrants } from "../common/counter-entry.ts";
import type { ContentHash } from "../common/hash.ts";
import { keepImported } from "../merge/merge-table.ts";
import type { EffectiveRule } from "../rules/rule-set.ts";
import { ByteColumn, fromSlab } from "../storage/byte-column.ts";
import { Float64Column, IdMap } from "../storage/columns.ts";
import { ExpiryHeap, type KeyOrder } from "../storage/expiry-heap.ts";
import type { EndContext } from "../storage/state-table.ts";
import type { HeldTotals } from "./held-counters.ts";

/** Amounts are safe integers, and so is the sum of `left` over the grants of a counter. */
export interface Grant {
  readonly id: Uint8Array;
  readonly amount: number;
  readonly left: number;
  /** Log time. */
  readonly endsAtMs: number;
  /** True once the end was applied. A transaction with an intent on the counter delays that. */
  readonly hasEnded: boolean;
}

const { varint } = codec;
const listCodec = listOf(
  codec.struct<Grant>({ id: codec.bytes, amount: varint, left: varint, endsAtMs: varint, hasEnded: codec.flag }),
);
const writer = new ByteWriter(256);
const reader = new ByteReader();

export function sumLeft(grants: readonly Grant[]): number {
  return grants.reduce((sum, { left }) => sum + left, 0);
}

/** Returns the stored form of grants that are in the order of their ends; null if nothing is left of any. */
export function storeGrants(all: readonly Grant[]): StoredGrants | null {
  const grants = all.filter(({ left }) => left > 0);
  if (grants.length === 0) return null;
  writer.reset();
  listCodec.write(writer, grants);
  return { list: writer.copy(), spendable: sumLeft(grants.filter(isSpendable)) };
}

/** Returns the grants of which something is left. */
export function listGrants(stored: StoredGrants | null): readonly Grant[] {
  if (stored === null) return [];
  const grants = decode(stored.list);
  return takeFrom(grants, sumLeft(grants.filter(isSpendable)) - stored.spendable, isSpendable);
}

function decode(list: Uint8Array): readonly Grant[] {
  reader.reset(list);
  return listCodec.read(reader);
}

const isSpendable = (grant: Grant): boolean => !grant.hasEnded;

/** Takes up to `amount` from the first grants that `mayTake` accepts. */
function takeFrom(grants: readonly Grant[], amount: number, mayTake: (grant: Grant) => boolean): readonly Grant[] {
  let rest = amount;
  const after: Grant[] = [];
  for (const grant of grants) {
    const taken = mayTake(grant) ? Math.min(rest, grant.left) : 0;
    rest -= taken;
    if (taken < grant.left) after.push(taken === 0 ? grant : { ...grant, left: grant.left - taken });
  }
  return after;
}

/** The parts of the counter table that this module uses. */
interface Counters {
  readonly held: HeldTotals;
  isPresent(id: number): boolean;
  value(id: number): Int64 | Uint8Array;
  limit(id: number, end: BoundEnd): Int64 | null;
  ruleOf(id: number): EffectiveRule;
  write(id: number, value: Int64, lsn: number, index: number): void;
  setGrants(id: number, grants: StoredGrants | null): void;
}

const fieldSpendable = 0;
/** The end of the last grant that has ended and is still held, or 0. */
const fieldLastEndedMs = 1;
/** Ending a grant takes as long as ending this many keys, and once more for each {@link costBytes} of the list. */
const endCost = 2;
const costBytes = 32;
/** A list costs a step for two bytes, up to this number. So a full batch of the SDK has the steps for all its lists. */
export const listStepsMax = 900;
const freeStepsMax = 64;

/** The grants of all counters, by id. A counter without any takes no memory here. */
export class CounterGrants {
  /**
   * The time at which each counter is due: 0 if its ended grants have more than is held, and otherwise its next end. It
   * follows from the grants and the holds, so the expiry of a hold changes no counter, and needs no intent on one.
   */
  readonly expiry: ExpiryHeap;
  /** Called when a counter may have become due. */
  onDue: () => void = () => undefined;
  /** True if any counter has had a grant since this table was loaded. */
  wasUsed = false;
  /** False if {@link CounterGrants.stepsOf} is 0 for all counters with an ended grant. */
  mayCostSteps = false;
  readonly #counters: Counters;
  readonly #lists = new ByteColumn();
  readonly #fields = new Float64Column(2);
  /** By counter and {@link HeldAmount.afterGrantMs}: the sum of the holds that came too late for an ended grant. */
  readonly #lateHolds = new IdMap<Map<number, bigint>>();

  constructor(counters: Counters, order: KeyOrder) {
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
    return this.#fields.get(id, fieldSpendable) > 0 || this.lastEndedMs(id) > 0;
  }

  lastEndedMs(id: number): number {
    return this.#fields.get(id, fieldLastEndedMs);
  }

  /** True if a hold with this {@link HeldAmount.afterGrantMs} was open at the end of a grant that is still held. */
  keepsEnded(id: number, afterGrantMs: number): boolean {
    return this.lastEndedMs(id) > afterGrantMs;
  }

  /** Only for {@link KeyStore.setGrants}, which tracks the change. */
  set(id: number, stored: StoredGrants | null): void {
    // A rollback usually brings back the very list that is stored.
    if (stored !== null && this.get(id)?.list === stored.list)
      return this.#fields.set(id, stored.spendable, fieldSpendable);
    if (this.bytesOf(id) > 0) this.#lists.delete(id);
    if (stored !== null) this.#lists.set(id, stored.list);
    const grants = stored === null ? [] : decode(stored.list);
    this.wasUsed = true;
    this.#fields.ensure(id);
    this.#fields.set(id, stored?.spendable ?? 0, fieldSpendable);
    this.#fields.set(id, grants.findLast(({ hasEnded }) => hasEnded)?.endsAtMs ?? 0, fieldLastEndedMs);
    this.#noteSteps(id);
    this.#schedule(id, grants);
  }

  #noteSteps(id: number): void {
    this.mayCostSteps ||= this.lastEndedMs(id) > 0 && this.stepsOf(id) > 0;
  }

  /** Notes that the value of a counter with grants changes. */
  spend(id: number, before: Int64, after: Int64): void {
    if (after >= before) return;
    const taken =
      typeof before === "number" && typeof after === "number" ? before - after : Number(BigInt(before) - BigInt(after));
    this.#fields.set(id, Math.max(0, this.#fields.get(id, fieldSpendable) - taken), fieldSpendable);
  }

  /** Returns the grants after a hold has booked `delta`, of which it has held `held`. Both are negative. */
  afterSettling(id: number, delta: Int64, held: Int64, afterGrantMs: number): StoredGrants | null {
    const grants = listGrants(this.get(id));
    const rest = takeFrom(grants, -Number(held), (grant) => grant.hasEnded && grant.endsAtMs > afterGrantMs);
    return storeGrants(takeFrom(rest, -Number(delta) - (sumLeft(grants) - sumLeft(rest)), isSpendable));
  }

  /** Call this after a hold on a live counter was added (`sign` 1) or removed (-1). */
  changeHeld(id: number, delta: Int64, sign: 1 | -1, afterGrantMs: number): void {
    if (afterGrantMs > 0) {
      const sums = this.#lateHolds.get(id) ?? new Map<number, bigint>();
      const sum = (sums.get(afterGrantMs) ?? 0n) + BigInt(sign) * BigInt(delta);
      if (sum === 0n) sums.delete(afterGrantMs);
      else sums.set(afterGrantMs, sum);
      if (sums.size === 0) this.#lateHolds.delete(id);
      else this.#lateHolds.set(id, sums);
      this.#noteSteps(id);
    }
    // A new hold frees nothing, and the end of one keeps nothing.
    if (this.keepsEnded(id, afterGrantMs) && this.isDue(id, 0) === (sign === 1)) this.reschedule(id);
  }

  /** Forgets the holds of a counter that is removed. */
  dropHolds(id: number): void {
    if (this.#lateHolds.size > 0) this.#lateHolds.delete(id);
  }

  /** Computes the time at which the counter is due. If it was set aside, it is in the heap again. */
  reschedule(id: number): void {
    if (this.bytesOf(id) > 0) this.#schedule(id, decode(this.#lists.get(id, fromSlab)));
  }

  #schedule(id: number, grants: readonly Grant[]): void {
    const hasTooMuch = this.lastEndedMs(id) > 0 && sumLeft(this.#endUntil(id, grants, 0)) < sumLeft(grants);
    const dueMs = hasTooMuch ? 0 : grants.find(isSpendable)?.endsAtMs;
    if (dueMs === undefined) return this.expiry.remove(id);
    this.expiry.set(id, dueMs);
    this.onDue();
  }

  isDue(id: number, untilMs: number): boolean {
    const dueMs = this.expiry.timeOf(id);
    return dueMs >= 0 && dueMs <= untilMs;
  }

  /** Ends the grants up to `untilMs`, and cuts each ended one to what its holds need beyond the earlier grants. */
  #endUntil(id: number, grants: readonly Grant[], untilMs: number): readonly Grant[] {
    const late = [...(this.#lateHolds.get(id) ?? [])].sort(([one], [other]) => other - one);
    // Begin with the holds from before all ends. Each later grant has more of them.
    let held = late.reduce<number | bigint>(
      (rest, [, sum]) => BigInt(rest) - sum,
      this.#counters.held.sum(id, minimumEnd),
    );
    let kept = 0;
    return grants.map((grant) => {
      if (!grant.hasEnded && grant.endsAtMs > untilMs) return grant;
      while ((late.at(-1)?.[0] ?? Infinity) < grant.endsAtMs) held = BigInt(held) + (late.pop()?.[1] ?? 0n);
      const left = Math.max(0, Math.min(grant.left, -Number(held) - kept));
      kept += left;
      return { id: grant.id, amount: grant.amount, left, endsAtMs: grant.endsAtMs, hasEnded: true };
    });
  }

  /** Returns the steps (budget.ts) to read and write the grants of a counter. A few grants are free. */
  stepsOf(id: number): number {
    const steps = Math.min(this.bytesOf(id) >> 1, listStepsMax) + 8 * (this.#lateHolds.get(id)?.size ?? 0);
    return steps <= freeStepsMax ? 0 : steps;
  }

  /** Returns the value and the grants that a counter has once its grants up to `untilMs` have ended. */
  afterEnds(id: number, untilMs: number): { readonly value: Int64; readonly grants: StoredGrants | null } {
    const counters = this.#counters;
    const before = listGrants(this.get(id));
    const after = this.#endUntil(id, before, untilMs);
    const present = counters.value(id) as Int64;
    const wanted = int64Saturate(BigInt(present) - BigInt(sumLeft(before) - sumLeft(after)));
    // A rule that came after the grant may forbid the loss. Bounds always hold.
    const { onlyUp, overdraft } = counters.ruleOf(id);
    const lowest = onlyUp ? present : overdraft ? wanted : (counters.limit(id, minimumEnd) ?? wanted);
    const value = wanted >= lowest ? wanted : lowest < present ? lowest : present;
    return { value, grants: storeGrants(after) };
  }

  /** Applies {@link CounterGrants.afterEnds}. If the value changes, it gets this position as its version. */
  applyEnds(id: number, untilMs: number, lsn: number, index: number): void {
    const { value, grants } = this.afterEnds(id, untilMs);
    if (value !== this.#counters.value(id)) this.#counters.write(id, value, lsn, index);
    this.#counters.setGrants(id, grants);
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
