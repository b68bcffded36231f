/** Cells in memory, without faults of their own, for the tests of other packages. */
export { PlacedCell } from "./placed-cell.ts";
export { TestCell, TestHost } from "./test-cell.ts";
