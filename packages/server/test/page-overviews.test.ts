/** Tests that the web page costs the node little, and shows nothing stale. */
import type { NodeStatus } from "@quipu/cluster";
import { engineNames } from "@quipu/core";
import { clusterEngines, type Overview } from "@quipu/page";
import { submit, WriteTimes } from "@quipu/shard";
import type { CounterMachine, Operation } from "@quipu/state";
import { memoryReplica } from "../src/embedded/memory-replica.ts";
import { expect, test, vi } from "vitest";
import type { OpenTransactions } from "../src/common/open-transactions.ts";
import { type OverviewReader, Overviews } from "../src/page/overviews.ts";
import { everyone, User } from "../src/users/rights.ts";
import { HandClock } from "./hand-clock.ts";

const status = {
  ...{
    version: "1.0.0",
    node: 1,
    ready: true,
    overloaded: false,
    engine: "local",
    chain: [],
    shards: [],
    cluster: null,
  },
  endpoints: { resp: { host: "127.0.0.1", port: 7379 } },
} as unknown as NodeStatus;

class World {
  readonly clock = new HandClock();
  looks = 0;
  status = status;
  transactions: ReturnType<OpenTransactions["list"]> = [];
  readonly overviews: Overviews;
  readonly #replica: Awaited<ReturnType<typeof memoryReplica>>;

  constructor(replica: Awaited<ReturnType<typeof memoryReplica>>) {
    this.#replica = replica;
    this.overviews = new Overviews({
      handler: replica,
      watched: () => undefined,
      status: () => {
        this.looks++;
        return this.status;
      },
      transactions: () => ({ list: () => this.transactions, resolve: () => Promise.resolve() }),
      clock: this.clock,
      writeTimes: new WriteTimes(),
    });
  }

  static async open(): Promise<World> {
    return new World(await memoryReplica());
  }

  get machine(): CounterMachine {
    return this.#replica.machine;
  }

  async run(...operations: readonly Operation[]): Promise<void> {
    for (const operation of operations) expect((await submit(this.#replica, operation)).outcome.type).not.toBe("error");
  }
}

function sections(reader: OverviewReader, user: User = everyone): Partial<Overview> {
  return Object.fromEntries(reader.take(user).map(([name, text]) => [name, JSON.parse(text) as unknown]));
}

const database = 0;
const key = (text: string): Uint8Array => new TextEncoder().encode(text);
const add = (name: string, delta: number): Operation => ({ type: "add", database, key: key(name), delta });
const atLeast = (name: string, minimum: number): Operation => {
  return { type: "setKeyRule", database, key: key(name), change: { minimum, maximum: null } };
};

test("the node looks at itself once in a second, however many users look, and however often pages are opened", async () => {
  const world = await World.open();
  const { clock, overviews } = world;
  const first = overviews.open(everyone);
  expect(world.looks).toBe(1);
  const others = ["anna", "ben"].map((name) => new User(name, { isAdmin: false, read: [name], write: [] }, "hash"));
  const readers = [first, overviews.open(everyone), overviews.open(everyone)];
  for (const [index, user] of [everyone, ...others].entries()) {
    expect(sections(readers[index] as OverviewReader, user).user?.name).toBe(user.name);
  }
  expect(world.looks).toBe(1);
  for (const reader of readers) reader.close();
  for (let tries = 0; tries < 100; tries++) {
    overviews.open(everyone).close();
    clock.advance(20);
  }
  expect(world.looks).toBe(3);
  // Whoever opens a page just after the last look need not wait for long.
  clock.advance(60_000);
  const before = world.looks;
  let news = 0;
  const late = overviews.open(everyone);
  late.onNews = () => news++;
  expect(sections(late).health).toBeDefined();
  clock.advance(1_000);
  expect(news).toBeGreaterThan(0);
  expect(world.looks - before).toBeLessThanOrEqual(2);
});

test("a page that is opened after an hour shows what is left now, not what was", async () => {
  const world = await World.open();
  await world.run(add("stock", 5), atLeast("stock", 0));
  const first = world.overviews.open(everyone);
  expect(sections(first).counters?.scarce).toMatchObject([{ key: "stock", left: "5" }]);
  first.close();
  await world.run(add("stock", -3));
  const search = vi.spyOn(world.machine, "search");
  world.clock.advance(3_600_000);
  // While nobody looks, the node does not search either.
  expect(search.mock.calls.length).toBeLessThan(10);
  expect(sections(world.overviews.open(everyone)).counters?.scarce).toMatchObject([{ key: "stock", left: "2" }]);
});

test("users find their own counters, however many others have less left", async () => {
  const world = await World.open();
  for (let index = 0; index < 120; index++) await world.run(add(`other:${index}`, 1), atLeast(`other:${index}`, 0));
  await world.run(add("mine", 9), atLeast("mine", 0));
  const user = new User("anna", { isAdmin: false, read: ["mine"], write: [] }, "hash");
  expect(sections(world.overviews.open(everyone), user).counters).toMatchObject({
    scarce: [{ key: "mine" }],
    emptyCount: 0,
  });
});

test("holds are the oldest first, and the page knows whether these are all", async () => {
  const world = await World.open();
  await world.run(add("stock", 500));
  const hold = (id: string): Operation => {
    const amounts = [{ key: key("stock"), delta: -1 }];
    const more = { lifetimeMs: 600_000, owner: null, upTo: false, spread: null } as const;
    return { type: "hold", database, key: key(id), amounts, ...more };
  };
  await world.run(hold("cart:1"), hold("cart:2"));
  const reader = world.overviews.open(everyone);
  expect(sections(reader).holds).toMatchObject({
    open: 2,
    isWhole: true,
    oldest: [{ id: "cart:1" }, { id: "cart:2" }],
  });
  for (let index = 3; index < 210; index++) await world.run(hold(`cart:${index}`));
  world.clock.advance(1_000);
  const { holds } = sections(reader);
  expect(holds).toMatchObject({ open: 209, isWhole: false });
  expect(holds?.oldest).toHaveLength(200);
});

test("the sections are short, however long the keys of holds and counters are", async () => {
  const world = await World.open();
  const long = (text: string, length: number): string => text.padEnd(length, "\u0001");
  await world.run(add(long("scarce", 60_000), 1), atLeast(long("scarce", 60_000), 0));
  const amounts = [long("a", 60_000), long("b", 900)].map((name) => ({ key: key(name), delta: 1 }));
  const more = { lifetimeMs: 600_000, owner: null, upTo: false, spread: null } as const;
  for (let index = 0; index < 40; index++)
    await world.run({ type: "hold", database, key: key(`job:${index}`), amounts, ...more });
  const reader = world.overviews.open(everyone);
  let { holds } = sections(reader);
  for (let ticks = 0; holds?.oldest.length === 0 && ticks < 100; ticks++) {
    world.clock.advance(1_000);
    holds = sections(reader).holds ?? holds;
  }
  expect(holds?.oldest[0]).toMatchObject({ id: "job:0", amounts: [{ delta: "1" }], omitted: 1 });
  expect(holds).toMatchObject({ open: 40, isWhole: false });
  expect([...world.overviews.textsFor(everyone).values()].join("").length).toBeLessThan(140_000);
});

test("admins see transactions that should have ended, and only those", async () => {
  const world = await World.open();
  const transaction = { id: "1-1-1-1", protocol: "two", state: "prepared", ageMs: 3_100, remainingMs: -100 } as const;
  const participants = [0, 1].map((shard) => ({ shard, isPrimary: shard === 0, state: "prepared" as const }));
  world.transactions = [
    { ...transaction, participants },
    { ...transaction, id: "1-1-1-2", ageMs: 27_000, remainingMs: -24_000, participants },
  ];
  const reader = world.overviews.open(everyone);
  const reading = new User("office", { isAdmin: false, read: [""], write: [] }, "hash");
  expect(sections(reader, reading).transactions).toEqual([]);
  expect(sections(reader).transactions).toEqual([{ id: "1-1-1-2", state: "prepared", ageMs: 20_000, shards: [0, 1] }]);
});

test("the page offers every engine that a cluster can use", () => {
  expect(["local", ...clusterEngines]).toEqual(engineNames);
});

test("a user gets three quarters of the places for pages, and gets them back when it closes some", async () => {
  const { overviews } = await World.open();
  const [a, b] = ["a", "b"].map((name) => new User(name, { read: [""], write: [], isAdmin: false }, "hash")) as [
    User,
    User,
  ];
  const readers = Array.from({ length: 1_500 }, () => overviews.open(a));
  expect(() => overviews.open(a)).toThrow("this user cannot open another");
  overviews.open(b).close();
  readers[0]?.close();
  expect(() => overviews.open(a)).not.toThrow();
});

const archived = { lagMs: 61_000, restorableUntilMs: 2_000, lastBackupMs: 1_000, readAgoMs: 0, problem: null };
const settings = { values: { archive: "/backups" }, warnings: [] };

test.each<[Partial<NodeStatus>, Overview["backup"]]>([
  [{}, { state: "off" }],
  [{ settings }, { state: "unknown" }],
  [{ settings, archive: { ...archived, readAgoMs: null } }, { state: "unknown" }],
  [
    { settings, archive: archived },
    { state: "read", restorableUntilMs: 2_000, lastBackupMs: 1_000, problem: null, isBehind: true },
  ],
])("the page shows only what the node has read from the archive: %#", async (change, backup) => {
  const world = await World.open();
  world.status = { ...status, ...change };
  expect(sections(world.overviews.open(everyone)).backup).toEqual(backup);
});

test("exhausted counters are counted by database, and a user counts only the holds on its counters", async () => {
  const world = await World.open();
  for (const operation of [add("a", 0), atLeast("a", 0)])
    await world.run(operation, { ...operation, database: 2 } as Operation);
  const hold = (id: string, ...names: readonly string[]): Operation => {
    const amounts = names.map((name) => ({ key: key(name), delta: 1 }));
    return {
      type: "hold",
      database,
      key: key(id),
      amounts,
      lifetimeMs: 600_000,
      owner: null,
      upTo: false,
      spread: null,
    };
  };
  await world.run(hold("job:1", "other"), hold("job:2", "mine", "other"));
  expect(sections(world.overviews.open(everyone))).toMatchObject({
    cluster: { databases: [0, 2] },
    counters: {
      emptyByDatabase: [
        [0, 1],
        [2, 1],
      ],
    },
    holds: { open: 2 },
  });
  const user = new User("anna", { isAdmin: false, read: ["mine"], write: [] }, "hash");
  expect(sections(world.overviews.open(user), user).holds).toMatchObject({
    open: 1,
    oldest: [{ id: "job:2", amounts: [{ key: "mine" }], omitted: 1 }],
  });
});
