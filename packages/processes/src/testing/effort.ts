/**
 * Scales the work of a test by `TEST_EFFORT`: 0.1 in `npm test`, 1 in the deep run and where it is not set. A quick
 * file that uses these functions runs in both (scripts/test/plan.ts).
 */

/** @throws Error if `TEST_EFFORT` is not a positive number. */
function factor(): number {
  const text = process.env["TEST_EFFORT"] ?? "1";
  const value = Number(text);
  if (!(value > 0 && Number.isFinite(value))) {
    throw new Error(`TEST_EFFORT is "${text}". Set it to a positive number: 0.1 is a tenth of the work, 1 is all.`);
  }
  return value;
}

/** Scales a count of runs, seeds or entries: a tenth of `full` in `npm test`, all of it in the deep run, at least 1. */
export function effort(full: number): number {
  return Math.max(1, Math.round(full * factor()));
}

/** False in `npm test`. For assertions that hold only after all runs, such as "every rare case has occurred". */
export function isFullEffort(): boolean {
  return factor() >= 1;
}

/** Takes the first tenth of `cases` in `npm test`, at least one, and all of them in the deep run. */
export function sample<Case>(cases: readonly Case[]): Case[] {
  return cases.slice(0, effort(cases.length));
}

/** Returns the step of a loop over offsets or crash points: 11 in `npm test`, 1 in the deep run. */
export function stride(): number {
  // An odd step meets every position within the words and sectors of a file.
  return Math.ceil(1 / factor()) | 1;
}

/**
 * Lists the integers from `from` up to but not including `to`, in order. The deep run gets all of them. `npm test` gets
 * every eleventh, the first and the last, and each of `boundaries` with its two neighbours.
 */
export function sweep(from: number, to: number, boundaries: readonly number[] = []): number[] {
  const step = stride();
  const kept = new Set([to - 1, ...boundaries.flatMap((at) => [at - 1, at, at + 1])]);
  const all = Array.from({ length: Math.max(0, to - from) }, (_, index) => from + index);
  return all.filter((at) => (at - from) % step === 0 || kept.has(at));
}
