/**
 * Tests watches of missing keys: every removal of the key breaks the watch, and removals of other keys hardly ever do.
 */
import { lsn } from "@quipu/core";
import type { Position } from "@quipu/tables/common/keys";
import { removalBucket } from "@quipu/tables/counters/removals";
import { describe, expect, test } from "vitest";
import type { Operation } from "../src/operations/operations.ts";
import type { TransactionCommand } from "../src/record/command.ts";
import { Bench, bytes } from "./bench.ts";
import { restoreFrom } from "./support/memory-store.ts";

const watched = "{u}:lock";

const set = (key: string, database = 0): Operation => ({
  type: "set",
  ...{ database, key: bytes(key), value: bytes("1"), condition: "always", returnPrevious: false },
  expiry: { type: "clear" },
});
const remove = (key: string, database = 0): Operation => ({ type: "delete", database, keys: [bytes(key)] });

class WatchBench extends Bench {
  /** Returns the version that WATCH reads. */
  version(): Position {
    const text = this.read({ type: "versionOf", database: 0, key: bytes(watched) }) as string;
    const [position = 0, index = 0] = text.split("-").map(Number);
    return { lsn: lsn(position), index };
  }

  /** Runs EXEC after a WATCH that read `version`. */
  execute(version: Position): "done" | "refused" {
    const watches = [{ database: 0, key: bytes(watched), version }];
    const command: TransactionCommand = {
      ...{ type: "transaction", watches, conditions: [], atomicity: "each" },
      operations: [set(watched)],
    };
    return this.run(command) === null ? "refused" : "done";
  }
}

describe("the watch of an absent key holds", () => {
  const others: Readonly<Record<string, readonly Operation[]>> = {
    "another key of its hash tag is deleted": [set("{u}:other"), remove("{u}:other")],
    "the same name is deleted in another database": [set(watched, 3), remove(watched, 3)],
    "everything is flushed": [set("{u}:other"), { type: "flush", database: null }],
    "it is deleted, which changes nothing": [remove(watched)],
  };
  test.each(Object.entries(others))("while %s", (_, operations) => {
    const bench = new WatchBench();
    bench.run(set(watched));
    bench.run(remove(watched));
    const version = bench.version();
    for (const operation of operations) bench.run(operation);
    expect(bench.execute(version)).toBe("done");
  });
});

describe("the watch of an absent key is broken", () => {
  const changes: Readonly<Record<string, readonly Operation[]>> = {
    "by its creation": [set(watched)],
    "by its creation and deletion": [set(watched), remove(watched)],
    "by its creation and a flush": [set(watched), { type: "flush", database: null }],
  };
  test.each(Object.entries(changes))("%s", (_, operations) => {
    const bench = new WatchBench();
    const version = bench.version();
    for (const operation of operations) bench.run(operation);
    expect(bench.execute(version)).toBe("refused");
  });

  test("by a creation and deletion that a replica knows from a snapshot only", () => {
    const bench = new WatchBench();
    const version = bench.version();
    bench.run(set(watched));
    bench.run(remove(watched));
    const restored = Object.assign(new WatchBench(), {
      machine: restoreFrom([...bench.machine.snapshot()]),
      ...{ lsn: bench.lsn, number: bench.number },
    });
    expect(restored.machine.stateHash()).toBe(bench.machine.stateHash());
    expect(restored.execute(version)).toBe("refused");
  });
});

test("a deletion disturbs watches of one key in 16,384", () => {
  const bucket = removalBucket({ database: 0, key: bytes(watched) });
  let sharing = 0;
  for (let i = 0; i < 163_840; i++) if (removalBucket({ database: 0, key: bytes(`{u}:${i}`) }) === bucket) sharing++;
  expect(sharing).toBeGreaterThan(0);
  expect(sharing).toBeLessThan(25); // 10 are expected.
});
