/** Everything that the SDK can ask of a server, on the real state machine, with one shard and with several. */
import { SeededRandom } from "@quipu/core";
import { silentLog } from "@quipu/platform/process/log";
import { afterTest, openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { shardedReplica } from "@quipu/testkit/fixtures/sharded-replica";
import { type Client, connect, failureCodes, isFailureOf, type Method } from "quipudb-client";
import { describe, expect, test } from "vitest";
import { startRespServer } from "../src/resp/resp-server.ts";
import { Users } from "../src/users/users.ts";

async function portOf(shards: string): Promise<number> {
  if (shards === "one shard") return (await openTestServer()).port;
  const cluster = await shardedReplica();
  const server = await startRespServer({
    replica: cluster.router,
    users: new Users([]),
    clock: cluster.clock,
    random: new SeededRandom(1),
    bind: "127.0.0.1",
    port: 0,
    options: { version: "1.0.0" },
    log: silentLog,
  });
  afterTest(async () => {
    await server.close();
    cluster.close();
  });
  return server.port;
}

async function open(shards = "one shard"): Promise<Client> {
  const client = await connect(`quipu://127.0.0.1:${await portOf(shards)}`);
  afterTest(() => client.close());
  return client;
}

describe.each(["one shard", "five shards"])("%s", (shards) => {
  test("scores arrive exactly, and commands on sets do not use up the steps of those that are sent with them", async () => {
    const client = await open(shards);
    const upTo = (length: number): number[] => Array.from({ length }, (_, at) => at);
    const membersOf = (part: number): string[] => upTo(500).map((at) => `m${part}.${at}`);
    const added = await Promise.all(upTo(20).map((part) => client.run(["SADD", "s", ...membersOf(part)])));
    expect(new Set(added)).toEqual(new Set([500]));
    const scans = await client.bulk.runAll(upTo(30).map(() => ["SSCAN", "s", 0, "COUNT", 10_000, "MATCH", "x"]));
    expect(scans.filter((reply) => !Array.isArray(reply))).toEqual([]);
    await client.run(["ZADD", "z", "1.5", "a", 2, "b", "inf", "c"]);
    await expect(client.setRule("s", { min: 0 })).rejects.toThrow("1 counter breaks the rule: s (set)");
    expect(await client.run(["ZSCORE", "z", "a"])).toBe(1.5);
    const replies = await client.transaction((t) => [
      t.run("ZSCORE", "z", "c"),
      t.run("ZRANGE", "z", 1, 1, "WITHSCORES"),
      t.run("ZADD", "z", "XX", "INCR", 1.5, "a"),
      t.run("ZADD", "z", 1, "incr"),
    ]);
    expect(replies).toEqual([Infinity, [["b", 2]], 3, 1n]);
    expect(JSON.stringify(replies)).toBe('["Infinity",[["b",2]],3,"1"]');
    await expect(client.run(["ZINCRBY", "z", "-inf", "c"])).rejects.toMatchObject({ code: "NOT_FINITE" });
  });

  test("a script needs an idempotency key, and the refusal says so", async () => {
    const client = await open(shards);
    for (const name of ["EVAL", "EVAL_RO"]) {
      const words = [name, "return 7", 1, "a"] as const;
      await expect(client.run(words)).rejects.toThrow("idempotencyKey");
      await expect(client.transaction((t) => [t.run(...words)])).rejects.toThrow("idempotencyKey");
      expect(await client.run(words, { idempotencyKey: name })).toBe(7);
    }
  });

  test("any command on a key, also with bytes, once for each idempotency key", async () => {
    const client = await open(shards);
    const [key, value] = [new Uint8Array([255, 0, 13, 10]), new Uint8Array([10, 254])];
    expect(await client.run(["SET", key, value])).toBe("OK");
    expect(await client.run(["GET", key])).toEqual(value);
    expect(await client.run(["GETDEL", "absent"])).toBeNull();
    for (let attempt = 0; attempt < 2; attempt++) {
      expect(await client.run(["INCRBY", "a", "5"], { idempotencyKey: "once" })).toBe(5);
    }
    await expect(client.run(["INCRBY", key, "1"])).rejects.toMatchObject({ code: "NOT_AN_INTEGER" });
    await expect(client.run(["GET", "\ud800"])).rejects.toMatchObject({ code: "INVALID_ARGUMENT" });
    await expect(client.run(["GET", "x".repeat(65_536)])).rejects.toMatchObject({ code: "KEY_TOO_LARGE" });
    // One command that is refused does not harm the others.
    expect(await client.run(["INCRBY", "a", "1"])).toBe(6);
  });

  test("what is left means the same for quotas and for seats", async () => {
    const client = await open(shards);
    await client.setRule("quota:", { min: 0, max: 100, every: "month" });
    await client.setRule("jobs:", { max: 3 });
    await client.setRule("seat:", { min: 0, max: 1 });
    await client.transaction((t) => [t.add("quota:a", 30), t.set("seat:free", 1), t.set("seat:sold", 0)]);
    await client.hold({ "jobs:a": 1 }, { forMs: 60_000 });
    const keys = ["quota:a", "quota:new", "jobs:a", "seat:free", "seat:sold", "seat:none"];
    expect(await client.available(keys)).toEqual([70n, 100n, 2n, 1n, 0n, 0n]);
    expect([await client.counter("quota:a").available(), await client.available(["quota:a"])]).toEqual([70n, [70n]]);
    const infos = await Promise.all(keys.map((key) => client.counter(key).info()));
    expect(infos.map((info) => info?.available)).toEqual([70n, 100n, 2n, 1n, 0n, undefined]);
  });

  test("an unlimited quota has no amount left, however much is used", async () => {
    const client = await open(shards);
    await client.setRule("quota:", { min: 0, max: 100, every: "month" });
    await client.setRule("quota:pro:", { max: null });
    await client.setRule("use:", { every: "month" });
    await client.setRule("stock:", { min: 0, max: null });
    await client.counter("quota:a").setRule({ max: null });
    await client.counter("jobs").setRule({ max: null });
    const used = ["quota:a", "quota:pro:a", "use:a", "jobs", "stock:a", "plain"];
    await client.transaction((t) => used.map((key) => t.add(key, 30)));
    const [keys, left] = [
      [...used, "quota:pro:new"],
      [null, null, null, null, 30n, 30n, null],
    ];
    expect(await client.available(keys)).toEqual(left);
    expect(await client.transaction((t) => keys.map((key) => t.available(key)))).toEqual(left);
    expect(await Promise.all(keys.map(async (key) => (await client.counter(key).info())?.available))).toEqual(left);
    await client.run(["SET", "name", "Anna"]);
    await expect(client.available([...keys, "name"])).rejects.toMatchObject({ code: "NOT_AN_INTEGER" });
  });

  test("grants and holds, also in transactions, are looked up and listed", async () => {
    const client = await open(shards);
    const [credit, expiresAtMs] = [client.counter("credit"), Date.now() + 600_000];
    for (const isNew of [true, false])
      expect(await credit.grant("p", 500, { expiresAtMs })).toEqual({ isNew, value: 500n });
    const amounts = { credit: -200n, a: 1n, b: 2n, c: 3n };
    const terms = { id: "job", forMs: 60_000, owner: "web" };
    expect(
      await client.transaction((t) => [t.grant("credit", "q", 1), t.hold(amounts, terms), t.available("credit")]),
    ).toEqual([{ isNew: true, value: 501n }, Object.values(amounts), 301n]);
    const grants = [
      { id: "p", amount: "500", left: "300", held: "200", expiresAtMs: expiresAtMs },
      { id: "q", amount: "1", left: "1", held: "0", expiresAtMs: null },
    ];
    expect(JSON.parse(JSON.stringify(await credit.info()))).toMatchObject({ held: "200", holds: 1, grants });
    const job = client.holdById("job");
    expect(await job.info()).toMatchObject({ state: "open", owner: "web", amounts });
    expect(await client.holds({ owner: "web" })).toMatchObject([{ id: "job", amounts }]);
    expect(await client.holds({ key: "other" })).toEqual([]);
    const used = { credit: -1, a: 0, b: 0, c: 0 };
    expect(await client.transaction((t) => [t.settle("job", used)])).toMatchObject([{ values: [500n, 0n, 0n, 0n] }]);
    expect([(await job.info())?.state, await client.holdById("none").info()]).toEqual(["settled", null]);
    const short = await client.hold(amounts, { forMs: 1 });
    await expect.poll(() => short.info(), { timeout: 10_000 }).toMatchObject({ state: "expired", amounts });
    await client.transaction((t) => [t.release(short.id)]);
    expect(await short.info()).toMatchObject({ state: "released" });
    const lock = await client.lock("night");
    expect(await client.locks({ prefix: "ni" })).toMatchObject([{ name: "night", token: lock?.token, state: "held" }]);
  });

  test("hashes", async () => {
    const client = await open(shards);
    const page = client.hash("page:1");
    expect(await page.get("views")).toBe(0n);
    expect(await Promise.all([page.add("views"), page.add("views", 4n)])).toEqual([1n, 5n]);
    for (let attempt = 0; attempt < 2; attempt++) {
      expect(await page.add("likes", 2, { idempotencyKey: "like" })).toBe(2n);
    }
    await page.set("shares", -1);
    expect(await page.size()).toBe(3);
    expect([...(await page.getAll())]).toEqual([
      ["views", 5n],
      ["likes", 2n],
      ["shares", -1n],
    ]);
    expect(await page.delete("likes")).toBe(true);
    expect(await page.delete("likes")).toBe(false);
    await expect(client.counter("page:1").add()).rejects.toMatchObject({ code: "NOT_AN_INTEGER" });
    expect(await client.counter("page:1").delete()).toBe(true);
    expect(await page.getAll()).toEqual(new Map());
  });

  test("calls of getAll that are made together do not share a budget of steps", async () => {
    const client = await open(shards);
    await client.run(["HSET", "page", ...Array.from({ length: 2_000 }, (_, index) => [`${index}`, "1"]).flat()]);
    const page = client.hash("page");
    const added = page.add("new");
    const all = await Promise.all(Array.from({ length: 60 }, () => page.getAll()));
    await added;
    expect(new Set(all.map(({ size }) => size))).toEqual(new Set([2_001]));
  });

  test("bounds, expiry, limits and names", async () => {
    const client = await open(shards);
    const seats = client.counter("seats");
    expect(await seats.info()).toBeNull();
    expect(await seats.setRule({ min: 0n, max: 10 })).toMatchObject({ min: 0n, max: 10n });
    await expect(seats.add(11n)).rejects.toMatchObject({ code: "OUT_OF_BOUNDS", outcome: "definite" });
    expect(await seats.setRule({ max: null })).toMatchObject({ min: 0n, max: null });
    const later = Date.now() + 3_600_000;
    await seats.set(11n, { expiresAtMs: later });
    await seats.set(12n);
    expect(await seats.info()).toMatchObject({ key: "seats", value: 12n, min: 0n, max: null, expiresAtMs: later });
    expect(await seats.expire({ expiresInMs: 60_000, onlyIf: "later" })).toBe(false);
    expect(await seats.persist()).toBe(true);
    expect(await seats.persist()).toBe(false);
    expect(await seats.renameTo("places")).toBe(true);
    expect(await client.counter("places").info()).toMatchObject({ value: 12n, min: null, expiresAtMs: null });
    await seats.set(1n);
    expect(await seats.renameTo("places", { onlyIfAbsent: true })).toBe(false);

    const hits = client.counter("hits");
    const limit = { max: 3n, expiresInMs: 60_000, onlyIfNoExpiry: true };
    expect(await hits.addWithin(2n, limit)).toEqual({ value: 2n, applied: 2n });
    expect(await hits.addWithin(2n, limit)).toEqual({ value: 2n, applied: 0n });
    expect(await hits.addWithin(2n, { ...limit, saturate: true })).toEqual({ value: 3n, applied: 1n });
  });

  test("a bucket of tokens", async () => {
    const user = (await open(shards)).counter("user:7");
    const rate = { count: 60, periodSeconds: 3_600 };
    const first = await user.throttle(rate);
    expect(first).toEqual({
      isLimited: false,
      limit: 60n,
      remaining: 59n,
      retryAfterSeconds: null,
      resetAfterSeconds: 60n,
    });
    expect(JSON.stringify(first)).toContain('"remaining":"59"');
    const idempotencyKey = "report";
    expect(await user.throttle({ ...rate, maxBurst: 9, quantity: 9, idempotencyKey })).toMatchObject({ remaining: 0n });
    expect(await user.throttle({ ...rate, maxBurst: 9, quantity: 9, idempotencyKey })).toMatchObject({
      isLimited: false,
    });
    expect(await user.throttle({ ...rate, maxBurst: 9 })).toMatchObject({ isLimited: true, retryAfterSeconds: 60n });
  });

  test("several counters: values at one moment, and a list by prefix", async () => {
    const client = await open(shards);
    const names = Array.from({ length: 250 }, (_, index) => `stock:[${index}]`);
    const adding = names.map((name, index) => client.counter(name).add(index));
    adding.push(...names.map((name) => client.counter(`other:${name}`).add()));
    // Reads come after the calls before them, also if those are not answered yet.
    expect(await client.getMany(["stock:[2]", "absent", "stock:[7]"])).toEqual([2n, 0n, 7n]);
    await Promise.all(adding);
    await client.transaction((t) => [t.run("SET", "stock:text", "words")]);
    const found: string[] = [];
    for await (const { key, value } of client.list({ prefix: "stock:" })) {
      expect(key).toBe(`stock:[${value}]`);
      found.push(key);
    }
    expect(found.toSorted()).toEqual(names.toSorted());
    const all: unknown[] = [];
    for await (const each of client.list()) all.push(each);
    expect(all).toHaveLength(500);
  });

  test("a hold gives back what is not settled when its scope ends", async () => {
    const client = await open(shards);
    const [stock, coupons] = [client.counter("stock"), client.counter("coupons")];
    await stock.add(5n);
    await stock.setRule({ min: 0n });
    const options = { forMs: 60_000, owner: "web" };
    const order = async (isPaid: boolean): Promise<void> => {
      await using basket = await client.hold({ stock: -2n, coupons: 1 }, options);
      expect([...basket.amounts]).toEqual([
        ["stock", -2n],
        ["coupons", 1n],
      ]);
      await expect(stock.add(-4n)).rejects.toMatchObject({
        code: "OUT_OF_BOUNDS",
        message: expect.stringMatching(/stock has 5, 2 of them held until /),
      });
      if (isPaid)
        expect(await basket.settle()).toEqual({ isLate: false, values: [3n, 1n], pastWindows: [], unbooked: {} });
    };
    await order(false);
    await stock.add(-5n);
    await stock.add(5n);
    await order(true);
    expect([await stock.get(), await coupons.get()]).toEqual([3n, 1n]);

    // Another process has the payment.
    const { id } = await client.hold({ stock: -9n }, { ...options, upTo: true });
    expect(await client.holdById(id).extend(1)).toBeGreaterThan(Date.now() + 50_000);
    const result = await client.holdById(id).settle({ stock: -1n, sold: 1n });
    expect(JSON.stringify(result)).toBe('{"isLate":false,"values":["2","1"],"pastWindows":[],"unbooked":{}}');
    await expect(client.holdById(id).release()).rejects.toMatchObject({ code: "HOLD_ENDED", outcome: "definite" });
  });

  test("an idempotency key makes each change once, whoever repeats it", async () => {
    const client = await open(shards);
    const counter = client.counter("a");
    const changes: Readonly<Record<string, (idempotencyKey: string) => Promise<unknown>>> = {
      add: (idempotencyKey) => counter.add(5n, { idempotencyKey }),
      addWithin: (idempotencyKey) => counter.addWithin(5n, { max: 100n, idempotencyKey }),
      set: (idempotencyKey) => counter.set(7n, { idempotencyKey }),
      setRule: (idempotencyKey) => counter.setRule({ max: 1000n, idempotencyKey }),
      compareAndSet: (idempotencyKey) => counter.compareAndSet(7n, 8n, { idempotencyKey }),
      expire: (idempotencyKey) => counter.expire({ expiresInMs: 60_000, idempotencyKey }),
      persist: (idempotencyKey) => counter.persist({ idempotencyKey }),
      transaction: (idempotencyKey) =>
        client.transaction((t) => [t.add("a", 1n), t.add("b", 1n)], { idempotencyKey, commitProtocol: "2pc" }),
      renameTo: (idempotencyKey) => client.counter("b").renameTo("c", { idempotencyKey }),
      delete: (idempotencyKey) => counter.delete({ idempotencyKey }),
    };
    for (const [name, change] of Object.entries(changes)) {
      const first = await change(name);
      const { version } = (await counter.info()) ?? {};
      expect(await change(name), name).toEqual(first);
      expect((await counter.info())?.version, name).toBe(version);
    }
    await expect(counter.add(6n, { idempotencyKey: "add" })).rejects.toMatchObject({ code: "IDEMPOTENCY_MISMATCH" });
  });
});

test("bounds are an exception from a rule until they return to it; what a rule forbids is refused at once", async () => {
  const server = await openTestServer();
  const admin = await server.client();
  expect(await admin.ask("Q.RULE SET stock: MIN 0")).not.toMatch(/^-/);
  expect(await admin.ask("Q.RULE SET invoice: ONLYUP")).not.toMatch(/^-/);
  const client = await connect(`quipu://127.0.0.1:${server.port}`);
  afterTest(() => client.close());
  const stock = client.counter("stock:a");
  await expect(stock.add(-1n)).rejects.toMatchObject({ code: "OUT_OF_BOUNDS" });
  expect(await stock.setRule({ min: -5n })).toMatchObject({ min: -5n, max: null });
  expect(await stock.add(-1n)).toBe(-1n);
  expect(await stock.setRule({ min: "rule" })).toMatchObject({ min: 0n, max: null, value: -1n, windowEndMs: null });
  const invoice = client.counter("invoice:a");
  await expect(invoice.set(5n)).rejects.toMatchObject({ code: "ONLY_UP", outcome: "definite" });
  await expect(invoice.set(5n, { idempotencyKey: "k" })).rejects.toMatchObject({
    code: "ONLY_UP",
    outcome: "definite",
  });
});

test("results become JSON with exact decimal strings, as over HTTP", async () => {
  const client = await open();
  // As a bound, the largest integer is the same as none.
  const large = 2n ** 63n - 2n;
  const counter = client.counter("large");
  await counter.set(large);
  const json = async (result: Promise<unknown>): Promise<unknown> => JSON.parse(JSON.stringify(await result));
  expect(await json(counter.compareAndSet(1n, 2n))).toEqual({ ok: false, value: String(large) });
  expect(await json(counter.setRule({ max: large }))).toMatchObject({ min: null, max: String(large) });
  expect(await json(counter.addWithin(0n, { max: large }))).toEqual({ value: String(large), applied: "0" });
  expect(await json(counter.info())).toEqual({
    ...{ key: "large", value: String(large), min: null, max: String(large), expiresAtMs: null },
    ...{ available: "0", held: "0", adding: "0", room: "0", holds: 0, grants: [] },
    version: expect.stringMatching(/^\d+-\d+$/),
  });
  expect(await json(client.getMany(["large", "absent"]))).toEqual([String(large), "0"]);
  const several = client.transaction((t) => [t.get("large"), t.run("MGET", "large", "absent"), t.delete("absent")]);
  expect(await json(several)).toEqual([String(large), [String(large), null], false]);
  expect(await counter.get()).toBe(large);
  expect(Object.hasOwn(BigInt.prototype, "toJSON")).toBe(false);
});

describe("each method fails with the codes that its type names", () => {
  type Attempt = (client: Client) => Promise<unknown>;
  const max = 2n ** 63n - 1n;
  const bounded: Attempt = (client) =>
    Promise.all([client.counter("a").setRule({ min: 0n, max: 10n }), client.counter("a").set(0n)]);
  const words: Attempt = (client) => client.transaction((t) => [t.run("SET", "a", "words")]);
  const nothing: Attempt = () => Promise.resolve();
  const held: Attempt = async (client) => {
    await client.counter("b").set(5n);
    return await client.hold({ b: 1n }, { forMs: 60_000 });
  };
  const ended: Attempt = async (client) => (await client.hold({ b: 1n }, { forMs: 60_000, id: "ended" })).release();
  const gone: Attempt = async (client) => {
    await client.transaction((t) => [t.run("SET", "g", 1, "PX", 1), t.hold({ g: 1n }, { forMs: 60_000, id: "gone" })]);
    await expect.poll(() => client.counter("g").info()).toBeNull();
  };
  /** A rule lets it only grow. */
  const grown: Attempt = (client) => client.counter("up:a").add(5n);
  /** A rule keeps its usage. */
  const kept: Attempt = (client) => client.counter("kept:a").add(5n);
  const numbered: Attempt = async (client) => {
    await client.setRule("up:{", { every: "year" });
    await client.counter("up:{a}").add();
  };
  const perMinute = { count: 5, periodSeconds: 60 };
  const full: Attempt = (client) => client.counter("a").set(max);

  const plans = { default: "p", plans: { p: { q: { meter: "m", max: "unlimited" } } } } as const;
  const canceledPass: Attempt = async (client) => {
    await client.plans().apply(plans);
    await client.plans().cancel("acme", "canceled");
  };
  /** The counter of a limit becomes text after an admission. */
  const textLimit: Attempt = async (client) => {
    await client.plans().apply(plans);
    await client.plans().admit("text", {}, { id: "job", timeoutMs: 30_000 });
    await client.transaction((t) => [t.run("SET", "api:q:{text}", "words")]);
  };

  /** By method and code: what is there before, and the call. */
  const attempts: { readonly [Name in Method]: Readonly<Record<string, readonly [before: Attempt, call: Attempt]>> } = {
    get: { NOT_AN_INTEGER: [words, (client) => client.counter("a").get()] },
    info: { NOT_AN_INTEGER: [words, (client) => client.counter("a").info()] },
    history: { NOT_FOUND: [nothing, (client) => client.counter("a").history()] },
    add: {
      OUT_OF_BOUNDS: [bounded, (client) => client.counter("a").add(-1n)],
      OVERFLOW: [full, (client) => client.counter("a").add(1n)],
      NOT_AN_INTEGER: [words, (client) => client.counter("a").add(1n)],
      ONLY_UP: [grown, (client) => client.counter("up:a").add(-1n)],
    },
    addWithin: {
      OUT_OF_BOUNDS: [bounded, (client) => client.counter("a").addWithin(-1n)],
      OVERFLOW: [
        (client) => client.counter("a").set(-max),
        (client) => client.counter("a").addWithin(max, { min: max, saturate: true }),
      ],
      NOT_AN_INTEGER: [words, (client) => client.counter("a").addWithin(1n)],
      ONLY_UP: [grown, (client) => client.counter("up:a").addWithin(-1n)],
    },
    throttle: {
      OUT_OF_BOUNDS: [bounded, (client) => client.counter("a").throttle(perMinute)],
      NOT_AN_INTEGER: [words, (client) => client.counter("a").throttle(perMinute)],
      ONLY_UP: [grown, (client) => client.counter("up:a").throttle(perMinute)],
      KEPT: [kept, (client) => client.counter("kept:a").throttle(perMinute)],
    },
    set: {
      OUT_OF_BOUNDS: [bounded, (client) => client.counter("a").set(11n)],
      ONLY_UP: [grown, (client) => client.counter("up:a").set(9n)],
      KEPT: [kept, (client) => client.counter("kept:a").set(9n)],
    },
    compareAndSet: {
      OUT_OF_BOUNDS: [bounded, (client) => client.counter("a").compareAndSet(0n, 11n)],
      NOT_AN_INTEGER: [words, (client) => client.counter("a").compareAndSet(0n, 1n)],
      ONLY_UP: [grown, (client) => client.counter("up:a").compareAndSet(5n, 4n)],
      KEPT: [kept, (client) => client.counter("kept:a").compareAndSet(5n, 4n)],
    },
    delete: {
      HELD: [held, (client) => client.counter("b").delete()],
      ONLY_UP: [grown, (client) => client.counter("up:a").delete()],
      KEPT: [kept, (client) => client.counter("kept:a").delete()],
    },
    rule: {},
    keyRules: {},
    expire: {
      HELD: [held, (client) => client.counter("b").expire({ expiresAtMs: 1 })],
      ONLY_UP: [grown, (client) => client.counter("up:a").expire({ expiresInMs: 60_000 })],
    },
    persist: {},
    renameTo: {
      NOT_FOUND: [nothing, (client) => client.counter("a").renameTo("b")],
      HELD: [held, (client) => client.counter("b").renameTo("a")],
      OUT_OF_BOUNDS: [
        async (client) => {
          await client.setRule("low:", { max: 0n });
          await client.counter("a").set(5n);
        },
        (client) => client.counter("a").renameTo("low:a"),
      ],
      ONLY_UP: [grown, (client) => client.counter("up:a").renameTo("a")],
      KEPT: [kept, (client) => client.counter("kept:a").renameTo("a")],
    },
    getMany: { NOT_AN_INTEGER: [words, (client) => client.getMany(["b", "a"])] },
    list: {},
    watch: {},
    available: { NOT_AN_INTEGER: [words, (client) => client.counter("a").available()] },
    grant: {
      OUT_OF_BOUNDS: [bounded, (client) => client.counter("a").grant("p", 11)],
      OVERFLOW: [full, (client) => client.counter("a").grant("p", 1)],
      NOT_AN_INTEGER: [words, (client) => client.counter("a").grant("p", 1)],
    },
    revoke: {
      OVERFLOW: [
        async (client) => {
          await client.counter("a").grant("r", 5);
          await client.counter("a").set(-max);
        },
        (client) => client.counter("a").revoke("r", { chargeback: true }),
      ],
      NOT_AN_INTEGER: [words, (client) => client.counter("a").revoke("p")],
    },
    windows: {},
    setPeriod: {},
    newPeriod: { ONLY_UP: [numbered, (client) => client.customer("up:{a}").newPeriod("n")] },
    erase: {
      HELD: [(client) => client.hold({ "{h}": 1n }, { forMs: 60_000 }), (client) => client.customer("{h}").erase()],
      ONLY_UP: [numbered, (client) => client.customer("{a}").erase()],
    },
    holds: {},
    locks: {},
    lock: {},
    presence: {
      OUT_OF_BOUNDS: [bounded, (client) => client.presence("a", { value: 11n })],
      ONLY_UP: [grown, (client) => client.presence("up:a")],
      KEPT: [kept, (client) => client.presence("kept:a")],
    },
    lead: {},
    admit: {
      NOT_AN_INTEGER: [textLimit, (client) => client.plans().admit("text", { m: 1 }, { timeoutMs: 30_000 })],
      HOLD_ENDED: [canceledPass, (client) => client.plans().admit("acme", {}, { id: "canceled", timeoutMs: 30_000 })],
    },
    finish: {
      NOT_AN_INTEGER: [textLimit, (client) => client.plans().finish("text", "job", { m: 1 })],
      HOLD_ENDED: [canceledPass, (client) => client.plans().finish("acme", "canceled", { m: 1 })],
      NO_HOLD: [canceledPass, (client) => client.plans().finish("acme", "none")],
    },
    hold: {
      OUT_OF_BOUNDS: [bounded, (client) => client.hold({ a: -1n }, { forMs: 60_000 })],
      OVERFLOW: [full, (client) => client.hold({ a: 1n }, { forMs: 60_000 })],
      NOT_AN_INTEGER: [words, (client) => client.hold({ a: 1n }, { forMs: 60_000 })],
      ONLY_UP: [grown, (client) => client.hold({ "up:a": -1n }, { forMs: 60_000 })],
      HOLD_ENDED: [ended, (client) => client.hold({ b: 1n }, { forMs: 60_000, id: "ended" })],
    },
    settle: {
      OUT_OF_BOUNDS: [
        bounded,
        async (client) => (await client.hold({ b: 1n }, { forMs: 60_000 })).settle({ b: 0, a: -1n }),
      ],
      OVERFLOW: [full, async (client) => (await client.hold({ b: 1n }, { forMs: 60_000 })).settle({ b: 0, a: 1n })],
      NOT_AN_INTEGER: [
        words,
        async (client) => (await client.hold({ b: 1n }, { forMs: 60_000 })).settle({ b: 0, a: 1n }),
      ],
      ONLY_UP: [
        grown,
        async (client) => (await client.hold({ b: 1n }, { forMs: 60_000 })).settle({ b: 0, "up:a": -1n }),
      ],
      HOLD_ENDED: [ended, (client) => client.holdById("ended").settle()],
      NO_HOLD: [nothing, (client) => client.holdById("none").settle()],
    },
    settlePart: {
      HOLD_ENDED: [ended, (client) => client.holdById("ended").settlePart({ b: 1n })],
      NO_HOLD: [nothing, (client) => client.holdById("none").settlePart({ b: 1n })],
    },
    grow: {
      OUT_OF_BOUNDS: [
        bounded,
        async (client) => {
          await using hold = await client.hold({ a: 1n }, { forMs: 60_000 });
          await hold.grow({ a: 11n });
        },
      ],
      OVERFLOW: [held, async (client) => (await client.hold({ b: 1n }, { forMs: 60_000 })).grow({ b: max })],
      GONE: [gone, (client) => client.holdById("gone").grow({ g: 2n })],
      HOLD_ENDED: [ended, (client) => client.holdById("ended").grow({ b: 2n })],
      NO_HOLD: [nothing, (client) => client.holdById("none").grow({ b: 2n })],
    },
    release: {
      HOLD_ENDED: [ended, (client) => client.holdById("ended").release()],
      NO_HOLD: [nothing, (client) => client.holdById("none").release()],
    },
    extend: {
      HOLD_ENDED: [ended, (client) => client.holdById("ended").extend(1_000)],
      NO_HOLD: [nothing, (client) => client.holdById("none").extend(1_000)],
    },
    transaction: {
      HOLD_ENDED: [ended, (client) => client.transaction((t) => [t.settle("ended")])],
      NO_HOLD: [nothing, (client) => client.transaction((t) => [t.release("none")])],
      PRECONDITION_FAILED: [
        nothing,
        (client) =>
          client.transaction((t) => {
            t.require("a", { exists: true });
            return [t.add("a")];
          }),
      ],
      OUT_OF_BOUNDS: [bounded, (client) => client.transaction((t) => [t.add("a", -1n)])],
      OVERFLOW: [full, (client) => client.transaction((t) => [t.add("a")])],
      HELD: [held, (client) => client.transaction((t) => [t.delete("b")])],
      ONLY_UP: [grown, (client) => client.transaction((t) => [t.set("up:a", 1n)])],
      KEPT: [kept, (client) => client.transaction((t) => [t.set("kept:a", 1n)])],
      NOT_AN_INTEGER: [words, (client) => client.transaction((t) => [t.add("a")])],
    },
    setRule: {
      NOT_AN_INTEGER: [words, (client) => client.counter("a").setRule({ min: 1n })],
      BOUND_EXCLUDES_VALUE: [(client) => client.counter("a").set(-1n), (client) => client.setRule("a", { min: 0n })],
    },
    deleteRule: {
      BOUND_EXCLUDES_VALUE: [
        async (client) => {
          await client.setRule("a", { min: null });
          await client.setRule("", { min: 0n });
          await client.counter("a").set(-1n);
        },
        (client) => client.deleteRule("a"),
      ],
    },
    rules: {},
  };

  test.each(Object.keys(attempts) as Method[])("%s", async (method) => {
    const server = await openTestServer();
    await (await server.client()).ask("Q.RULE SET up: ONLYUP");
    const client = await connect(`quipu://127.0.0.1:${server.port}`);
    afterTest(() => client.close());
    await client.setRule("kept:", { every: "year", keep: 1 });
    // Only a cluster below feature level 3 refuses a settlement because a counter is gone.
    const codes = failureCodes[method].filter((code) => code !== "GONE" || method === "grow");
    expect(Object.keys(attempts[method]).toSorted()).toEqual(codes.toSorted());
    for (const [code, [before, call]] of Object.entries(attempts[method])) {
      await client.counter("a").delete();
      await client.counter("a").deleteRule();
      await before(client);
      const error: unknown = await call(client).then(
        () => "no error",
        (reason: unknown) => reason,
      );
      expect(error, `${method} ${code}`).toMatchObject({ code, outcome: "definite" });
      expect(isFailureOf(method, error)).toBe(true);
    }
  });
});
