/** Limits and usage of users on a node that has a replica of the first shard only, and the list of users itself. */
import { lsn, QuipuError, SeededRandom } from "@quipu/core";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { silentLog } from "@quipu/platform/process/log";
import { encodeUtf8 } from "@quipu/protocol";
import { ShardMap } from "@quipu/routing";
import {
  Coordinator,
  type Replica,
  type RequestHandler,
  Router,
  searchShard,
  type ShardHandler,
  type ShardSearch,
  StableHandler,
  submit,
} from "@quipu/shard";
import { defaultLimits, type Operation, resourceBits, systemDatabase } from "@quipu/state";
import { heldReplica } from "@quipu/testkit/fixtures/held-replica";
import { testApplication } from "@quipu/testkit/fixtures/http-application";
import { memoryReplica } from "../src/embedded/memory-replica.ts";
import { afterTest, knownUsers } from "@quipu/testkit/fixtures/resp-server";
import { turns, until } from "@quipu/testkit/fixtures/until";
import { expect, test } from "vitest";
import { authorizingHandler } from "../src/users/authorizing-handler.ts";
import { releaseHoldsOf } from "../src/users/end-user-work.ts";
import { LimitController } from "../src/users/limit-controller.ts";
import { User } from "../src/users/rights.ts";
import { measureUsers } from "../src/users/usage.ts";
import { hashOf, Users } from "../src/users/users.ts";
import { HandClock } from "./hand-clock.ts";

/** Keys with these tags are on the first shard, and on the second. */
const [here, elsewhere] = ["a:{b}", "a:{a}"];
const at = (key: string) => ({ database: 0, key: encodeUtf8(key) });
const add = (key: string): Operation => ({ type: "add", ...at(key), delta: 1 });

function hold(id: string, counter = `${id}n`): Operation {
  const amounts = [{ key: encodeUtf8(counter), delta: 1 }];
  return { type: "hold", ...at(id), amounts, lifetimeMs: 60_000, owner: null, upTo: false, spread: null };
}

class World {
  readonly clock = new HandClock();
  readonly replica: RequestHandler;
  readonly users: Users;
  /** The number of times that the keys of the second shard were counted. */
  keySearches = 0;
  freeBytes = Infinity;
  /** Such a search ends when this does. */
  keySearchEnd: () => Promise<void> = () => Promise.resolve();

  constructor(first: Replica, second: Replica) {
    const search: ShardHandler["search"] = async (asked: ShardSearch) => {
      const result = await searchShard(
        { machine: second.machine, clock: this.clock, run: () => Promise.resolve() },
        asked,
      );
      if (asked.type !== "usage" || (asked.resources & resourceBits.keys) === 0) return result;
      this.keySearches++;
      await this.keySearchEnd();
      return result;
    };
    const hidden: Partial<ShardHandler> = {
      machine: undefined,
      summary: second.machine,
      readableNow: () => undefined,
      search,
    };
    const guest = {
      ...hidden,
      submit: second.submit.bind(second),
      stampNowMs: () => second.stampNowMs(),
      deliveringLsn: lsn(0),
    };
    const shards = {
      map: ShardMap.even(2),
      handler: (shard: number) => (shard === 0 ? first : (guest as ShardHandler)),
    };
    const handler = new StableHandler<RequestHandler>(
      () => first.machine,
      () => lsn(0),
      () => new QuipuError("NOT_READY", "no handler"),
    );
    const [clock, random, identity] = [new NodeClock(), new SeededRandom(1), { node: 1, incarnation: 1 }];
    const transactions = new Coordinator({ shards, clock, random, identity, protocol: "two" });
    afterTest(() => transactions.close());
    handler.target = new Router({ shards, transactions, clock });
    this.replica = handler;
    this.users = knownUsers(handler, "secret");
  }

  /** It has the user `a`, and its shards have room for 100 keys. */
  static async open(): Promise<World> {
    const replicas = [await memoryReplica(), await memoryReplica()] as const;
    const world = new World(...replicas);
    const { replica, clock, users } = world;
    const limits = { ...defaultLimits, keysMax: 100, roomOf: () => world.freeBytes };
    const controller = new LimitController({ replica, clock, users, limits, log: silentLog, isInCharge: () => true });
    afterTest(() => [controller, ...replicas].forEach((each) => each.close()));
    await users.put("a", { read: [], write: ["a:"], isAdmin: false });
    return world;
  }

  async run(...operations: readonly Operation[]): Promise<void> {
    for (const { outcome } of await Promise.all(operations.map((each) => submit(this.replica, each)))) {
      expect(outcome.type).not.toBe("error");
    }
  }

  /** Lets the controller have so many ticks, with what they cause. */
  async tick(count = 1): Promise<void> {
    for (let done = 0; done < count; done++) {
      this.clock.advance(500);
      await turns(10);
    }
  }

  /** The next search for keys takes one tick, so the controller then rests for ten. */
  async searchSlowly(): Promise<void> {
    let end = (): void => undefined;
    this.keySearchEnd = () => new Promise((resolve) => (end = resolve));
    await this.tick(2);
    this.keySearchEnd = () => Promise.resolve();
    end();
    await turns(10);
  }

  get exhausted(): string {
    return this.users.get("a").exhausted.join();
  }
}

test("usage, limits and the release of holds include the shards of other nodes", async () => {
  const world = await World.open();
  const { replica, users } = world;
  await world.run(add(here), add(elsewhere), add(`${elsewhere}2`), hold(`${here}h`), hold(`${elsewhere}h`));
  await users.setLimits("a", { keys: 5, holds: 3 });
  await world.tick();
  await until(() => world.exhausted === "keys");
  const http = await testApplication(replica, undefined, undefined, { users });
  afterTest(() => http.application.close());
  const { body } = await http.send("GET", "/v1/usage", undefined, { authorization: "Bearer secret" });
  expect(body).toMatchObject({ users: [{ usage: { keys: 5, holds: 2 }, exhausted: ["keys"] }] });
  expect(await releaseHoldsOf(world, users.get("a"))).toBe(2);
  await world.tick();
  await until(() => world.exhausted === "");
});

test("a user with prefixes cannot take the last memory of the machine", async () => {
  const world = await World.open();
  await world.run(...Array.from({ length: 20 }, (_, n) => add(`${elsewhere}${n}`)));
  await world.tick(2);
  expect(world.exhausted).toBe("");
  world.freeBytes = 300;
  await world.tick(2);
  await until(() => world.exhausted.includes("keys"));
  world.freeBytes = Infinity;
  await world.tick(2);
  await until(() => world.exhausted === "");
});

test("a user cannot fill the disk with ended holds, not over shards either", async () => {
  const world = await World.open();
  const handler = authorizingHandler(world.replica, new User("a", world.users.get("a"), hashOf("token")));
  for (const operation of [hold(`${here}1`), hold(`${here}2`, elsewhere)]) await submit(handler, operation);
  expect(await releaseHoldsOf(world, world.users.get("a"))).toBe(2);
  const [measured] = await measureUsers(world, world.users.list(), defaultLimits, ["idempotencyKeys"]);
  expect(measured?.usage).toEqual({ idempotencyKeys: 3 });
  world.freeBytes = 100;
  await world.tick(2);
  await until(() => world.exhausted === "idempotencyKeys");
});

test("the controller counts no keys while no user can have too many", async () => {
  const world = await World.open();
  await world.run(add(elsewhere));
  await world.users.setLimits("a", { keys: 10, sessions: 0 });
  await world.tick(3);
  expect([world.keySearches, world.exhausted]).toEqual([0, "sessions"]);
});

/** Another user has so many keys that they have to be counted. */
async function resting(): Promise<World> {
  const world = await World.open();
  await world.run(...Array.from({ length: 20 }, (_, n) => add(`b:{a}${n}`)));
  await world.users.setLimits("a", { keys: 10 });
  await world.searchSlowly();
  await world.tick(2);
  expect(world.keySearches).toBe(1);
  return world;
}

test("it rests ten times as long as it has counted", async () => {
  const world = await resting();
  await world.tick(7);
  expect(world.keySearches).toBe(1);
  await world.tick();
  expect(world.keySearches).toBe(2);
});

test("but not if a shard loses a quarter of its room", async () => {
  const world = await resting();
  await world.run(...Array.from({ length: 20 }, (_, n) => add(`${elsewhere}${n}`)));
  await world.tick();
  expect(world.keySearches).toBe(1);
  await world.run(add(elsewhere));
  await world.tick();
  await until(() => world.exhausted === "keys");
});

test("nor if an admin changes a limit", async () => {
  const world = await resting();
  await world.users.setLimits("a", { keys: 0 });
  await world.tick();
  await until(() => world.exhausted === "keys");
});

test("other limits do not wait for a count of the keys, and keep their marks when it ends", async () => {
  const world = await World.open();
  await world.users.setLimits("a", { keys: 0, holds: 1 });
  let end = (): void => undefined;
  world.keySearchEnd = () => new Promise((resolve) => (end = resolve));
  await world.tick();
  await world.run(hold(`${elsewhere}h`));
  await world.tick();
  await until(() => world.exhausted === "holds");
  end();
  await until(() => world.exhausted === "keys,holds");
});

test("a node that is behind catches up before it says that a user has no holds", async () => {
  const held = await heldReplica();
  afterTest(() => held.replica.close());
  const users = knownUsers(held.replica, "secret");
  await users.put("a", { read: [], write: ["a:"], isAdmin: false });
  held.setTailKnown(false);
  held.tails.hold();
  const released = releaseHoldsOf({ replica: held.replica, clock: new NodeClock() }, users.get("a"));
  await submit(held.replica, hold("a:h"));
  held.tails.release();
  expect(await released).toBe(1);
});

/** The users `u0`, `u1` and so on, whose tokens are their names. */
async function manyUsers(count: number, prefixBytes: number): Promise<Users> {
  const replica = await memoryReplica();
  afterTest(() => replica.close());
  const stored = Array.from({ length: count }, (_, n) => ({
    ...{ name: `u${n}`, read: [], write: ["x".repeat(prefixBytes)], isAdmin: false, tokenHashes: [hashOf(`u${n}`)] },
    ...{ limits: {}, exhausted: [], disconnects: 0, sessionsEndedAtMs: 0 },
  }));
  const entry = { database: systemDatabase, key: encodeUtf8("users"), value: encodeUtf8(JSON.stringify(stored)) };
  await submit(replica, {
    type: "set",
    ...entry,
    condition: "always",
    returnPrevious: false,
    expiry: { type: "clear" },
  });
  return knownUsers(replica, "secret");
}

test("a user that does not fit into the list is refused, and gets no token", async () => {
  const users = await manyUsers(1, 1024 * 1024 - 300);
  await expect(users.put("a", { read: [], write: ["a:"], isAdmin: false })).rejects.toThrow(
    "the cluster cannot store its users, so nothing was changed",
  );
});

test("after a change, a node finds the users of 5,000 connections among 1,000 without a long pause", async () => {
  const users = await manyUsers(1_000, 1);
  const user = users.find(undefined, "u999") as User;
  const before = process.cpuUsage();
  const names = new Set(Array.from({ length: 5_000 }, () => users.renewed(user)?.name));
  // Some 20 ms. A comparison with each token takes seconds.
  expect(process.cpuUsage(before).user / 1_000).toBeLessThan(500);
  expect([...names]).toEqual(["u999"]);
});
