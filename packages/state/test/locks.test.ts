/**
 * Tests waiting for locks, and the effects of splits, transactions and restores on them. The rest is compared with the
 * model.
 */
import { keySlot, SlotSet, slotCount } from "@quipu/routing";
import type { SplitCommand } from "@quipu/tables/common/split-command";
import { describe, expect, test } from "vitest";
import { CounterMachine } from "../src/machine/machine.ts";
import type { ReadOperation } from "../src/operations/operations.ts";
import type { Command } from "../src/record/command.ts";
import { bytes, type Plain } from "./bench.ts";
import { awaitLock, fencedBy, lock, lockedBy, renewLock, unlock } from "./support/lock-commands.ts";
import { add, finish, prepare, ShardBench, workOf } from "./transactions/shard-bench.ts";

const all: ReadOperation = { type: "locksList", database: 0, pattern: null, owner: null, count: 100 };

/** Token and state of each holder and waiter. */
const contendersOf = (bench: ShardBench): readonly Plain[] =>
  (bench.read(all) as readonly (readonly Plain[])[]).map(([, token, state]) => `${token as string} ${state as string}`);

/** A waits for the lock that B holds. */
function twoClients(more: Parameters<typeof lock>[1] = {}): ShardBench {
  const bench = new ShardBench();
  expect(bench.run(lock("job", more))).toBe("1");
  expect(bench.run(lock("job", { ...more, waitMs: 60_000 }))).toEqual(["2"]);
  expect(bench.run(awaitLock("job", 2))).toBe("waits");
  return bench;
}

describe("a request that waits", () => {
  test("is answered by the record in which the lock comes free", () => {
    const bench = twoClients();
    const asked = bench.lsn;
    expect(bench.takeResumed()).toEqual([]);
    expect(bench.run(unlock("job", 1))).toBe("1");
    expect(bench.takeResumed()).toEqual([[asked, "1"]]);
    expect(contendersOf(bench)).toEqual(["2 held"]);
  });

  test("is answered when the lease of the holder ends, and after the lock-delay", () => {
    const bench = twoClients({ leaseMs: 100, delayMs: 50 });
    bench.tick(100);
    expect([contendersOf(bench), bench.takeResumed()]).toEqual([["1 lost", "2 waiting"], []]);
    bench.tick(49);
    expect(bench.takeResumed()).toEqual([]);
    bench.tick(1);
    expect(bench.takeResumed()).toHaveLength(1);
    expect(contendersOf(bench)).toEqual(["2 held"]);
  });

  test("does not wait for the lock-delay if the holder comes back to give the lock back", () => {
    const bench = twoClients({ leaseMs: 100, delayMs: 10_000 });
    bench.tick(100);
    expect(bench.run(unlock("job", 1))).toBe("0");
    expect(contendersOf(bench)).toEqual(["2 held"]);
  });

  test("is told to ask again, and leaves if nobody does", () => {
    const bench = twoClients({ leaseMs: 60_000 });
    bench.tick(2_000);
    expect(bench.takeResumed().map(([, outcome]) => outcome)).toEqual(["0"]);
    expect(bench.run(awaitLock("job", 2))).toBe("waits");
    bench.tick(2_000);
    expect(bench.takeResumed()).toHaveLength(1);
    bench.tick(2_999);
    expect(contendersOf(bench)).toEqual(["1 held", "2 waiting"]);
    bench.tick(1);
    expect(contendersOf(bench)).toEqual(["1 held"]);
    expect(bench.run(awaitLock("job", 2))).toBe(null);
  });

  test("ends when its own time is over", () => {
    const bench = new ShardBench();
    bench.run(lock("job", { leaseMs: 60_000 }));
    bench.run(lock("job", { waitMs: 500 }));
    expect(bench.run(awaitLock("job", 2))).toBe("waits");
    bench.tick(500);
    expect(bench.takeResumed().map(([, outcome]) => outcome)).toEqual([null]);
    expect(contendersOf(bench)).toEqual(["1 held"]);
  });

  test("has one command that is answered: the last one", () => {
    const bench = twoClients();
    const first = bench.lsn;
    expect(bench.run(awaitLock("job", 2))).toBe("waits");
    expect(bench.takeResumed()).toEqual([[first, "0"]]);
    const second = bench.lsn;
    expect(bench.run(unlock("job", 2))).toBe("1");
    expect(bench.takeResumed()).toEqual([[second, null]]);
  });

  test("is answered by a replica that has loaded its state, too", () => {
    const bench = twoClients();
    const copy = bench.restored();
    for (const each of [bench, copy]) {
      each.run(unlock("job", 1));
      expect(each.takeResumed().map(([, outcome]) => outcome)).toEqual(["1"]);
    }
    expect(copy.machine.stateHash()).toBe(bench.machine.stateHash());
  });

  test("does not overtake an exclusive one before it, although the lock is shared", () => {
    const bench = new ShardBench();
    expect(bench.run(lock("job", { permits: 0 }))).toBe("1");
    expect(bench.run(lock("job", { permits: 0 }))).toBe("2");
    expect(bench.run(lock("job", { waitMs: 1_000 }))).toEqual(["3"]);
    expect(bench.run(lock("job", { permits: 0, waitMs: 1_000 }))).toEqual(["4"]);
    expect(bench.run(lock("job", { permits: 0 }))).toBe(null);
    bench.run(unlock("job", 1));
    bench.run(unlock("job", 2));
    expect(contendersOf(bench)).toEqual(["3 held", "4 waiting"]);
  });
});

test("there is an end to the waiters of a lock, and to all of them", () => {
  const bench = new ShardBench({ lockWaitersMax: 2, lockContendersMax: 4 });
  bench.run(lock("job"));
  for (const token of ["2", "3"]) expect(bench.run(lock("job", { waitMs: 9 }))).toEqual([token]);
  expect(bench.run(lock("job", { waitMs: 9 }))).toBe("OVERLOADED");
  expect(bench.run(lock("{job}2"))).toBe("4");
  expect(bench.run(lock("{job}3"))).toBe("OVERLOADED");
});

test("permits: as many hold the lock as all of them accept", () => {
  const bench = new ShardBench();
  for (const token of ["1", "2"]) expect(bench.run(lock("pool", { permits: 3 }))).toBe(token);
  // During a deployment some clients know another number.
  expect(bench.run(lock("pool", { permits: 2 }))).toBe(null);
  expect(bench.run(lock("pool", { permits: 4 }))).toBe("3");
  expect(bench.run(lock("pool", { permits: 4 }))).toBe(null);
});

describe("a transaction over shards that relies on a lock", () => {
  const fenced = (token: number): Command =>
    prepare(1, [], { work: workOf([], { conditions: [lockedBy("job", token)] }) });

  test("is refused under a token that does not hold it", () => {
    const bench = twoClients();
    expect(bench.step(fenced(2) as never)).toMatchObject({ type: "refused", code: "FENCED", index: -1 });
  });

  test("keeps the lock with its holder until it is finished, also beyond the lease", () => {
    const bench = twoClients();
    expect(bench.step(fenced(1) as never)).toMatchObject({ type: "prepared" });
    bench.tick(200);
    expect(contendersOf(bench)).toEqual(["1 lost", "2 waiting"]);
    // Nothing new may rely on the lease.
    expect(bench.run(fencedBy("job", 1, [add("n", 1)]))).toBe("FENCED");
    expect(bench.run(unlock("job", 1))).toBe("waits");
    expect(bench.takeResumed()).toEqual([]);
    const copy = bench.restored();
    for (const each of [bench, copy]) {
      expect(each.step(finish(1, true))).toMatchObject({ type: "committed" });
      expect(contendersOf(each)).toEqual(["2 held"]);
      expect(each.takeResumed().map(([, outcome]) => outcome)).toEqual(["1", "0"]);
    }
    expect(copy.machine.stateHash()).toBe(bench.machine.stateHash());
  });
});

test("commands on locks cannot be undone, so no transaction that is all or nothing has them", () => {
  const bench = new ShardBench();
  const inTransaction = { type: "transaction", watches: [], conditions: [], atomicity: "all" } as const;
  expect(bench.run({ ...inTransaction, operations: [lock("job"), add("n", 1)] })).toBe("INVALID_ARGUMENT");
  expect(bench.step(prepare(1, [lock("job")]))).toEqual({ type: "failed", code: "INVALID_ARGUMENT" });
  expect(contendersOf(bench)).toEqual([]);
});

describe("a split", () => {
  const everySlot = SlotSet.of([[0, slotCount - 1]]);

  function splitOff(bench: ShardBench, name: string): ShardBench {
    const slot = keySlot(bytes(name));
    const leaving = SlotSet.of([[slot, slot]]);
    const staying = everySlot.without(leaving);
    const command: SplitCommand = { type: "split", child: 1, epoch: 2, base: 2 ** 36, leaving, staying };
    expect(bench.run(command)).toBe("OK");
    while (bench.machine.stateSplit?.next(10) === true);
    return bench;
  }

  test("takes the lock along, and sends those who wait to the new shard", () => {
    const bench = twoClients();
    const { machine } = bench;
    let child: CounterMachine | undefined;
    const slot = keySlot(bytes("job"));
    const leaving = SlotSet.of([[slot, slot]]);
    const command: SplitCommand = {
      ...{ type: "split", child: 1, epoch: 2, base: 2 ** 36 },
      ...{ leaving, staying: everySlot.without(leaving) },
    };
    expect(bench.run(command)).toBe("OK");
    expect(bench.takeResumed().map(([, outcome]) => outcome)).toEqual(["0"]);
    for (let more = true; more;) {
      const { stateSplit } = machine;
      child = stateSplit?.child;
      more = stateSplit?.next(10) === true;
    }
    const half = new ShardBench({}, child);
    half.lsn = 2 ** 36;
    half.timeMs = bench.timeMs;
    expect([contendersOf(bench), contendersOf(half)]).toEqual([[], ["1 held", "2 waiting"]]);
    expect(half.run(awaitLock("job", 2))).toBe("waits");
    expect(half.run(unlock("job", 1))).toBe("1");
    expect(half.takeResumed()).toHaveLength(1);
    expect(half.run(lock("job", { waitMs: 1 }))).toEqual(["3"]);
  });

  test("gives a waiter its whole time to ask again", () => {
    const bench = twoClients({ leaseMs: 60_000 });
    bench.tick(1_999);
    splitOff(bench, "other").tick(2_999);
    expect(contendersOf(bench)).toEqual(["1 held", "2 waiting"]);
  });

  test("leaves the other locks as they are", () => {
    const bench = splitOff(twoClients(), "other");
    expect(contendersOf(bench)).toEqual(["1 held", "2 waiting"]);
  });
});

test("a restore forgets who held the locks, and its tokens are higher than any from before", () => {
  const bench = twoClients();
  const taken = bench.restored();
  taken.machine.forgetLocks();
  expect(contendersOf(taken)).toEqual([]);
  expect(taken.run(renewLock("job", 1, 100))).toBe("FENCED");
  for (const name of ["job", "never seen before the backup"]) {
    expect(Number(taken.run(lock(name)))).toBeGreaterThan(1_000_000_000);
  }
});

test("a second restore of the same state stays ahead of the first one: by the date, or by its highest token", () => {
  const tokenAfter = (highestToken: number, nowMs: number): number => {
    const taken = twoClients().restored();
    taken.machine.forgetLocks(highestToken, nowMs);
    const token = Number(taken.run(lock("job")));
    expect(taken.machine.highestToken).toBe(token);
    return token;
  };
  const nowMs = Date.parse("2026-12-24T18:00:00Z");
  const first = tokenAfter(0, nowMs);
  expect(tokenAfter(0, nowMs + 60_000)).toBe(first + 60_000);
  expect(tokenAfter(first, 0)).toBeGreaterThan(first + 1_000_000_000);
});
