/**
 * Users are kept apart: none reaches the idempotency keys and sessions of another, or takes what the others need
 * (docs/design/security.md#user-isolation).
 */
import { silentLog } from "@quipu/platform/process/log";
import { submit } from "@quipu/shard";
import { defaultLimits } from "@quipu/state";
import { RawClient } from "@quipu/testkit/fixtures/resp-client";
import { afterTest } from "@quipu/testkit/fixtures/resp-server";
import { shardedReplica } from "@quipu/testkit/fixtures/sharded-replica";
import { until } from "@quipu/testkit/fixtures/until";
import { connect } from "quipudb-client";
import { describe, expect, test } from "vitest";
import type { UserUsage } from "../src/http/users.ts";
import { LimitController } from "../src/users/limit-controller.ts";
import { Users } from "../src/users/users.ts";
import { adminSecret, type Client, openSecured, type SecuredServer } from "@quipu/testkit/fixtures/secured-server";

const overloaded: unknown = expect.stringMatching(/^-OVERLOADED the user has reached its limit on keys and locks/);

async function clientAs(server: SecuredServer, name: string, rights: object): Promise<Client> {
  return await server.client(await server.add(name, rights));
}

async function usageOf(server: SecuredServer, name: string): Promise<UserUsage["users"][number] | undefined> {
  const [, answer] = await server.ask(adminSecret, "GET", "/v1/usage");
  return (answer as UserUsage).users.find((user) => user.name === name);
}

async function untilExhausted(server: SecuredServer, resources: readonly string[]): Promise<void> {
  await until(async () => {
    const [, list] = await server.ask(adminSecret, "GET", "/v1/users");
    return JSON.stringify(list).includes(`"exhausted":${JSON.stringify(resources)}`);
  });
}

/** A connection that does not connect again. Resolves to it and to the reply to AUTH. */
async function logIn(server: SecuredServer, token: string): Promise<readonly [RawClient, string]> {
  const client = await RawClient.open(server.respPort);
  afterTest(() => client.destroy());
  client.lines(`AUTH ${token}`);
  return [client, await client.takeThrough("\r\n")];
}

describe.each([1, 3])("with %d shards", (shards) => {
  test("each user has idempotency keys of its own, which survive a new token", async () => {
    const server = await openSecured({ shards });
    const clients = [
      await server.client(adminSecret),
      await clientAs(server, "shop", { write: [""] }),
      await clientAs(server, "boss", { isAdmin: true }),
    ];
    for (const round of [1, 2]) {
      const replies = [];
      for (const client of clients) {
        replies.push(await client("Q.ONCE", "k1", "INCR", "n"), await client("Q.ONCE", "k2", "INCRBY", "m", "1"));
        replies.push(await client("Q.ONCE", "k3", "Q.TRANSACTION", "ADD", "a", "1", "ADD", "b", "1"));
      }
      expect(replies, `round ${round}`).toEqual([1, 2, 3].flatMap((n) => [n, n, [n, n]]));
    }
    const [, renewed] = await server.ask(adminSecret, "POST", "/v1/users/shop:rotate", {});
    expect(await (await server.client((renewed as { token: string }).token))("Q.ONCE", "k1", "INCR", "n")).toBe(2);
    // Nor does the admin meet them with the bytes under which they are stored.
    expect(await clients[0]?.("Q.ONCE", "\0\u0004shopk1", "INCR", "n")).toBe(4);
  });

  test("also over HTTP, where a transaction claims its key for all counters", async () => {
    const server = await openSecured({ shards });
    for (const name of ["a", "b"]) {
      const response = await fetch(`http://127.0.0.1:${server.httpPort}/v1/transactions`, {
        method: "POST",
        headers: {
          authorization: `Bearer ${await server.add(name, { write: [`${name}:`] })}`,
          "content-type": "application/json",
          "idempotency-key": "order-1",
        },
        body: JSON.stringify({ operations: [{ type: "add", key: `${name}:n`, delta: "1" }] }),
      });
      expect(response.status, await response.text()).toBe(200);
    }
  });

  test("who names the session of another user gets one of its own", async () => {
    const server = await openSecured({ shards });
    // In this order, because a user gets no session that is older than itself.
    const [office, shop] = [
      await clientAs(server, "office", { read: ["stock:"] }),
      await clientAs(server, "shop", { write: ["credit:"] }),
    ];
    const [session = ""] = (await shop("Q.SESSION")) as string[];
    const replies = async (client: Client, ...words: readonly string[]): Promise<unknown> =>
      ((await client("Q.BATCH", session, ...words)) as unknown[])[2];
    expect(await replies(shop, "1", "1", "ADD", "credit:ann", "996")).toEqual([996]);
    expect(await replies(office, "1", "1", "GET", "stock:a")).toEqual([null]);
    expect(await replies(office, "9", "9", "GET", "stock:a")).toEqual([null]);
    expect(await replies(shop, "2", "2", "ADD", "credit:ann", "-100")).toEqual([896]);
  });

  test("a user at its limits gets no more by any command, the others go on, and room comes back", async () => {
    const server = await openSecured({ shards });
    const token = await server.add("a", { write: ["a:"] });
    const [a, b] = [await server.client(token), await clientAs(server, "b", { write: ["b:"] })];
    await a("MSET", "a:1", "1", "a:2", "1", "a:3", "1");
    await a("Q.LOCK", "a:job", "60000");
    await server.ask(adminSecret, "PATCH", "/v1/users/a/limits", { keys: 3, locks: 1 });
    await untilExhausted(server, ["keys", "locks"]);
    const script = ["Q.ONCE", "s", "EVAL", "return redis.call('INCR', KEYS[1])", "1", "a:4"];
    const refused = [
      ["INCR", "a:4"],
      ["MSET", "a:1", "2", "a:4", "1", "a:5", "1"],
      ["HSET", "a:h", "f", "1"],
      ["Q.ONCE", "k", "INCR", "a:4"],
      ["Q.TRANSACTION", "ADD", "a:1", "1", "ADD", "a:4", "1"],
      ["Q.HOLD", "a:cart", "60000", "ADD", "a:1", "1", "ADD", "a:4", "1"],
      ["Q.LOCK", "a:other", "60000"],
      script,
      ["Q.LOCK", "a:other", "60000", "WAIT", "100"],
    ];
    for (const words of refused) expect(await a(...words), words.join(" ")).toEqual(overloaded);
    expect(await server.ask(token, "PUT", "/v1/counters/a:4", { value: "1" })).toMatchObject([
      503,
      { code: "OVERLOADED" },
    ]);
    for (const [from = "", to = ""] of ["a:3 a:6", "a:6 a:7", "a:7 a:3"].map((pair) => pair.split(" ")))
      expect(await a("RENAME", from, to)).toBe("OK");
    expect([await a("INCR", "a:1"), await b("INCR", "b:1")]).toEqual([2, 1]);
    expect(await usageOf(server, "a")).toMatchObject({ usage: { keys: 3, locks: 1 }, limits: { keys: 3, locks: 1 } });
    await a("DEL", "a:1", "a:2");
    await server.ask(adminSecret, "PATCH", "/v1/users/a/limits", { locks: null });
    await until(async () => (await a("INCR", "a:4")) === 1);
    // The refusal was not stored as its reply.
    expect(await a(...script)).toBe(2);
  });

  test("at its limit of bytes, a user can rename keys, but not to a very long name", async () => {
    const server = await openSecured({ shards });
    const a = await clientAs(server, "a", { write: ["a:"] });
    await a("SET", "a:{1}", "1");
    await server.ask(adminSecret, "PATCH", "/v1/users/a/limits", { bytes: 1 });
    await untilExhausted(server, ["bytes"]);
    expect([await a("RENAME", "a:{1}", "a:{1}x"), await a("RENAME", "a:{1}x", "a:{2}xx")]).toEqual(["OK", "OK"]);
    for (const tag of ["{2}", "{1}"]) {
      expect(await a("RENAME", "a:{2}xx", `a:${tag}${"x".repeat(300)}`)).toMatch(/^-OVERLOADED .* limit on bytes/);
    }
  });

  test("an admin ends the sessions and holds of a user, and its SDK goes on", async () => {
    const server = await openSecured({ shards });
    const token = await server.add("a", { write: ["a:"] });
    const [a, b] = [await server.client(token), await clientAs(server, "b", { write: ["b:"] })];
    const sdk = await connect(`quipu://a:${token}@127.0.0.1:${server.respPort}`);
    afterTest(() => sdk.close());
    const addToAll = (): Promise<readonly bigint[]> =>
      Promise.all(["a:1", "a:2", "a:3", "a:4"].map((key) => sdk.counter(key).add(1n)));
    // The other shards do not know its session.
    await sdk.counter("a:1").add(1n);
    const [session = ""] = (await a("Q.SESSION")) as string[];
    await (
      await clientAs(server, "boss", { isAdmin: true })
    )("Q.HOLD", "a:boss", "60000", "ADD", "money", "-5");
    for (const n of ["1", "2", "3"]) await a("Q.HOLD", `a:cart${n}`, "60000", "ADD", "a:1", "-1", "ADD", "a:2", "-1");
    await b("Q.HOLD", "b:cart", "60000", "ADD", "b:1", "-1");
    expect((await usageOf(server, "a"))?.usage.sessions).toBe(1);
    const ended = await server.ask(adminSecret, "POST", "/v1/users/a:kill", { sessions: true, holds: true });
    expect(ended).toEqual([200, { name: "a", releasedHolds: 3 }]);
    expect((await usageOf(server, "a"))?.usage.sessions).toBe(0);
    expect([await a("Q.AVAILABLE", "a:2"), await b("Q.SETTLE", "b:cart")]).toEqual([0, ["SETTLED", -1]]);
    expect(await addToAll()).toEqual([2n, 1n, 1n, 1n]);
    for (const words of [
      ["ADD", "a:2", "1"],
      ["TXN", "ADD", "a:2", "1"],
    ]) {
      expect(await a("Q.BATCH", session, "1", "1", ...words)).toMatch(/^-SESSIONEXPIRED/);
    }
  });
});

test("holds are not released if another user could have made them", async () => {
  const server = await openSecured();
  const a = await clientAs(server, "a", { write: ["cart:"] });
  await server.add("b", { write: ["cart:b:"] });
  await a("Q.HOLD", "cart:1", "60000", "ADD", "cart:n", "1");
  const refusal = await server.ask(adminSecret, "POST", "/v1/users/a:kill", { holds: true });
  expect(refusal).toMatchObject([
    400,
    { detail: expect.stringContaining("user b may also change keys that start with cart:") },
  ]);
  expect(await a("Q.SETTLE", "cart:1")).toEqual(["SETTLED", 1]);
  await server.add("b", { write: ["cart:b:"], isAdmin: true });
  expect((await server.ask(adminSecret, "POST", "/v1/users/a:kill", { holds: true }))[0]).toBe(200);
});

test("without any limit, a user gets only its share of the keys of a shard", async () => {
  const cluster = await shardedReplica();
  const users = new Users([adminSecret]);
  const stop = users.follow(cluster.router, cluster.clock);
  const limits = { ...defaultLimits, keysMax: 40 };
  const controller = new LimitController({
    replica: cluster.router,
    clock: cluster.clock,
    users,
    log: silentLog,
    isInCharge: () => true,
    limits,
  });
  afterTest(() => [stop(), controller.close(), cluster.close()].at(0));
  for (const [name, prefix] of Object.entries({ a: "{t}a", all: "", b: "{t}b" }))
    await users.put(name, { read: [], write: [prefix], isAdmin: false });
  for (const key of [...Array.from({ length: 30 }, (_, n) => `{t}a${n}`), "{t}b"]) {
    await submit(cluster.router, { type: "add", database: 0, key: new TextEncoder().encode(key), delta: 1 });
  }
  await until(() => users.get("a").exhausted.length > 0);
  expect(users.list().map(({ exhausted }) => exhausted)).toEqual([["keys"], [], []]);
});

test("a user gets only its share of the connections, and an admin can close them", async () => {
  const server = await openSecured({ "max-clients": 24 });
  const [a, b] = [await server.add("a", { write: ["a:"] }), await server.add("b", { write: ["b:"] })];
  const open: RawClient[] = [];
  for (let [client, reply] = await logIn(server, a); reply === "+OK\r\n"; [client, reply] = await logIn(server, a))
    open.push(client);
  // One of the 24 is the connection of the admin over HTTP, and it may have a second one.
  expect([17, 18]).toContain(open.length);
  expect([(await usageOf(server, "a"))?.exhausted, (await usageOf(server, "b"))?.exhausted]).toEqual([
    ["connections"],
    [],
  ]);
  expect(await server.ask(a, "GET", "/v1/counters/a:1")).toMatchObject([
    503,
    { detail: expect.stringContaining("user a has reached its connection limit") },
  ]);
  expect((await logIn(server, b))[1]).toBe("+OK\r\n");
  await server.ask(adminSecret, "POST", "/v1/users/a:kill", { connections: true });
  await until(async () => (await usageOf(server, "a"))?.usage.connections === 0);
  expect((await usageOf(server, "b"))?.usage.connections).toBe(1);
  expect((await logIn(server, a))[1]).toBe("+OK\r\n");
});

test("a user gets only its share of the readers of events", async () => {
  const server = await openSecured();
  const [[a], b] = [
    await logIn(server, await server.add("a", { read: ["a:"] })),
    await clientAs(server, "b", { read: ["b:"] }),
  ];
  a.lines(...Array.from({ length: 1_000 }, (_, n) => `SUBSCRIBE __keyspace@0__:a:${n}`));
  await a.takeThrough("user a has reached its limit of 750 event readers");
  expect([(await usageOf(server, "a"))?.exhausted, (await usageOf(server, "b"))?.exhausted]).toEqual([["readers"], []]);
  expect(await b("Q.EVENTS", "b:1")).toEqual([expect.any(String), expect.any(Array)]);
  await server.ask(adminSecret, "DELETE", "/v1/users/a");
  await server.add("a", { read: ["a:"] });
  await until(async () => (await usageOf(server, "a"))?.usage.readers === 0);
});

test.each(["is removed", "loses its prefix"])("the waiting commands of a user that %s get nothing", async (change) => {
  const server = await openSecured();
  const token = await server.add("a", { write: ["a:"] });
  const [admin, one, two] = [await server.client(adminSecret), await server.client(token), await server.client(token)];
  const held = String(await admin("Q.LOCK", "a:job", "60000"));
  const [position = ""] = (await one("Q.EVENTS", "a:", "PREFIX")) as string[];
  const waits = [
    one("Q.EVENTS", "a:", "PREFIX", "AFTER", position, "WAIT", "20000"),
    two("Q.ONCE", "k", "Q.LOCK", "a:job", "86400000", "WAIT", "20000"),
    server.ask(token, "POST", "/v1/locks", { name: "a:job", forMs: "86400000", waitMs: "20000" }),
  ];
  await until(async () => (await usageOf(server, "a"))?.usage.locks === 3);
  if (change === "is removed") await server.ask(adminSecret, "DELETE", "/v1/users/a");
  else await server.add("a", { write: ["b:"] });
  await admin("SET", "a:later", "424242");
  await admin("Q.UNLOCK", "a:job", held);
  const noPermission: unknown = expect.stringMatching(/^-NOPERM/);
  expect(await Promise.all(waits)).toMatchObject([noPermission, noPermission, [403, {}]]);
  expect(await admin("Q.LOCK", "a:job", "1000")).toEqual(expect.any(Number));
});

test("the usage tells that a user has its whole share of the scripts", async () => {
  const server = await openSecured();
  const a = await clientAs(server, "a", { write: ["a:"] });
  await server.add("b", { write: ["b:"] });
  const texts = Array.from({ length: 200 }, (_, n) => `--${n}`.padEnd(65_000));
  expect((await Promise.all(texts.map((text) => a("SCRIPT", "LOAD", text)))).at(-1)).toMatch(/^-OVERLOADED/);
  expect([(await usageOf(server, "a"))?.exhausted, (await usageOf(server, "b"))?.exhausted]).toEqual([["scripts"], []]);
});

test("a user that is added again under its name does not get the sessions of the removed one", async () => {
  const server = await openSecured();
  const [session = ""] = (await (await clientAs(server, "a", { write: ["a:"] }))("Q.SESSION")) as string[];
  await server.ask(adminSecret, "POST", "/v1/users/a:kill", { sessions: true });
  await server.ask(adminSecret, "DELETE", "/v1/users/a");
  const a = await clientAs(server, "a", { write: ["a:"] });
  expect(await a("Q.BATCH", session, "1", "1", "ADD", "a:n", "1")).toMatch(/^-SESSIONEXPIRED/);
  const [next = ""] = (await a("Q.SESSION")) as string[];
  expect(await a("Q.BATCH", next, "1", "1", "ADD", "a:n", "1")).toEqual([expect.anything(), 0, [1]]);
});

test("a request whose body comes after its user was removed is refused", async () => {
  const server = await openSecured();
  const token = await server.add("a", { write: ["a:"] });
  const client = await RawClient.open(server.httpPort);
  afterTest(() => client.destroy());
  const body = JSON.stringify({ value: "1" });
  const headers = [
    "host: x",
    `authorization: Bearer ${token}`,
    "content-type: application/json",
    `content-length: ${body.length}`,
  ];
  client.lines("PUT /v1/counters/a:1 HTTP/1.1", ...headers, "");
  await until(async () => (await usageOf(server, "a"))?.usage.connections === 1);
  await server.ask(adminSecret, "DELETE", "/v1/users/a");
  client.send(body);
  expect(await client.takeThrough("\r\n")).toMatch(/^HTTP\/1.1 401/);
});

test("the connections of an admin end with that right", async () => {
  const server = await openSecured();
  const [client] = await logIn(server, await server.add("boss", { isAdmin: true }));
  await server.add("boss", { read: ["a:"] });
  await client.closed();
});
