/** What an idempotency key stores does not depend on where shards end: neither the reply, nor how long it is kept. */
import { createHash } from "node:crypto";
import { QuipuError, SeededRandom } from "@quipu/core";
import { effort } from "@quipu/processes/testing";
import { type CommitProtocol, type OnceCommand, type Operation, operationsOf, outcomeBytes } from "@quipu/state";
import { commandText, storedEntries } from "@quipu/state/testing";
import { describe as suite, expect, test } from "vitest";
import { Coordinator } from "../../src/mod.ts";
import { onlyShard, reachOf } from "../../src/router/reach.ts";
import { describe, RecordingCaller } from "../../src/testing/recording-caller.ts";
import { isHoldCommand } from "../../src/transactions/hold-shares.ts";
import { boundFrom, bytes, compoundFrom, mixedFrom, onHoldFrom, transactionFrom } from "./random-commands.ts";
import { type TestShards, testShards } from "./test-shards.ts";

type Inner = OnceCommand["command"];

const database = 0;

/** Shards whose log time moves only if the test says so, so that equal retentions give equal bytes. */
class World {
  readonly shards: TestShards;
  readonly #coordinator: Coordinator;
  logTimeMs: number;
  /** If true, the coordinator's `complete` steps are lost, and recovery has to store the replies. */
  losesComplete = false;

  constructor(count: number, protocol: CommitProtocol) {
    const shards = (this.shards = testShards(count));
    this.logTimeMs = shards.clock.wallMs();
    const identity = { node: 1, incarnation: 1 };
    const random = new SeededRandom(1);
    const limits = { tidyMax: 1 };
    this.#coordinator = new Coordinator({ shards, clock: shards.clock, random, identity, protocol, limits });
    for (const machine of shards.machines) {
      machine.stampNowMs = (): number => this.logTimeMs;
      const write = machine.write.bind(machine);
      machine.write = (caller, tag, command): void => {
        if (command.type !== "complete" || !this.losesComplete) write(caller, tag, command);
      };
    }
  }

  /** Sends a request where a router would send it, and returns its reply. */
  async run(id: string, inner: Inner, terms: Partial<OnceCommand> = {}): Promise<string> {
    const { clock, map } = this.shards;
    const head = { type: "once", id: bytes(id), retentionMs: 86_400_000, bornAtMs: null } as const;
    const command: OnceCommand = { ...head, forgetsRefusals: true, ...terms, command: inner };
    const isOnHold = map.shards.length > 1 && operationsOf(inner).some(isHoldCommand);
    const only = isOnHold ? undefined : onlyShard(reachOf(map, command));
    const caller = new RecordingCaller();
    if (only === undefined) {
      this.#coordinator.run(command, (outcome) =>
        outcome instanceof QuipuError
          ? caller.fail(0, outcome)
          : caller.deliver(0, outcomeBytes(outcome) < 100_000 ? outcome : { type: "bytes", value: bytes("long") }),
      );
    } else this.shards.handler(only).submit(caller, 0, { type: "write", command });
    await clock.settle();
    for (let turn = 0; turn < 1_000 && caller.replies.length === 0; turn++) {
      clock.advance(10);
      await clock.settle();
    }
    return caller.replies[0]?.slice("0:".length) ?? "nothing";
  }

  /** Completes the open transactions as a node does that has never seen their requests. */
  async recover(): Promise<void> {
    this.losesComplete = false;
    await Promise.all(this.#coordinator.list(Infinity).map(({ id }) => this.#coordinator.resolve(id)));
    await this.shards.clock.settle();
  }

  /** The keys and values of all idempotency entries, as the state store gets them. */
  get stored(): readonly string[] {
    const entries = this.shards.machines.flatMap(({ machine }) => storedEntries(machine));
    return entries.flatMap(({ table, storeKey, storeValue }) => (table === "i" ? [storeKey + storeValue] : [])).sort();
  }

  read(key: string): string {
    return this.shards.read(key);
  }
}

function script(text: string, type: "runScript" | "readScript" = "runScript"): Operation {
  const hash = createHash("sha1").update(text).digest();
  return { type, database, keys: ["a", "b"].map(bytes), args: [], hash, source: bytes(text) };
}

function multi(...operations: Operation[]): Inner {
  return { type: "transaction", watches: [], conditions: [], atomicity: "each", operations };
}

const add = (key: string): Operation => ({ type: "add", database, key: bytes(key), delta: 1 });
const pairs = (value: string) => ["a", "b"].map((key) => ({ key: bytes(key), value: bytes(value) }));
const setBoth = (value: string): Operation => ({ type: "setMany", database, pairs: pairs(value), ifNoneExists: false });

/**
 * With a description, if the second item is true. That is of a missing key, because the version of any other is a
 * position in the log of its shard.
 */
const cases: readonly (readonly [Inner, boolean?])[] = [
  [setBoth("text")],
  [multi(add("a"), add("b"))],
  [multi({ type: "rename", database, key: bytes("c"), target: bytes("{c}2"), ifAbsent: false }, add("b")), true],
  [multi({ type: "get", database, key: bytes("c") }, add("b")), true],
  [{ type: "setMany", database, pairs: pairs("1"), ifNoneExists: true }],
  [{ type: "rename", database, key: bytes("a"), target: bytes("b"), ifAbsent: true }],
  [script("return 1")],
  [script("return redis.error_reply('no')")],
  [script("return redis.error_reply('no')", "readScript")],
  [script("redis.call('SET', KEYS[2], 1) return redis.error_reply('no')")],
  [script("redis.call('SET', KEYS[2], 2, 'NX') return redis.error_reply('no')")],
  [script("redis.call('SET', KEYS[2], 3) error('no')")],
];

suite.each(["two", "three"] as const)("%s phases", (protocol) => {
  async function compare(requests: Iterable<readonly [Inner, boolean?]>, isRecovered: boolean): Promise<number> {
    const [one, several] = [new World(1, protocol), new World(4, protocol)];
    let number = 0;
    for (const [command, describes] of requests) {
      const [id, terms] = [`${number++}`, describes === true ? { describes } : {}];
      several.losesComplete = isRecovered;
      expect(await several.run(id, command, terms), commandText(command)).toBe(await one.run(id, command, terms));
      await several.recover();
      expect(several.stored, commandText(command)).toEqual(one.stored);
    }
    return one.stored.length;
  }

  test.each([false, true])("refusals, descriptions and scripts have the same bytes; recovered: %s", async (is) => {
    expect(await compare(cases, is)).toBe(cases.length);
  });

  test.each(Array.from({ length: effort(10) }, (_, at) => at + 1))("random requests too, seed %i", async (seed) => {
    const random = new SeededRandom(seed);
    const kinds = [compoundFrom, compoundFrom, transactionFrom, mixedFrom, mixedFrom, onHoldFrom, boundFrom];
    const requests = Array.from({ length: 60 }, (_, step) => {
      return [kinds[random.below(kinds.length)]?.(random, `hold-${step >> 3}`) as Inner] as const;
    });
    expect(await compare(requests, seed % 2 === 0)).toBeGreaterThan(50);
  });

  test("a MULTI whose only reply was too long to store is no refusal, so a late retry does not run it again", async () => {
    const world = new World(4, protocol);
    const sale = multi(script("redis.call('INCR', KEYS[1]) return string.rep('x', 1100000)"));
    world.losesComplete = true;
    expect(await world.run("sale", sale)).toBe('"long"');
    world.losesComplete = false;
    // This retry completes the transaction.
    expect(await world.run("sale", sale)).toBe("[!INDOUBT]");
    world.logTimeMs += 61_000;
    expect([await world.run("sale", sale), world.read("a")]).toEqual(["[!INDOUBT]", "1"]);
  });

  test("a retry on one shard waits until the transaction is complete, and gets its reply", async () => {
    const world = new World(4, protocol);
    const fenced = async (lock: string): Promise<Inner> => {
      const name = { database, key: bytes(lock) };
      const how = { leaseMs: 60_000, waitMs: 0, permits: 1, delayMs: 0, owner: null };
      const value = Number(await world.run(lock, { type: "lock", ...name, ...how }));
      return { ...multi(add("a")), conditions: [{ type: "locked", ...name, value }] } as Inner;
    };
    const [far, near] = [await fenced("{b}lock"), await fenced("{a}lock")];
    world.losesComplete = true;
    expect(await world.run("sale", far)).toBe("[1]");
    const retry = world.run("sale", near);
    await world.shards.clock.settle();
    await world.recover();
    expect([await retry, world.read("a")]).toEqual(["[1]", "1"]);
  });
});

test("an INCREX whose result is out of range is a refusal, but one that adds 0 is not", async () => {
  const world = new World(1, "two");
  const increase = (increment: string): Operation => ({
    type: "addWithin",
    database,
    key: bytes("a"),
    saturate: false,
    expiry: { type: "keep" },
    by: { type: "decimal", increment: bytes(increment), lower: bytes("0"), upper: null },
    expiryOnlyIfNone: false,
  });
  const both = async (): Promise<string[]> => [
    await world.run("x", increase("-0.5")),
    await world.run("y", increase("0")),
  ];
  const [refused, zero] = await both();
  expect(refused).toBe(zero);
  await world.run("z", setBoth("2"));
  world.logTimeMs += 61_000;
  expect([(await both())[1], world.read("a")]).toEqual([zero, describe({ type: "bytes", value: bytes("1.5") })]);
});
