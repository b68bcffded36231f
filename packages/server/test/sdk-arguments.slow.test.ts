/**
 * The SDK as a user with prefixes on several shards: wrong arguments fail their own call, and holds work with their
 * defaults.
 */
import { keySlot } from "@quipu/routing";
import { afterTest } from "@quipu/testkit/fixtures/resp-server";
import { openSecuredShards } from "@quipu/testkit/fixtures/sharded-server";
import { type Client, type ClientOptions, connect, type TransactionBuilder } from "quipudb-client";
import { expect, test } from "vitest";

async function open(write: readonly string[] = ["stock:", "cart:"], options: ClientOptions = {}): Promise<Client> {
  const { port, token } = await openSecuredShards(write);
  const client = await connect(`quipu://shop:${token}@127.0.0.1:${port}`, options);
  afterTest(() => client.close());
  return client;
}

test("numbers are words of a command", async () => {
  const client = await open();
  expect(await client.run(["INCRBY", "stock:a", 5])).toBe(5);
  expect(await client.run(["INCRBY", "stock:a", 2n ** 60n])).toBe(2n ** 60n + 5n);
  await expect(client.run(["SET", "stock:a", 2 ** 60])).rejects.toMatchObject({ code: "INVALID_ARGUMENT" });
});

/** Values that JavaScript can pass although the types forbid them. */
const values = [
  undefined,
  null,
  5,
  1.5,
  NaN,
  5n,
  true,
  "",
  "x",
  "\ud800",
  {},
  [],
  [5],
  { length: 2 },
  Symbol("s"),
  () => 1,
];

/** Each has one place for such a value. */
const calls: readonly ((client: Client, value: never) => Promise<unknown>)[] = [
  (client, value) => client.run(value),
  (client, value) => client.run([value, "a"]),
  (client, value) => client.run(["INCR", value]),
  (client, value) => client.run(["INCRBY", "a", value]),
  (client, value) => client.run(["INCR", "a"], value),
  (client, value) => client.run(["INCR", "a"], { idempotencyKey: value }),
  async (client, value) => await client.counter(value).add(),
  (client, value) => client.counter("a").add(value),
  (client, value) => client.counter("a").add(1, { fence: value }),
  (client, value) => client.counter("a").add(1, { fence: { name: value, token: value } }),
  (client, value) => client.counter("a").addWithin(1, value),
  (client, value) => client.counter("a").set(1, { expiresInMs: value }),
  (client, value) => client.counter("a").expire({ expiresInMs: 60_000, onlyIf: value }),
  (client, value) => client.counter("a").renameTo(value),
  (client, value) => client.hash("h").add(value, value),
  (client, value) => client.hash("h").get(value),
  (client, value) => client.getMany([value]),
  (client, value) => client.rules(value),
  (client, value) => client.setRule("a", { every: value }),
  (client, value) => client.list({ prefix: value }).next(),
  (client, value) => client.hold(value, { forMs: 1 }),
  (client, value) => client.hold({ a: -1 }, { forMs: 1, id: value, owner: value }),
  async (client, value) => await client.holdById(value).settle(value, value),
  (client, value) => client.lock(value, { owner: value }).then((lock) => lock?.release()),
  (client, value) => client.transaction((t) => [t.run(value, "a", value)]),
  (client, value) => client.transaction((t) => [t.add("a")], { commitProtocol: value, idempotencyKey: value }),
  (client, value) => client.transaction((t) => [t.add("a")], { fence: { name: value, token: 1n } }),
];

test("no argument throws outside its promise, or disturbs the calls beside it", async () => {
  const client = await open([""], { requestTimeoutMs: 10_000 });
  const beside = client.counter("beside");
  let count = 0n;
  for (const call of calls) {
    const before = beside.add();
    const asked = values.map((value) => call(client, value as never));
    const [sums] = await Promise.all([Promise.all([before, beside.add()]), Promise.allSettled(asked)]);
    expect(sums, String(call)).toEqual([++count, ++count]);
  }
});

test("a command that the server refuses fails alone, with the server's reason", async () => {
  const client = await open();
  const asked = [
    client.run(["INCRBY", "stock:a", "many"]),
    client.counter("stock:a").add(),
    client.run(["INRC", "stock:a"]),
  ];
  expect(await Promise.allSettled(asked)).toMatchObject([
    { reason: { code: "NOT_AN_INTEGER" } },
    { value: 1n },
    { reason: { code: "INVALID_ARGUMENT", outcome: "definite" } },
  ]);
});

test("a forbidden key fails only its own call, which names it", async () => {
  const client = await open();
  const [own, other] = [client.counter("stock:a"), client.counter("secret")];
  const forbidden = (what: string): object => ({
    reason: { code: "NOT_PERMITTED", outcome: "definite", message: `NOPERM user shop may not ${what}` },
  });
  const asked = [other.add(), own.add(), other.get(), client.hash("h").add("f"), own.add(), client.run(["INRC", "x"])];
  expect(await Promise.allSettled(asked)).toMatchObject([
    forbidden("change secret"),
    { value: 1n },
    forbidden("read secret"),
    forbidden("change h"),
    { value: 2n },
    forbidden("read x"),
  ]);
  expect(await Promise.allSettled([other.add(), client.counter("b").add()])).toMatchObject([
    forbidden("change secret"),
    forbidden("change b"),
  ]);
});

test.each<[string, (client: Client) => Promise<unknown>]>([
  ["VALUE_TOO_LARGE", (client) => client.run(["SET", "stock:b", "x".repeat(2_000_000)])],
  ["VALUE_TOO_LARGE", (client) => client.run(["SET", "stock:b", new Uint8Array(2_000_000)])],
  ["VALUE_TOO_LARGE", (client) => client.transaction((t) => [t.run("SET", "stock:b", "x".repeat(2_000_000))])],
  ["INVALID_ARGUMENT", (client) => client.lock("stock:".padEnd(70_000))],
  ["INVALID_ARGUMENT", (client) => client.run(["DEL", "stock:b", ...Array<string>(140_000).fill("stock:b")])],
  [
    "INVALID_ARGUMENT",
    (client) => client.run(["HSET", "stock:h", ...[..."abcd"].flatMap((field) => [field, new Uint8Array(1_000_000)])]),
  ],
])("a call that is too large fails alone: %# %s", async (code, call) => {
  const client = await open();
  const beside = client.counter("stock:a");
  const results = await Promise.allSettled([beside.add(), call(client), beside.add()]);
  expect(results).toMatchObject([{ value: 1n }, { reason: { code, outcome: "definite" } }, { value: 2n }]);
});

test("an argument that would be ignored is refused, and nothing changes", async () => {
  const client = await open();
  const counter = client.counter("stock:a");
  const hold = await client.hold({ "stock:a": -5n }, { forMs: 60_000 });
  const refused: readonly (() => Promise<unknown>)[] = [
    () => hold.settle(-1n as never),
    () => hold.settle(new Map([["stock:a", -1n]]) as never),
    () => hold.settle(undefined, "payment-1" as never),
    () => counter.add(1, "order-1" as never),
    () => counter.set(1, 60_000 as never),
    () => counter.renameTo("stock:b", true as never),
    () => client.lock("stock:lock", 5000 as never),
    () => client.presence("stock:a", 5000 as never),
    () => client.lead("stock:lock", async () => undefined, 5000 as never),
    () => client.list("stock:" as never).next(),
    () => client.getMany("stock:a" as never),
    () => client.transaction((t) => [t.add("stock:a")], "order-1" as never),
    () => client.transaction(((t: TransactionBuilder) => t.add("stock:a")) as never),
    () => client.transaction((async (t: TransactionBuilder) => [t.add("stock:a")]) as never),
    () => client.transaction((async (t: TransactionBuilder) => [t.add("stock:a", 0.5)]) as never),
    () => client.transaction((t) => [t.add("stock:a"), undefined as never]),
    () => client.transaction((t) => (t.require("stock:a", { exists: undefined as never }), [t.add("stock:a")])),
  ];
  for (const call of refused) await expect(call(), String(call)).rejects.toMatchObject({ code: "INVALID_ARGUMENT" });
  expect(await client.run(["EXISTS", "stock:a"])).toBe(0);
});

test("all parts of a requirement hold", async () => {
  const client = await open();
  await client.counter("stock:a").set(9);
  const within = (atMost: number): Promise<unknown> =>
    client.transaction((t) => (t.require("stock:a", { exists: true, atLeast: 1, atMost }), []));
  await expect(within(5)).rejects.toMatchObject({ code: "PRECONDITION_FAILED" });
  await within(9);
});

test("wrong options are refused by connect, and a timeout may be longer than a timer of Node.js", async () => {
  for (const options of [{ requestTimeoutMs: "5000" }, { tls: { ca: 5 } }, { tls: { serverName: 5 } }]) {
    const connected = connect("quipus://127.0.0.1:1", options as unknown as ClientOptions);
    await expect(connected).rejects.toMatchObject({ code: "INVALID_CONFIGURATION" });
  }
  const timers: unknown[] = [];
  const clock = { setTimer: () => timers.push(1) } as never;
  await expect(connect("quipus://127.0.0.1:1", { tls: { key: "no key" }, ports: { clock } })).rejects.toThrow();
  // It would have fired ten seconds later, outside any promise.
  expect(timers).toEqual([]);
  const client = await open(["a"], { connectTimeoutMs: 2 ** 40, requestTimeoutMs: 2 ** 40 });
  expect(await client.counter("a").add()).toBe(1n);
});

test.each([
  ["stock:shirt", true],
  ["stock:{hall:7}:A1", true],
  ["stock:}", false],
  [`stock:${"ä".repeat(200)}`, false],
])(
  "the default id of a hold is within the user's prefixes, and on the shard of its counter if possible: %#",
  async (key, isTogether) => {
    const client = await open(["stock:"]);
    const hold = await client.hold({ [key]: -1n }, { forMs: 60_000 });
    if (isTogether) expect(keySlot(Buffer.from(hold.id))).toBe(keySlot(Buffer.from(key)));
    expect((await hold.settle()).values).toEqual([-1n]);
  },
);

test("every call on a hold takes an idempotency key and a fence", async () => {
  const client = await open();
  const amounts = { "stock:a": -1n, "stock:b": -2n };
  const hold = (id: string) => client.hold(amounts, { id, forMs: 60_000, idempotencyKey: `open-${id}` });
  const [paid, dropped] = [await hold("cart:1"), await hold("cart:2")];
  const fence = { name: "cart:lock", token: 99n };
  const fenced = [paid.settle(undefined, { fence }), paid.release({ fence }), paid.extend(1, { fence })];
  for (const result of await Promise.allSettled(fenced)) expect(result).toMatchObject({ reason: { code: "FENCED" } });
  const expiresAtMs = await paid.extend(90_000, { idempotencyKey: "longer" });
  for (let attempt = 0; attempt < 2; attempt++) {
    const { values: left } = await client.holdById("cart:1").settle(undefined, { idempotencyKey: "payment" });
    expect(left).toEqual([-1n, -2n]);
    await dropped.release({ idempotencyKey: "cancel" });
  }
  expect(await paid.extend(90_000, { idempotencyKey: "longer" })).toBe(expiresAtMs);
  expect((await hold("cart:1")).amounts).toEqual(paid.amounts);
  await expect(client.hold(amounts, { forMs: 1, idempotencyKey: "k" })).rejects.toThrow(/also needs an id/);
});

test("a refusal names the key", async () => {
  const client = await open();
  await expect(client.hold({ "stock:a": -1n }, { id: "order:1", forMs: 1 })).rejects.toMatchObject({
    code: "NOT_PERMITTED",
    message: "NOPERM user shop may not change order:1",
  });
});

test("a large reply does not fail because of the others in its batch", async () => {
  const client = await open([""]);
  const value = new Uint8Array(1024 * 1024);
  await client.run(["SET", "large", value]);
  const write = client.counter("a").add();
  const replies = await Promise.all(Array.from({ length: 18 }, () => client.run(["GET", "large"])));
  expect(replies.map((reply) => (reply as Uint8Array).length)).toEqual(Array(18).fill(value.length));
  expect(await write).toBe(1n);
});
