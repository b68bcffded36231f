/** Other nodes finish the transactions of a coordinator that dies after any of its steps. */
import { QuipuError, SeededRandom } from "@quipu/core";
import { type CommitProtocol, restoredAttempt, type TransactionCommand } from "@quipu/state";
import { assert, describe, expect, test, vi } from "vitest";
import { Coordinator, type ShardHandler, type ShardSet } from "../../src/mod.ts";
import { RecordingCaller } from "../../src/testing/mod.ts";
import { bytes } from "./random-commands.ts";
import { type TestShards, testShards } from "./test-shards.ts";

const nodes = 3;
/** One key on each of three shards, in their order. */
const keys = ["b", "c", "a"];
const addToAll: TransactionCommand = {
  type: "transaction",
  watches: [],
  conditions: [],
  atomicity: "all",
  operations: keys.map((key) => ({ type: "add", database: 0, key: bytes(key), delta: 1 })),
};

/** Returns the shards as a node sees them that dies after it has sent `steps` commands. */
function dyingAfter(shards: TestShards, steps: number): ShardSet {
  let stepsLeft = steps;
  const handler = (shard: number): ShardHandler => {
    const inner = shards.handler(shard);
    const submit: ShardHandler["submit"] = (...request) => {
      if (stepsLeft-- > 0) inner.submit(...request);
    };
    return { submit, machine: inner.machine, stampNowMs: () => inner.stampNowMs() } as ShardHandler;
  };
  return { map: shards.map, handler };
}

/** Starts three coordinators. The first begins a transaction, and dies after `steps` commands. */
function begin(protocol: CommitProtocol, steps: number, shards = testShards(keys.length)): TestShards {
  const [first] = Array.from({ length: nodes }, (_, node) => {
    return new Coordinator({
      shards: node === 0 ? dyingAfter(shards, steps) : shards,
      clock: shards.clock,
      random: new SeededRandom(steps * nodes + node),
      identity: { node: node + 1, incarnation: 1 },
      protocol,
      rankOf: (shard) => (shard + node) % nodes,
    });
  });
  const ignore = (): void => undefined;
  first?.run(addToAll, ignore);
  return shards;
}

async function pass({ clock }: TestShards, ms: number): Promise<void> {
  for (let passedMs = 0; passedMs < ms; passedMs += 10) {
    clock.advance(10);
    await clock.settle();
  }
}

const prepared = (shards: TestShards) => shards.inProgress().filter(({ state }) => state === "prepared");
const values = (shards: TestShards): string => keys.map((key) => shards.read(key)).join();
const allOrNothing = ["1,1,1", "nil,nil,nil"];

describe.each(["two", "three"] as const)("%s phases", (protocol) => {
  test("a write is not acknowledged before every shard has it, because a listing would miss its keys", async () => {
    const shards = testShards(keys.length);
    const handler = (shard: number): ShardHandler => {
      const inner = shards.handler(shard);
      const submit: ShardHandler["submit"] = (caller, tag, request) => {
        if (shard < 2 || request.type !== "write" || request.command.type !== "finish")
          return inner.submit(caller, tag, request);
        caller.fail(tag, new QuipuError("LOG_FULL", "no room"));
        caller.flush();
      };
      return { submit, machine: inner.machine, stampNowMs: () => inner.stampNowMs() } as ShardHandler;
    };
    const coordinator = new Coordinator({
      ...{ shards: { map: shards.map, handler }, clock: shards.clock, random: new SeededRandom(1), protocol },
      identity: { node: 1, incarnation: 1 },
    });
    const pairs = keys.map((key) => ({ key: bytes(key), value: bytes("1") }));
    const done = vi.fn();
    coordinator.run({ type: "setMany", database: 0, pairs, ifNoneExists: false }, done);
    await pass(shards, 11_000);
    expect(JSON.stringify(done.mock.calls)).toContain("INDOUBT");
  });

  test("if a coordinator dies after any of its steps, all reservations end within 2 s after the deadline", async () => {
    const ends = new Set<string>();
    for (let steps = 0; steps <= 12; steps++) {
      const shards = begin(protocol, steps);
      for (let passedMs = 0; passedMs < 8_000; passedMs += 50) {
        await pass(shards, 50);
        for (const { deadlineMs } of prepared(shards)) {
          expect(shards.clock.wallMs() - deadlineMs, `after ${steps} steps`).toBeLessThan(2_000);
        }
      }
      expect(shards.inProgress(), `after ${steps} steps`).toEqual([]);
      ends.add(values(shards));
    }
    expect(ends).toEqual(new Set(allOrNothing));
  });

  // Otherwise a restore or a standby, which stops at one log time, could have the finish of only some shards.
  test("all shards commit with the same time, whichever node finishes the transaction", async () => {
    let takenOver = 0;
    for (let steps = 1; steps <= 9; steps++) {
      const shards = testShards(keys.length);
      const times = new Set<number>();
      for (const [shard, machine] of shards.machines.entries()) {
        machine.aheadMs = shard * 100;
        const write = machine.write.bind(machine);
        machine.write = (caller, tag, command): void => {
          if (command.type === "finish" && command.commit) times.add(command.decidedAtMs);
          // The first shard is the first to get a finish, and the last to answer a node that takes over.
          shards.clock.setTimer(30 - shard * 10, () => write(caller, tag, command));
        };
      }
      await pass(begin(protocol, steps, shards), 200);
      const isUnfinished = prepared(shards).length > 0;
      await pass(shards, 7_000);
      const isCommitted = values(shards) === "1,1,1";
      expect(times.size, `after ${steps} steps`).toBe(isCommitted ? 1 : 0);
      if (isUnfinished && isCommitted) takenOver++;
    }
    expect(takenOver).toBeGreaterThan(1);
  });

  test.each([0, 1])("reservations also end soon if the log time of shard %i is ten minutes ahead", async (ahead) => {
    for (let steps = 1; steps <= 6; steps++) {
      const shards = testShards(keys.length);
      Object.assign(shards.machines[ahead] ?? {}, { aheadMs: 600_000 });
      await pass(begin(protocol, steps, shards), 6_000);
      expect(prepared(shards), `after ${steps} steps`).toEqual([]);
      expect(allOrNothing).toContain(values(shards));
    }
  });

  test("if the primary shard is unavailable after the votes, three-phase transactions are decided without it", async () => {
    // All votes are sent: three with three phases, or two of the participants beside the primary.
    const shards = begin(protocol, protocol === "three" ? 3 : 2);
    await pass(shards, 20);
    const primary = shards.machines[0];
    if (primary !== undefined) primary.isAway = true;
    await pass(shards, 6_000);
    expect(prepared(shards)).toHaveLength(protocol === "three" ? 1 : 2);
    if (primary !== undefined) primary.isAway = false;
    await pass(shards, 3_000);
    expect(shards.inProgress()).toEqual([]);
    expect(allOrNothing).toContain(values(shards));
  });
});

/** Returns a coordinator whose questions about a transaction arrive when all shards have forgotten it. */
function askingLate(shards: TestShards): Coordinator {
  const { clock } = shards;
  const handler = (shard: number): ShardHandler => {
    const inner = shards.handler(shard);
    const submit: ShardHandler["submit"] = (caller, tag, request) => {
      const isLate = request.type === "write" && request.command.type === "attempt";
      if (isLate) clock.setTimer(300, () => inner.submit(caller, tag, request));
      else inner.submit(caller, tag, request);
    };
    return { submit, machine: inner.machine, stampNowMs: () => inner.stampNowMs() } as ShardHandler;
  };
  return new Coordinator({
    shards: { map: shards.map, handler },
    clock,
    random: new SeededRandom(1),
    identity: { node: 1, incarnation: 1 },
    protocol: "three",
  });
}

test("an operator can resolve a transaction that ends by itself meanwhile", async () => {
  const shards = testShards(keys.length);
  const coordinator = askingLate(shards);
  const ignore = (): void => undefined;
  coordinator.run(addToAll, ignore);
  await pass(shards, 50);
  const resolved = coordinator.resolve(coordinator.list(1)[0]?.id ?? "").catch(String);
  await pass(shards, 1_000);
  expect(await resolved).toBeUndefined();
});

test("a retry gets its reply at once if the first coordinator completes the transaction that it takes over", async () => {
  const shards = testShards(keys.length);
  const coordinator = askingLate(shards);
  const once = { type: "once", id: bytes("order"), retentionMs: 60_000, bornAtMs: null, command: addToAll } as const;
  const replies: unknown[] = [];
  const note = (reply: unknown): void => void replies.push(reply);
  for (const ms of [50, 1_000]) {
    coordinator.run(once, note);
    await pass(shards, ms);
  }
  expect(replies).toEqual([replies[0], replies[0]]);
  expect(values(shards)).toBe("1,1,1");
});

test("after a restore, a majority without a pre-commit does not abort what an absent participant has committed", async () => {
  const shards = begin("three", 3);
  await pass(shards, 100);
  const [[entry], absent] = [prepared(shards), shards.machines[2]];
  assert(entry !== undefined && absent !== undefined);
  const step = { transaction: entry.transaction, deadlineMs: entry.deadlineMs };
  absent.write(new RecordingCaller(), 0, { type: "finish", ...step, commit: true, decidedAtMs: 1 });
  for (const machine of shards.machines)
    machine.write(new RecordingCaller(), 0, { type: "attempt", ...step, attempt: restoredAttempt });
  const write = absent.write.bind(absent);
  absent.write = (caller, tag): void => {
    caller.fail(tag, new QuipuError("NOQUORUM", "the shard has no leader"));
    caller.flush();
  };
  const hidden = vi.spyOn(absent.machine, "transactions", "get").mockReturnValue([]);
  await pass(shards, 20_000);
  absent.write = write;
  hidden.mockRestore();
  await pass(shards, 20_000);
  expect(values(shards)).toBe("1,1,1");
});

test("a restore aborts what no participant has finished, because its source may have aborted it after the cut", async () => {
  const shards = begin("three", 4);
  await pass(shards, 100);
  const [entry] = prepared(shards);
  assert(entry !== undefined);
  const step = { transaction: entry.transaction, deadlineMs: entry.deadlineMs, attempt: restoredAttempt };
  for (const machine of shards.machines) machine.write(new RecordingCaller(), 0, { type: "attempt", ...step });
  await pass(shards, 10_000);
  expect([values(shards), prepared(shards)]).toEqual(["nil,nil,nil", []]);
});
