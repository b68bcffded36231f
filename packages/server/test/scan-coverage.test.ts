/** The slots that masters cover for a client that scans one after another, while a slot changes its master. */
import { SlotSet } from "@quipu/routing";
import { expect, test } from "vitest";
import { ScanCoverage } from "../src/cluster/scan-coverage.ts";

/** Three masters. Each has the slot of its number, and the last one also has slot 3 at first. */
class Masters {
  ownerOfLast = 2;
  #nowMs = 0;
  readonly #nodes: readonly ScanCoverage[] = [0, 1, 2].map(
    (node) =>
      new ScanCoverage({
        clock: { monotonicMs: () => this.#nowMs },
        ownSlots: () => SlotSet.of([node, node === this.ownerOfLast ? 3 : node].map((slot) => [slot, slot])),
        reports: () => this.#nodes.filter((_, other) => other !== node).map(({ scanAgeMs }) => ({ scanAgeMs })),
        tellOthers: () => undefined,
      }),
  );

  wait(ms: number): void {
    for (const endMs = this.#nowMs + ms; this.#nowMs < endMs; this.#nowMs += 250) {
      for (const node of this.#nodes) node.check();
    }
  }

  /** Reads one page, and returns whether it covers slot 3. */
  page(node: number, cursor = 0, next = 0): boolean | undefined {
    const coverage = this.#nodes[node]?.coverageOf({ type: "scan", database: 0, cursor, count: 10, pattern: null });
    coverage?.onPage?.(next);
    return coverage?.slots?.has(3);
  }
}

test("a slot that goes to a master that was scanned is covered by its old one, however long the scan takes", () => {
  const masters = new Masters();
  masters.wait(1_000);
  expect(masters.page(0)).toBe(false);
  masters.ownerOfLast = 0;
  masters.wait(3_000);
  for (const node of [1, 2]) {
    for (let cursor = 0; cursor < 10; cursor++) {
      if (cursor > 0) masters.wait(30_000);
      expect(masters.page(node, cursor, (cursor + 1) % 10)).toBe(node === 2);
    }
  }
});

test("a scan that begins after a move sees the slot once", () => {
  const masters = new Masters();
  masters.wait(1_000);
  masters.ownerOfLast = 0;
  masters.wait(500);
  expect([0, 1, 2].map((node) => masters.page(node))).toEqual([true, false, false]);
});

test("clients that scan without a pause soon see a slot once again", () => {
  const masters = new Masters();
  const counts = Array.from({ length: 20 }, (_, second) => {
    if (second === 5) masters.ownerOfLast = 0;
    masters.wait(1_000);
    return [0, 1, 2].filter((node) => masters.page(node)).length;
  });
  expect(counts.join("")).toMatch(/^1+2+1+$/);
});
