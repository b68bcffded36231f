/**
 * A request that is repeated under its idempotency key after its shard was split or merged gets the reply of the first time, and
 * changes nothing.
 */
import { createHash } from "node:crypto";
import { SeededRandom } from "@quipu/core";
import { keySlot, SlotSet } from "@quipu/routing";
import type { OnceCommand, Operation, TransactionCommand } from "@quipu/state";
import { expect, test } from "vitest";
import { Coordinator, Router } from "../src/mod.ts";
import { RecordingCaller } from "../src/testing/recording-caller.ts";
import { memoryShards } from "./memory-shards.ts";
import { bytes, compoundFrom, keyNames, transactionFrom } from "./transactions/random-commands.ts";

const requests = 60;
const database = 0;

/** Holds on one counter or two, which may be on two shards later; most of them are settled. */
function holdFrom(random: SeededRandom, number: number): readonly Operation[] {
  const key = bytes(`{${keyNames[number % 4] as string}}hold${number}`);
  const owner = null;
  const counters = [...new Set([random.below(4), random.below(4)])].map((at) => bytes(`seats ${at}`));
  const amounts = counters.map((counter) => ({ key: counter, delta: -1 }));
  const hold = { type: "hold", database, key, lifetimeMs: 60_000, owner, upTo: false, amounts, spread: null } as const;
  const booked = amounts.map((amount) => ({ ...amount, exact: true }));
  const settle = { type: "settle", database, key, amounts: booked, counters: [], indexes: [], parts: 0 } as const;
  return random.chance(3, 4) ? [hold, settle as unknown as Operation] : [hold];
}

/** One shard behind a router. `ask` sends a command under the idempotency key with this number. */
async function world(random = new SeededRandom(1), limits = {}) {
  const shards = await memoryShards(1);
  const identity = { node: 1, incarnation: 1 };
  const transactions = new Coordinator({ shards, clock: shards.clock, random, identity, protocol: "two", limits });
  const router = new Router({ shards, transactions, clock: shards.clock });
  shards.sendAgain = (returned, slots): void => router.sendAgain(returned, slots);
  const ask = async (command: OnceCommand["command"], number: number, terms = {}): Promise<string> => {
    const caller = new RecordingCaller();
    const id = bytes(`request ${number}`);
    const once = { type: "once", id, retentionMs: 3_600_000, bornAtMs: null, ...terms, command } as const;
    // As in a node, the router comes with the first split.
    (shards.map.epoch === 1 ? shards.handler(0) : router).submit(caller, 0, { type: "write", command: once });
    for (let turn = 0; turn < 2_000 && caller.replies.length === 0; turn++) {
      await shards.clock.settle();
      shards.clock.advance(1);
    }
    return caller.replies[0] ?? "no reply";
  };
  return { shards, transactions, ask };
}

test.each(["split", "merged"].flatMap((what) => [1, 2, 3, 4, 5, 6].map((seed) => [what, seed] as const)))(
  "%s, seed %i",
  async (what, seed) => {
    const random = new SeededRandom(seed);
    const { shards, transactions, ask } = await world(random);
    const splits = [SlotSet.of([[8_192, 16_383]]), SlotSet.of([[0, 4_095]])].map((leaving) => () => {
      shards.split(0, leaving);
      return shards.clock.settle();
    });
    const merges = [() => shards.merge(1, 2), () => shards.merge(2, 0)];
    if (what === "merged") for (const split of splits) await split();
    const commands: OnceCommand["command"][] = [0, 1, 2, 3].map((at) => ({
      ...({ type: "add", database, key: bytes(`seats ${at}`), delta: 100 } as const),
    }));
    while (commands.length < requests) {
      if (random.chance(1, 4)) commands.push(...holdFrom(random, commands.length));
      else commands.push(random.chance(1, 2) ? transactionFrom(random) : compoundFrom(random));
    }
    const askAll = async (): Promise<readonly string[]> => {
      const replies: string[] = [];
      for (const [number, command] of commands.entries()) replies.push(await ask(command, number));
      return replies;
    };
    const values = (): string =>
      shards.machines
        .filter(({ isFrozen }) => !isFrozen)
        .flatMap((machine) =>
          [...keyNames, "seats 0", "seats 1", "seats 2", "seats 3"].map((key) =>
            machine.read({ type: "get", database, key: bytes(key) }),
          ),
        )
        .filter(({ type }) => type !== "nil")
        .map((value) => JSON.stringify(value, (_, each: unknown) => (typeof each === "bigint" ? String(each) : each)))
        .sort()
        .join();
    const first = await askAll();
    const before = values();
    for (const change of what === "split" ? splits : merges) {
      await change();
      const again = await askAll();
      for (const [number, reply] of again.entries()) {
        expect(
          reply,
          JSON.stringify(commands[number], (_, each: unknown) =>
            each instanceof Uint8Array ? new TextDecoder().decode(each) : each,
          ),
        ).toBe(first[number]);
      }
      expect(values()).toBe(before);
    }
    transactions.close();
    expect(shards.fatal).toEqual([]);
  },
);

function script(text: string, ...keys: string[]): Operation {
  const hash = createHash("sha1").update(text).digest();
  return { type: "runScript", database, keys: keys.map(bytes), args: [], hash, source: bytes(text) };
}

function multi(...operations: Operation[]): TransactionCommand {
  return { type: "transaction", watches: [], conditions: [], atomicity: "each", operations };
}

const add = (key: string): Operation => ({ type: "add", database, key: bytes(key), delta: 1 });
const transfer = script("redis.call('DECRBY', KEYS[1], 5) return redis.call('INCRBY', KEYS[2], 5)", "a", "b");
const slotOf = (key: string): SlotSet => SlotSet.of([[keySlot(bytes(key)), keySlot(bytes(key))]]);

test.each<readonly [string, OnceCommand["command"], SlotSet]>([
  ["a script whose keys are on two shards now", transfer, slotOf("a")],
  ["such a script in a transaction that was on two shards before", multi(transfer, add("far")), slotOf("a")],
  ["a command on the whole database", { type: "flush", database }, slotOf("a")],
  ["a transaction with such a command", multi(add("a"), { type: "databaseSize", database }), slotOf("a")],
  ["a script without keys, after slot 0 has moved", script("return redis.call('TIME')"), SlotSet.of([[0, 0]])],
])("%s", async (name, command, leaving) => {
  const { shards, transactions, ask } = await world();
  if (name.includes("before")) shards.split(0, slotOf("far"));
  await shards.clock.settle();
  const first = await ask(command, 1);
  expect(first).not.toContain("!");
  shards.split(0, leaving);
  await shards.clock.settle();
  // The first repetition may come before the reply of a transaction is stored.
  expect([await ask(command, 1), await ask(command, 1)]).toEqual([first, first]);
  transactions.close();
});

test("an impossible request is refused only if its shard says that there was no earlier one", async () => {
  const { shards, transactions, ask } = await world(undefined, { requestMs: 220 });
  const impossible = multi(add("b"), { type: "databaseSize", database });
  await ask(impossible, 1);
  shards.split(0, slotOf("a"));
  await shards.clock.settle();
  expect(await ask(impossible, 2)).toBe("0:!INVALID_ARGUMENT/definite");
  shards.replicas[0]?.close();
  expect(await ask(impossible, 1)).toBe("0:!INDOUBT/unknown");
  transactions.close();
});

test("a described change with a condition on another shard has the reply that one shard gives", async () => {
  const { shards, transactions, ask } = await world();
  const conditions = [{ type: "exists", expected: false, database, key: bytes("b") }] as const;
  const command = { ...multi(add("a")), conditions };
  const describes = { describes: true };
  const repeated = (reply: string): string => reply.replace(/ 0\]$/, " 1]");
  const before = await ask(command, 1, describes);
  shards.split(0, slotOf("a"));
  await shards.clock.settle();
  const after = await ask(command, 2, describes);
  expect(after).toMatch(/^0:\[\[2\] \[2 .*\] 0\]$/);
  expect(await ask(command, 3)).toBe("0:[3]");
  expect(await ask(command, 1, describes)).toBe(repeated(before));
  expect(await ask(command, 2, describes)).toBe(repeated(after));
  expect(await ask(command, 2)).toBe("0:[2]");
  expect(await ask(command, 3, describes)).toMatch(/^0:\[\[3\] \[3 .*\] 1\]$/);
  transactions.close();
});

test.each([{}, { describes: true }])("a repeat under a lock on the shard of its keys: %o", async (terms) => {
  const { shards, transactions, ask } = await world();
  shards.split(0, slotOf("far"));
  await shards.clock.settle();
  const fenced = async (lock: string, number: number): Promise<TransactionCommand> => {
    const name = { database, key: bytes(lock) };
    const how = { leaseMs: 60_000, waitMs: 0, permits: 1, delayMs: 0, owner: null };
    const token = Number((await ask({ type: "lock", ...name, ...how }, number)).slice("0:".length));
    const remove = { type: "delete", database, keys: [bytes("a"), bytes("b")] } as const;
    return { ...multi(add("a"), add("b"), remove), conditions: [{ type: "locked", ...name, value: token }] };
  };
  const [far, near] = [await fenced("far", 1), await fenced("near", 2)];
  const first = await ask(far, 3, terms);
  expect(first).toContain("[1 1 2]");
  // The first repeat waits until the reply is stored.
  const repeated = await ask(far, 3, terms);
  expect(await ask(near, 3, terms)).toBe(repeated);
  transactions.close();
});
