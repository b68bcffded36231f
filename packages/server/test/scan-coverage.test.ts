/** The slots that masters cover for a client that scans one after another, while a slot changes its master. */
import { SlotSet } from "@quipu/routing";
import { expect, test } from "vitest";
import { ScanCoverage } from "../src/cluster/scan-coverage.ts";

/** Three masters. Each has the slot of its number, and the last one also has slot 3 at first. */
class Masters {
  ownerOfLast = 2;
  /** The master of slot 2. If it is another node, and `ownerOfLast` too, the last node is a replica. */
  ownerOfThird = 2;
  /** The nodes that take another one than `ownerOfLast` for the master of slot 3. */
  readonly beliefs = new Map<number, number>();
  #nowMs = 0;
  readonly #nodes: readonly ScanCoverage[] = [0, 1, 2].map(
    (node) =>
      new ScanCoverage({
        clock: { monotonicMs: () => this.#nowMs },
        self: String(node),
        shards: () =>
          [0, 1, this.ownerOfThird, this.beliefs.get(node) ?? this.ownerOfLast].map((master, shard) => ({
            shard,
            slots: SlotSet.of([[shard, shard]]),
            master: String(master),
          })),
        reports: () =>
          new Map(this.#nodes.flatMap(({ report }, other) => (other === node ? [] : [[String(other), report]]))),
        tellOthers: () => undefined,
      }),
  );

  constructor() {
    this.wait(2_000);
  }

  connect(host = "10.0.0.1"): { address: string; connectedAtMs: number; isClosed: boolean } {
    return { address: `${host}:${this.#nowMs}`, connectedAtMs: this.#nowMs, isClosed: false };
  }

  /** Scans these nodes, and returns how many of them cover slot 3. */
  scan(nodes: readonly number[], client = this.connect()): number {
    return nodes.filter((node) => this.page(node, 0, 0, client)).length;
  }

  wait(ms: number): void {
    for (const endMs = this.#nowMs + ms; this.#nowMs < endMs; this.#nowMs += 250) {
      for (const node of this.#nodes) node.check();
    }
  }

  /** Reads one page, and returns whether it covers slot 3. */
  page(node: number, cursor = 0, next = 0, client = this.connect()): boolean | undefined {
    const coverage = this.#nodes[node]?.coverageOf(
      { type: "scan", database: 0, cursor, count: 10, pattern: null },
      client,
    );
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

test("a slot is covered while two nodes take each other for its master", () => {
  const masters = new Masters();
  masters.beliefs.set(2, 0);
  masters.wait(1_000);
  expect(masters.scan([0, 1, 2])).toBeGreaterThan(0);
});

/** Three clients connect, the last from another host. Then node 2 becomes a master. */
function afterGrowth() {
  const masters = new Masters();
  masters.ownerOfThird = masters.ownerOfLast = 1;
  masters.wait(2_000);
  const [old, neighbour, remote] = [masters.connect(), masters.connect(), masters.connect("10.0.0.2")];
  masters.ownerOfThird = masters.ownerOfLast = 2;
  masters.wait(100_000);
  return { masters, old, neighbour, remote };
}

test("one old connection is enough to cover a new master, whose slots a new client sees once", () => {
  const { masters, old } = afterGrowth();
  expect(masters.scan([0, 1, 2])).toBe(1);
  expect(masters.scan([0], old) + masters.scan([1])).toBe(1);
});

test("a slot that goes from an unknown master to one that was scanned is covered", () => {
  const { masters, old } = afterGrowth();
  expect(masters.scan([1])).toBe(0);
  masters.ownerOfLast = 1;
  masters.wait(1_000);
  expect(masters.scan([0], old)).toBe(1);
});

test("a client that has found the new master soon sees a slot once, and others still miss nothing", () => {
  const { masters, old, neighbour, remote } = afterGrowth();
  const counts = [1, 2, 3].map(() => {
    masters.wait(1_000);
    return masters.scan([0, 1, 2], old);
  });
  expect(counts).toEqual([3, 3, 1]);
  expect([remote, neighbour].map((client) => masters.scan([0, 1], client))).toEqual([2, 2]);
  neighbour.isClosed = true;
  masters.wait(3_000);
  expect(masters.scan([0, 1, 2], old)).toBe(1);
});

test("a client on its first way through the masters does not count for another one", () => {
  const { masters, old } = afterGrowth();
  masters.scan([2]);
  masters.wait(1_000);
  expect(masters.scan([0], old)).toBe(1);
});
