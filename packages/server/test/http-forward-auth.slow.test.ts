/** The route for proxies and the API keys, on a real node. The proxies themselves are in e2e/test/proxies.deep.test.ts. */
import { hash, randomUUID } from "node:crypto";
import { once } from "node:events";
import { request } from "node:http";
import { text } from "node:stream/consumers";
import { adminSecret, openSecured } from "@quipu/testkit/fixtures/secured-server";
import { expect, test, vi } from "vitest";

const plans = {
  default: "free",
  plans: {
    free: {
      requests: { meter: "requests", max: 100, every: "year" },
      tokens: { meter: "tokens", max: 10, every: "year" },
      running: { concurrent: 1 },
    },
  },
};

async function open(flags = {}) {
  const server = await openSecured(flags);
  await server.ask(adminSecret, "PUT", "/v1/plans/api:", plans);
  const token = await server.add("proxy", { write: ["api:"] });
  const keyPath = (key: string): string => `/v1/plans/api:/keys/${hash("sha256", key)}`;
  const addKey = (key: string, customer: string) => server.ask(adminSecret, "PUT", keyPath(key), { customer });
  await addKey("secret", "acme");
  const ask = async (query: string, headers: readonly string[], body?: string, own = token) => {
    const sent = request({
      host: "127.0.0.1",
      port: server.httpPort,
      path: `/v1/plans/api:/forward-auth?timeoutMs=30000&${query}`,
      headers: ["Host", "quipu", ...(own === "" ? [] : ["Quipu-Token", own]), ...headers],
      agent: false,
    }).end(body);
    const [response] = await once(sent, "response");
    return { status: response.statusCode, headers: response.headers, body: await text(response) };
  };
  const redis = await server.client(adminSecret);
  const booked = async (customer = "acme") => Number(await redis("GET", `api:requests:{${customer}}`));
  return { server, token, keyPath, addKey, ask, redis, booked };
}

const byKey = "keyHeader=X-API-Key";
const key = ["X-API-Key", "secret"];

test.each([1, 3])("with %i shards, it books its amounts, all or none, and keeps no slot", async (shards) => {
  const { ask, booked } = await open({ shards });
  const amounts = `${byKey}&use=requests:2&use=tokens:6`;
  const first = await ask(amounts, key);
  expect(first).toMatchObject({ status: 200, body: "", headers: { "cache-control": "no-store" } });
  expect(first.headers.ratelimit).toMatch(/^"requests";r=98;t=\d+, "tokens";r=4;/);
  expect((await ask(amounts, key)).status).toBe(429);
  for (let count = 0; count < 20; count++) expect((await ask(byKey, key)).status).toBe(200);
  expect(await booked()).toBe(22);
});

test("the proxy's id counts a repeated question once, and a placeholder is no id", async () => {
  const { ask, booked } = await open();
  const id = randomUUID();
  for (const each of [id, id]) expect((await ask(`${byKey}&id=${each}`, key)).status).toBe(200);
  for (const each of ["$request_id", "{http.request.uuid}", ""])
    expect((await ask(`${byKey}&id=${each}`, key)).status).toBe(500);
  expect(await booked()).toBe(1);
});

test("a key is stored and listed only as its hash, belongs to one customer, and can be revoked", async () => {
  const { server, keyPath, addKey, ask, redis, booked } = await open({ shards: 3 });
  expect((await addKey("secret", "acme"))[0]).toBe(200);
  expect(await addKey("secret", "other")).toMatchObject([412, { detail: /belongs to the customer acme/ }]);
  expect((await addKey("hostile", "a}:{b"))[0]).toBe(400);
  await addKey("numeric", "4711");
  expect((await ask("keyHeader=Authorization", ["Authorization", "bearer numeric"])).status).toBe(200);
  expect(await booked("4711")).toBe(1);
  expect(await server.ask(adminSecret, "GET", "/v1/plans/api:/keys?customer=4711")).toEqual([
    200,
    { keys: [{ hash: hash("sha256", "numeric"), customer: "4711" }], cursor: null },
  ]);
  expect(String(await redis("KEYS", "*"))).not.toMatch(/secret|numeric/);
  const stranger = await server.add("stranger", { write: ["shop:"] });
  for (const [method, path, body] of [
    ["PUT", keyPath("mine"), { customer: "acme" }],
    ["DELETE", keyPath("secret")],
    ["GET", "/v1/plans/api:/keys"],
  ] as const)
    expect((await server.ask(stranger, method, path, body))[0]).toBe(403);
  expect(await server.ask(adminSecret, "DELETE", keyPath("secret"))).toEqual([200, { deleted: true }]);
  await vi.waitFor(async () => expect((await ask(byKey, key)).status).toBe(401));
  // The hash is no key.
  expect((await ask(byKey, ["X-API-Key", hash("sha256", "numeric")])).status).toBe(401);
});

test("bad input gets a clear status, and books nothing", async () => {
  const { server, ask, redis } = await open();
  const trusted = "trustedCustomerHeader=X-Customer";
  const stranger = await server.add("stranger", { write: ["shop:"] });
  for (const [status, detail, ...question] of [
    [401, /X-API-Key is missing/, byKey, []],
    [401, /not valid/, byKey, ["X-API-Key", "x".repeat(10_000)]],
    [400, /given once/, byKey, [...key, "X_Api_Key", "other"]],
    [400, /given once/, "keyHeader=Authorization", ["Authorization", "secret", "Authorization", "other"]],
    [400, /body/, byKey, [...key, "Content-Length", "2"], "{}"],
    [400, /body/, byKey, [...key, "Transfer-Encoding", "chunked"], "{}"],
    ...["a}:{b", ":shared", "a,b", "x".repeat(129), "\u00ff"].map(
      (name) => [400, /customer must be/, trusted, ["X-Customer", name]] as const,
    ),
    [500, /either keyHeader or/, "", key],
    [500, /either keyHeader or/, `${byKey}&${trusted}`, key],
    [500, /no limit has the meter words/, `${byKey}&use=words:1&ifUnavailable=allow`, key],
    [500, /such as requests:1/, `${byKey}&use=requests:-1`, key],
    [500, /twice/, `${byKey}&use=requests:1&use=requests:0`, key],
    [500, /header Quipu-Token/, byKey, [...key, "Authorization", `Bearer ${adminSecret}`], undefined, ""],
    [500, /Quipu-Token is invalid/, `${byKey}&ifUnavailable=allow`, key, undefined, "wrong"],
    [500, /stranger/, `${byKey}&ifUnavailable=allow`, key, undefined, stranger],
  ] as [number, RegExp, string, string[], string?, string?][]) {
    const answer = await ask(...question);
    expect([answer.status, JSON.parse(answer.body).detail]).toEqual([status, expect.stringMatching(detail)]);
  }
  expect(await redis("KEYS", "*{*")).toEqual([]);
  expect((await ask(trusted, ["X-Customer", Buffer.from("müller").toString("latin1")])).status).toBe(200);
  expect(await redis("GET", "api:requests:{müller}")).toBe("1");
});
