/** A rule is set while the shard is split: counters that leave it before they are searched are found too. */
import { QuipuError, SeededRandom } from "@quipu/core";
import { ShardMap, SlotSet } from "@quipu/routing";
import {
  changeRules,
  Coordinator,
  finishRules,
  type HandlerRequest,
  readNow,
  Router,
  type ShardSet,
  submit,
} from "../src/mod.ts";
import { type Rule, type RuleList } from "@quipu/state";
import { NodeClock, memoryReplica } from "@quipu/testkit/fixtures/real-ports";
import { expect, onTestFinished, test, vi } from "vitest";

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);
const hour = { unit: "ms", count: 3_600_000, anchorMs: 0, zone: "UTC", offsets: [{ fromMs: 0, offsetMs: 0 }] } as const;
const list: RuleList = {
  version: 1,
  rules: [{ database: 0, prefix: bytes("api:"), window: { ...hour, knownUntilMs: 8e15 } }],
};

/**
 * A shard with api:a, whose split is announced. The new shard has api:b, and is not in the map before `divide`.
 * With `merges`, an empty shard ends at the same moment, so that the number of shards stays.
 */
async function splittingShard(merges = false): Promise<{
  readonly router: Router;
  readonly clock: NodeClock;
  readonly replicas: readonly Awaited<ReturnType<typeof memoryReplica>>[];
  readonly divide: () => void;
}> {
  const clock = new NodeClock();
  const [old, split, empty] = [await memoryReplica(clock), await memoryReplica(clock), await memoryReplica(clock)];
  // Slots of the keys: api:a has 8,923, api:b has 4,792.
  const first = merges
    ? ShardMap.even(1)
        .announce(0, SlotSet.of([[16_383, 16_383]]))
        .divide(1)
    : ShardMap.even(1);
  const before = first.announce(0, SlotSet.of([[0, 8_191]]));
  const divided = before.divide(first.nextShard);
  const after = merges ? divided.announceMerge(1, 0, 1).decideMerge(1, "certain").join(1) : divided;
  let map = before;
  const shards: ShardSet = {
    get map() {
      return map;
    },
    handler: (shard) => (shard === 0 ? old : shard === first.nextShard ? split : empty),
  };
  const identity = { node: 1, incarnation: 1 };
  const transactions = new Coordinator({ shards, clock, random: new SeededRandom(1), identity, protocol: "two" });
  const router = new Router({ shards, transactions, clock });
  for (const [replica, key] of [
    [old, "api:a"],
    [split, "api:b"],
  ] as const) {
    await submit(replica, { type: "add", database: 0, key: bytes(key), delta: 1 });
  }
  onTestFinished(() => {
    transactions.close();
    old.close();
    split.close();
    empty.close();
  });
  return { router, clock, replicas: [old, split], divide: () => void (map = after) };
}

test.each([false, true])(
  "a counter that breaks a new rule is found if it leaves during the search; merge: %s",
  async (merges) => {
    const { router, clock, replicas, divide } = await splittingShard(merges);
    const [{ machine }, split] = replicas as [(typeof replicas)[number], (typeof replicas)[number]];
    await submit(split, { type: "add", database: 0, key: bytes("api:b"), delta: 9 });
    const search = machine.search.bind(machine);
    machine.search = (...words): ReturnType<typeof search> => {
      divide();
      return search(...words);
    };
    const change = (): readonly Rule[] => [{ database: 0, prefix: bytes("api:"), maximum: 5 }];
    const changed = changeRules({ replica: router, clock }, { database: 0, change, force: false, dryRun: true });
    await expect(changed).rejects.toThrow("1 counter breaks the rule: api:b");
  },
);

test("counters of a shard that is split off during the search get their windows", async () => {
  const { router, clock, replicas, divide } = await splittingShard();
  for (const replica of replicas) await submit(replica, { type: "adoptRules", database: null, list });
  const submitNow = router.submit.bind(router);
  router.submit = (caller, tag, request: HandlerRequest): void => {
    // The search has found api:a. It never comes to api:b, which leaves now.
    if (request.type === "write" && request.command.type === "enterWindows") divide();
    submitNow(caller, tag, request);
  };
  await finishRules({ replica: router, clock });
  for (const key of ["api:a", "api:b"]) {
    const timeToLive = { type: "timeToLive", database: 0, key: bytes(key), unit: "ms", absolute: false } as const;
    const { outcome } = await readNow(router, timeToLive);
    // -1: it never ends.
    expect(outcome.type === "integer" && outcome.value > 0, key).toBe(true);
  }
});

test("counters that a split separates after the search get their windows", async () => {
  const { router, replicas, divide } = await splittingShard();
  for (const replica of replicas) await submit(replica, { type: "adoptRules", database: null, list });
  divide();
  const { outcome } = await submit(router, { type: "enterWindows", database: 0, keys: ["api:a", "api:b"].map(bytes) });
  expect(outcome).toMatchObject({ type: "integer", value: 2 });
});

test("a change of windows first completes an earlier one that is still in progress", async () => {
  const { router, clock, replicas } = await splittingShard();
  await submit(router, { type: "adoptRules", database: null, list });
  expect(replicas[0]?.machine.rules.areWindowsSettled).toBe(false);
  const change = (rules: readonly Rule[]): readonly Rule[] => rules.map((rule) => ({ ...rule, prefix: bytes("web:") }));
  expect(await changeRules({ replica: router, clock }, { database: 0, change, force: false })).toBe(true);
});

test("a change that a new shard refuses for a time in doubt says so, without waiting for the doubt to end", async () => {
  const { router, replicas, divide } = await splittingShard();
  divide();
  const doubting = replicas[1] ?? expect.unreachable();
  vi.spyOn(doubting.machine, "isTimeInDoubt", "get").mockReturnValue(true);
  // Any refusal will do.
  Object.assign(doubting.machine.rules, { adopt: () => "unsettled" });
  let nowMs = 0;
  const setTimer = (delayMs: number, callback: () => void): (() => void) => {
    nowMs += delayMs;
    queueMicrotask(callback);
    return () => undefined;
  };
  const port = { replica: router, clock: { monotonicMs: () => nowMs, setTimer } };
  await expect(changeRules(port, { database: 0, change: () => list.rules, force: true })).rejects.toThrow(
    /the rules were changed, but .*Error: .* does not trust its clock yet/,
  );
  expect(nowMs).toBe(3_000);
});

test("rules that only a later shard has, as after a restore, reach the first one", async () => {
  const { router, clock, replicas, divide } = await splittingShard();
  divide();
  const bound = { version: 1, rules: [{ database: 0, prefix: bytes("api:"), maximum: 5 }] };
  for (const replica of replicas.slice(1)) await submit(replica, { type: "adoptRules", database: null, list: bound });
  await finishRules({ replica: router, clock });
  expect(replicas.map(({ machine }) => machine.rules.list.version)).toEqual([1, 1]);
});

test("a change of rules builds on those that only a later shard has", async () => {
  const { router, clock, replicas, divide } = await splittingShard();
  divide();
  const [older, newer] = ["a:", "b:"].map((prefix) => ({ database: 0, prefix: bytes(prefix), maximum: 5 })) as [
    Rule,
    Rule,
  ];
  for (const replica of replicas.slice(1))
    await submit(replica, { type: "adoptRules", database: null, list: { version: 2, rules: [older] } });
  await changeRules({ replica: router, clock }, { database: 0, change: (rules) => [...rules, newer], force: true });
  expect(replicas.map(({ machine }) => machine.rules.list.rules.length)).toEqual([2, 2]);
});

test("rules reach all shards if the log's queue has room for only one copy at a time", async () => {
  const { router, clock, replicas, divide } = await splittingShard();
  divide();
  let isFull = false;
  for (const replica of replicas) {
    const submitNow = replica.submit.bind(replica);
    replica.submit = (caller, tag, request: HandlerRequest): void => {
      if (request.type !== "write" || request.command.type !== "adoptRules") return submitNow(caller, tag, request);
      if (isFull) return queueMicrotask(() => (caller.fail(tag, new QuipuError("OVERLOADED", "full")), caller.flush()));
      isFull = true;
      queueMicrotask(() => (isFull = false));
      submitNow(caller, tag, request);
    };
  }
  await changeRules({ replica: router, clock }, { database: 0, change: () => list.rules, force: true });
  for (const { machine } of replicas)
    expect(machine.rules).toMatchObject({ areWindowsSettled: true, list: { version: 1 } });
});
