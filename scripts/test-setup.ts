/** Runs before each test file. */
import { expect } from "vitest";

/** The same answer as vitest's own comparison, which goes through an iterator byte by byte and takes most of the time of some tests. */
function areSameBytes(left: unknown, right: unknown): boolean | undefined {
  if (!(left instanceof Uint8Array && right instanceof Uint8Array)) return undefined;
  return left.constructor === right.constructor ? Buffer.compare(left, right) === 0 : undefined;
}

// The files of a worker share its testers, and this module is loaded anew for each.
const added = Symbol.for("quipu.areSameBytes");
if (!(added in globalThis)) expect.addEqualityTesters([areSameBytes]);
Object.assign(globalThis, { [added]: true });
