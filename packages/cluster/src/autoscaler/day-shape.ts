/**
 * Learns the daily pattern of a cluster's demand: one average for each half hour, in UTC. The forecast is this pattern,
 * scaled by how today compares with it (docs/design/sharding.md#autoscaler).
 */
import { type Frozen } from "@quipu/core";
import { z } from "zod";

export const slotsPerDay = 48;
const slotMs = 30 * 60_000;
const dayMs = slotsPerDay * slotMs;
/** The weight of a new day in the averages. They adapt within a week, and one unusual day does not spoil them. */
const newDayShare = 0.3;
/** The half-life with which `level` follows the demand: longer than a peak of a few minutes, shorter than a day. */
const levelHalfLifeMs = 60 * 60_000;
/** The largest factor by which `level` may be above or below 1. */
const levelMax = 1.5;
/**
 * The number of nodes added to both sides of the ratio, so that a small change of a near-zero demand at night does not
 * double `level`.
 */
const levelFloor = 0.5;

/** The learned daily pattern, as it is stored. Its size does not grow with the age of the cluster. */
export type DayShape = Frozen<z.infer<typeof dayShapeSchema>>;

export const dayShapeSchema = z.object({
  /** The average demand of each half hour. Null for a half hour that was not observed yet. */
  averages: z.array(z.number().nullable()).length(slotsPerDay),
  /** The samples of the current half hour. */
  present: z.object({ slot: z.number(), sum: z.number(), count: z.number() }),
  /** The ratio of today's demand to the usual demand. */
  level: z.number(),
  atMs: z.number(),
});

export const noShape: DayShape = {
  averages: Array.from({ length: slotsPerDay }, () => null),
  present: { slot: -1, sum: 0, count: 0 },
  level: 1,
  atMs: 0,
};

/**
 * Adds a sample of the demand. Call it several times in each half hour. `nowMs` may go backwards, as when another
 * node's clock is used.
 */
export function learn(shape: DayShape, nowMs: number, demand: number): DayShape {
  const slot = Math.floor((nowMs % dayMs) / slotMs);
  const { present } = shape;
  const isSame = slot === present.slot && nowMs - shape.atMs < slotMs;
  const averages = isSame ? shape.averages : withPresent(shape);
  const usual = usualAt(averages, nowMs);
  const now = usual === undefined ? 1 : (demand + levelFloor) / (usual + levelFloor);
  const kept = 0.5 ** (Math.max(0, nowMs - shape.atMs) / levelHalfLifeMs);
  return {
    averages,
    present: { slot, sum: (isSame ? present.sum : 0) + demand, count: (isSame ? present.count : 0) + 1 },
    level: kept * shape.level + (1 - kept) * Math.min(levelMax, Math.max(1 / levelMax, now)),
    atMs: nowMs,
  };
}

function withPresent({ averages, present: { slot, sum, count } }: DayShape): readonly (number | null)[] {
  if (count === 0) return averages;
  const before = averages[slot] ?? null;
  const now = sum / count;
  return averages.with(slot, before === null ? now : (1 - newDayShare) * before + newDayShare * now);
}

/**
 * Returns the highest expected demand from `fromMs` to `untilMs`, or undefined if these hours were not observed yet.
 */
export function expectedUntil({ averages, level }: DayShape, fromMs: number, untilMs: number): number | undefined {
  let highest: number | undefined;
  // A line between two averages is highest at one of its ends.
  for (let atMs = fromMs; ; atMs = Math.min(untilMs, atMs + slotMs)) {
    const usual = usualAt(averages, atMs);
    if (usual === undefined) return undefined;
    highest = Math.max(highest ?? 0, level * usual);
    if (atMs >= untilMs) return highest;
  }
}

/** Returns the usual demand at a time, interpolated between the midpoints of two half hours. */
function usualAt(averages: DayShape["averages"], atMs: number): number | undefined {
  const index = (atMs % dayMs) / slotMs - 0.5 + slotsPerDay;
  const before = averages[Math.floor(index) % slotsPerDay] ?? null;
  const after = averages[(Math.floor(index) + 1) % slotsPerDay] ?? null;
  if (before === null || after === null) return undefined;
  const share = index % 1;
  return (1 - share) * before + share * after;
}
