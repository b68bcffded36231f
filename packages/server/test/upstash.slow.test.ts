/**
 * The REST protocol of Upstash: its SDK and its rate limiter unchanged, with exact counts, and what the protocol itself
 * says.
 */
import { testApplication } from "@quipu/testkit/fixtures/http-application";
import { afterTest, openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { Ratelimit } from "@upstash/ratelimit";
import { Redis } from "@upstash/redis";
import { expect, test } from "vitest";
import { adminSecret, openSecured } from "@quipu/testkit/fixtures/secured-server";

const quiet = { enableTelemetry: false, retry: false } as const;

interface Reply {
  readonly status: number;
  readonly text: string;
}

/** A server without users. */
async function open() {
  const { server: listener, replica } = await openTestServer();
  const { application } = await testApplication(replica, undefined, listener);
  afterTest(() => application.close());
  const url = await application.listen({ host: "127.0.0.1", port: 0 });
  const ask = async (path: string, body?: string, headers: Readonly<Record<string, string>> = {}): Promise<Reply> => {
    const response = await fetch(`${url}${path}`, {
      method: body === undefined ? "GET" : "POST",
      headers: { authorization: "Bearer any", ...headers },
      ...(body === undefined ? {} : { body }),
    });
    return { status: response.status, text: await response.text() };
  };
  return { url, listener, ask, redis: new Redis({ url, token: "any", ...quiet }) };
}

const atOnce = <Result>(count: number, run: () => Promise<Result>): Promise<readonly Result[]> =>
  Promise.all(Array.from({ length: count }, run));

test("@upstash/redis: commands, pipelines, transactions and scripts", async () => {
  const { redis, listener } = await open();
  const counts = await atOnce(100, () => redis.incr("visits"));
  expect(new Set(counts)).toEqual(new Set(Array.from({ length: 100 }, (_, index) => index + 1)));
  expect(await redis.set("text", "Grüße, OK", { ex: 60 })).toBe("OK");
  expect(await redis.mget("text", "absent", "visits")).toEqual(["Grüße, OK", null, 100]);
  expect(await redis.set("text", "OK", { get: true })).toBe("Grüße, OK");
  expect(await redis.get("text")).toBe("OK");
  await redis.hset("page", { views: 1, title: { en: "Home" } });
  expect(await redis.hincrby("page", "views", 2)).toBe(3);
  expect(await redis.hgetall("page")).toEqual({ views: 3, title: { en: "Home" } });
  await redis.zadd("board", { score: 1.5, member: "ann" }, { score: 1, member: "bob" });
  expect(await redis.zrange("board", 0, -1, { withScores: true })).toEqual(["bob", 1, "ann", 1.5]);
  expect([await redis.sadd("seen", "ann"), await redis.smembers("seen")]).toEqual([1, ["ann"]]);
  expect(await redis.pipeline().incr("visits").get("text").exec()).toEqual([101, "OK"]);
  expect(await redis.multi().decrby("visits", 1).type("visits").exec()).toEqual([100, "string"]);
  expect(await redis.eval("return {KEYS[1], ARGV[1], 7}", ["a"], ["b"])).toEqual(["a", "b", 7]);
  const sell = (): Promise<number> => redis.exec(["Q.ONCE", "order-1", "INCRBY", "sold", 3]);
  expect([await sell(), await sell()]).toEqual([3, 3]);
  await expect(redis.incr("text")).rejects.toThrow("ERR value is not an integer or out of range");
  await expect(redis.lpush("list", 1)).rejects.toThrow("ERR unknown command");
  expect(listener.connectionCount).toBe(0);
});

test("@upstash/ratelimit: of 60 requests at once, 20 pass", async () => {
  const { redis } = await open();
  const window = "365 d";
  const limiters = [
    Ratelimit.fixedWindow(20, window),
    Ratelimit.slidingWindow(20, window),
    Ratelimit.tokenBucket(1, window, 20),
  ];
  for (const [index, limiter] of limiters.entries()) {
    // Without its cache in memory, so that each request asks the server.
    const limit = new Ratelimit({ redis, limiter, prefix: `limit${index}`, ephemeralCache: false, timeout: 0 });
    const results = await atOnce(60, () => limit.limit("customer"));
    expect(results.filter(({ success }) => success)).toHaveLength(20);
    expect((await limit.getRemaining("customer")).remaining).toBe(0);
  }
});

test("commands as JSON, as a path, and several at once", async () => {
  const { ask } = await open();
  expect(await ask("/", '["INCRBY","n","9223372036854775806"]')).toEqual({
    status: 200,
    text: '{"result":9223372036854775806}',
  });
  expect(await ask("/incr/n")).toEqual({ status: 200, text: '{"result":9223372036854775807}' });
  expect(await ask("/incr/n")).toMatchObject({ status: 400, text: expect.stringMatching(/^\{"error":"ERR increment/) });
  expect(await ask("/set/a%2Fb?EX=60", "any {value")).toEqual({ status: 200, text: '{"result":"OK"}' });
  expect(await ask("/GET/a%2Fb")).toEqual({ status: 200, text: '{"result":"any {value"}' });
  expect(await ask("/get/a%2Fb", undefined, { "upstash-encoding": "base64" })).toMatchObject({
    text: `{"result":"${Buffer.from("any {value").toString("base64")}"}`,
  });
  expect(await ask("/ttl/a%2Fb")).toMatchObject({ text: '{"result":60}' });
  expect(await ask("/pipeline", '[["SET","a",1],["LPUSH","a"],["INCR","a"],["GET","none"]]')).toEqual({
    status: 200,
    text: expect.stringMatching(/^\[\{"result":"OK"\},\{"error":"ERR [^}]*\},\{"result":2\},\{"result":null\}\]$/),
  });
  expect(await ask("/multi-exec", '[["INCR","a"],["INCRBY","a","x"]]')).toMatchObject({
    status: 200,
    text: expect.stringMatching(/^\[\{"result":3\},\{"error":"ERR value is not an integer/),
  });
  expect(await ask("/multi-exec", '[["INCR","a"],["INCR"]]')).toMatchObject({
    status: 400,
    text: expect.stringContaining("wrong number of arguments"),
  });
  expect(await ask("/get/a")).toMatchObject({ text: '{"result":"3"}' });
});

test("the deepest reply of a script is answered", async () => {
  const { ask } = await open();
  const command = ["EVAL", "local t = {} t[1] = t return t", "0"];
  const text = `{"result":${"[".repeat(100)}"ERR reached lua stack limit"${"]".repeat(100)}}`;
  expect(await ask("/", JSON.stringify(command))).toEqual({ status: 200, text });
  expect(await ask("/multi-exec", JSON.stringify([command]))).toEqual({ status: 200, text: `[${text}]` });
});

test("what it refuses changes nothing, and says why in `error`", async () => {
  const { ask, url } = await open();
  const refused: readonly (readonly [path: string, body: string, why: string])[] = [
    ["/", "[", "must be JSON"],
    ["/", "[]", "a command must be an array"],
    ["/", '["SET","a",{}]', "strings, numbers or booleans"],
    ["/", '["SET","a",9007199254740993]', "loses precision"],
    ["/", '["CLIENT","REPLY","OFF"]', "needs a persistent connection"],
    ["/", '["MULTI"]', "needs a persistent connection"],
    ["/pipeline", '[["SET","a","1"],["QUIT"]]', "needs a persistent connection"],
    ["/pipeline", '[["SUBSCRIBE","x","y"],["INCR","a"]]', "needs a persistent connection"],
    ["/pipeline", '["SET","a","1"]', "a command must be an array"],
  ];
  for (const [path, body, why] of refused) {
    const { status, text } = await ask(path, body);
    expect([status, (JSON.parse(text) as { error: string }).error], body).toEqual([400, expect.stringContaining(why)]);
  }
  expect(await ask("/exists/a")).toMatchObject({ text: '{"result":0}' });
  // As a browser asks for an image of a web page.
  const image = await fetch(`${url}/incr/a`);
  expect([image.status, await image.json()]).toMatchObject([401, { error: expect.stringContaining("Bearer") }]);
  expect((await fetch(`${url}/incr/a`, { method: "HEAD", headers: { authorization: "Bearer any" } })).status).toBe(404);
  expect(await ask("/exists/a")).toMatchObject({ text: '{"result":0}' });
  expect(await ask("/favicon.ico")).toMatchObject({
    status: 404,
    text: expect.stringContaining("no GET route"),
  });
  expect(await ask("/v1/nothing")).toMatchObject({ status: 404 });
});

test("Idempotency-Key and Quipu-Fence hold for the command, and are refused where they cannot", async () => {
  const { ask } = await open();
  const once = { "idempotency-key": "order-1" };
  const twice = ["first", "again"];
  for (const time of twice) expect(await ask("/", '["INCR","n"]', once), time).toMatchObject({ text: '{"result":1}' });
  for (const time of twice) {
    expect(await ask("/incr/m", undefined, { "idempotency-key": "m" }), time).toMatchObject({ text: '{"result":1}' });
  }
  for (const time of twice) {
    const replies = await ask("/multi-exec", '[["INCR","n"],["INCR","m"]]', { "idempotency-key": "both" });
    expect(replies, time).toEqual({ status: 200, text: '[{"result":2},{"result":2}]' });
  }
  expect(await ask("/q.lock/job%207/60000")).toMatchObject({ text: '{"result":1}' });
  const [held, stale] = ["1 job%207", "2 job%207"].map((fence) => ({ "quipu-fence": fence })) as [object, object];
  expect(await ask("/incr/n", undefined, { ...held })).toEqual({ status: 200, text: '{"result":3}' });
  for (const [path, body] of [
    ["/", '["INCR","n"]'],
    ["/incr/n", ""],
    ["/multi-exec", '[["INCR","n"]]'],
  ] as const) {
    const { status, text } = await ask(path, body, { ...stale, "idempotency-key": path });
    expect([status, text], path).toEqual([400, expect.stringContaining('{"error":"FENCED')]);
  }
  for (const headers of [once, held]) {
    expect(await ask("/pipeline", '[["INCR","n"]]', { ...headers })).toMatchObject({
      status: 400,
      text: expect.stringContaining("use /multi-exec"),
    });
  }
  expect(await ask("/mget/n/m")).toMatchObject({ text: '{"result":["3","2"]}' });
});

test("a client that does not wait for a lock any more leaves the line", async () => {
  const { ask, url, listener } = await open();
  expect(await ask("/q.lock/job/60000")).toMatchObject({ text: '{"result":1}' });
  const leaving = new AbortController();
  const headers = { authorization: "Bearer any" };
  const waiting = fetch(`${url}/q.lock/job/60000/WAIT/50000`, { headers, signal: leaving.signal });
  await expect.poll(() => listener.connectionCount).toBe(1);
  leaving.abort();
  await expect(waiting).rejects.toThrow("aborted");
  await expect.poll(() => listener.connectionCount).toBe(0);
});

test("users have their own rights", async () => {
  const server = await openSecured();
  const url = `http://127.0.0.1:${server.httpPort}`;
  const shop = new Redis({ url, token: await server.add("shop", { write: ["stock:"] }), ...quiet });
  expect(await shop.incrby("stock:a", 5)).toBe(5);
  await expect(shop.incr("other")).rejects.toThrow("NOPERM");
  await expect(shop.flushall()).rejects.toThrow("NOPERM");
  await expect(new Redis({ url, token: "wrong", ...quiet }).incr("stock:a")).rejects.toThrow("the token is invalid");
  expect(await new Redis({ url, token: adminSecret, ...quiet }).mget("stock:a", "other")).toEqual([5, null]);
});

test("the replies of a pipeline are limited by their items, and count as memory of clients", async () => {
  const { ask, redis, listener } = await open();
  await redis.hset("h", Object.fromEntries(Array.from({ length: 1_000 }, (_, at) => [at, 1])));
  const list = async (length: number): Promise<string> =>
    (await ask("/pipeline", JSON.stringify(Array.from({ length }, () => ["HKEYS", "h"])))).text.slice(0, 500);
  expect.soft(await list(400)).toContain("too large for JSON");
  expect(await list(200)).toContain('[{"result":[');
  listener.memory.limitTo(8 * 2 ** 20);
  expect(await list(200)).toContain("the server closed the request");
  expect(listener.memory.usedBytes).toBe(0);
});
