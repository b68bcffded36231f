/** Models the held amounts of a counter naively: they are summed over all open holds each time. */
import { keySlot, type Slot, tagOfSlot } from "@quipu/routing";
import type { Operation } from "../operations/operations.ts";
import { bytesOf } from "./text.ts";

export interface ModelPortion {
  readonly delta: bigint;
  /**
   * The `born` of the counter from which the amount was taken. Null if there was none, so that it was reserved under
   * the name.
   */
  readonly born: number | null;
  /** Orders the portion among the ends of grants. */
  readonly serial: number;
  readonly windowEndMs: number | undefined;
}

export interface ModelAmount {
  readonly key: string;
  readonly opened: bigint;
  readonly booked: bigint;
  /** One for the opening and for each growth, the oldest first. Only the last one stays when it is used up. */
  readonly portions: readonly ModelPortion[];
}

export const heldIn = ({ portions }: ModelAmount): bigint => portions.reduce((sum, { delta }) => sum + delta, 0n);

export interface ModelHold {
  readonly database: number;
  readonly id: string;
  readonly request: string;
  readonly owner: string | undefined;
  readonly openedAtMs: number;
  /** The end of the hold, by the clock. */
  readonly expiresAtMs: number;
  /**
   * Set only while log time is behind the clock. The hold is checked again at `fromMs` in log time, and was given at
   * most `lifetimeMs`.
   */
  readonly early: { readonly fromMs: number; readonly lifetimeMs: number } | undefined;
  readonly state: "open" | "settled" | "released" | "expired";
  readonly amounts: readonly ModelAmount[];
  readonly spread: Extract<Operation, { readonly type: "hold" }>["spread"];
  /** Set for a pass or a reserve. Its amounts of 0 count as held. */
  readonly isOfPlan?: true;
}

interface Holds {
  readonly holds: ReadonlyMap<string, ModelHold>;
}

/** A counter, or the name of one that does not exist. */
export interface CounterName {
  readonly database: number;
  readonly key: string;
  readonly born?: number;
}

/** Returns the portions that an open hold has of the counter. */
function portionsFrom(hold: ModelHold, name: CounterName): readonly ModelPortion[] {
  if (hold.state !== "open" || hold.database !== name.database) return [];
  const portions = hold.amounts.find(({ key }) => key === name.key)?.portions ?? [];
  return portions.filter(({ delta, born }) => (delta !== 0n || hold.isOfPlan) && (born === null || born === name.born));
}

/** Returns the sums that open holds will subtract from the counter (0 or less) and add to it. */
export function heldOf(state: Holds, name: CounterName): { readonly down: bigint; readonly up: bigint } {
  const deltas = amountsHeldOf(state, name).map(({ delta }) => delta);
  const sum = (of: readonly bigint[]): bigint => of.reduce((total, delta) => total + delta, 0n);
  return { down: sum(deltas.filter((delta) => delta < 0n)), up: sum(deltas.filter((delta) => delta > 0n)) };
}

export function amountsHeldOf(state: Holds, name: CounterName): readonly ModelPortion[] {
  return [...state.holds.values()].flatMap((hold) => portionsFrom(hold, name));
}

/** A hold that has reserved under the name, and has then grown on the counter, is listed twice. */
export function openHoldsOn(state: Holds, name: CounterName): readonly ModelHold[] {
  return [...state.holds.values()].flatMap((hold) =>
    [...new Set(portionsFrom(hold, name).map(({ born }) => born))].map(() => hold),
  );
}

export const slotOf = (key: string): number => keySlot(bytesOf(key));

/**
 * True if the hold's id and all its counters are in these slots. The counters of a settled or released hold do not
 * count.
 */
export function isIn({ id, amounts, state, spread }: ModelHold, has: (slot: number) => boolean): boolean {
  const isKept = state === "open" || state === "expired";
  return has(slotOf(id)) && (spread !== null || !isKept || amounts.every(({ key }) => has(slotOf(key))));
}

/** Converts a hold to its cross-shard form: an entry for its id, and one for each other slot with counters. */
export function partsOf(hold: ModelHold): readonly ModelHold[] {
  if (hold.spread !== null || hold.state === "settled" || hold.state === "released") return [hold];
  const slots = new Set(hold.amounts.map(({ key }) => slotOf(key)));
  slots.delete(slotOf(hold.id));
  const amountsIn = (slot: number): ModelHold["amounts"] => hold.amounts.filter(({ key }) => slotOf(key) === slot);
  const indexesIn = (slot: number): number[] => amountsIn(slot).map((amount) => hold.amounts.indexOf(amount));
  const stamp = hold.state === "expired" ? hold.openedAtMs : "";
  const parts = [...slots].map((slot) => ({ slot, id: `\0${stamp}{${tagOfSlot(slot as Slot)}}${hold.id}` }));
  const spread = {
    type: "primary",
    request: { low: 0, high: 0 },
    indexes: indexesIn(slotOf(hold.id)),
    parts: parts.map(({ slot, id }) => ({
      key: bytesOf(id),
      indexes: indexesIn(slot),
      counters: amountsIn(slot).map(({ key }) => bytesOf(key)),
    })),
  } as const;
  return [
    { ...hold, amounts: amountsIn(slotOf(hold.id)), spread },
    ...parts.map(({ slot, id }) => ({
      ...hold,
      id,
      amounts: amountsIn(slot),
      spread: { type: "part", primary: bytesOf(hold.id), request: { low: 0, high: 0 } } as const,
    })),
  ];
}

export function partCount({ spread }: ModelHold): number {
  return spread?.type === "primary" ? spread.parts.length : 0;
}
