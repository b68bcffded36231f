/** The SDK for `fetch` against real servers, directly and behind proxies that fail. */
import { once } from "node:events";
import { createServer, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { buffer } from "node:stream/consumers";
import { lineageHeader, parseLineage } from "@quipu/core";
import { freePort } from "@quipu/platform/process/free-port";
import { adminSecret, openSecured } from "@quipu/testkit/fixtures/secured-server";
import { Hono } from "hono";
import { connect as connectSocket } from "quipudb-client";
import { type Client, connect, honoLimiter, type UnbookedPass } from "quipudb-client/fetch";
import { webClock } from "quipudb-client/testing";
import { expect, onTestFinished, test, vi } from "vitest";

const eventually = (check: () => Promise<void> | void) => vi.waitFor(check, { timeout: 20_000 });
const urlOf = (ports: readonly number[], token: string = adminSecret): string =>
  `http://:${token}@${ports.map((port) => `127.0.0.1:${port}`).join()}`;
const patiently = { timeoutMs: 20_000 };

const plans = {
  default: "pro",
  plans: {
    pro: {
      all: { meter: "requests", max: "unlimited" },
      running: { concurrent: 5 },
      // oxlint-disable-next-line unicorn/no-thenable
      monthly: { meter: "tokens", included: 100, then: "credit", every: "year" },
    },
  },
};
const books = ["api:all:{acme}", "api:monthly:{acme}"];

async function openQuipu() {
  const node = await openSecured({ shards: 3 });
  const admin = connect(urlOf([node.httpPort]));
  await admin.plans().apply(plans);
  return { node, admin, port: node.httpPort };
}

/** `forward` passes the request on, and resolves to a function that sends the server's response. */
type Fault = (response: ServerResponse, forward: () => Promise<() => void>) => unknown;

const healthy: Fault = async (_, forward) => (await forward())();
const losing: Fault = async (response, forward) => (await forward(), response.destroy());
const hanging: Fault = (_, forward) => forward();
const answering =
  (status: number, headers = {}): Fault =>
  (response) =>
    response.writeHead(status, { "content-type": "text/html", ...headers }).end("<h1>Sorry</h1>");

/** Starts a proxy that applies `faults` to its next requests, and `always` to the rest. */
async function proxyTo(target: number, always: Fault = healthy) {
  const proxy = { port: 0, always, faults: [] as Fault[], bodies: [] as string[] };
  const server = createServer((request, response) => {
    const answer = async (): Promise<void> => {
      const body = await buffer(request);
      proxy.bodies.push(String(body));
      await (proxy.faults.shift() ?? proxy.always)(response, async () => {
        const headers = request.headers as Record<string, string>;
        const real = await fetch(`http://127.0.0.1:${target}${request.url}`, { method: "POST", headers, body });
        const bytes = Buffer.from(await real.arrayBuffer());
        return () => void response.writeHead(real.status, Object.fromEntries(real.headers)).end(bytes);
      });
    };
    answer().catch(() => response.destroy());
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => server.close().closeAllConnections());
  proxy.port = (server.address() as AddressInfo).port;
  return proxy;
}

/** Calls each kind of method, and returns the results and the errors. */
async function tour(client: Client): Promise<readonly unknown[]> {
  const [counter, credit, hash] = [client.counter("shop:é"), client.counter("shop:credit"), client.hash("shop:hash")];
  const [api, basket] = [client.plans(), client.holdById("shop:basket")];
  const all = async <Item>(items: AsyncIterable<Item>, list: Item[] = []) => {
    for await (const item of items) list.push(item);
    return list;
  };
  const steps: readonly (() => Promise<unknown>)[] = [
    () => counter.add(2n ** 62n),
    () => counter.add(2n ** 62n),
    () => counter.compareAndSet(2n ** 62n, 5),
    () => counter.addWithin(9, { max: 8, saturate: true }),
    () => counter.add(1, { idempotencyKey: "order" }),
    () => counter.add(1, { idempotencyKey: "order" }),
    () => counter.add(2, { idempotencyKey: "order" }),
    () => counter.add(1, { fence: { name: "shop:lock", token: 1n } }),
    () => counter.add(0.5),
    () => counter.setRule({ min: 0 }),
    () => counter.add(-99),
    () => counter.rule(),
    () => counter.deleteRule(),
    () => counter.expire({ expiresInMs: 600_000 }),
    () => counter.persist(),
    () => counter.history(),
    () => counter.renameTo("shop:renamed"),
    () => counter.get(),
    () => counter.set(3),
    () => counter.delete(),
    () => client.counter("other").add(),
    () => client.counter("other").get(),
    () => client.counter("shop:bucket").throttle({ count: 1, periodSeconds: 3600 }),
    () => hash.add("a", 4),
    () => hash.get("a"),
    () => hash.getAll(),
    () => hash.size(),
    () => client.counter("shop:hash").get(),
    () => credit.grant("payment", 100),
    () => credit.grant("payment", 100),
    async () =>
      (await client.hold({ "shop:credit": -10, "shop:sold": 1 }, { id: "shop:basket", forMs: 60_000 })).amounts,
    () => basket.grow({ "shop:credit": -20 }),
    () => basket.settlePart({ "shop:credit": -5 }),
    async () => (await basket.extend(90_000)) > 0,
    () => credit.available(),
    async () => (await client.holds({ key: "shop:credit" })).length,
    () => basket.settle({ "shop:credit": -7, "shop:sold": 1 }),
    () => basket.release(),
    async () => await (await client.hold({ "shop:credit": -1 }, { forMs: 60_000 })).release(),
    () => credit.revoke("payment"),
    () => client.transaction((t) => (t.require("shop:sold", { equals: 1 }), [t.add("shop:x", 1), t.get("shop:sold")])),
    () => client.transaction((t) => (t.require("shop:sold", { equals: 2 }), [t.add("shop:x", 1)])),
    () => client.run(["ZINCRBY", "shop:top", 1.5, "a"]),
    () => client.run(["SET", "shop:bytes", Uint8Array.of(0, 255, 13, 10)]),
    () => client.run(["GET", "shop:bytes"]),
    async () => (await all(client.list({ prefix: "shop:" }))).map(({ key }) => key).toSorted(),
    () => client.customer("shop:{acme}").erase(),
    () => api.customer("acme").grant("top-up", 50),
    async () => {
      await using pass = await api.admit("acme", { requests: 1 }, { estimate: { tokens: 10 }, ...patiently });
      pass.use({ tokens: 120 });
      return pass.headers["RateLimit-Policy"];
    },
    async () => (await api.admit("acme", { tokens: 99 }, patiently)).status,
    () => api.admit("acme", { typo: 1 }, patiently),
    async () => (await api.admit("acme", {}, { id: "job", ...patiently })).detach(),
    () => api.finish("acme", "job", { tokens: 1 }),
    () => api.cancel("acme", "never"),
    () => api.usage(),
    () => api.get(),
  ];
  const results: unknown[] = [];
  for (const step of steps)
    results.push(await step().catch(({ code, outcome, refusal }) => ({ code, outcome, key: refusal?.key })));
  return results;
}

test("a user with prefixes gets the same results as over a socket, on several shards", async () => {
  const [{ node }, { node: other }] = [await openQuipu(), await openQuipu()];
  const rights = { write: ["api:", "shop:"], rules: ["api:", "shop:"] };
  const socket = await connectSocket(`quipu://shop:${await node.add("shop", rights)}@127.0.0.1:${node.respPort}`);
  onTestFinished(() => socket.close());
  const client = connect(urlOf([other.httpPort], await other.add("shop", rights)));
  const results = await tour(client);
  expect(results).toEqual(await tour(socket));
  expect(results.slice(0, 2)).toMatchObject([2n ** 62n, { code: "OVERFLOW" }]);
  expect(
    await connect(`${urlOf([other.httpPort])}/2`)
      .counter("shop:x")
      .add(7),
  ).toBe(7n);
  expect(await client.counter("shop:x").get()).toBe(1n);
});

test("a first call is one request, and a change whose reply is lost is made once", async () => {
  const { admin, port } = await openQuipu();
  const proxy = await proxyTo(port);
  const client = connect(urlOf([proxy.port]));
  expect([await client.counter("n").add(), proxy.bodies.length]).toEqual([1n, 1]);
  const badGateway: Fault = async (response, forward) => (await forward(), answering(504)(response, forward));
  let count = 0;
  proxy.always = (...both) => ([losing, badGateway, healthy][count++ % 3] as Fault)(...both);
  expect(await client.counter("n").add()).toBe(2n);
  expect(new Set(proxy.bodies.slice(1)).size).toBe(1);
  expect(await client.transaction((t) => [t.add("n", 1), t.add("m", 1)])).toEqual([3n, 1n]);
  await (await client.hold({ n: 1, m: 1 }, { forMs: 60_000 })).settle();
  const pass = await client.plans().admit("acme", { requests: 1 }, patiently);
  pass.use({ tokens: 5 });
  await pass.finish();
  expect(await admin.getMany(["n", "m", ...books])).toEqual([4n, 2n, 1n, 5n]);
  await admin.counter("n").setRule({ min: 0 });
  await expect(client.counter("n").add(-9)).rejects.toMatchObject({ code: "OUT_OF_BOUNDS", outcome: "unknown" });
});

test("an address that hangs or is closed delays one call, also for later clients", async () => {
  const { port } = await openQuipu();
  const hung = await proxyTo(port, hanging);
  const url = urlOf([hung.port, await freePort(), port]);
  // Shorter than the time after which a silent request is replaced.
  for (const value of [1n, 2n]) expect(await connect(url).counter("n").add(1, { timeoutMs: 3_900 })).toBe(value);
  expect(hung.bodies).toHaveLength(1);
});

test("a call ends at its deadline or signal with a true outcome, and what it may have taken is given back", async () => {
  const { admin, port } = await openQuipu();
  const soon = { timeoutMs: 300 };
  const nobody = connect(urlOf([await freePort()]));
  // Rarely, the deadline meets an attempt that is still connecting.
  await eventually(() =>
    expect(nobody.counter("n").add(1, soon)).rejects.toMatchObject({ code: "CONNECTION_LOST", outcome: "definite" }),
  );
  const proxy = await proxyTo(port, losing);
  const client = connect(urlOf([proxy.port]));
  const counter = client.counter("n");
  await expect(counter.add(1, soon)).rejects.toMatchObject({ code: "CONNECTION_LOST", outcome: "unknown" });
  await expect(counter.get(soon)).rejects.toMatchObject({ outcome: "definite" });
  await expect(counter.add(1, { signal: AbortSignal.abort() })).rejects.toMatchObject({ outcome: "definite" });
  await expect(counter.add(1, { signal: AbortSignal.timeout(300) })).rejects.toMatchObject({
    code: "CANCELED",
    outcome: "unknown",
  });
  await expect(client.hold({ m: 1 }, { forMs: 600_000, ...soon })).rejects.toMatchObject({ outcome: "unknown" });
  expect((await client.plans().admit("acme", { requests: 1 }, soon)).status).toBe(503);
  await eventually(async () => expect((await admin.holds({ key: "m" })).length).toBe(1));
  proxy.always = healthy;
  await eventually(async () => expect([await admin.holds(), await admin.getMany(books)]).toEqual([[], [0n, 0n]]));
});

test("other servers get a clear error, and a redirect gets no token", async () => {
  const elsewhere = await proxyTo(0, answering(200));
  const errorOf = async (fault: Fault, timeoutMs: number) =>
    await connect(urlOf([(await proxyTo(0, fault)).port]))
      .counter("n")
      .add(1, { timeoutMs })
      .catch((error: unknown) => error);
  for (const [fault, code, outcome, text] of [
    [
      answering(307, { location: `http://127.0.0.1:${elsewhere.port}/` }),
      "INVALID_CONFIGURATION",
      "definite",
      "redirect",
    ],
    [answering(404), "INVALID_CONFIGURATION", "definite", "status 404"],
    [answering(200), "INVALID_CONFIGURATION", "unknown", "not as Quipu does"],
    [answering(502), "CONNECTION_LOST", "unknown", "status 502"],
    [answering(200, { "content-type": "application/vnd.quipu.resp" }), "CONNECTION_LOST", "unknown", "invalid reply"],
  ] as const)
    expect(await errorOf(fault, 2_000)).toMatchObject({ code, outcome, message: expect.stringContaining(text) });
  expect(elsewhere.bodies).toEqual([]);
  for (const address of ["quipu://host", "host:7380", "http://host/base", "http://:a%0Ab@host", undefined as never])
    expect(() => connect(address)).toThrow(expect.objectContaining({ code: "INVALID_CONFIGURATION" }));
});

test("a wrong token makes no request free, even while another address is away", async () => {
  const { port } = await openQuipu();
  for (const ports of [[port], [port, await freePort()]]) {
    const api = connect(urlOf(ports, "wrong")).plans();
    await expect(api.admit("acme", {}, { ifUnavailable: "allow", timeoutMs: 2_000 })).rejects.toMatchObject({
      code: "UNAUTHENTICATED",
    });
  }
});

test("another cluster at one of the addresses gets no change", async () => {
  const [own, other] = [await openQuipu(), await openQuipu()];
  const { headers } = await fetch(`http://127.0.0.1:${own.port}/readyz`);
  const pin = `?cluster=${parseLineage(headers.get(lineageHeader) ?? "")?.id}`;
  expect(
    await connect(urlOf([other.port, own.port]) + pin)
      .counter("n")
      .add(),
  ).toBe(1n);
  const refusal = {
    code: "INVALID_CONFIGURATION",
    outcome: "definite",
    message: expect.stringContaining("belongs to cluster"),
  };
  await expect(
    connect(urlOf([other.port]) + pin)
      .counter("n")
      .add(),
  ).rejects.toMatchObject(refusal);
  // Without the parameter, the first reply decides.
  const proxy = await proxyTo(own.port);
  const counter = connect(urlOf([proxy.port, other.port])).counter("n");
  expect(await counter.add(1, { timeoutMs: 600_000 })).toBe(2n);
  proxy.faults.push(losing, losing);
  expect([await counter.add(), await other.admin.counter("n").get()]).toEqual([3n, 0n]);
});

test.each([-72, -0.5, 0.5, 72])("a clock that is wrong by %d hours fails no call, and repeats none", async (hours) => {
  const { admin, port } = await openQuipu();
  const wall = vi.spyOn(webClock, "wallMs").mockImplementation(() => Date.now() + hours * 3_600_000);
  onTestFinished(() => wall.mockRestore());
  // Each has a new address, and so knows nothing of the cluster's time.
  const [first, second, third] = [await proxyTo(port), await proxyTo(port), await proxyTo(port, answering(502))];
  for (const { faults } of [first, second]) faults.push(losing, healthy, losing);
  expect(
    await connect(urlOf([first.port]))
      .counter("n")
      .add(),
  ).toBe(1n);
  await (
    await connect(urlOf([second.port]))
      .plans()
      .admit("acme", { requests: 1 }, patiently)
  ).finish();
  const late = await connect(urlOf([third.port]))
    .plans()
    .admit("acme", { requests: 1 }, { ifUnavailable: "allow", timeoutMs: 50 });
  late.use({ tokens: 5 });
  await late.finish();
  third.always = healthy;
  await eventually(async () => expect(await admin.getMany(["n", ...books])).toEqual([1n, 2n, 5n]));
});

test("a key outlasts the ten minutes if a copy of its request has a time in the future", async () => {
  const { port } = await openQuipu();
  const wall = vi.spyOn(webClock, "wallMs").mockImplementation(() => Date.now() + 25 * 3_600_000);
  onTestFinished(() => wall.mockRestore());
  const proxy = await proxyTo(port);
  const counter = connect(urlOf([proxy.port])).counter("n");
  expect([await counter.add(), await counter.add()]).toEqual([1n, 2n]);
  expect(proxy.bodies.map((body) => body.includes("FOR"))).toEqual([true, false, true]);
});

test("a machine that wakes after the server has forgotten a key does not repeat the change", async () => {
  const { admin, port } = await openQuipu();
  // The call begins twenty minutes ago, by the date. Its monotonic clock does not notice them.
  const wall = vi.spyOn(webClock, "wallMs").mockImplementation(() => Date.now() - 1_200_000);
  onTestFinished(() => wall.mockRestore());
  const proxy = await proxyTo(port);
  proxy.faults.push((response) => (wall.mockRestore(), response.destroy()));
  await expect(
    connect(urlOf([proxy.port]))
      .counter("n")
      .add(),
  ).rejects.toMatchObject({ code: "IDEMPOTENCY_EXPIRED", outcome: "unknown" });
  expect(await admin.counter("n").get()).toBe(0n);
});

test("in an outage, calls and late passes are bounded, and what is dropped can be sent again", async () => {
  const { admin, port } = await openQuipu();
  const proxy = await proxyTo(port, answering(502));
  const client = connect(urlOf([proxy.port]), { maxPendingOperations: 1 });
  const waiting = client.counter("n").add();
  await expect(client.counter("n").add()).rejects.toMatchObject({ code: "OVERLOADED", outcome: "definite" });
  const dropped: UnbookedPass[] = [];
  const api = client.plans("api:", { onUnbooked: (pass) => dropped.push(pass) });
  const app = new Hono().use(honoLimiter(api, { customer: () => "acme", ifUnavailable: "allow" }), async (context) =>
    context.body(null),
  );
  for (let count = 0; count < 4; count++) expect((await app.request("/")).status).toBe(200);
  await eventually(() => expect(dropped).toHaveLength(3));
  proxy.always = healthy;
  expect(await waiting).toBe(1n);
  for (const pass of dropped) await api.resend(pass);
  await eventually(async () => expect(await admin.counter("api:all:{acme}").get()).toBe(4n));
});

test("the route takes exactly one command, and none that needs a connection", async () => {
  const { admin, port } = await openQuipu();
  const post = async (body: string, query = "", token = adminSecret) => {
    const headers = { authorization: `Bearer ${token}` };
    const response = await fetch(`http://127.0.0.1:${port}/v1/resp${query}`, { method: "POST", headers, body });
    return response.ok ? await response.text() : response.status;
  };
  const incr = "*2\r\n$4\r\nINCR\r\n$1\r\nn\r\n";
  for (const body of [
    "",
    incr.slice(0, -3),
    incr + incr,
    `${incr}*1`,
    "*999999999\r\n",
    "MULTI\r\n",
    "SUBSCRIBE a\r\n",
    "AUTH a\r\n",
  ])
    expect([body, await post(body)]).toEqual([body, 400]);
  expect([await post(incr, "?database=16"), await post(incr, "", "wrong")]).toEqual([400, 401]);
  expect([await admin.counter("n").get(), await post(incr)]).toEqual([0n, ":1\r\n"]);
  expect(await post("NONSENSE\r\n")).toMatch(/^-ERR unknown command/);
});
