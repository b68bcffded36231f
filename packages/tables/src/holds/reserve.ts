/**
 * The reserve of a period: a hold on the credit for what the open estimates of an allowance exceed it by
 * (docs/design/plans.md#allowance-and-credit). It also keeps the period's paid part and debt from becoming final before its
 * passes have ended.
 */
import { maximumEnd } from "../common/counter-entry.ts";
import { type KeyName, type Position, positionText, samePosition } from "../common/keys.ts";
import { textOutcome } from "../common/outcome.ts";
import { ownerPrefix } from "../common/owners.ts";
import type { KeyStore } from "../counters/key-store.ts";
import { planLimits } from "../rules/plans.ts";
import { dayMs } from "../rules/window.ts";
import type { EndContext } from "../storage/state-table.ts";
import { type HeldAmount, type HoldContent, type Portion, portionsOf } from "./hold.ts";
import { endAt, type HoldEnd } from "./hold-ends.ts";
import { planHoldName } from "./pass.ts";

/** The members of the hold store that this file uses. */
export interface ReserveHolds {
  find(database: number, name: Uint8Array): number;
  content(id: number): HoldContent;
  counterOf(database: number, key: Uint8Array, portion: Portion): number;
  catchUpWindows(database: number, amounts: readonly HeldAmount[], context: EndContext): void;
  dropEntry(id: number): void;
  add(
    database: number,
    name: Uint8Array,
    hold: HoldContent & {
      readonly user: Uint8Array;
      readonly openedAtMs: number;
      readonly end: HoldEnd;
      readonly fingerprint: typeof noFingerprint;
    },
  ): void;
}

export const noFingerprint: { readonly low: number; readonly high: number } = { low: 0, high: 0 };

/** The window of an allowance's counter in which passes were admitted. */
export interface HeldPeriod extends KeyName {
  readonly mark: Position;
}

export interface Reserve {
  /** What is reserved of the credit, the oldest first. All amounts are negative. */
  readonly portions: readonly Portion[];
  readonly creditKey: Uint8Array;
  /** Amounts of 0 on the paid part and the debt. */
  readonly pins: readonly HeldAmount[];
}

export const noReserve: Reserve = { portions: [], creditKey: new Uint8Array(0), pins: [] };

const nameOf = ({ key, mark }: HeldPeriod): Uint8Array =>
  planHoldName("reserve", key, textOutcome(`reserve@${positionText(mark.lsn, mark.index)}`).value);

/** Returns the reserve of a period, whose windows are up to date afterwards if `context` is given. */
export function reserveOf(holds: ReserveHolds, period: HeldPeriod, context?: EndContext): Reserve {
  const id = holds.find(period.database, nameOf(period));
  if (id < 0) return noReserve;
  const { amounts } = holds.content(id);
  if (context !== undefined) holds.catchUpWindows(period.database, amounts, context);
  const credit = amounts.find(({ delta }) => delta < 0);
  const pins = amounts.filter((amount) => amount !== credit);
  return credit === undefined ? { ...noReserve, pins } : { portions: portionsOf(credit), creditKey: credit.key, pins };
}

export const sumOf = (portions: readonly Portion[]): number =>
  portions.reduce((sum, { delta }) => sum - Number(delta), 0);

/**
 * Divides portions into the oldest `amount` and the rest. The oldest are spent and given back first: only they can keep a
 * grant that has ended, and each later one was covered by other credit.
 */
export function oldestOf(portions: readonly Portion[], amount: number): readonly [Portion[], Portion[]] {
  const taken: Portion[] = [];
  const rest: Portion[] = [];
  let left = amount;
  for (const { delta, mark, windowEndMs, afterGrant } of portions) {
    const part = Math.max(0, Math.min(left, -Number(delta)));
    left -= part;
    if (part > 0) taken.push({ delta: -part, mark, windowEndMs, afterGrant });
    if (part < -Number(delta)) rest.push({ delta: Number(delta) + part, mark, windowEndMs, afterGrant });
  }
  return [taken, rest];
}

/** Returns the portions with a newer one, which joins the last if no grant has ended in between. */
export function withPortion(portions: readonly Portion[], added: Portion): readonly Portion[] {
  const last = portions.at(-1);
  const isSameCounter = last?.mark && added.mark ? samePosition(last.mark, added.mark) : last?.mark === added.mark;
  if (last === undefined || !isSameCounter || last.afterGrant !== added.afterGrant) return [...portions, added];
  return [...portions.slice(0, -1), { ...last, delta: Number(last.delta) + Number(added.delta) }];
}

/** Returns what open estimates exceed the rest of an allowance by. */
export function beyondAllowance(size: number | null, used: number, estimates: number): number {
  return size === null ? 0 : Math.max(0, estimates - Math.max(0, size - used));
}

/** Replaces the reserve of a period. An empty one is not stored. */
export function putReserve(holds: ReserveHolds, period: HeldPeriod, reserve: Reserve, { clockMs }: EndContext): void {
  const name = nameOf(period);
  const id = holds.find(period.database, name);
  if (id >= 0) holds.dropEntry(id);
  const [first, ...later] = reserve.portions;
  const stream = later.length === 0 ? null : { opened: -1, booked: 0, later };
  const amounts = first === undefined ? reserve.pins : [{ ...first, key: reserve.creditKey, stream }, ...reserve.pins];
  if (amounts.length === 0) return;
  // It outlasts every pass, and ends by itself only if an ordinary hold on the allowance was the last one in its period.
  const end = endAt(clockMs + planLimits.lifetimeMaxMs + planLimits.lapsedMs + dayMs);
  const user = ownerPrefix(undefined);
  const hold = { owner: null, amounts, spread: null, user, openedAtMs: clockMs, end, fingerprint: noFingerprint };
  holds.add(period.database, name, hold);
}

/** Gives back what the reserve of an allowance no longer needs, after a pass has lapsed or ended. Changes no counter. */
export function shrinkReserve(
  counters: KeyStore,
  holds: ReserveHolds,
  database: number,
  pin: HeldAmount,
  context: EndContext,
): void {
  const { key, mark } = pin;
  if (mark === null) return;
  const period = { database, key, mark };
  const reserve = reserveOf(holds, period, context);
  if (reserve === noReserve) return;
  const id = holds.counterOf(database, key, pin);
  const closed = id < 0 ? counters.windows.withMark(period, mark) : undefined;
  if ((id < 0 ? counters.outliving.count(period, mark) : counters.held.holdsByMark(id)) === 0)
    return putReserve(holds, period, noReserve, context);
  const size = id < 0 ? (closed?.limit ?? 0) : (counters.bound(id, maximumEnd) ?? 0);
  const used = id < 0 ? (closed?.used ?? 0) : counters.value(id);
  const estimates = id < 0 ? counters.outliving.sum(period, mark) : counters.held.sum(id, maximumEnd);
  const needed = beyondAllowance(Number(size), Number(used), Number(estimates));
  const [, portions] = oldestOf(reserve.portions, sumOf(reserve.portions) - needed);
  putReserve(holds, period, { ...reserve, portions }, context);
}
