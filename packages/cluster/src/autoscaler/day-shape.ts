/**
 * How the demand of a cluster usually goes over a day, learned from its own days: one average for each half hour, in UTC. With how today
 * compares to that, it says what comes next (decision 0044).
 */

/** As stored: bounded, whatever the age of the cluster. */
export interface DayShape {
  /** By half hour; null: not seen yet. */
  readonly averages: readonly (number | null)[];
  /** The present half hour, so far. */
  readonly present: { readonly slot: number; readonly sum: number; readonly count: number };
  /** Today's demand, as a part of the usual one. */
  readonly level: number;
  readonly atMs: number;
}

export const slotsPerDay = 48;
const slotMs = 30 * 60_000;
const dayMs = slotsPerDay * slotMs;
/** Of a new day in the averages: they follow within a week, and one strange day does not spoil them. */
const newDayShare = 0.3;
/** Today's level follows the demand so fast. Slower than a peak of some minutes, faster than a day. */
const levelHalfLifeMs = 60 * 60_000;
/** A day is never taken for more different from the usual ones than by this factor. */
const levelMax = 1.5;
/** Added to both sides of the comparison, in nodes: at night, little more than nothing is not a day of twice the demand. */
const levelFloor = 0.5;

export const noShape: DayShape = {
  averages: Array.from({ length: slotsPerDay }, () => null),
  present: { slot: -1, sum: 0, count: 0 },
  level: 1,
  atMs: 0,
};

/** Some times in each half hour. A time that goes back, as that of another node may, is taken as it is. */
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

/** The highest demand from now until then; undefined: these hours were not seen yet. */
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

/** On the line between the middles of two half hours. */
function usualAt(averages: DayShape["averages"], atMs: number): number | undefined {
  const place = (atMs % dayMs) / slotMs - 0.5 + slotsPerDay;
  const before = averages[Math.floor(place) % slotsPerDay] ?? null;
  const after = averages[(Math.floor(place) + 1) % slotsPerDay] ?? null;
  if (before === null || after === null) return undefined;
  const share = place % 1;
  return (1 - share) * before + share * after;
}
