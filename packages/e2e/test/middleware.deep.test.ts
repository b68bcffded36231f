/** The same requests through the middleware of Express, Fastify and Hono, over real connections. */
import { once } from "node:events";
import type { Server } from "node:http";
import { connect as connectHttp2 } from "node:http2";
import { type AddressInfo, connect as connectSocket, type Socket } from "node:net";
import { pipeline, Readable } from "node:stream";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { createGzip } from "node:zlib";
import { createAdaptorServer } from "@hono/node-server";
import { SeededRandom } from "@quipu/core";
import { adminSecret, openSecured } from "@quipu/testkit/fixtures/secured-server";
import compression from "compression";
import express from "express";
import { fastify } from "fastify";
import { Hono } from "hono";
import { compress } from "hono/compress";
import { streamText } from "hono/streaming";
import {
  connect,
  expressLimiter,
  fastifyLimiter,
  honoLimiter,
  type LimiterOptions,
  type Pass,
  type Plans,
  type UnbookedPass,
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

/** What else a route has: compression before or after the limiter, or a second limiter. */
type Layer = "compression before" | "compression after" | "second limiter";
type Serve = (api: Plans, more: Options, handler: Handler, layer?: Layer) => Promise<Server>;

const honoWith =
  (hasBindings: boolean): Serve =>
  async (api, more, handler, layer) => {
    const app = new Hono<{ Variables: { pass: Pass } }>();
    type Context = Parameters<Parameters<typeof app.onError>[0]>[1];
    const options = optionsOf((context: Context) => (name) => context.req.header(name), more);
    app.use((context, next) => (context.header("X-Earlier", "1"), next()));
    if (layer === "compression before") app.use(compress({ threshold: 0 }));
    app.use(honoLimiter(api, options)).onError((_error, context) => context.text("failed", 500));
    if (layer === "compression after") app.use(compress({ threshold: 0 }));
    if (layer === "second limiter") app.use(honoLimiter(api, options));
    app.get("/", async (context) => {
      const body = await handler(context.get("pass"));
      if (typeof body === "string") return context.text(body);
      return new Response(Readable.toWeb(Readable.from(body, { objectMode: false })) as ReadableStream, {
        headers: { "content-type": "text/plain" },
      });
    });
    return (
      createAdaptorServer({
        fetch: hasBindings ? app.fetch : (request: Request) => app.fetch(request),
        overrideGlobalObjects: false,
      }) as Server
    ).listen(0, "127.0.0.1");
  };

const frameworks: Record<string, Serve> = {
  async Express(api, more, handler, layer) {
    const app = express().set("env", "test");
    const options = optionsOf((request: express.Request) => (name) => request.get(name), more);
    if (layer === "compression before") app.use(compression({ threshold: 0 }));
    app.use(expressLimiter(api, options));
    if (layer === "compression after") app.use(compression({ threshold: 0 }));
    if (layer === "second limiter") app.use(expressLimiter(api, options));
    app.use(async (_request, response) => {
      response.type("text");
      const body = await handler(response.locals["pass"] as Pass);
      if (typeof body === "string") response.send(body);
      else
        Readable.from(body)
          .on("error", () => response.destroy())
          .pipe(response);
    });
    return app.listen(0, "127.0.0.1");
  },
  async Fastify(api, more, handler, layer) {
    const app = fastify();
    const options = optionsOf(
      (request: { headers: Record<string, ReturnType<Header>> }) => (name) => request.headers[name],
      more,
    );
    app.addHook("onRequest", fastifyLimiter(api, options));
    if (layer === "second limiter") app.addHook("preHandler", fastifyLimiter(api, options));
    else if (layer !== undefined)
      app.addHook("onSend", async (_request, reply, payload: string | Readable) => {
        void reply.header("content-encoding", "gzip");
        return pipeline(Readable.from(payload), createGzip(), () => undefined);
      });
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

async function setUpWith(serve: Serve, handle: Handler, more: Options = {}, layer?: Layer) {
  const node = await openSecured({ shards: 2 });
  const admin = await connect(`quipu://:${adminSecret}@127.0.0.1:${node.respPort}`);
  const shared = { provider: { meter: "tokens", max: 1_000_000 } };
  await admin.plans().apply({ default: "free", plans: { free: plans }, shared });
  const proxy = new FaultyProxy(node.respPort, new SeededRandom(1), "replies");
  await proxy.start();
  const client = await connect(proxy.url.replace("//", `//shop:${await node.add("shop", { write: ["api:"] })}@`));
  const handler = vi.fn(handle);
  const onUnbooked = vi.fn();
  const server = await serve(client.plans("api:", { onUnbooked }), more, handler, layer);
  if (!server.listening) await once(server, "listening");
  onTestFinished(async () => {
    server.close();
    // A server of HTTP/2 has no such method.
    (server as Partial<Server>).closeAllConnections?.();
    await client.close();
    await Promise.all([admin.close(), proxy.stop()]);
  });
  const { port } = server.address() as AddressInfo;
  return {
    ...{ handler, proxy, port, admin, client, server, onUnbooked },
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

const request = (...lines: readonly string[]): string => `GET / HTTP/1.1\r\nHost: x\r\n${lines.join("\r\n")}\r\n\r\n`;

describe.each(Object.entries(frameworks))("%s", (name, serve) => {
  const setUp = (handle: Handler, more?: Options) => setUpWith(serve, handle, more);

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
    if (name.startsWith("Hono")) expect(refused.headers.get("x-earlier")).toBe("1");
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

  // Fastify compresses in a later hook.
  test.each<Layer>(name === "Fastify" ? ["compression after"] : ["compression before", "compression after"])(
    "with %s it, ends the pass with the stream",
    async (layer) => {
      let gate = newGate();
      const stream: Handler = async (pass) =>
        (async function* () {
          pass.use({ tokens: 1 });
          yield "a";
          await gate.opened;
          if (!pass.signal.aborted) pass.use({ tokens: 4 });
          yield "b";
        })();
      const { get, settled, admin, handler } = await setUpWith(serve, stream, {}, layer);
      const headers = { ...acme, "accept-encoding": "gzip" };
      const started = (tokens: bigint) =>
        eventually(async () =>
          expect([await admin.counter("api:monthly:{acme}").get(), (await admin.holds()).length]).toEqual([tokens, 1]),
        );
      const whole = get(headers);
      await started(1n);
      gate.open();
      const response = await whole;
      expect([
        response.headers.get("content-encoding"),
        response.headers.has("ratelimit"),
        await response.text(),
      ]).toEqual(["gzip", true, "ab"]);
      await settled(5);
      gate = newGate();
      const caller = new AbortController();
      const cut = get(headers, { signal: caller.signal }).catch(() => undefined);
      await started(6n);
      caller.abort();
      await Promise.all([cut, settled(6)]);
      expect(handler.mock.calls.map(([pass]) => pass.signal.aborted)).toEqual([false, true]);
      gate.open();
    },
  );

  test("with two limiters, each books the request, and the first ends its pass if the second refuses", async () => {
    const { get, settled, handler, admin } = await setUpWith(serve, using(7), {}, "second limiter");
    const response = await get();
    expect([await response.text(), response.headers.get("ratelimit")]).toEqual([
      "hello",
      expect.stringContaining('"requests";r=1'),
    ]);
    await settled(7);
    const refused = await get();
    expect([refused.status, await refused.json()]).toMatchObject([429, { "violated-policies": ["requests"] }]);
    await settled(7);
    expect([handler.mock.calls.length, await admin.counter("api:all:{acme}").get()]).toEqual([1, 3n]);
  });

  test("finishes a request for HEAD", async () => {
    const { get, settled } = await setUp(using(2));
    expect((await get(acme, { method: "HEAD" })).headers.has("ratelimit")).toBe(true);
    await settled(2);
  });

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

  test.each<Options>([
    { use: { typo: 1 } },
    { use: () => undefined as never },
    { estimate: () => undefined as never },
    { customer: () => Promise.reject(new Error("no database")) },
  ])("takes a mistake of the application to its error handler: %o", async (options) => {
    const { get, handler } = await setUp(using(1), options);
    expect([(await get()).status, handler.mock.calls]).toEqual([500, []]);
  });

  test.each([
    ["refuse", 503, 0],
    ["allow", 200, 6],
  ] as const)(
    "with ifUnavailable %s, answers %d in an outage, and books once",
    async (ifUnavailable, status, tokens) => {
      const { get, proxy, settled, admin } = await setUp(using(6), { ifUnavailable, timeoutMs: 200 });
      proxy.faults.chance = 1;
      const warn = vi.spyOn(console, "warn").mockReturnValue();
      onTestFinished(() => warn.mockRestore());
      const response = await get();
      expect([response.status, response.headers.get("retry-after")]).toEqual([status, status === 503 ? "1" : null]);
      expect(warn.mock.calls).toEqual([[expect.stringContaining(status === 503 ? "get 503: " : "without limits: ")]]);
      await response.text();
      const requests = async () => Number(await admin.counter("api:all:{acme}").get());
      await eventually(async () => expect(await requests()).toBe(1));
      proxy.faults.chance = 0;
      await settled(tokens);
      expect(await requests()).toBe(status === 200 ? 1 : 0);
    },
  );
});

test("Fastify keeps a refused request from its handler if the caller leaves before the refusal is sent", async () => {
  const [sending, left] = [newGate(), newGate()];
  const { get, handler } = await setUpWith(
    async (api, _more, handle) => {
      const app = fastify();
      app.addHook("onRequest", fastifyLimiter(api, { customer: () => undefined }));
      app.addHook("onSend", (_request, reply) => {
        reply.raw.once("close", () => setImmediate(left.open));
        sending.open();
        return left.opened;
      });
      app.get("/", (incoming) => handle((incoming as unknown as { pass: Pass }).pass));
      await app.ready();
      return app.server.listen(0, "127.0.0.1");
    },
    async () => "hello",
  );
  const caller = new AbortController();
  const response = get(acme, { signal: caller.signal }).catch(() => undefined);
  await sending.opened;
  caller.abort();
  await Promise.all([response, left.opened]);
  expect(handler).not.toHaveBeenCalled();
});

test("over HTTP/2, a pass ends with its own stream", async () => {
  const { port, handler, settled } = await setUpWith(async (api, _more, handle) => {
    const app = fastify({ http2: true });
    app.addHook(
      "onRequest",
      fastifyLimiter(api, { customer: () => "acme", per: () => ({ key: "k1" }), timeoutMs: 20_000 }),
    );
    app.get("/", (incoming) => handle((incoming as unknown as { pass: Pass }).pass));
    await app.ready();
    return app.server.listen(0, "127.0.0.1") as unknown as Server;
  }, using(2));
  const session = connectHttp2(`http://127.0.0.1:${port}`);
  onTestFinished(() => session.destroy());
  expect(await text(session.request())).toBe("hello");
  await settled(2);
  handler.mockImplementation((pass) => (pass.use({ tokens: 1 }), new Promise(() => undefined)));
  const stream = session.request().on("error", () => undefined);
  await eventually(() => expect(handler).toHaveBeenCalledTimes(2));
  stream.destroy();
  await settled(3);
  expect(handler.mock.calls.map(([pass]) => pass.signal.aborted)).toEqual([false, true]);
});

test("pipelined requests do not pile up listeners on their connection", async () => {
  const gate = newGate();
  const { port, server, handler, admin } = await setUpWith(frameworks["Express"] as Serve, () =>
    gate.opened.then(() => "hello"),
  );
  await admin.plans().apply({
    default: "free",
    plans: {
      free: {
        all: plans.all,
        monthly: { ...plans.monthly, included: 1000 },
        requests: { ...plans.requests, rate: "99/day" },
      },
    },
  });
  const socket = connectSocket(port, "127.0.0.1");
  const [own] = (await once(server, "connection")) as [Socket];
  socket.write(request("X-Customer: acme", "X-Key: k1").repeat(20));
  await eventually(() => expect(handler).toHaveBeenCalledTimes(20));
  expect(own.listenerCount("close")).toBeLessThan(10);
  socket.destroy();
});

test("a handler can count usage while the client closes, and what comes too late is named", async () => {
  const gate = newGate();
  const { get, admin, client, handler, settled, onUnbooked } = await setUpWith(frameworks["Express"] as Serve, () =>
    gate.opened.then(() => "hello"),
  );
  const response = get();
  await eventually(() => expect(handler).toHaveBeenCalledOnce());
  const [pass] = handler.mock.lastCall as [Pass];
  const closed = client.close();
  expect(pass.signal.aborted).toBe(true);
  pass.use({ tokens: 3 });
  await closed;
  await settled(3);
  for (const tokens of [4, 5]) pass.use({ tokens });
  // Longer than such usage is collected under one id.
  await sleep(1_200);
  const named = onUnbooked.mock.calls.map(([each]) => each as UnbookedPass);
  expect(named.map(({ totals }) => totals)).toEqual([{ tokens: 4 }, { tokens: 5 }]);
  for (const each of named) await admin.plans().resend(each);
  await settled(12);
  gate.open();
  expect(await (await response).text()).toBe("hello");
});

test("a handler that has finished its own pass cannot use it", async () => {
  const { get, settled } = await setUpWith(frameworks["Express"] as Serve, async (pass) => {
    await pass.finish();
    pass.use({ tokens: 1 });
    return "hello";
  });
  expect(await (await get()).text()).toContain("the pass is finished");
  await settled(0);
});

test("Hono on another runtime keeps an inner refusal's headers, and ends a pass whose response is unusable", async () => {
  const { client, settled } = await setUpWith(frameworks["Express"] as Serve, using(0));
  const limiter = (requests: number) =>
    honoLimiter(client.plans(), {
      ...optionsOf(() => (name) => (acme as Record<string, string>)[name], {}),
      use: { requests },
    });
  const app = new Hono().onError((_error, context) => context.text("failed", 500));
  app.get("/twice", limiter(0), async () => new Response(null, { status: 429, headers: { RateLimit: '"inner";r=0' } }));
  app.get("/nothing", limiter(1), (() => Promise.resolve()) as never);
  app.get("/locked", limiter(1), async () => {
    const response = new Response("hello");
    await response.text();
    return response;
  });
  expect.soft((await app.request("/twice")).headers.get("ratelimit")).toBe('"inner";r=0');
  for (const route of ["/nothing", "/locked"]) {
    expect.soft((await app.request(route)).status).toBe(500);
    await settled(0);
  }
});

test("Hono on another runtime ends the passes of a stream that outer middleware drops, but not of one that is slow", async () => {
  const { client, settled } = await setUpWith(frameworks["Express"] as Serve, using(0));
  const limiter = honoLimiter(
    client.plans(),
    optionsOf(() => (name) => (acme as Record<string, string>)[name], { use: {}, forMs: 1000 }),
  );
  const app = new Hono<{ Variables: { pass: Pass } }>();
  app.use("/dropped", async (context, next) => {
    await next();
    context.res = new Response("another");
  });
  app.get("/dropped", limiter, limiter, () => new Response(new ReadableStream()));
  app.get("/slow", limiter, (context) =>
    streamText(context, async (stream) => {
      await sleep(1_500);
      await stream.write(String(context.get("pass").signal.aborted));
    }),
  );
  expect(await (await app.request("/dropped")).text()).toBe("another");
  await settled(0);
  expect(await (await app.request("/slow")).text()).toBe("false");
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
