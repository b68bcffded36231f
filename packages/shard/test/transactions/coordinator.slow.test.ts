/** One coordinator without faults: a command over several shards has the same reply and effect as on one shard. */
import { QuipuError, SeededRandom } from "@quipu/core";
import { effort } from "@quipu/processes/testing";
import { keySlot } from "@quipu/routing";
import type { Command, CommitProtocol, OnceCommand, Operation, OutcomeValue, TransactionCommand } from "@quipu/state";
import { commandText, sha1 } from "@quipu/state/testing";
import { describe as suite, expect, test } from "vitest";
import { Coordinator } from "../../src/mod.ts";
import { describe, RecordingCaller } from "../../src/testing/recording-caller.ts";
import {
  boundFrom,
  bytes,
  compoundFrom,
  jobsFrom,
  keyNames,
  mixedFrom,
  onHoldFrom,
  transactionFrom,
} from "./random-commands.ts";
import { type TestShards, testShards } from "./test-shards.ts";

const seeds = Array.from({ length: effort(12) }, (_, at) => at + 1);

type Request = Operation | TransactionCommand | OnceCommand;

class World {
  readonly shards: TestShards = testShards(4);
  readonly coordinator: Coordinator;

  constructor(protocol: CommitProtocol) {
    this.coordinator = new Coordinator({
      shards: this.shards,
      clock: this.shards.clock,
      random: new SeededRandom(1),
      identity: { node: 1, incarnation: 1 },
      protocol,
    });
  }

  async run(command: Request): Promise<string> {
    let reply: string | undefined;
    this.coordinator.run(command, (result) => {
      reply = result instanceof QuipuError ? `!!${result.code}/${result.outcome} ${result.message}` : describe(result);
    });
    await this.pass(() => reply !== undefined);
    return reply ?? "nothing";
  }

  async pass(isOver: () => boolean): Promise<void> {
    const { clock } = this.shards;
    for (let step = 0; step < 1_000; step++) {
      await clock.settle();
      if (isOver()) return;
      clock.advance(10);
    }
  }
}

async function whole(shards: TestShards, command: Command): Promise<string> {
  const caller = new RecordingCaller();
  shards.handler(0).submit(caller, 0, { type: "write", command });
  await shards.clock.settle();
  return caller.replies[0]?.slice(2) ?? "nothing";
}

suite.each(["two", "three"] as const)("%s phases", (protocol) => {
  const on = (name: string) => ({ database: 0, key: bytes(name) });
  const all = (...operations: Operation[]) =>
    ({ type: "transaction", watches: [], conditions: [], atomicity: "all", operations }) as const;
  const hold = (amounts: Record<string, number>): Operation => ({
    ...{ type: "hold", ...on("job"), lifetimeMs: 60_000, owner: null, upTo: false, spread: null },
    amounts: Object.entries(amounts).map(([name, delta]) => ({ key: bytes(name), delta })),
  });
  const settle = { type: "settle", ...on("job"), amounts: null, counters: [], indexes: [], parts: 0 } as const;
  const take = { type: "throttle", ...on("a"), maxBurst: 0, count: 7, periodSeconds: 3_600, quantity: 1 } as const;

  test.each([
    ["an addition", { type: "add", ...on("b"), delta: 1 } as const],
    ["a settlement, which has probes", settle],
  ])("a limited bucket refuses a transaction with %s", async (_, other) => {
    const world = new World(protocol);
    await world.run(hold({ b: 1, c: 1 }));
    await world.run(all(take, { type: "add", ...on("c"), delta: 1 }));
    const before = world.shards.read("b");
    expect(await world.run(all(other, take))).toContain("OUT_OF_BOUNDS");
    expect(world.shards.read("b")).toBe(before);
  });

  test("a script over shards reads a bucket that a shard has written", async () => {
    const world = new World(protocol);
    await world.run(all(take, { type: "add", ...on("b"), delta: 1 }));
    const source = bytes("return redis.call('CL.THROTTLE', KEYS[1], 0, 7, 3600)[1]");
    const keys = [bytes("a"), bytes("b")];
    const script = { type: "runScript", database: 0, hash: sha1(source), source, keys, args: [] } as const;
    expect(await world.run(script)).toContain(":1");
  });

  test("a counter that is gone does not stop the settlement of those on other shards", async () => {
    const world = new World(protocol);
    const expire = { type: "set", ...on("a"), value: bytes("0"), condition: "always", returnPrevious: false } as const;
    await world.run(all({ ...expire, expiry: { type: "in", ms: 1_000 } }, hold({ a: 5, b: 5, c: 5 })));
    await world.pass(() => false);
    expect(await world.run(settle)).toContain("SETTLED");
    expect(["a", "b", "c"].map((name) => world.shards.read(name))).toEqual(["nil", "5", "5"]);
  });

  test.each(seeds)("behaves like a single machine, seed %i", async (seed) => {
    const random = new SeededRandom(seed);
    const [one, several] = [testShards(1), new World(protocol)];
    for (let step = 0; step < 200; step++) {
      const holdId = `hold-${step >> 4}`;
      const kinds = [
        compoundFrom,
        transactionFrom,
        mixedFrom,
        mixedFrom,
        mixedFrom,
        onHoldFrom,
        jobsFrom,
        jobsFrom,
        boundFrom,
      ];
      const inner = kinds[random.below(kinds.length)]?.(random, holdId) as Operation;
      const once = { type: "once", id: bytes(`${step}`), retentionMs: 60_000, bornAtMs: null, command: inner } as const;
      const command = random.chance(1, 4) ? once : inner;
      const answer = await several.run(command);
      expect(answer, `step ${step}: ${commandText(command)}`).toBe(await whole(one, command));
      if (command === once) expect(await several.run(command), `step ${step} again`).toBe(answer);
    }
    await several.pass(() => several.shards.inProgress().length === 0);
    expect(several.shards.inProgress()).toEqual([]);
    for (const name of keyNames) expect(several.shards.read(name)).toBe(one.read(name));
  });

  test("RENAME takes what earlier commands of its transaction have made, while time passes", async () => {
    const world = new World(protocol);
    const [a, b] = [
      { database: 0, key: bytes("a") },
      { database: 0, key: bytes("b") },
    ];
    const how = { condition: "always", returnPrevious: false, expiry: { type: "in", ms: 9_000 } } as const;
    const operations: Operation[] = [
      { type: "set", ...a, value: bytes("0"), ...how },
      { type: "rename", ...a, target: b.key, ifAbsent: true },
      { type: "add", ...b, delta: 1 },
      { type: "timeToLive", ...b, unit: "s", absolute: false },
    ];
    const { shards } = world;
    const handler = shards.handler.bind(shards);
    shards.handler = (shard) => {
      shards.clock.nowMs += 1;
      return handler(shard);
    };
    const multi = { type: "transaction", watches: [], conditions: [], atomicity: "all", operations } as const;
    expect(await world.run(multi)).toBe("[ok 1 1 9]");
  });

  // `a` and `e` are different slots of one shard.
  test.each(["b", "e"])("RENAME to %s moves a counter that others add to all the time", async (name) => {
    const world = new World(protocol);
    const { shards } = world;
    const key = bytes("a");
    const handler = shards.handler.bind(shards);
    let added = 0;
    shards.handler = (shard) => {
      const command = { type: "add", database: 0, key, delta: 1 } as const;
      handler(shards.map.shardOf(keySlot(key))).submit(new RecordingCaller(), added++, { type: "write", command });
      return handler(shard);
    };
    const target = bytes(name);
    expect(shards.map.shardOf(keySlot(target)) === shards.map.shardOf(keySlot(key))).toBe(name === "e");
    const operations: Operation[] = [
      { type: "rename", database: 0, key, target, ifAbsent: false },
      { type: "add", database: 0, key: bytes("c"), delta: 1 },
    ];
    const multi = { type: "transaction", watches: [], conditions: [], atomicity: "each", operations } as const;
    expect(await world.run(multi)).toBe("[ok 1]");
    shards.handler = handler;
    const values = await world.run({ type: "getMany", database: 0, keys: [key, target] });
    expect(values.match(/\d+/g)?.reduce((sum, value) => sum + Number(value), 0)).toBe(added);
  });

  test("MSET in a MULTI sets all of its keys or none, and the other commands still run", async () => {
    const world = new World(protocol);
    const set = (...pairs: readonly (readonly [string, number])[]): Operation => ({
      type: "setMany",
      database: 0,
      ifNoneExists: false,
      pairs: pairs.map(([key, value]) => ({ key: bytes(key), value: bytes(String(value)) })),
    });
    const read: Operation = { type: "getMany", database: 0, keys: ["a", "b", "c", "d"].map(bytes) };
    for (const key of ["a", "c"]) {
      const bound = { type: "setKeyRule", database: 0, key: bytes(key), change: { maximum: 9 } } as const;
      expect(await world.run(bound)).toBe("[nil 9 0 nil]");
    }
    const multi: TransactionCommand = {
      type: "transaction",
      watches: [],
      conditions: [],
      atomicity: "each",
      // Whether the last one is refused depends on the results of the others.
      operations: [set(["b", 1], ["a", 10]), set(["d", 2], ["b", 3], ["c", 4]), set(["c", 10], ["d", 5]), read],
    };
    const once = { type: "once", id: bytes("id"), retentionMs: 60_000, bornAtMs: null, command: multi } as const;
    const reply = "[!OUT_OF_BOUNDS ok !OUT_OF_BOUNDS [nil 3 4 2]]";
    expect([await world.run(once), await world.run(set(["b", 7], ["d", 7])), await world.run(once)]).toEqual([
      reply,
      "ok",
      reply,
    ]);
    expect(await world.run(read)).toBe("[nil 7 4 7]");
    await world.pass(() => world.shards.inProgress().length === 0);
    expect(world.shards.inProgress()).toEqual([]);
  });

  test("no decision has an earlier time than its votes, whatever the clocks of the shards show", async () => {
    const world = new World(protocol);
    const { machines } = world.shards;
    const [preparedAtMs, decidedAtMs]: [number[], number[]] = [[], []];
    for (const [shard, machine] of machines.entries()) {
      machine.aheadMs = shard * 100;
      const write = machine.write.bind(machine);
      machine.write = (caller, tag, command): void => {
        if (command.type === "prepare") preparedAtMs.push(machine.stampNowMs());
        if (command.type === "finish") decidedAtMs.push(command.decidedAtMs);
        write(caller, tag, command);
      };
    }
    const pairs = ["a", "b", "c", "d"].map((key) => ({ key: bytes(key), value: bytes("1") }));
    expect(await world.run({ type: "setMany", database: 0, ifNoneExists: false, pairs })).toBe("ok");
    expect(decidedAtMs.length).toBeGreaterThan(0);
    expect(Math.min(...decidedAtMs)).toBeGreaterThanOrEqual(Math.max(...preparedAtMs));
  });

  test("no decision has an earlier time than its votes if another node's clock has advanced the log time", async () => {
    const world = new World(protocol);
    const { machines, clock } = world.shards;
    const ahead = machines[2] as (typeof machines)[number];
    ahead.aheadMs = 300;
    ahead.tick();
    ahead.aheadMs = 0;
    await clock.settle();
    const votedAtMs = ahead.machine.logTimeMs;
    const decidedAtMs: number[] = [];
    const write = ahead.write.bind(ahead);
    ahead.write = (caller, tag, command): void => {
      if (command.type === "finish") decidedAtMs.push(command.decidedAtMs);
      write(caller, tag, command);
    };
    const pairs = ["a", "b", "c", "d"].map((key) => ({ key: bytes(key), value: bytes("1") }));
    expect(await world.run({ type: "setMany", database: 0, ifNoneExists: false, pairs })).toBe("ok");
    expect(clock.wallMs()).toBeLessThan(votedAtMs);
    expect(decidedAtMs).toEqual([votedAtMs]);
  });

  test("a refused request can be retried after a minute, and an executed one is not repeated", async () => {
    const world = new World(protocol);
    const pass = async (ms: number): Promise<void> => {
      world.shards.clock.advance(ms);
      for (const machine of world.shards.machines) machine.tick();
      await world.shards.clock.settle();
    };
    await pass(1);
    const add = (...keys: readonly string[]): Operation[] =>
      keys.map((key) => ({ type: "add", database: 0, key: bytes(key), delta: 1 }));
    const conditions = [{ type: "atLeast", database: 0, key: bytes("a"), value: 1 }] as const;
    const command = {
      type: "transaction",
      watches: [],
      conditions,
      atomicity: "all",
      operations: add("a", "b", "c"),
    } as const;
    const sale = (): Promise<string> =>
      world.run({
        type: "once",
        id: bytes("x"),
        retentionMs: 86_400_000,
        bornAtMs: null,
        forgetsRefusals: true,
        command,
      });
    expect(await sale()).toBe("!PRECONDITION_FAILED");
    await world.run({
      type: "setMany",
      database: 0,
      ifNoneExists: false,
      pairs: [{ key: bytes("a"), value: bytes("5") }],
    });
    expect(await sale()).toBe("!PRECONDITION_FAILED");
    await pass(60_000);
    expect(await sale()).toBe("[6 1 1]");
    await pass(80_000_000);
    expect(await sale()).toBe("[6 1 1]");
  });

  test("an idempotency key returns the first reply or error; a different request is a mismatch", async () => {
    const world = new World(protocol);
    const once = (id: string, command: OnceCommand["command"]): Promise<string> =>
      world.run({ type: "once", id: bytes(id), retentionMs: 60_000, bornAtMs: null, command });
    const add = (delta: number, atLeast: number): TransactionCommand => ({
      type: "transaction",
      watches: [],
      conditions: [{ type: "atLeast", database: 0, key: bytes("a"), value: atLeast }],
      atomicity: "all",
      operations: ["a", "b", "c"].map((key) => ({ type: "add", database: 0, key: bytes(key), delta })),
    });
    expect(await once("x", add(5, 0))).toBe("[5 5 5]");
    expect(await once("x", add(5, 0))).toBe("[5 5 5]");
    expect(await once("x", add(6, 0))).toBe("!IDEMPOTENCY_MISMATCH");
    expect(await once("y", add(1, 6))).toBe("!PRECONDITION_FAILED");
    expect(await once("z", add(10, 5))).toBe("[15 15 15]");
    expect(await once("y", add(1, 6))).toBe("!PRECONDITION_FAILED");
    // Its condition no longer holds, because the transaction was executed.
    const move: OnceCommand["command"] = {
      type: "setMany",
      database: 0,
      ifNoneExists: true,
      pairs: ["d", "e", "f"].map((key) => ({ key: bytes(key), value: bytes("1") })),
    };
    expect([await once("m", move), await once("m", move), await once("n", move)]).toEqual(["1", "1", "0"]);
    await world.pass(() => world.shards.inProgress().length === 0);
    expect(world.shards.inProgress()).toEqual([]);
  });

  test("a read is repeated if its last vote arrives after other shards may have released their keys", async () => {
    const { shards, coordinator } = new World(protocol);
    let prepared = 0;
    for (const machine of shards.machines) {
      const write = machine.write.bind(machine);
      machine.write = (caller, tag, command): void => {
        const isFirst = command.type === "prepare" && prepared++ === 0;
        if (isFirst) shards.clock.setTimer(2_500, () => write(caller, tag, command));
        else write(caller, tag, command);
      };
    }
    let reply: OutcomeValue | undefined;
    const keys = ["a", "b", "c"].map(bytes);
    coordinator.run({ type: "getMany", database: 0, keys }, (result) => {
      if (!(result instanceof QuipuError)) reply = result;
    });
    for (let step = 0; step < 300 && reply === undefined; step++) {
      await shards.clock.settle();
      shards.clock.advance(10);
    }
    expect([reply?.type, prepared]).toEqual(["array", 6]);
  });

  test("a reply that is too long for the log is not stored, but the transaction completes", async () => {
    const world = new World(protocol);
    const keys = ["a", "b", "c"].map(bytes);
    for (const key of keys) {
      const pairs = [{ key, value: bytes("x".repeat(600)) }];
      expect(await world.run({ type: "setMany", database: 0, ifNoneExists: false, pairs })).toBe("ok");
    }
    for (const machine of world.shards.machines) machine.commandBytesMax = 1_000;
    const read: Operation = { type: "getMany", database: 0, keys };
    const once: OnceCommand = { type: "once", id: bytes("x"), retentionMs: 60_000, bornAtMs: null, command: read };
    expect(await world.run(once)).toHaveLength(3 * 602 + 4);
    await world.pass(() => world.shards.inProgress().length === 0);
    expect(await world.run(once)).toBe("!INDOUBT");
    expect(world.shards.inProgress()).toEqual([]);
  });

  test("a transaction whose reply was too long is not treated as refused, and not executed again", async () => {
    const world = new World(protocol);
    const pass = async (ms: number): Promise<void> => {
      world.shards.clock.advance(ms);
      for (const machine of world.shards.machines) machine.tick();
      await world.shards.clock.settle();
    };
    await pass(1);
    const keys = ["a", "b", "c"].map(bytes);
    for (const key of keys) {
      const pairs = [{ key, value: bytes("x".repeat(600)) }];
      expect(await world.run({ type: "setMany", database: 0, ifNoneExists: false, pairs })).toBe("ok");
    }
    for (const machine of world.shards.machines) machine.commandBytesMax = 1_000;
    const sale: OnceCommand = {
      type: "once",
      id: bytes("x"),
      retentionMs: 86_400_000,
      bornAtMs: null,
      forgetsRefusals: true,
      command: {
        type: "transaction",
        watches: [],
        conditions: [],
        atomicity: "each",
        operations: [
          { type: "add", database: 0, key: bytes("sold"), delta: 1 },
          { type: "getMany", database: 0, keys },
        ],
      },
    };
    expect(await world.run(sale)).toContain("[1 ");
    await world.pass(() => world.shards.inProgress().length === 0);
    await pass(61_000);
    expect(await world.run(sale)).toBe("!INDOUBT");
    expect(await world.run({ type: "getMany", database: 0, keys: [bytes("sold"), bytes("other")] })).toBe("[1 nil]");
  });
});
