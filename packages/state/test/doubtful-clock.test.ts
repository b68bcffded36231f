/** Tests records whose writer's clock is ahead of log time and not trusted yet: lifetimes count from that clock. */
import { ByteReader } from "@quipu/core";
import { beforeEach, describe, expect, test, vi } from "vitest";
import { noFeatureLevel } from "@quipu/tables/common/feature-level";
import { readRecordId, recordHeaderBytes, withoutCommands } from "@quipu/tables/common/record-header";
import type { Command } from "../src/record/command.ts";
import { HoldSearch } from "../src/searches/hold-search.ts";
import { bytes, type Plain } from "./bench.ts";
import { grant, hold, release, settle, windowRule } from "./support/hold-commands.ts";
import { awaitLock, lock } from "./support/lock-commands.ts";
import { ShardBench } from "./transactions/shard-bench.ts";

const dayMs = 86_400_000;
const key = bytes("k");
const id = { node: 1, incarnation: 1, number: 1 };

class DoubtfulBench extends ShardBench {
  clockMs = 0;

  override finish(): Uint8Array {
    return this.builder.finish({ ...id, number: ++this.number }, this.timeMs, noFeatureLevel, this.clockMs);
  }
}

let bench: DoubtfulBench;

beforeEach(() => {
  bench = new DoubtfulBench();
  bench.clockMs = bench.timeMs + 3 * dayMs;
});

/** The clock was right. */
function believe(): void {
  bench.timeMs = bench.clockMs;
  bench.clockMs = 0;
  bench.tick(1);
}

/** Time passes, and the clock is still in doubt. */
function pass(ms: number): void {
  bench.clockMs += ms;
  bench.tick(ms);
}

const expire = (ms: number): Command => ({
  type: "expire",
  database: 0,
  key,
  expiry: { type: "in", ms },
  conditions: { ifNone: false, ifSome: false, ifLater: false, ifEarlier: false },
});

test("EXPIRE counts from the clock, so that the key lives as long as it should once the clock is believed", () => {
  bench.run({ type: "add", database: 0, key, delta: 1 });
  bench.run(expire(100));
  believe();
  expect(bench.get("k")).toBe("1");
  bench.tick(99);
  expect(bench.get("k")).toBe(null);
});

test("a lifetime that is over ends the key at once", () => {
  bench.run({ type: "add", database: 0, key, delta: 1 });
  expect(bench.run(expire(-1))).toBe("1");
  expect(bench.get("k")).toBe(null);
});

test("an idempotency key is kept for its whole retention; one that was born days after the log's time is taken", () => {
  const add = (name: string, bornAtMs: number | null): Plain => {
    const command = { type: "add", database: 0, key, delta: 1 } as const;
    return bench.run({ type: "once", id: bytes(name), retentionMs: dayMs, bornAtMs, command });
  };
  const bornAtMs = bench.clockMs;
  expect([add("plain", null), add("timed", bornAtMs)]).toEqual(["1", "2"]);
  believe();
  expect([add("plain", null), add("timed", bornAtMs)]).toEqual(["1", "2"]);
});

test("a session may end as late as by the clock", () => {
  const operations = [{ type: "add", database: 0, key, delta: 1 } as const];
  const session = { type: "session", session: bytes("s"), number: 1, lowestOpen: 1, operations } as const;
  expect(bench.run({ ...session, expiresAtMs: bench.clockMs + 6 * dayMs })).not.toBe("INVALID_ARGUMENT");
  expect(bench.run({ ...session, expiresAtMs: bench.clockMs + 8 * dayMs })).toBe("INVALID_ARGUMENT");
});

describe("a lock whose lease is a second", () => {
  beforeEach(() => {
    expect(bench.run(lock("job", { leaseMs: 1_000 }))).toBe("1");
  });

  const isFreeAfter = (ms: number): void => {
    pass(ms - 1);
    expect(bench.run(lock("job"))).toBe(null);
    pass(1);
    expect(bench.run(lock("job"))).toBe("2");
  };

  test("is free after it, while the clock is still in doubt", () => isFreeAfter(1_000));

  test("is not free earlier because the clock is believed meanwhile", () => {
    pass(400);
    believe();
    isFreeAfter(599);
  });

  test("is free after another second at the latest if the clock was set back", () => {
    pass(400);
    bench.clockMs -= 2 * dayMs;
    pass(600);
    isFreeAfter(1_000);
  });
});

describe("a hold of the last piece for a second", () => {
  beforeEach(() => {
    bench.run({ type: "add", database: 0, key, delta: 1 });
    bench.run({ type: "setKeyRule", database: 0, key, change: { minimum: 0 } });
    expect(bench.run(hold("cart", 1_000, { k: -1 }))).toEqual(["-1"]);
  });

  const isBackAfter = (ms: number): void => {
    // Once log time has caught up, records have no clock.
    const wait = (byMs: number): void => (bench.clockMs === 0 ? bench.tick(byMs) : pass(byMs));
    wait(ms - 1);
    expect(bench.run(hold("other", 1, { k: -1 }))).toBe("OUT_OF_BOUNDS");
    wait(1);
    expect(bench.run(hold("other", 1, { k: -1 }))).toEqual(["-1"]);
  };

  test("comes back after it, while the clock is still in doubt", () => isBackAfter(1_000));

  test("does not come back earlier because the clock is believed meanwhile", () => {
    pass(400);
    believe();
    isBackAfter(599);
  });

  test("comes back after another second at the latest if the clock was wrong", () => {
    bench.clockMs = 0;
    bench.tick(1_000);
    isBackAfter(1_000);
  });

  test("lasts as long as it is extended", () => {
    pass(400);
    const expiresAtMs = bench.clockMs + 5_000;
    expect(bench.run({ type: "extend", database: 0, key: bytes("cart"), lifetimeMs: 5_000 })).toBe(`${expiresAtMs}`);
    isBackAfter(5_000);
  });

  test.each([
    ["settled", (): unknown => bench.run(settle("cart"))],
    ["released", (): unknown => bench.run(release("cart"))],
    ["over", (): unknown => pass(1_000)],
  ])("that is %s is still known when the clock is believed, so that a retry holds nothing", (_, end) => {
    end();
    bench.run({ type: "add", database: 0, key, delta: 1 });
    believe();
    expect(bench.run(hold("cart", 1_000, { k: -1 }))).toBe("HOLD_ENDED");
  });
});

test("who waits for a lock is answered in time, also if the clock is set back", () => {
  bench.run(lock("job", { leaseMs: 60_000 }));
  const waits = (): void => {
    const [token] = bench.run(lock("job", { waitMs: 1_500 })) as readonly string[];
    expect(bench.run(awaitLock("job", Number(token)))).toBe("waits");
  };
  const answers = (): readonly Plain[] => bench.takeResumed().map(([, outcome]) => outcome);
  waits();
  pass(1_499);
  expect(answers()).toEqual([]);
  pass(1);
  expect(answers()).toEqual([null]);
  waits();
  bench.clockMs -= 2 * dayMs;
  pass(1_500);
  pass(3_000);
  expect(answers()).toEqual([null]);
});

test("the clock stands behind the commands, and goes with them", () => {
  bench.builder.add(0, key, 0, key.length, 1);
  const record = bench.builder.finish(id, 1_000, noFeatureLevel, 5_000);
  expect(readRecordId(record)).toMatchObject({ ...id, stampMs: 1_000, clockMs: 5_000 });
  expect(readRecordId(record.subarray(0, recordHeaderBytes))).toBeUndefined();
  expect(readRecordId(withoutCommands(record))).toMatchObject({ ...id, stampMs: 1_000, clockMs: 0 });
});

test("a refusal in doubt does not depend on which flushed keys a replica has swept", () => {
  const replies = [0, 10_000].map((flushedAtOnceMax) => {
    const other = new DoubtfulBench({ flushedAtOnceMax });
    other.run({ type: "add", database: 0, key, delta: 1 });
    other.run(expire(dayMs));
    other.run({ type: "flush", database: 0 });
    other.clockMs = other.timeMs + 3 * dayMs;
    return other.run({ type: "keys", database: 0, pattern: bytes("*") });
  });
  expect(replies[0]).toEqual(replies[1]);
});

test("the holds of a user are found, even if they were opened under a wrong clock", () => {
  bench.run(hold("cart", 60_000, { k: 1 }));
  bench.clockMs = 0;
  bench.tick(1);
  const search = new HoldSearch([bytes("")], bench.timeMs);
  bench.machine.search(search);
  expect(search.found).toHaveLength(1);
});

test("KEEP does not change while a window has ended by the clock only", () => {
  const { clockMs } = bench;
  bench.clockMs = 0;
  bench.run(windowRule("k", dayMs, { keep: 9 }));
  bench.run({ type: "settleWindows", database: null, version: 1 });
  bench.run({ type: "add", database: 0, key, delta: 1 });
  bench.clockMs = clockMs;
  const change = windowRule("k", dayMs, {}, 2);
  const inDoubt = bench.run(change);
  believe();
  expect([inDoubt, bench.run(change)]).toEqual(["OVERLOADED", "1"]);
});

test("commands on a counter with grants in doubt do not each decode them", () => {
  const addTo = (delta: number): Plain => bench.run({ type: "add", database: 0, key, delta });
  bench.clockMs = 0;
  bench.run(grant("k", "spent", 5, bench.timeMs + dayMs));
  for (let at = 0; at < 100; at++) bench.run(grant("k", `g${at}`, 10, bench.timeMs + 4 * dayMs));
  addTo(-5);
  bench.clockMs = bench.timeMs + 3 * dayMs;
  expect(addTo(-1)).toBe("999");
  using decode = vi.spyOn(ByteReader.prototype, "varint");
  pass(1);
  expect(addTo(-1)).toBe("998");
  expect(decode.mock.calls.length).toBeLessThan(100);
  bench.clockMs += 2 * dayMs;
  expect(addTo(-1)).toBe("OVERLOADED");
  decode.mockClear();
  expect(addTo(-1)).toBe("OVERLOADED");
  expect(decode.mock.calls.length).toBeLessThan(100);
  bench.clockMs -= 2 * dayMs;
  expect(addTo(-1)).toBe("997");
});
