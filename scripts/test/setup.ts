/** Runs before each test file: measures it, and fails it if it leaves something running. */
import { appendFileSync } from "node:fs";
import path from "node:path";
import fc from "fast-check";
import { afterAll, beforeAll, expect } from "vitest";
import { endLeftovers, openHandles } from "./leftovers.ts";
import { type FileTime, processorSeconds, timeProbe } from "./times.ts";

/**
 * Compares byte arrays quickly. Vitest's own comparison gives the same answer, but iterates byte by byte and takes most
 * of the time of some tests.
 */
function areSameBytes(left: unknown, right: unknown): boolean | undefined {
  if (!(left instanceof Uint8Array && right instanceof Uint8Array)) return undefined;
  return left.constructor === right.constructor ? Buffer.compare(left, right) === 0 : undefined;
}

// The files of a worker share its equality testers, but this module is loaded again for each file.
const added = Symbol.for("quipu.areSameBytes");
if (!(added in globalThis)) expect.addEqualityTesters([areSameBytes]);
Object.assign(globalThis, { [added]: true });

// A property without a seed of its own gets the same examples in every run.
fc.configureGlobal({ seed: 20_261_123 });

const handles = openHandles();
let start = { seconds: 0, wallMs: 0 };

// This runs after the file's imports, so the first file of a worker is not charged for loading the product.
beforeAll(() => {
  start = { seconds: processorSeconds(), wallMs: performance.now() };
});

// This hook is registered first, so it runs after the file's own hooks.
afterAll(async () => {
  const leftovers = await endLeftovers(process.env["TEST_SHARES_PROCESS"] === "1" ? handles : undefined);
  const time: FileTime = {
    file: path.relative(path.resolve(import.meta.dirname, "../.."), expect.getState().testPath ?? ""),
    seconds: processorSeconds() - start.seconds,
    wallSeconds: (performance.now() - start.wallMs) / 1000,
    probeMs: timeProbe(),
  };
  const times = process.env["TEST_TIMES"];
  if (times !== undefined) appendFileSync(times, `${JSON.stringify(time)}\n`);
  if (leftovers.length === 0) return;
  throw new Error(`This file left ${leftovers.join(", ")}. Stop what a test starts, with onTestFinished or afterAll.`);
});
