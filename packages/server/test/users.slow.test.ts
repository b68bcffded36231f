/**
 * Tests users: every way to access a counter, for each right; changes while connections are open; and what the node's
 * other ports allow.
 */
import path from "node:path";
import { readdirSync, readFileSync, statSync } from "node:fs";
import { type CommandArgument, hasFlag, readSyntax } from "@quipu/state/redis";
import { RawClient } from "@quipu/testkit/fixtures/resp-client";
import { afterTest } from "@quipu/testkit/fixtures/resp-server";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { connect } from "quipudb-client";
import { expect, test } from "vitest";
import { commandTable } from "../src/resp/commands/command-table.ts";
import { adminSecret, openSecured } from "@quipu/testkit/fixtures/secured-server";

test("a list needs a prefix of the user, also if that has characters with a meaning in patterns", async () => {
  const server = await openSecured();
  const token = await server.add("tenant", { read: ["tenant[1]*:"] });
  for (const key of ["tenant[1]*:a", "tenant[1]b:a", "tenant1:a"]) {
    await server.ask(adminSecret, "PUT", `/v1/counters/${encodeURIComponent(key)}`, { value: "1" });
  }
  const list = (prefix: string): Promise<readonly [number, unknown]> =>
    server.ask(token, "GET", `/v1/counters?prefix=${encodeURIComponent(prefix)}`);
  expect(await list("tenant[1]*:")).toMatchObject([200, { counters: [{ key: "tenant[1]*:a" }] }]);
  expect(await list("tenant[1]")).toMatchObject([403, { detail: expect.stringContaining("(tenant[1]*:)") }]);
  const client = await server.client(token);
  expect(await client("SCAN", "0", "MATCH", String.raw`tenant\[1]\*:*`)).toEqual(["0", ["tenant[1]*:a"]]);
  for (const pattern of ["tenant[1]*:*", String.raw`tenant\[1]*:*`, "*"]) {
    expect(await client("SCAN", "0", "MATCH", pattern), pattern).toMatch(/^-NOPERM user \S+ may only list keys/);
  }
});

const noKey = /^-NOPERM user \S+ may (not|only list) /;

test.each([1, 3])("the rule of a key needs a right of its own, with %d shards", async (shards) => {
  const server = await openSecured({ shards });
  const admin = await server.client(adminSecret);
  await admin("MSET", "stock:7", "1", "tmp:1", "1");
  expect(await admin("Q.RULE", "SET", "stock:", "MIN", "0")).toBe("OK");
  for (const [name, write] of Object.entries({ shop: ["stock:", "tmp:"], all: [""] })) {
    const token = await server.add(name, { write });
    const client = await server.client(token);
    const wider = ["Q.BOUND", "stock:7", "MIN", "-5"];
    const refused = [
      wider,
      ["Q.BOUND", "stock:7", "MIN", "1"],
      ["Q.RULE", "DEL", "stock:7", "EXACT"],
      ["Q.ONCE", `${name}-1`, ...wider],
    ];
    for (const words of refused)
      expect(await client(...words), words.join(" ")).toMatch(
        /^-NOPERM user \w+ may not change the rule of stock:7; .* --rules/,
      );
    await client("MULTI");
    await client(...wider);
    expect(String(await client("EXEC"))).toMatch(/NOPERM/);
    expect(await client("Q.BOUND", "stock:7")).toEqual([0, null, 1, null]);
    const overHttp = await server.ask(token, "PATCH", "/v1/key-rules/stock:7", { min: null });
    expect(overHttp).toMatchObject([403, { code: "NOT_PERMITTED" }]);
    // Neither by way of a key with a wider rule.
    await admin("Q.BOUND", "tmp:1", "MIN", "-5");
    expect(await client("RENAME", "tmp:1", "stock:8")).toBe("OK");
    expect([await client("DECR", "stock:8"), await client("DECR", "stock:8")]).toEqual([
      0,
      expect.stringMatching(/^-OUTOFBOUNDS/),
    ]);
    await client("SET", "tmp:1", "1");
  }
  const token = await server.add("billing", { rules: ["stock:"] });
  const billing = await server.client(token);
  expect(await billing("Q.RULE", "SET", "stock:7", "EXACT", "MIN", "-5")).toEqual([-5, null, 1, null]);
  for (const line of [
    "INCR stock:7",
    "Q.BOUND tmp:1 MAX 1",
    "Q.RULE GET tmp:1",
    "Q.RULE SCAN 0",
    "Q.RULE SET stock: MIN -1",
  ])
    expect(await billing(...line.split(" ")), line).toMatch(/^-NOPERM/);
  const rules = [{ key: "stock:7", min: "-5" }];
  expect(await server.ask(token, "GET", "/v1/key-rules?prefix=stock:")).toEqual([200, { rules, cursor: null }]);
  expect(await server.ask(token, "DELETE", "/v1/key-rules/stock:7")).toMatchObject([200, { deleted: true }]);
});

test.each([1, 3])("a user reaches the keys with its prefixes, by every command, with %d shards", async (shards) => {
  const server = await openSecured({ shards });
  const token = await server.add("shop", { read: ["price:"], write: ["stock:", "cart:"] });
  const admin = await server.client(adminSecret);
  for (const key of ["price:a", "stock:a", "other"]) await admin("SET", key, "5");
  const shop = await server.client(token, "shop");
  expect(await shop("ACL", "WHOAMI")).toBe("shop");

  const allowed = [
    ["INCR", "stock:a"],
    ["SET", "cart:1", "x"],
    ["GET", "price:a"],
    ["MGET", "price:a", "stock:a"],
    ["Q.TRANSACTION", "IF", "price:a", "ATLEAST", "1", "ADD", "stock:a", "-1"],
    ["Q.ONCE", "order", "INCRBY", "stock:b", "2"],
    ["SCAN", "0", "MATCH", "stock:*"],
    ["KEYS", "price:*"],
    ["CLIENT", "INFO"],
    ["INFO", "server"],
    ["TIME"],
  ];
  for (const words of allowed) expect(String(await shop(...words)), words.join(" ")).not.toMatch(/^-/);
  const refused = [
    ["INCR", "other"],
    ["INCR", "price:a"],
    ["GET", "other"],
    ["GET", "stock"],
    ["GETDEL", "price:a"],
    ["DEL", "stock:a", "other"],
    ["MSET", "stock:a", "1", "other", "1"],
    ["RENAME", "stock:b", "other"],
    ["RENAME", "price:a", "stock:c"],
    ["EXPIRE", "other", "1"],
    ["SET", "other", "1"],
    ["Q.TRANSACTION", "ADD", "stock:a", "1", "ADD", "other", "1"],
    ["Q.TRANSACTION", "IF", "other", "EXISTS", "ADD", "stock:a", "1"],
    ["Q.ONCE", "order-2", "INCR", "other"],
    ["SCAN", "0"],
    ["SCAN", "0", "MATCH", "*stock:*"],
    ["KEYS", "*"],
    ["RANDOMKEY"],
    ["Q.HOLDS"],
    ["DBSIZE"],
    ["FLUSHDB"],
    ["FLUSHALL"],
  ];
  for (const words of refused) expect(await shop(...words), words.join(" ")).toMatch(noKey);
  expect(await shop("MSET", "stock:a", "1", "price:a", "1")).toBe("-NOPERM user shop may not change price:a");
  for (const words of [
    "Q.EVENTS other",
    "Q.HOLDS KEY other",
    "Q.TRANSACTION IF other EXISTS ADD stock:a 1",
    "GET other",
  ]) {
    expect(await shop(...words.split(" ")), words).toBe("-NOPERM user shop may not read other");
  }
  expect(await shop("CONFIG", "GET", "*")).toMatch(/^-NOPERM User shop has no permissions to run the 'config\|get'/);
  await shop("MULTI");
  await shop("INCR", "stock:a");
  await shop("INCR", "other");
  expect(await shop("EXEC")).toMatch(/^-NOPERM/);
  expect(await admin("MGET", "price:a", "stock:a", "other")).toEqual(["5", "5", "5"]);
});

test.each([1, 3])(
  "a hold can be changed only by a user who may change all its counters, with %d shards",
  async (shards) => {
    const server = await openSecured({ shards });
    const admin = await server.client(adminSecret);
    const web = await server.client(await server.add("web", { write: ["cart:", "sold:"] }), "web");
    await admin("SET", "stock:7", "5");
    await admin("Q.HOLD", "cart:1", "600000", "ADD", "stock:7", "-2", "ADD", "sold:7", "2");
    expect(await web("Q.RELEASE", "cart:1")).toBe("-NOPERM cart:1 holds counters that this user may not change");
    const commands = [
      ["Q.SETTLE", "cart:1"],
      ["Q.SETTLE", "cart:1", "ADD", "sold:7", "1"],
      ["Q.RELEASE", "cart:1"],
      ["Q.EXTEND", "cart:1", "700000"],
      ["Q.ONCE", "x", "Q.SETTLE", "cart:1"],
    ];
    for (const words of commands) expect(String(await web(...words)), words.join(" ")).toMatch(/^-NOPERM /);
    expect(await admin("Q.AVAILABLE", "stock:7")).toBe(3);
    await web("Q.HOLD", "cart:2", "600000", "ADD", "sold:7", "1");
    expect(await web("Q.SETTLE", "cart:2")).toEqual(["SETTLED", 1]);
    expect(await admin("Q.SETTLE", "cart:1")).toEqual(["SETTLED", 3, 3]);
  },
);

const allCommands = [...commandTable.entries()].flatMap((entry) =>
  entry.action.type === "container" ? entry.action.subcommands : [entry],
);

/** Arguments that are valid for the command, with all of its keys below `prefix`. */
function argumentsFor(all: readonly CommandArgument[], prefix: string): readonly string[] {
  return all.flatMap((argument) => {
    if (argument.isOptional && argument.type !== "key") return [];
    const token = argument.token === undefined ? [] : [argument.token];
    switch (argument.type) {
      case "pure-token":
        return token;
      case "oneof":
        return [...token, ...argumentsFor(argument.parts.slice(0, 1), prefix)];
      case "block":
        return [...token, ...argumentsFor(argument.parts, prefix)];
      case "key":
        return [...token, `${prefix}${argument.name}`];
      default:
        return [...token, "1"];
    }
  });
}

/** The hash of `return 1`. */
const knownScript = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";

/** Arguments for the commands whose generated ones are invalid, or do not need the right that is being tested. */
const samples: Readonly<Record<string, string>> = {
  "q.period": "KEY{acme} EVERY month",
  "q.newperiod": "KEY{acme} upgrade",
  "q.customer": "KEY{acme}",
  "q.erase": "KEY{acme}",
  "q.admit": "KEY{acme}",
  "q.report": "KEY{acme} job",
  "q.plan": "KEY{acme} pro",
  "q.limits": "KEY{acme}",
  getex: "KEY PERSIST",
  "q.transaction": "ADD KEY 1",
  "q.once": "order INCR KEY",
  "q.fence": "KEY 1 INCR KEY",
  evalsha: `${knownScript} 1 KEY`,
  evalsha_ro: `${knownScript} 1 KEY`,
};

/** As in Redis, these have no flag that says so. */
const mayWrite: ReadonlySet<string> = new Set(["eval", "evalsha"]);

const needsRules = new Set(["q.period", "q.newperiod", "q.erase", "q.plan"]);

test("each command on a key needs the right to read or to write that key", async () => {
  const server = await openSecured();
  const user = await server.client(await server.add("shop", { read: ["read:"], write: ["write:"] }), "shop");
  await (
    await server.client(adminSecret)
  )("SCRIPT", "LOAD", "return 1");
  // CLUSTER KEYSLOT only computes.
  const onKeys = allCommands.filter(({ name, syntax = "" }) => /\bkey\b/.test(syntax) && name !== "cluster|keyslot");
  expect(onKeys.length).toBeGreaterThan(45);
  for (const { name, syntax = "", ...entry } of onKeys) {
    for (const [prefix, isAllowed] of [
      ["other:", false],
      ["read:", !hasFlag(entry, "write") && !mayWrite.has(name)],
      ["write:", !needsRules.has(name)],
    ] as const) {
      const sample = samples[name]?.replaceAll("KEY", `${prefix}key`).split(" ");
      const words = [...name.split("|"), ...(sample ?? argumentsFor(readSyntax(syntax), prefix))];
      const reply = String(await user(...words));
      if (isAllowed) expect(reply, words.join(" ")).not.toMatch(/^-NOPERM/);
      else expect(reply, words.join(" ")).toMatch(noKey);
    }
  }
});

test("every command that Redis calls administrative is for admins", async () => {
  const server = await openSecured();
  const everything = await server.client(await server.add("app", { write: [""] }));
  const administrative = allCommands.filter((entry) => hasFlag(entry, "admin"));
  expect(administrative.length).toBeGreaterThan(10);
  for (const { name, arity } of administrative) {
    const words = [...name.split("|"), ...Array.from({ length: Math.abs(arity) - 2 }, () => "1")];
    expect(await everything(...words), name).toMatch(/^-NOPERM User app has no permissions/);
  }
});

test("HTTP: the same rights, and everything but counters is for admins", async () => {
  const server = await openSecured();
  const token = await server.add("shop", { read: ["price:"], write: ["stock:"] });
  const add = { delta: "1" };
  expect((await server.ask(token, "POST", "/v1/counters/stock:a:add", add))[0]).toBe(200);
  expect((await server.ask(token, "GET", "/v1/counters/stock:a"))[0]).toBe(200);
  expect((await server.ask(token, "GET", "/v1/cluster"))[0]).toBe(200);
  expect((await server.ask(token, "POST", "/v1/locks", { name: "stock:lock", forMs: "1000" }))[0]).toBe(200);
  const hold = { id: "stock:hold", forMs: "1000", amounts: [{ key: "stock:a", delta: "-1" }] };
  expect((await server.ask(token, "POST", "/v1/holds", hold))[0]).toBe(200);
  await server.ask(adminSecret, "PUT", "/v1/counters/other", { value: "1" });
  expect(await server.ask(token, "GET", "/v1/counters?prefix=stock:")).toMatchObject([
    200,
    { counters: [{ key: "stock:a" }], cursor: null },
  ]);
  const both = [
    { type: "add", key: "stock:a", delta: "1" },
    { type: "add", key: "other", delta: "1" },
  ];
  const refused = [
    ["POST", "/v1/counters/other:add", add],
    ["POST", "/v1/counters/price:a:add", add],
    ["PUT", "/v1/counters/other", { value: "1" }],
    ["DELETE", "/v1/counters/other"],
    ["POST", "/v1/counters/other:addWithin", add],
    ["POST", "/v1/counters/other:throttle", { count: "1", periodSeconds: "1" }],
    ["PATCH", "/v1/key-rules/other", { min: "0" }],
    ["PATCH", "/v1/key-rules/price:a", { min: "0" }],
    ["POST", "/v1/counters/other:expire", { expiresInMs: "1" }],
    ["POST", "/v1/counters/other:persist"],
    ["POST", "/v1/counters/other:rename", { to: "stock:b" }],
    ["POST", "/v1/counters/stock:a:rename", { to: "other" }],
    ["POST", "/v1/counters:read", { keys: ["stock:a", "other"] }],
    ["POST", "/v1/locks", { name: "other", forMs: "1000" }],
    ["GET", "/v1/locks"],
    ["POST", "/v1/holds", { ...hold, id: "other" }],
    ["GET", "/v1/counters"],
    ["GET", "/v1/counters?prefix=o"],
    ["GET", "/v1/counters?prefix=stoc"],
    ["POST", "/v1/transactions", { operations: both }],
    ["GET", "/v1/transactions"],
    ["POST", "/v1/cluster/requests", { type: "transfer", to: "n1" }],
    ["GET", "/v1/users"],
    ["PUT", "/v1/users/shop", { isAdmin: true }],
    ["DELETE", "/v1/users/shop"],
  ] as const;
  for (const [method, path, body] of refused) {
    expect(await server.ask(token, method, path, body), `${method} ${path}`).toMatchObject([
      403,
      { code: "NOT_PERMITTED" },
    ]);
  }
  const refusal = async (...call: Parameters<typeof server.ask>): Promise<unknown> => (await server.ask(...call))[1];
  const change = await refusal(token, "DELETE", "/v1/counters/price:a");
  expect(change).toMatchObject({ detail: "user shop may not change price:a" });
  expect(await refusal(token, "GET", "/v1/counters/other")).toMatchObject({ detail: "user shop may not read other" });
  expect(await server.ask(token, "GET", "/v1/countres")).toMatchObject([404, { code: "NOT_FOUND" }]);
  expect((await server.ask("wrong", "GET", "/v1/counters/stock:a"))[0]).toBe(401);
  expect(await server.ask(adminSecret, "GET", "/v1/counters/stock:a")).toMatchObject([200, { value: "1" }]);
});

test("changes reach open connections, and a MULTI that was begun before", async () => {
  const server = await openSecured();
  const token = await server.add("shop", { write: ["stock:"] });
  const [idle, queued] = [await server.client(token), await server.client(token)];
  expect(await idle("INCR", "stock:a")).toBe(1);
  await queued("MULTI");
  await queued("INCR", "stock:a");
  expect(await server.add("shop", { write: ["cart:"] }), "the token stays").toBeNull();
  await expect.poll(() => idle("INCR", "stock:b"), { interval: 20 }).toMatch(noKey);
  expect(await queued("EXEC")).toMatch(/^-EXECABORT/);
  expect(await idle("INCR", "cart:a")).toBe(1);

  const [, renewed] = await server.ask(adminSecret, "POST", "/v1/users/shop:rotate", {});
  const other = await server.client((renewed as { readonly token: string }).token, "shop");
  expect(await idle("INCR", "cart:a"), "the old token is still valid").toBe(2);
  await server.ask(adminSecret, "POST", "/v1/users/shop:rotate", {});
  await expect.poll(() => idle("INCR", "cart:b"), { interval: 20 }).toMatch(/^-NOAUTH/);
  expect(await other("INCR", "cart:a")).toBe(3);
  expect(await server.ask(adminSecret, "DELETE", "/v1/users/shop")).toEqual([204, ""]);
  await expect.poll(() => other("GET", "cart:a"), { interval: 20 }).toMatch(/^-NOAUTH/);
});

test("the SDK uses a user's rights, and says what is missing", async () => {
  const server = await openSecured();
  const token = await server.add("shop", { write: ["stock:"] });
  await server.client(token);
  const client = await connect(`quipu://shop:${token}@127.0.0.1:${server.respPort}`);
  afterTest(() => client.close());
  expect(await client.counter("stock:a").add(2n)).toBe(2n);
  await expect(client.counter("other").add(1n)).rejects.toMatchObject({ code: "NOT_PERMITTED", outcome: "definite" });
  await expect(client.counter("other").get()).rejects.toMatchObject({ code: "NOT_PERMITTED" });
  const move = client.transaction((t) => [t.add("stock:a", -1n), t.add("other", 1n)]);
  await expect(move).rejects.toMatchObject({ code: "NOT_PERMITTED" });
  expect(await client.counter("stock:a").get()).toBe(2n);
  await server.ask(adminSecret, "PUT", "/v1/rules", { rules: [{ prefix: "stock:", min: "0" }] });
  await expect(client.counter("stock:a").setRule({ min: null })).rejects.toMatchObject({ code: "NOT_PERMITTED" });
  const refused = { code: "NOT_PERMITTED", outcome: "definite" };
  await expect(client.counter("other").info()).rejects.toMatchObject(refused);
  await expect(client.counter("other").add(1n, { idempotencyKey: "k" })).rejects.toMatchObject(refused);
  await expect(client.counter("stock:a").renameTo("other")).rejects.toMatchObject(refused);
  await expect(client.getMany(["stock:a", "other"])).rejects.toMatchObject(refused);
  await expect(client.list().next()).rejects.toMatchObject(refused);
  expect((await client.list({ prefix: "stock:" }).next()).value).toMatchObject({ key: "stock:a", value: 2n });
});

test("users survive a restart, and their tokens are stored nowhere", async () => {
  const data = temporaryDirectory();
  const first = await openSecured({ data });
  const token = await first.add("shop", { write: ["stock:"] });
  for (const name of ["admin", "default", "no%20blanks"]) {
    const refused = await first.ask(adminSecret, "PUT", `/v1/users/${name}`, {});
    expect(refused, name).toMatchObject([400, { code: "INVALID_ARGUMENT" }]);
  }
  expect(await first.ask(adminSecret, "POST", "/v1/users/nobody:rotate", {})).toMatchObject([404, {}]);
  const stored = JSON.stringify(await first.ask(adminSecret, "GET", "/v1/users"));
  expect(stored).toContain("shop");
  expect(stored).not.toContain(token);
  await first.stop();
  const files = readdirSync(data, { recursive: true, encoding: "utf8" }).map((file) => path.join(data, file));
  for (const file of files.filter((each) => statSync(each).isFile())) {
    expect(readFileSync(file).includes(token), file).toBe(false);
  }
  const second = await openSecured({ data });
  expect((await second.ask(token, "GET", "/v1/counters/stock:a"))[0]).toBe(404);
});

test.each([1, 3])(
  "a refusal comes behind the replies to earlier commands of a pipeline, with %d shards",
  async (shards) => {
    const server = await openSecured({ shards });
    const token = await server.add("shop", { write: ["stock:"] });
    const client = await RawClient.open(server.respPort);
    afterTest(() => client.destroy());
    client.lines(`AUTH shop ${token}`);
    expect(await client.take("+OK\r\n")).toBe("+OK\r\n");
    client.lines(
      "INCR stock:1",
      "INCR stock:1",
      "GET user:1",
      "INCR stock:1",
      "INCR user:1",
      "SET user:1 1",
      "PING",
      "INCR stock:1",
    );
    const [read, change] = ["read", "change"].map((need) => `-NOPERM user shop may not ${need} user:1\r\n`);
    const expected = `:1\r\n:2\r\n${read}:3\r\n${change}${change}+PONG\r\n:4\r\n`;
    expect(await client.take(expected)).toBe(expected);
  },
);
