/** A time series in bounded memory: the last half hour in small steps, and the last day in larger ones. */

/** A time in ms since 1970, followed by the figures. A figure is null if there was nothing to measure. */
export type Point = readonly [atMs: number, ...figures: readonly (number | null)[]];

/** A sum and the number of measurements in it, such as the total duration of some writes and their count. */
export type Sample = readonly [sum: number, count: number];

/** Computes the figures of a point from the means of its samples. All points of a curve have as many figures. */
export type FiguresOf = (means: readonly (number | null)[]) => readonly (number | null)[];

export const fineStepMs = 10_000;
const steps = [
  { stepMs: fineStepMs, pointsMax: 180 },
  { stepMs: 240_000, pointsMax: 360 },
] as const;

/** Averages samples over steps of a fixed length. Each measurement has the same weight, whichever sample it came in. */
class Steps {
  readonly #stepMs: number;
  readonly #pointsMax: number;
  readonly #figuresOf: FiguresOf;
  /** The numbers of all points in a row, with NaN for null. An array for each point would take ten times the memory. */
  readonly #numbers: number[] = [];
  #width = 0;
  /** The sums of the current step. Undefined until it has a sample. */
  #sums: readonly Sample[] | undefined;
  #endMs = 0;

  constructor({ stepMs, pointsMax }: (typeof steps)[number], figuresOf: FiguresOf) {
    this.#figuresOf = figuresOf;
    this.#stepMs = stepMs;
    this.#pointsMax = pointsMax;
  }

  /** Adds samples. Returns true if this has completed a step. */
  add(atMs: number, samples: readonly Sample[]): boolean {
    const isComplete = atMs >= this.#endMs && this.#sums !== undefined;
    if (isComplete) {
      const means = (this.#sums ?? []).map(([sum, count]) => (count === 0 ? null : sum / count));
      const point = [this.#endMs, ...this.#figuresOf(means)];
      this.#width = point.length;
      for (const figure of point) this.#numbers.push(figure ?? Number.NaN);
      if (this.#numbers.length > this.#pointsMax * this.#width) this.#numbers.splice(0, this.#width);
    }
    if (atMs >= this.#endMs) {
      this.#endMs = (Math.floor(atMs / this.#stepMs) + 1) * this.#stepMs;
      this.#sums = undefined;
    }
    const before = this.#sums;
    this.#sums = samples.map(([sum, count], index) => {
      const [earlierSum, earlierCount] = before?.[index] ?? [0, 0];
      return [earlierSum + sum, earlierCount + count];
    });
    return isComplete;
  }

  lastAtMs(): number | null {
    return this.#numbers.at(-this.#width) ?? null;
  }

  points(): readonly Point[] {
    const points: Point[] = [];
    for (let at = 0; at < this.#numbers.length; at += this.#width) {
      const [atMs = 0, ...figures] = this.#numbers.slice(at, at + this.#width);
      points.push([atMs, ...figures.map((figure) => (Number.isNaN(figure) ? null : figure))]);
    }
    return points;
  }
}

export class Curve {
  readonly #fine: Steps;
  readonly #coarse: Steps;

  constructor(figuresOf: FiguresOf = (means) => means) {
    this.#fine = new Steps(steps[0], figuresOf);
    this.#coarse = new Steps(steps[1], figuresOf);
  }

  /** Adds samples, and returns true if {@link Curve.points} has a new point. `atMs` must never decrease. */
  add(atMs: number, samples: readonly Sample[]): boolean {
    this.#coarse.add(atMs, samples);
    return this.#fine.add(atMs, samples);
  }

  /** The time of the newest point, or null if there is none. */
  get lastAtMs(): number | null {
    return this.#fine.lastAtMs();
  }

  /** The points, oldest first. */
  get points(): readonly Point[] {
    const fine = this.#fine.points();
    const [first] = fine;
    const earlier = first === undefined ? [] : this.#coarse.points().filter(([atMs]) => atMs < first[0]);
    return [...earlier, ...fine];
  }
}
