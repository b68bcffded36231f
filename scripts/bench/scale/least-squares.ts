/** Non-negative least squares by coordinate descent: a few unknowns, a few dozen equations. */

export interface Equation {
  readonly factors: readonly number[];
  /** The right-hand side of the equation; above 0. */
  readonly sum: number;
}

/** The number of iterations: far more than the unknowns need to converge. */
const sweeps = 20_000;

/** Returns the non-negative unknowns that minimize the squared errors. Each error is relative to its equation's sum. */
export function leastSquares(equations: readonly Equation[]): readonly number[] {
  const columns = (equations[0]?.factors ?? []).map((_, at) =>
    equations.map(({ factors, sum }) => (factors[at] ?? 0) / sum),
  );
  const unknowns = columns.map(() => 0);
  let errors = equations.map(() => 1);
  for (let sweep = 0; sweep < sweeps; sweep++) {
    for (const [at, column] of columns.entries()) {
      const present = unknowns[at] ?? 0;
      const step = Math.max(-present, dot(column, errors) / dot(column, column));
      unknowns[at] = present + step;
      errors = errors.map((error, row) => error - step * (column[row] ?? 0));
    }
  }
  return unknowns;
}

function dot(left: readonly number[], right: readonly number[]): number {
  return left.reduce((sum, value, at) => sum + value * (right[at] ?? 0), 0);
}
