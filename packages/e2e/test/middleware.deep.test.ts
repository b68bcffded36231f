/** The same requests through the middleware of Express, Fastify and Hono, over real connections. */
import { once } from "node:events";
import type { Server } from "node:http";
import { type AddressInfo, connect as connectSocket } from "node:net";
import { Readable } from "node:stream";
import { text } from "node:stream/consumers";
import { createAdaptorServer } from "@hono/node-server";
import { SeededRandom } from "@quipu/core";
import { adminSecret, openSecured } from "@quipu/testkit/fixtures/secured-server";
import express from "express";
import { fastify } from "fastify";
import { Hono } from "hono";
import {
  connect,
  expressLimiter,
  fastifyLimiter,
  honoLimiter,
  type LimiterOptions,
  type Pass,
  type Plans,
} from "quipudb-client";
import { FaultyProxy } from "quipudb-client/testing";
import { describe, expect, onTestFinished, test, vi } from "vitest";

type Header = (name: string) => string | string[] | undefined;
type Options = Partial<LimiterOptions<unknown>>;
type Handler = (pass: Pass) => Promise<string | AsyncIterable<string>>;

const optionsOf = <Request>(headerOf: (request: Request) => Header, more: Options): LimiterOptions<Request> => ({
  customer: (request) => headerOf(request)("x-customer"),
  per: async (request) => ({ key: headerOf(request)("x-key") }),
  skip: (request) => headerOf(request)("x-probe") !== undefined,
  estimate: { tokens: 10 },
  timeoutMs: 20_000,
  ...more,
});

type Serve = (api: Plans, more: Options, handler: Handler) => Promise<Server>;

const honoWith =
  (hasBindings: boolean): Serve =>
  async (api, more, handler) => {
    const app = new Hono<{ Variables: { pass: Pass } }>();
    type Context = Parameters<Parameters<typeof app.onError>[0]>[1];
    const options = optionsOf((context: Context) => (name) => context.req.header(name), more);
    app.use(honoLimiter(api, options)).onError((_error, context) => context.text("failed", 500));
    app.get("/", async (context) => {
      const body = await handler(context.get("pass"));
      if (typeof body === "string") return context.text(body);
      return new Response(Readable.toWeb(Readable.from(body, { objectMode: false })) as ReadableStream);
    });
    return (
      createAdaptorServer({
        fetch: hasBindings ? app.fetch : (request: Request) => app.fetch(request),
        overrideGlobalObjects: false,
      }) as Server
    ).listen(0, "127.0.0.1");
  };

const frameworks: Record<string, Serve> = {
  async Express(api, more, handler) {
    const app = express().set("env", "test");
    const options = optionsOf((request: express.Request) => (name) => request.get(name), more);
    app.use(expressLimiter(api, options), async (_request, response) => {
      const body = await handler(response.locals["pass"] as Pass);
      if (typeof body === "string") response.send(body);
      else
        Readable.from(body)
          .on("error", () => response.destroy())
          .pipe(response);
    });
    return app.listen(0, "127.0.0.1");
  },
  async Fastify(api, more, handler) {
    const app = fastify();
    const options = optionsOf(
      (request: { headers: Record<string, ReturnType<Header>> }) => (name) => request.headers[name],
      more,
    );
    app.addHook("onRequest", fastifyLimiter(api, options));
    // A reply that takes its time must still keep the request from its handler.
    app.addHook("onSend", () => new Promise((resolve) => setTimeout(resolve, 5)));
    app.get("/", async (request) => {
      const body = await handler((request as unknown as { pass: Pass }).pass);
      return typeof body === "string" ? body : Readable.from(body);
    });
    await app.ready();
    return app.server.listen(0, "127.0.0.1");
  },
  Hono: honoWith(true),
  "Hono on another runtime": honoWith(false),
};

const plans = {
  requests: { meter: "requests", per: "key", rate: "3/day" },
  all: { meter: "requests", max: "unlimited" },
  running: { concurrent: 2 },
  // oxlint-disable-next-line unicorn/no-thenable
  monthly: { meter: "tokens", included: 100, then: "credit", every: "year" },
};
const acme = { "x-customer": "acme", "x-key": "k1" };
const eventually = (check: () => Promise<void> | void) => vi.waitFor(check, { timeout: 20_000 });

function newGate() {
  let open = (): void => undefined;
  return { opened: new Promise<void>((resolve) => (open = resolve)), open };
}

describe.each(Object.entries(frameworks))("%s", (name, serve) => {
  async function setUp(handle: Handler, more: Options = {}) {
    const node = await openSecured({ shards: 2 });
    const admin = await connect(`quipu://:${adminSecret}@127.0.0.1:${node.respPort}`);
    const shared = { provider: { meter: "tokens", max: 1_000_000 } };
    await admin.plans().apply({ default: "free", plans: { free: plans }, shared });
    const proxy = new FaultyProxy(node.respPort, new SeededRandom(1), "replies");
    await proxy.start();
    const client = await connect(proxy.url.replace("//", `//shop:${await node.add("shop", { write: ["api:"] })}@`));
    const handler = vi.fn(handle);
    const server = await serve(client.plans(), more, handler);
    if (!server.listening) await once(server, "listening");
    onTestFinished(async () => {
      server.close().closeAllConnections();
      await client.close();
      await Promise.all([admin.close(), proxy.stop()]);
    });
    const { port } = server.address() as AddressInfo;
    return {
      ...{ handler, proxy, port, admin },
      get: (headers: Record<string, string> = acme, init: RequestInit = {}) =>
        fetch(`http://127.0.0.1:${port}/`, { headers, ...init }),
      /** Waits until nothing is held, and this much is booked. */
      settled: (tokens: number) =>
        eventually(async () => {
          const booked = await admin.getMany(["api:monthly:{acme}", "api:provider:{:shared}"]);
          expect([await admin.holds(), ...booked.map(Number)]).toEqual([[], tokens, tokens]);
        }),
    };
  }

  const using =
    (tokens: number): Handler =>
    async (pass) => (pass.use({ tokens }), "hello");

  test("admits with headers, books the handler's usage, and refuses with 429", async () => {
    const { get, handler, settled } = await setUp(using(7));
    for (const left of [2, 1, 0]) {
      const response = await get();
      expect([response.status, await response.text()]).toEqual([200, "hello"]);
      expect(response.headers.get("ratelimit")).toContain(`"requests";r=${left}`);
      expect(response.headers.get("ratelimit-policy")).toMatch(
        /^"requests";q=3;w=86400, "running";q=2, "monthly";q=100$/,
      );
      await settled(7 * (3 - left));
    }
    const refused = await get();
    expect([refused.status, refused.headers.get("content-type")]).toEqual([
      429,
      expect.stringContaining("problem+json"),
    ]);
    expect(Number(refused.headers.get("retry-after"))).toBeGreaterThan(28_000);
    expect(await refused.json()).toMatchObject({ status: 429, "violated-policies": ["requests"] });
    expect(handler).toHaveBeenCalledTimes(3);
  });

  test("answers 402 once the allowance is used up", async () => {
    const { get, settled } = await setUp(using(95));
    await (await get()).text();
    await settled(95);
    expect((await get()).status).toBe(402);
  });

  test("keeps the pass until a stream ends", async () => {
    const gate = newGate();
    const { get, settled, admin } = await setUp(async (pass) =>
      (async function* () {
        yield "a";
        await gate.opened;
        pass.use({ tokens: 4 });
        yield String(pass.signal.aborted);
      })(),
    );
    const responses = [await get(), await get()];
    expect([(await get()).status, (await admin.holds()).length]).toEqual([429, 2]);
    gate.open();
    expect(await Promise.all(responses.map((each) => each.text()))).toEqual(["afalse", "afalse"]);
    await settled(8);
  });

  test("finishes after an error, in the handler or in its stream", async () => {
    const { get, settled, handler } = await setUp(async (pass) => {
      pass.use({ tokens: 3 });
      throw new Error("the model is away");
    });
    expect((await get()).status).toBe(500);
    await settled(3);
    const gate = newGate();
    handler.mockImplementation(async (pass) =>
      (async function* () {
        yield "a";
        await gate.opened;
        pass.use({ tokens: 2 });
        throw new Error("the model has left");
      })(),
    );
    const response = await get();
    gate.open();
    await response.text().catch(() => undefined);
    await settled(5);
  });

  test.each(["before", "during"])(
    "stops a handler whose caller leaves %s the response, and books what it still uses",
    async (when) => {
      const [caller, gate] = [new AbortController(), newGate()];
      let own: Pass | undefined;
      const { get, settled } = await setUp(async (pass) => {
        (own = pass).use({ tokens: 1 });
        const body = (async function* () {
          yield "a";
          await gate.opened;
        })();
        if (when === "before") await gate.opened;
        return body;
      });
      const response = get(acme, { signal: caller.signal }).catch(() => undefined);
      await (when === "during" ? response : eventually(() => expect(own).toBeDefined()));
      caller.abort();
      await settled(1);
      expect(own?.signal.reason).toMatchObject({ code: "CANCELED" });
      for (const tokens of [20, 30]) own?.use({ tokens });
      gate.open();
      await settled(51);
    },
  );

  test("finishes a request for HEAD", async () => {
    const { get, settled } = await setUp(using(2));
    expect((await get(acme, { method: "HEAD" })).headers.has("ratelimit")).toBe(true);
    await settled(2);
  });

  const request = (...lines: readonly string[]): string => `GET / HTTP/1.1\r\nHost: x\r\n${lines.join("\r\n")}\r\n\r\n`;

  // Only the bindings of Node.js tell that such a request has lost its connection.
  if (!name.includes("runtime"))
    test("finishes pipelined requests whose connection closes", async () => {
      const { port, settled, handler } = await setUp((pass) => (pass.use({ tokens: 1 }), new Promise(() => undefined)));
      const socket = connectSocket(port, "127.0.0.1");
      socket.write(request("X-Customer: acme", "X-Key: k1").repeat(2));
      await eventually(() => expect(handler).toHaveBeenCalledTimes(2));
      socket.destroy();
      await settled(2);
    });

  test("lets no request in without one valid customer and its attributes", async () => {
    const { port, handler, get } = await setUp(async () => "hello");
    const statusOf = async (...lines: readonly string[]): Promise<string> => {
      const socket = connectSocket(port, "127.0.0.1");
      socket.write(request(...lines, "Connection: close"));
      return (await text(socket)).slice(9, 12);
    };
    const key = "X-Key: k1";
    expect([await statusOf(key), await statusOf("X-Customer:", key)]).toEqual(["401", "401"]);
    for (const lines of [
      ...["a}:{b", "a:b", "x".repeat(10_000)].map((customer) => [`X-Customer: ${customer}`, key]),
      ["X-Customer: acme", "X-Customer: other", key],
      ["X-Customer: acme", key, key],
      ["X-Customer: acme"],
    ])
      expect(await statusOf(...lines)).toBe("400");
    expect(handler).not.toHaveBeenCalled();
    const probe = await get({ "x-probe": "1" });
    expect([probe.status, probe.headers.has("ratelimit")]).toEqual([200, false]);
  });

  test.each<Options>([{ use: { typo: 1 } }, { customer: () => Promise.reject(new Error("no database")) }])(
    "takes a mistake of the application to its error handler: %o",
    async (options) => {
      const { get, handler } = await setUp(using(1), options);
      expect([(await get()).status, handler.mock.calls]).toEqual([500, []]);
    },
  );

  test.each([
    ["refuse", 503, 0],
    ["allow", 200, 6],
  ] as const)(
    "with ifUnavailable %s, answers %d in an outage, and books once",
    async (ifUnavailable, status, tokens) => {
      const { get, proxy, settled, admin } = await setUp(using(6), { ifUnavailable, timeoutMs: 200 });
      proxy.faults.chance = 1;
      const response = await get();
      expect([response.status, response.headers.get("retry-after")]).toEqual([status, status === 503 ? "1" : null]);
      await response.text();
      const requests = async () => Number(await admin.counter("api:all:{acme}").get());
      await eventually(async () => expect(await requests()).toBe(1));
      proxy.faults.chance = 0;
      await settled(tokens);
      expect(await requests()).toBe(status === 200 ? 1 : 0);
    },
  );
});

test("a limiter names a wrong argument at once", async () => {
  const client = await connect(`quipu://:${adminSecret}@127.0.0.1:${(await openSecured()).respPort}`);
  onTestFinished(() => client.close());
  const [api, customer] = [client.plans(), () => "acme"];
  expect(() => expressLimiter(client as never, { customer })).toThrow("client.plans()");
  expect(() => expressLimiter(api, { customer: "acme" } as never)).toThrow("customer must be a function");
  expect(() => fastifyLimiter(api, { customer, id: "x" } as never)).toThrow("id");
  expect(() => honoLimiter(api, { customer, ifUnavailable: "open" } as never)).toThrow("ifUnavailable");
});
