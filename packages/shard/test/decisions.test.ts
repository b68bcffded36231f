/** Decisions under shared limits: their order, and what becomes of them when steps are lost or shards change. */
import { type PlansFile, SeededRandom } from "@quipu/core";
import { keySlot, SlotSet } from "@quipu/routing";
import {
  type Admit,
  type Command,
  type Demand,
  type Report,
  resourceBits,
  senderOf,
  systemDatabase,
  withPlans,
} from "@quipu/state";
import { expect, onTestFinished, test } from "vitest";
import { Coordinator, DecisionHandler, Decisions, Router } from "../src/mod.ts";
import { describe, RecordingCaller } from "../src/testing/recording-caller.ts";
import { memoryShards } from "./memory-shards.ts";
import type { ScriptedLog } from "./scripted-log.ts";

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);
const sharedSlot = keySlot(bytes("{:shared}"));

const own = { used: { meter: "tokens", max: 1_000 } };
const withShared: PlansFile = {
  default: "free",
  plans: { free: own },
  shared: { all: { meter: "tokens", max: 100 }, running: { concurrent: 20 } },
};
const withoutShared: PlansFile = { default: "free", plans: { free: own } };

const tokens = (amounts: Partial<Demand>): Demand[] => [
  { name: bytes("tokens"), known: null, estimate: null, used: null, ...amounts },
];

function ofCustomer(customer: string, id: string) {
  return {
    database: 0,
    key: bytes(`api:{${customer}}`),
    id: bytes(id),
    attributes: [],
    bornAtMs: null,
    lifetimeMs: 5_000,
  };
}

function admit(customer: string, id: string, estimate: number): Admit {
  return { type: "admit", ...ofCustomer(customer, id), meters: tokens({ estimate }) };
}

function finish(customer: string, id: string, used: number): Report {
  return { type: "report", ...ofCustomer(customer, id), step: "finish", meters: tokens({ used }) };
}

const get = (key: string): Command => ({ type: "get", database: 0, key: bytes(key) });

/** Returns the verdict of each decision, and any other reply as it is. */
const shortReplies = ({ replies }: RecordingCaller): string[] =>
  replies.map((reply) => reply.replace(/^(\d+):\["(\w+)".*/, "$1:$2"));

async function nodeWith(count: number, file: PlansFile) {
  const shards = await memoryShards(count);
  const { clock } = shards;
  const random = new SeededRandom(1);
  const observed: string[] = [];
  const onDecision = (_: unknown, decision: Parameters<typeof describe>[0]): void =>
    void observed.push(describe(decision));
  const handler = new DecisionHandler(shards.handler(0), new Decisions({ shards, clock, random, onDecision }));
  const route = (): Router => {
    const transactions = new Coordinator({
      shards,
      clock,
      random,
      identity: { node: 1, incarnation: 1 },
      protocol: "two",
    });
    onTestFinished(() => transactions.close());
    const created = new Router({ shards, transactions, clock });
    handler.routeThrough(created);
    return created;
  };
  let router = count > 1 ? route() : undefined;
  shards.sendAgain = (returned, slots) => (router ??= route()).sendAgain(returned, slots);
  onTestFinished(async () => {
    await handler.close();
    expect(shards.fatal).toEqual([]);
  });
  const adopt = async (plans: PlansFile, on: readonly number[] = shards.map.shards): Promise<void> => {
    for (const shard of on) {
      const { version, rules } = shards.handler(shard).machine.rules.list;
      const list = { version: version + 1, rules: withPlans(rules, 0, plans) };
      const command = { type: "adoptRules", database: systemDatabase, list } as const;
      shards.handler(shard).submit(new RecordingCaller(), 0, { type: "write", command });
    }
    await clock.settle();
  };
  await adopt(file);
  const send = async (...commands: readonly Command[]): Promise<RecordingCaller> => {
    const caller = new RecordingCaller();
    for (const [tag, command] of commands.entries()) handler.submit(caller, tag, { type: "write", command });
    await clock.settle();
    return caller;
  };
  const wait = async (ms: number): Promise<void> => {
    for (let left = ms; left > 0; left -= 250) {
      clock.advance(250);
      await clock.settle();
    }
  };
  const logOf = (slot: number): ScriptedLog => shards.logs[shards.map.shardOf(slot)] as ScriptedLog;
  /** Returns a customer that is on another shard than the shared limits, and not on shard 0 if there is a choice. */
  const customerElsewhere = (): string => {
    const names = Array.from({ length: 50 }, (_, number) => `c${number}`);
    return (
      names.find((name) => ![0, shards.map.shardOf(sharedSlot)].includes(shards.map.shardOf(keySlot(bytes(name))))) ??
      "c0"
    );
  };
  const sharedState = async (): Promise<string> => {
    const limits = { type: "limits", database: 0, key: bytes("api:{:shared}"), attributes: [] } as const;
    const [used, all] = (await send(get("api:all:{:shared}"), limits)).replies;
    const left = [...(all ?? "").matchAll(/\["(all|running)" \d+ (\d+)/g)].map(
      ([, name, amount]) => `${name} ${amount}`,
    );
    return `used ${used?.slice(2)}, left: ${left.join(", ")}`;
  };
  return { shards, clock, handler, observed, adopt, send, wait, logOf, customerElsewhere, sharedState };
}

test.each([1, 4])("on %i shards, a shared limit admits exactly what fits, in a few records", async (count) => {
  const { shards, send, observed, sharedState } = await nodeWith(count, withShared);
  const before = shards.logs.map(({ records }) => records.length);
  const caller = await send(...Array.from({ length: 10 }, (_, at) => admit(at < 5 ? "hot" : `c${at}`, `job${at}`, 10)));
  expect(shortReplies(caller)).toEqual(Array.from({ length: 10 }, (_, at) => `${at}:ALLOWED`));
  for (const [shard, { records }] of shards.logs.entries())
    expect(records.length - (before[shard] ?? 0)).toBeLessThan(5);
  expect(shortReplies(await send(admit("late", "job", 1)))).toEqual(["0:WAIT"]);
  await send(finish("hot", "job0", 3));
  expect(await sharedState()).toBe("used 3, left: all 7, running 11");
  expect(observed).toHaveLength(12);
});

test.each([1, 4])("on %i shards, a pipeline keeps its order where that matters", async (count) => {
  const { send } = await nodeWith(count, withShared);
  const caller = await send(
    admit("acme", "job", 10),
    finish("acme", "job", 7),
    { type: "add", database: 0, key: bytes("other"), delta: 1 },
    get("api:used:{acme}"),
    get("api:all:{:shared}"),
    { type: "add", database: 0, key: bytes("api:used:{acme}"), delta: 993 },
    admit("acme", "next", 1),
  );
  expect(shortReplies(caller)).toEqual(["0:ALLOWED", "1:ALLOWED", "2:1", "3:7", "4:7", "5:1000", "6:NEVER"]);
});

test("a pass cannot grow if its own overrun fills the shared limit", async () => {
  const { send } = await nodeWith(4, withShared);
  await send(admit("acme", "job", 10), admit("other", "job", 50));
  const grow = (used: number, estimate: number): Report => ({
    ...finish("acme", "job", used),
    step: "renew",
    meters: tokens({ used, estimate }),
  });
  expect(shortReplies(await send(grow(45, 51), grow(45, 50)))).toEqual(["0:WAIT", "1:ALLOWED"]);
});

test("without shared limits, the decisions of one customer share a record", async () => {
  const { send, logOf } = await nodeWith(4, withoutShared);
  const { records } = logOf(keySlot(bytes("acme")));
  const before = records.length;
  const caller = await send(admit("acme", "a", 600), admit("acme", "b", 600), finish("acme", "a", 1));
  expect(shortReplies(caller)).toEqual(["0:ALLOWED", "1:WAIT", "2:ALLOWED"]);
  expect(records.length - before).toBe(1);
});

test("a node whose rules are out of date still obeys a shared limit", async () => {
  const { shards, adopt, send, customerElsewhere, sharedState } = await nodeWith(4, withoutShared);
  await adopt(withShared, [1, 2, 3]);
  expect(shards.map.shardOf(sharedSlot)).not.toBe(0);
  const customer = customerElsewhere();
  expect(shortReplies(await send(admit(customer, "a", 101), admit(customer, "b", 60)))).toEqual([
    "0:NEVER",
    "1:ALLOWED",
  ]);
  await send(finish(customer, "b", 70));
  expect(await sharedState()).toBe("used 70, left: all 30, running 20");
});

test("a lost ticket gives a definite error, and a lost decision an unknown one", async () => {
  const { send, wait, logOf, customerElsewhere, sharedState } = await nodeWith(4, withShared);
  const customer = customerElsewhere();
  for (const [slot, reply] of [
    [sharedSlot, "0:!OVERLOADED/definite"],
    [keySlot(bytes(customer)), "0:!INDOUBT/unknown"],
  ] as const) {
    const log = logOf(slot);
    log.automatic = false;
    const caller = await send(admit(customer, "job", 10));
    await wait(13_000);
    expect(caller.replies).toEqual([reply]);
    log.automatic = true;
    while (log.pending.length > 0) log.settle("kept-and-acknowledged");
    await wait(10_000);
    expect(await sharedState()).toBe("used nil, left: all 100, running 20");
  }
});

test("a refused decision gives its ticket back at once", async () => {
  const { clock, send, logOf, customerElsewhere, sharedState } = await nodeWith(4, withShared);
  const customer = customerElsewhere();
  const log = logOf(keySlot(bytes(customer)));
  log.automatic = false;
  const caller = await send(admit(customer, "job", 10));
  log.settle("refused");
  await clock.settle();
  expect(caller.replies).toEqual(["0:!DISK_FULL/definite"]);
  expect(await sharedState()).toBe("used nil, left: all 100, running 20");
});

test("a user who has too many holds gets no pass, but can finish one", async () => {
  const { clock, handler, send, sharedState } = await nodeWith(4, withShared);
  await send(admit("acme", "first", 10));
  const caller = Object.assign(new RecordingCaller(), { user: senderOf("shop", resourceBits.holds) });
  for (const [tag, command] of [admit("acme", "second", 10), finish("acme", "first", 7)].entries())
    handler.submit(caller, tag, { type: "write", command });
  await clock.settle();
  expect(shortReplies(caller)).toEqual(["0:!OVERLOADED", "1:ALLOWED"]);
  expect(await sharedState()).toBe("used 7, left: all 93, running 20");
});

test("a report stands although the shared limits do not follow it, and they catch up later", async () => {
  const { clock, send, wait, logOf, customerElsewhere, sharedState } = await nodeWith(4, withShared);
  const customer = customerElsewhere();
  await send(admit(customer, "job", 10));
  const log = logOf(sharedSlot);
  log.automatic = false;
  const caller = await send(finish(customer, "job", 25));
  log.automatic = true;
  log.settle("refused");
  await clock.settle();
  expect(shortReplies(caller)).toEqual(["0:ALLOWED"]);
  expect(await sharedState()).toBe("used nil, left: all 90, running 19");
  await wait(6_000);
  expect(await sharedState()).toBe("used 25, left: all 75, running 20");
});

test("on one shard, an abandoned pass gives back what it holds of the shared limits", async () => {
  const { send, wait, sharedState } = await nodeWith(1, withShared);
  await send(admit("acme", "job", 10));
  await wait(6_000);
  expect(await sharedState()).toBe("used nil, left: all 100, running 20");
});

test.each([0, 1, 2])("a decision goes on if the only shard is split after %i of its steps", async (steps) => {
  const { shards, clock, send, sharedState } = await nodeWith(1, withShared);
  const log = shards.logs[0] as ScriptedLog;
  const split = (): void => shards.split(0, SlotSet.of([[sharedSlot, sharedSlot]]));
  log.automatic = false;
  if (steps === 0) split();
  const caller = await send(admit("acme", "job", 10), finish("acme", "job", 7), get("api:used:{acme}"));
  for (let step = 1; step <= steps; step++) {
    if (step === steps) split();
    log.settle("kept-and-acknowledged");
    await clock.settle();
  }
  log.automatic = true;
  while (log.pending.length > 0) log.settle("kept-and-acknowledged");
  await clock.settle();
  expect(shards.map.shardOf(sharedSlot)).toBe(1);
  expect(shortReplies(caller)).toEqual(["0:ALLOWED", "1:ALLOWED", "2:7"]);
  expect(await sharedState()).toBe("used 7, left: all 93, running 20");
});
