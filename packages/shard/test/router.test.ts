import { lsn } from "@quipu/core";
import { keySlot, SlotSet } from "@quipu/routing";
import { type Command, type OutcomeValue, type ReadOperation, scanCursorEnd } from "@quipu/state";
import { describe, expect, test } from "vitest";
import { Router } from "../src/mod.ts";
import { RecordingCaller } from "../src/testing/recording-caller.ts";
import { memoryShards, type MemoryShards, type MemoryShardsOptions } from "./memory-shards.ts";
import { ScratchRunner } from "./scratch-runner.ts";

const text = (value: string): Uint8Array => new TextEncoder().encode(value);

interface World {
  readonly shards: MemoryShards;
  readonly router: Router;
  readonly runner: ScratchRunner;
  add(caller: RecordingCaller, tag: number, key: string, delta?: number): void;
}

async function world(count: number, options: MemoryShardsOptions = {}): Promise<World> {
  const shards = await memoryShards(count, options);
  const runner = new ScratchRunner(shards);
  const router = new Router({ shards, transactions: runner, clock: shards.clock });
  return {
    shards,
    router,
    runner,
    add(caller, tag, key, delta = 1) {
      const bytes = text(`..${key}.`);
      router.submit(caller, tag, { type: "add", database: 0, bytes, start: 2, end: bytes.length - 1, delta });
    },
  };
}

/** One key for each shard. */
function keyOfEach({ map }: MemoryShards): readonly string[] {
  return map.shards.map((shard) => {
    for (let number = 0; ; number++) if (map.shardOf(keySlot(text(`k${number}`))) === shard) return `k${number}`;
  });
}

const get = (key: string) => ({ type: "get", database: 0, key: text(key) }) as const;
const setMany = (...pairs: readonly (readonly [string, string])[]): Command => ({
  type: "setMany",
  database: 0,
  ifNoneExists: false,
  pairs: pairs.map(([key, value]) => ({ key: text(key), value: text(value) })),
});

describe("order of replies", () => {
  test("does not depend on which shard answers first", async () => {
    const { shards, router, add } = await world(3);
    const [a, b, c] = keyOfEach(shards) as [string, string, string];
    const caller = new RecordingCaller();
    for (const log of shards.logs) log.automatic = false;
    add(caller, 1, a);
    add(caller, 2, b, 5);
    router.submit(caller, 3, { type: "localReply" });
    add(caller, 4, c, (2n ** 60n) as unknown as number);
    add(caller, 5, a);
    await shards.clock.settle();
    shards.logs[2]?.settle("kept-and-acknowledged");
    shards.logs[1]?.settle("kept-and-acknowledged");
    await shards.clock.settle();
    expect(caller.replies).toEqual([]);
    expect(caller.flushes).toBe(0);
    shards.logs[0]?.settle("kept-and-acknowledged");
    await shards.clock.settle();
    expect(caller.replies).toEqual(["1:1", "2:5", "3:localReply", `4:${2n ** 60n}`, "5:2"]);
    expect(caller.flushes).toBe(1);
  });

  test("replies of several shards in one turn are flushed once, while other commands are in progress", async () => {
    const { shards, add } = await world(3);
    const [a, b, c] = keyOfEach(shards) as [string, string, string];
    const caller = new RecordingCaller();
    for (const log of shards.logs) log.automatic = false;
    add(caller, 1, a);
    add(caller, 2, b);
    add(caller, 3, c);
    await shards.clock.settle();
    shards.logs[0]?.settle("kept-and-acknowledged");
    shards.logs[1]?.settle("kept-and-acknowledged");
    expect(caller.replies).toEqual(["1:1", "2:1"]);
    expect(caller.flushes).toBe(0);
    await shards.clock.settle();
    expect(caller.flushes).toBe(1);
    shards.logs[2]?.settle("kept-and-acknowledged");
    expect(caller.flushes).toBe(2);
  });

  test("a reply queue grows if more commands are in progress than it has space for", async () => {
    const { shards, add } = await world(4);
    const caller = new RecordingCaller();
    const expected: string[] = [];
    for (let round = 1; round <= 3; round++) {
      for (let tag = 0; tag < 100; tag++) {
        add(caller, tag, `key${tag}`);
        expected.push(`${tag}:${round}`);
      }
      // The next round starts while this one is half answered.
      if (round === 2) await shards.clock.settle();
    }
    await shards.clock.settle();
    expect(caller.replies).toEqual(expected);
  });
});

describe("order on keys", () => {
  test("INCR a; MSET a b; INCR a; INCR b; MGET a b", async () => {
    const { shards, router, add, runner } = await world(3);
    const [a, b, c] = keyOfEach(shards) as [string, string, string];
    const caller = new RecordingCaller();
    add(caller, 1, a);
    router.submit(caller, 2, { type: "write", command: setMany([a, "10"], [b, "20"]) });
    add(caller, 3, a);
    add(caller, 4, b);
    add(caller, 5, c);
    router.submit(caller, 6, {
      type: "readInOrder",
      operation: { type: "getMany", database: 0, keys: [text(a), text(b)] },
    });
    router.submit(caller, 7, { type: "readInOrder", operation: get(a) });
    await shards.clock.settle();
    expect(caller.replies).toEqual(["1:1", "2:ok", "3:11", "4:21", "5:1", "6:[11 21]", "7:11"]);
    expect(runner.runs).toBe(2);
  });

  test("commands without common keys do not wait for a transaction", async () => {
    const { shards, router, add } = await world(3);
    const [a, b, c] = keyOfEach(shards) as [string, string, string];
    const [first, second] = [new RecordingCaller(), new RecordingCaller()];
    (shards.logs[0] as (typeof shards.logs)[number]).automatic = false;
    router.submit(first, 1, { type: "write", command: setMany([a, "10"], [b, "20"]) });
    add(first, 2, c);
    add(second, 1, b);
    await shards.clock.settle();
    expect(shards.machines[2]?.read(get(c))).toEqual({ type: "integer", value: 1 });
    expect(first.replies).toEqual([]);
    expect(second.replies).toEqual(["1:1"]);
  });

  test("transactions that only add wait for each other, unless they have idempotency keys", async () => {
    const { shards, router, runner } = await world(3);
    const [a, b, c] = keyOfEach(shards) as [string, string, string];
    const caller = new RecordingCaller();
    const transfer = (from: string, to: string) =>
      ({
        type: "transaction",
        watches: [],
        conditions: [],
        operations: [from, to].map((key) => ({ type: "add", database: 0, key: text(key), delta: 1 }) as const),
        atomicity: "all",
      }) as const;
    const once = (id: string, command: ReturnType<typeof transfer>): Command => ({
      type: "once",
      id: text(id),
      retentionMs: 1_000,
      bornAtMs: null,
      command,
    });
    router.submit(caller, 1, { type: "write", command: transfer(a, b) });
    router.submit(caller, 2, { type: "write", command: transfer(b, c) });
    expect(runner.runs).toBe(1);
    await shards.clock.settle();
    expect(runner.runs).toBe(2);
    router.submit(caller, 3, { type: "write", command: once("one", transfer(a, b)) });
    router.submit(caller, 4, { type: "write", command: once("two", transfer(b, c)) });
    expect(runner.runs).toBe(4);
    // Other commands on their keys wait for both.
    router.submit(caller, 5, { type: "write", command: setMany([a, "1"], [b, "1"]) });
    expect(runner.runs).toBe(4);
    await shards.clock.settle();
    expect(runner.runs).toBe(5);
    expect(caller.replies.at(-1)).toBe("5:ok");
    // Nor does a transfer within one shard hold up the next.
    router.submit(caller, 6, { type: "write", command: once("three", transfer("b", "f")) });
    router.submit(caller, 7, { type: "write", command: once("four", transfer("b", "a")) });
    expect(runner.runs).toBe(6);
  });

  test("a waiting command does not depend on the buffer in which it arrived", async () => {
    const { shards, router } = await world(3);
    const [a, b] = keyOfEach(shards) as [string, string];
    const caller = new RecordingCaller();
    const buffer = text(`${a}${b}`);
    const [first, second] = [buffer.subarray(0, a.length), buffer.subarray(a.length)];
    const pairs = [
      { key: first, value: text("1") },
      { key: second, value: text("2") },
    ];
    const command: Command = { type: "setMany", database: 0, ifNoneExists: false, pairs };
    router.submit(caller, 1, { type: "write", command });
    router.submit(caller, 2, { type: "write", command });
    router.submit(caller, 3, { type: "add", database: 0, bytes: buffer, start: 0, end: a.length, delta: 1 });
    buffer.fill(0);
    await shards.clock.settle();
    expect(caller.replies).toEqual(["1:ok", "2:ok", "3:2"]);
    expect(shards.machines[1]?.read(get(b))).toEqual({ type: "integer", value: 2 });
  });
});

describe("reads that are not linearizable", () => {
  test("a position in a shard that was merged makes no read wait", async () => {
    const { shards, runner } = await world(3);
    const map = shards.map.announceMerge(2, 1, 1).decideMerge(1, "certain").join(1);
    const router = new Router({ shards: { ...shards, map }, transactions: runner, clock: shards.clock });
    const caller = new RecordingCaller();
    const operation = { type: "exists", database: 0, keys: keyOfEach(shards).map(text) } as const;
    router.submit(caller, 1, { type: "readAfter", position: new Map([[2, lsn(9)]]), operation });
    expect(caller.replies).toEqual(["1:0"]);
  });

  test("keys of several shards need no transaction; each shard waits for its own position", async () => {
    const { shards, router, add, runner } = await world(3);
    const [a, b, c] = keyOfEach(shards) as [string, string, string];
    const caller = new RecordingCaller();
    add(caller, 1, a, 5);
    add(caller, 2, b, 6);
    await shards.clock.settle();
    const keys = [text(c), text(b), text(a), text(b)];
    router.submit(caller, 3, {
      type: "readAfter",
      position: lsn(0),
      operation: { type: "getMany", database: 0, keys },
    });
    router.submit(caller, 4, { type: "readAfter", position: lsn(0), operation: { type: "exists", database: 0, keys } });
    expect(caller.replies.slice(2)).toEqual(["3:[nil 6 5 6]", "4:3"]);
    const position = lsn((shards.machines[1]?.appliedLsn ?? 0) + 1);
    router.submit(caller, 5, { type: "readAfter", position: new Map([[1, position]]), operation: get(b) });
    router.submit(caller, 6, { type: "readAfter", position: new Map([[1, position]]), operation: get(a) });
    expect(caller.replies).toHaveLength(4);
    add(new RecordingCaller(), 1, b);
    await shards.clock.settle();
    expect(caller.replies.slice(4)).toEqual(["5:7", "6:5"]);
    expect(runner.runs).toBe(0);
  });
});

describe("one shard fails", () => {
  test("its callers get errors in order, and others are served", async () => {
    const { shards, add } = await world(2);
    const [a, b] = keyOfEach(shards) as [string, string];
    const caller = new RecordingCaller();
    shards.replicas[0]?.close();
    add(caller, 1, b);
    add(caller, 2, a);
    add(caller, 3, b);
    await shards.clock.settle();
    expect(caller.replies).toEqual(["1:1", "2:!SHUTTING_DOWN/definite", "3:2"]);
  });

  test("a batch that one shard executes and another refuses has an unknown outcome, and is executed once if repeated", async () => {
    const { shards, router } = await world(2, { limits: { commandBytesMax: 200 } });
    const [a, b] = keyOfEach(shards) as [string, string];
    const caller = new RecordingCaller();
    const batch = (value: string): Command => ({
      type: "session",
      session: text("s"),
      expiresAtMs: shards.clock.wallMs() + 60_000,
      number: 1,
      lowestOpen: 1,
      operations: [
        { type: "add", database: 0, key: text(a), delta: 3 },
        {
          type: "set",
          database: 0,
          key: text(b),
          value: text(value),
          condition: "always",
          returnPrevious: false,
          expiry: { type: "clear" },
        },
      ],
    });
    router.submit(caller, 1, { type: "write", command: batch("x".repeat(1_000)) });
    await shards.clock.settle();
    expect(caller.replies).toEqual(["1:!INDOUBT/unknown"]);
    router.submit(caller, 2, { type: "write", command: batch("7") });
    await shards.clock.settle();
    expect(caller.replies.slice(1)).toEqual([`2:["0:2-1,1:2-1" 1 [3 ok]]`]);
  });
});

test("a batch with an operation on several keys is refused; SDKs send a transaction instead", async () => {
  const { shards, router } = await world(2);
  const caller = new RecordingCaller();
  const operations = [{ type: "delete", database: 0, keys: keyOfEach(shards).map(text) }] as const;
  const expiresAtMs = shards.clock.wallMs() + 60_000;
  router.submit(caller, 1, {
    type: "write",
    command: { type: "session", session: text("s"), expiresAtMs, number: 1, lowestOpen: 1, operations },
  });
  await shards.clock.settle();
  expect(caller.replies).toEqual(["1:!INVALID_ARGUMENT/definite"]);
});

describe("whole databases", () => {
  test("DBSIZE, KEYS, SCAN, RANDOMKEY and FLUSHDB cover all shards", async () => {
    const { shards, router, add } = await world(5);
    const caller = new RecordingCaller();
    const names = Array.from({ length: 200 }, (_, number) => `key:${number}`);
    for (const name of names) add(caller, 0, name);
    await shards.clock.settle();
    const ask = async (operation: ReadOperation): Promise<OutcomeValue> => {
      let answer: OutcomeValue = { type: "nil" };
      const asking = new RecordingCaller();
      asking.deliver = (_tag, outcome) => void (answer = outcome);
      router.submit(asking, 0, { type: "read", operation });
      await shards.clock.settle();
      return answer;
    };
    const textsOf = (outcome: OutcomeValue | undefined): string[] =>
      outcome?.type === "array"
        ? outcome.items.map((item) => (item.type === "bytes" ? new TextDecoder().decode(item.value) : item.type))
        : [];
    expect(await ask({ type: "databaseSize", database: 0 })).toEqual({ type: "integer", value: 200 });
    expect(textsOf(await ask({ type: "keys", database: 0, pattern: text("*") })).sort()).toEqual([...names].sort());
    const walked: string[] = [];
    let cursor = 0;
    let steps = 0;
    do {
      const page = await ask({ type: "scan", database: 0, cursor, count: 15, pattern: null });
      const items = page.type === "array" ? page.items : [];
      cursor = items[0]?.type === "integer" ? Number(items[0].value) : 0;
      walked.push(...textsOf(items[1]));
      steps += 1;
    } while (cursor !== 0 && steps < 100);
    expect(steps).toBeGreaterThan(5);
    expect(walked.sort()).toEqual([...names].sort());
    const random = await ask({ type: "randomKey", database: 0, choice: 123_456_789 });
    expect(names).toContain(random.type === "bytes" ? new TextDecoder().decode(random.value) : "");
    const flushing = new RecordingCaller();
    router.submit(flushing, 9, { type: "write", command: { type: "flush", database: 0 } });
    router.submit(flushing, 10, { type: "readInOrder", operation: { type: "databaseSize", database: 0 } });
    await shards.clock.settle();
    expect(flushing.replies).toEqual(["9:ok", "10:0"]);
  });

  test("a MULTI of DBSIZE and FLUSHDB runs once on each shard, also if one is split meanwhile", async () => {
    const { shards, router, add } = await world(2);
    shards.sendAgain = (returned, slots) => router.sendAgain(returned, slots);
    const caller = new RecordingCaller();
    for (let number = 0; number < 40; number++) add(new RecordingCaller(), 0, `k${number}`);
    await shards.clock.settle();
    shards.split(0, SlotSet.of([[4_096, 8_191]]));
    const size = { type: "databaseSize", database: 0 } as const;
    const operations = [size, { type: "flush", database: 0 }, size] as const;
    const command = { type: "transaction", watches: [], conditions: [], atomicity: "each", operations } as const;
    router.submit(caller, 1, { type: "write", command });
    add(caller, 2, "k1");
    await shards.clock.settle();
    expect(shards.map.shards).toHaveLength(3);
    expect(caller.replies).toEqual(["1:[40 ok 0]", "2:1"]);
  });

  test("ports that report some shards report every key exactly once together, and any port changes all", async () => {
    const { shards, router, add } = await world(5);
    const caller = new RecordingCaller();
    for (let number = 0; number < 200; number++) add(caller, 0, `key:${number}`);
    await shards.clock.settle();
    const handlers = [[0, 3], [1], [4, 2]].map((asked) =>
      router.askingOnly(() => () => ({
        slots: asked.map((shard) => shards.map.slotsOf(shard)).reduce((all, own) => all.with(own)),
      })),
    );
    const ask = async (handler: Router, operation: ReadOperation): Promise<string> => {
      const asking = new RecordingCaller();
      handler.submit(asking, 0, { type: "read", operation });
      await shards.clock.settle();
      return asking.replies.join();
    };
    const walk = async (handler: Router): Promise<readonly string[]> => {
      const found: string[] = [];
      let cursor = 0;
      do {
        const page = await ask(handler, { type: "scan", database: 0, cursor, count: 7, pattern: null });
        cursor = Number(/^0:\[(\d+)/.exec(page)?.[1]);
        found.push(...(page.match(/key:\d+/g) ?? []));
      } while (cursor !== 0);
      return found;
    };
    const told: string[] = [];
    for (const handler of handlers) {
      const keys = (await ask(handler, { type: "keys", database: 0, pattern: text("*") })).match(/key:\d+/g) ?? [];
      expect(keys.length).toBeGreaterThan(0);
      expect(await ask(handler, { type: "databaseSize", database: 0 })).toBe(`0:${keys.length}`);
      expect((await walk(handler)).toSorted()).toEqual(keys.toSorted());
      told.push(...keys);
    }
    expect([told.length, new Set(told).size]).toEqual([200, 200]);
    // A node that leads no shard reports all keys, like a replica.
    const ofNone = router.askingOnly(() => () => ({ slots: undefined }));
    expect(await ask(ofNone, { type: "databaseSize", database: 0 })).toBe("0:200");
    handlers[1]?.submit(caller, 1, { type: "write", command: { type: "flush", database: 0 } });
    await shards.clock.settle();
    expect(await ask(ofNone, { type: "databaseSize", database: 0 })).toBe("0:0");
  });

  test("SCAN can pause within a large slot, and continues there before the next shard", async () => {
    const { shards, router, add } = await world(3);
    const caller = new RecordingCaller();
    const names = Array.from({ length: 1_600 }, (_, number) => `key:{t}${number}`);
    names.push("key:a", "key:b", "key:c");
    for (const name of names) add(caller, 0, name);
    await shards.clock.settle();
    const pages: number[] = [];
    const found: string[] = [];
    let cursor = 0;
    do {
      const asking = new RecordingCaller();
      router.submit(asking, 0, {
        type: "read",
        operation: { type: "scan", database: 0, cursor, count: 10, pattern: null },
      });
      await shards.clock.settle();
      const [answer = ""] = asking.replies;
      cursor = Number(/^0:\[(\d+)/.exec(answer)?.[1]);
      const keys = answer.match(/key:[{}\w]+/g) ?? [];
      pages.push(keys.length);
      found.push(...keys);
    } while (cursor !== 0);
    expect(Math.max(...pages)).toBeLessThan(600);
    expect(found.toSorted()).toEqual(names.toSorted());
  });

  test("a SCAN cursor after the last slot ends the scan", async () => {
    const { shards, router } = await world(2);
    const caller = new RecordingCaller();
    router.submit(caller, 1, {
      type: "read",
      operation: { type: "scan", database: 0, cursor: scanCursorEnd, count: 10, pattern: null },
    });
    await shards.clock.settle();
    expect(caller.replies).toEqual(["1:[0 []]"]);
  });
});

test("a caller can find out which shard answered", async () => {
  const { shards, router } = await world(3);
  const told: number[] = [];
  for (const key of keyOfEach(shards)) {
    const caller = new RecordingCaller();
    caller.deliver = (): void => void told.push(router.deliveringShard);
    router.submit(caller, 0, { type: "write", command: setMany([key, "1"]) });
    router.submit(caller, 1, { type: "read", operation: get(key) });
    await shards.clock.settle();
  }
  expect(told).toEqual([0, 0, 1, 1, 2, 2]);
});
