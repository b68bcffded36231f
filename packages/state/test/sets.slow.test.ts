/** Tests large sets and sorted sets, and what all collections share. The generated test compares replies with Redis. */
import { lsn, SeededRandom } from "@quipu/core";
import { effort } from "@quipu/processes/testing";
import { SlotSet } from "@quipu/routing";
import { expect, test } from "vitest";
import { CounterMachine, type MachineOptions } from "../src/machine/machine.ts";
import type { Operation, ReadOperation } from "../src/operations/operations.ts";
import type { OperationCommand } from "../src/redis/rows.ts";
import { operationCommands } from "../src/redis/table.ts";
import { storedEntries } from "../src/testing/stored-entries.ts";
import { Bench, bytes, type Plain } from "./bench.ts";

type Words = readonly (string | number)[];

function planned(...words: Words): Operation {
  const { action } = operationCommands.find(({ name }) => name === words[0]) as OperationCommand;
  return action.plan(
    words.map((word) => bytes(`${word}`)),
    { database: 0, random: new SeededRandom(0) },
  ).operation;
}

class Sets extends Bench {
  call(...words: Words): Plain {
    return this.run(planned(...words));
  }

  /** Adds the members `m<from>` to `m<to - 1>`, with their numbers as scores. */
  fill(key: string, from: number, to: number): this {
    for (let first = from; first < to; first += 1_000) {
      const numbers = upTo(Math.min(1_000, to - first)).map((at) => first + at);
      expect(this.call("zadd", key, ...numbers.flatMap((at) => [at, `m${at}`]))).toBe(`${numbers.length}`);
    }
    return this;
  }

  /** Runs the commands in a transaction that then fails. */
  undone(...commands: readonly Words[]): void {
    const operations = [...commands, ["rename", "absent", "x"]].map((words) => planned(...words));
    expect(this.run({ type: "transaction", watches: [], conditions: [], atomicity: "all", operations })).toBe(
      "NOT_FOUND",
    );
  }

  restarted(options: MachineOptions = {}): Sets {
    const next = new Sets(options);
    for (const { key, value } of this.machine.snapshot()) next.machine.loadEntry(key, value);
    next.machine.finishLoad("snapshot");
    expect(next.machine.stateHash()).toBe(this.machine.stateHash());
    return Object.assign(next, { lsn: this.lsn, number: this.number });
  }
}

const upTo = (count: number): number[] => Array.from({ length: count }, (_, at) => at);

const storedOf = (machine: CounterMachine): string[] =>
  storedEntries(machine).flatMap(({ table, storeKey, storeValue }) => (table === "c" ? storeKey + storeValue : []));

test.each([1, 2])(
  "a tree of many levels agrees with a sorted list, through rollbacks and restarts (seed %i)",
  (seed) => {
    const [random, options] = [new SeededRandom(seed), { setPageBytes: 64, expiriesPerRecordMax: 1 }];
    const scores = new Map<string, number>();
    const inOrder = (): [string, number][] => [...scores].sort((a, b) => a[1] - b[1] || (a[0] < b[0] ? -1 : 1));
    let sets = new Sets(options);
    for (let step = 0; step < 2_500; step++) {
      const [dice, member, score] = [random.below(500), `m${random.below(400)}`, random.below(200) - 100];
      if (dice < 400) {
        scores.set(member, (scores.get(member) ?? 0) + score);
        expect(sets.call("zincrby", "z", score, member)).toBe(`${scores.get(member)}`);
      } else if (dice < 450) expect(sets.call("zrem", "z", member)).toBe(`${Number(scores.delete(member))}`);
      else if (dice < 462) {
        const [min, max] = dice < 452 ? [dice === 450 ? -1e6 : -50, 1e6] : [score, score + random.below(60)];
        const gone = inOrder().filter(([name, own]) => own > min && own <= max && scores.delete(name));
        expect(sets.call("zremrangebyscore", "z", `(${min}`, max)).toBe(`${gone.length}`);
      } else if (dice < 470)
        sets.undone(
          ["zadd", "z", ...upTo(20).flatMap((at) => [at, at])],
          ["zremrangebyrank", "z", 1, 9],
          ["rename", "z", "y"],
          ["set", "y", 1],
        );
      else if (dice < 472) sets = sets.restarted(options);
      else {
        const rank = inOrder().findIndex(([name]) => name === member);
        expect(sets.call("zrank", "z", member)).toBe(rank < 0 ? null : `${rank}`);
        expect(String(sets.call("zrange", "z", 0, -1, "withscores"))).toBe(String(inOrder()));
      }
    }
  },
);

test("a small sorted set is one entry, and a change of a large one stores a few pages", () => {
  expect(storedOf(new Sets().fill("z", 0, 100).machine)).toHaveLength(1);
  const sets = new Sets().fill("z", 0, 20_000);
  const before = new Set(storedOf(sets.machine));
  expect(sets.call("zincrby", "z", 10_000, "m77")).toBe("10077");
  expect([...before].join("").length).toBeGreaterThan(500_000);
  expect(
    storedOf(sets.machine)
      .filter((entry) => !before.has(entry))
      .join("").length,
  ).toBeLessThan(15_000);
});

test("a burst leaves with fewer steps than it has members, and later commands free the rest of its memory", () => {
  const sets = new Sets().fill("z", 0, 7_000).restarted({ requestStepsMax: 2_500 });
  const bytesOf = (): number => storedOf(sets.machine).join("").length;
  expect(sets.call("zremrangebyscore", "z", "-inf", 2_999)).toBe("3000");
  const before = bytesOf();
  expect(sets.call("zscore", "z", "m5")).toBeNull();
  expect([sets.call("zadd", "z", 1, "m5"), sets.call("zcard", "z")]).toEqual(["1", "4001"]);
  for (let step = 0; step < 1_000; step++) sets.call("zincrby", "z", 1, "m5");
  expect(before - bytesOf()).toBeGreaterThan(30_000);
});

test("a large sorted set that is trimmed to a few members is small again, also without room or many steps", () => {
  const sets = new Sets().fill("z", 0, 6_000).restarted({ requestStepsMax: 500, storedBytesMax: 1 });
  sets.call("pexpire", "z", 500);
  sets.undone(["zremrangebyrank", "z", 0, -2]);
  expect(sets.call("zremrangebyrank", "z", 1, -2)).toBe("5998");
  expect([sets.call("zrange", "z", 0, -1), sets.call("pttl", "z")]).toEqual([["m0", "m5999"], "500"]);
  expect(storedOf(sets.machine)).toHaveLength(1);
});

test.each([
  [{ requestStepsMax: 3_000 }, "TOO_MANY_STEPS"],
  [{ storedBytesMax: 5_000 }, "OVERLOADED"],
  [{ keysMax: 3 }, "OVERLOADED"],
  [{ membersMax: 509 }, "VALUE_TOO_LARGE"],
  [{ memberBytesMax: 2 }, "VALUE_TOO_LARGE"],
])("a ZADD past %o changes nothing", (limit, code) => {
  const sets = new Sets(limit).fill("z", 0, 10);
  const before = storedOf(sets.machine);
  expect(sets.call("zadd", "z", ...upTo(500).flatMap((at) => [at, at]))).toBe(code);
  expect(storedOf(sets.machine)).toEqual(before);
});

test("a sorted set keeps its expiry when it grows and moves, and its pages go with it", () => {
  const sets = new Sets().fill("z", 0, 1);
  sets.call("pexpire", "z", 500);
  expect(sets.fill("z", 1, 2_000).call("rename", "z", "y")).toBe("OK");
  expect([sets.call("pttl", "y"), sets.call("zrank", "y", "m1500"), sets.call("dbsize")]).toEqual(["500", "1500", "1"]);
  sets.tick(500);
  expect(storedOf(sets.machine)).toEqual([]);
});

test("no command on hashes reaches a page", () => {
  const sets = new Sets().fill("z", 0, 1_000);
  const root = "\0\0\0\0\0\x01";
  for (const words of [["hget"], ["hdel"], ["hset", "x"], ["hincrby", 1], ["hincrbyfloat", 1]])
    expect(sets.call(...words.toSpliced(1, 0, "z", root))).toBe("WRONG_TYPE");
});

test("SSCAN returns each member that stays once, while others go", () => {
  const sets = new Sets();
  const members = upTo(2_000).map((at) => (at % 2 === 0 ? `${at - 1_000}` : `m${at}`));
  sets.call("sadd", "s", ...members);
  const pages: string[][] = [];
  for (let cursor = "0"; pages.length === 0 || cursor !== "0";) {
    const [next, page] = sets.call("sscan", "s", cursor) as [string, string[]];
    pages.push(page);
    sets.call("srem", "s", ...page.slice(100));
    cursor = next;
  }
  expect(pages).toHaveLength(4);
  expect(pages.flat().sort()).toEqual(members.sort());
});

test("a hash keeps the order of insertion through a rollback, a restart and a RENAME", () => {
  const first = new Sets();
  first.call("hset", "h", "z", 1, "m", 1, "a", 1, "x", 1);
  first.call("hdel", "h", "m", "x");
  first.undone(["hdel", "h", "z", "a"], ["hset", "h", "b", 1, "z", 1]);
  const second = first.restarted();
  for (const sets of [first, second]) {
    for (const field of ["m", "z", "c"]) sets.call("hincrby", "h", field, 1);
    sets.call("rename", "h", "g");
    expect(sets.call("hkeys", "g")).toEqual(["z", "a", "m", "c"]);
  }
  expect(second.machine.stateHash()).toBe(first.machine.stateHash());
});

test.each([20, 3_000])("HRANDFIELD of %i fields varies, and in the log is the same on all replicas", (size) => {
  const first = new Sets();
  first.call("hset", "h", ...upTo(size).flatMap((at) => [at, 1]));
  const second = first.restarted({ seed: 99 });
  const unlogged = upTo(20).map(() => String(first.read(planned("hrandfield", "h") as ReadOperation)));
  expect(new Set(unlogged).size).toBeGreaterThan(5);
  for (let round = 0; round < 20; round++) {
    const fields = first.call("hrandfield", "h", size / 4) as string[];
    expect(new Set(fields).size).toBe(size / 4);
    expect(String(second.call("hrandfield", "h", size / 4))).toBe(String(fields));
  }
});

test("a split copies pages and fields ahead while they change, and gives the same halves as without that", () => {
  const [leaving, staying] = [SlotSet.of([[0, 11_999]]), SlotSet.of([[12_000, 16_383]])];
  const splitAfterChanges = (seed: number, isPrepared: boolean): { hashes: unknown[]; slices: number } => {
    const random = new SeededRandom(seed);
    const sets = new Sets({ setPageBytes: 64, expiriesPerRecordMax: 1 }).fill("z", 0, 300);
    const key = (): string => `k${random.below(6)}`;
    const pairs = (): number[] => upTo(2 + 2 * random.below(15)).map(() => random.below(40));
    for (let step = 0; step < 60; step++) {
      const commands = [
        ["zadd", key(), ...pairs()],
        ["hset", key(), ...pairs()],
        ["hdel", key(), ...pairs()],
        ["zrem", key(), ...pairs()],
        ["rename", key(), key()],
        ["zremrangebyrank", key(), 5, -5],
        ["del", key()],
        ["incr", step],
      ];
      const words = commands[random.below(commands.length)] as Words;
      if (step % 10 === 9) sets.undone(["del", key()]);
      sets.call(...words);
      if (isPrepared) sets.machine.prepareSplit(leaving, 30);
    }
    sets.run({ type: "split", child: 1, epoch: 2, base: lsn(1_000), leaving, staying });
    const { stateSplit } = sets.machine;
    let slices = 0;
    while (stateSplit?.next(10) === true) slices++;
    const halves = [sets, Object.assign(new Sets({}, stateSplit?.child), { lsn: 1_000 })];
    const replies = halves.flatMap((half) =>
      upTo(6).map((at) => half.read(planned("hlen", `k${at}`) as ReadOperation)),
    );
    for (const half of halves) half.tick(1);
    return { hashes: [...replies, ...halves.map((half) => half.restarted().machine.stateHash())], slices };
  };
  for (let seed = 0; seed < effort(100); seed++) {
    const [early, late] = [splitAfterChanges(seed, true), splitAfterChanges(seed, false)];
    expect(early.hashes).toEqual(late.hashes);
    expect(early.slices).toBeLessThan(late.slices - 20);
  }
});
