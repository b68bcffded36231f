/**
 * One idempotency key over both protocols: HTTP returns the reply of a request that `Q.ONCE` has executed, without
 * executing it again, and the other way round.
 */
import { type HttpReply, testApplication, type TestApplication } from "@quipu/testkit/fixtures/http-application";
import type { RawClient } from "@quipu/testkit/fixtures/resp-client";
import { openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { afterEach, beforeEach, describe, expect, test } from "vitest";

let redis: RawClient;
let http: TestApplication;

beforeEach(async () => {
  const server = await openTestServer();
  redis = await server.client();
  http = await testApplication(server.replica);
  await redis.ask("SET a 10");
});

afterEach(() => http.application.close());

interface Request {
  readonly method: string;
  readonly path: string;
  readonly body?: unknown;
}

const send = ({ method, path, body }: Request, key = "k"): Promise<HttpReply> =>
  http.send(method, `/v1/${path}`, body, { "idempotency-key": key });

const add = (delta: string): Request => ({ method: "POST", path: "counters/a:add", body: { delta } });
const set = (value: string): Request => ({ method: "PUT", path: "counters/a", body: { value } });
const sale = (delta: string): Request => ({
  method: "POST",
  path: "transactions",
  body: {
    conditions: [{ type: "atLeast", key: "a", value: "3" }],
    operations: [
      { type: "add", key: "a", delta },
      { type: "add", key: "b", delta: "3" },
    ],
  },
});

/** One request in both protocols, the reply of each, and the value of `a` afterwards. */
const requests: readonly {
  readonly command: string;
  readonly reply: string;
  readonly request: Request;
  readonly answer: object;
  readonly after: string;
}[] = [
  { command: "INCRBY a 5", reply: ":15\r\n", request: add("5"), answer: { value: "15" }, after: "$2\r\n15\r\n" },
  { command: "INCR a", reply: ":11\r\n", request: add("1"), answer: { value: "11" }, after: "$2\r\n11\r\n" },
  { command: "DECRBY a 3", reply: ":7\r\n", request: add("-3"), answer: { value: "7" }, after: "$1\r\n7\r\n" },
  { command: "SET a 8 KEEPTTL", reply: "+OK\r\n", request: set("8"), answer: { value: "8" }, after: "$1\r\n8\r\n" },
  {
    command: "DEL a",
    reply: ":1\r\n",
    request: { method: "DELETE", path: "counters/a" },
    answer: { deleted: true },
    after: "$-1\r\n",
  },
  {
    command: "SET a 8 PXAT 9000000000000",
    reply: "+OK\r\n",
    request: { method: "PUT", path: "counters/a", body: { value: "8", expiresAtMs: "9000000000000" } },
    answer: { value: "8" },
    after: "$1\r\n8\r\n",
  },
  {
    command: "INCREX a BYINT 5 UBOUND 12 SATURATE PX 60000 ENX",
    reply: "*2\r\n:12\r\n:2\r\n",
    request: {
      method: "POST",
      path: "counters/a:addWithin",
      body: { delta: "5", max: "12", saturate: true, expiresInMs: "60000", onlyIfNoExpiry: true },
    },
    answer: { value: "12", applied: "2" },
    after: "$2\r\n12\r\n",
  },
  {
    // The value before is a time that has passed.
    command: "CL.THROTTLE a 0 1 60",
    reply: "*5\r\n:0\r\n:1\r\n:0\r\n:-1\r\n:60\r\n",
    request: { method: "POST", path: "counters/a:throttle", body: { count: "1", periodSeconds: "60" } },
    answer: { isLimited: false, limit: "1", remaining: "0", retryAfterSeconds: null, resetAfterSeconds: "60" },
    after: expect.stringMatching(/^\$19\r\n/) as unknown as string,
  },
  {
    command: "Q.BOUND a MIN 0 MAX NONE",
    reply: "*4\r\n:0\r\n$-1\r\n:10\r\n$-1\r\n",
    request: { method: "PATCH", path: "key-rules/a", body: { min: "0", max: null } },
    answer: { min: "0", max: null },
    after: "$2\r\n10\r\n",
  },
  {
    command: "EXPIRE a 60 NX",
    reply: ":1\r\n",
    request: { method: "POST", path: "counters/a:expire", body: { expiresInMs: "60000", onlyIf: "none" } },
    answer: { changed: true },
    after: "$2\r\n10\r\n",
  },
  {
    command: "PERSIST a",
    reply: ":0\r\n",
    request: { method: "POST", path: "counters/a:persist" },
    answer: { changed: false },
    after: "$2\r\n10\r\n",
  },
  {
    command: "RENAME a b",
    reply: "+OK\r\n",
    request: { method: "POST", path: "counters/a:rename", body: { to: "b" } },
    answer: { key: "b", changed: true },
    after: "$-1\r\n",
  },
  {
    command: "Q.TRANSACTION IF a ATLEAST 3 ADD a -3 ADD b 3",
    reply: "*2\r\n:7\r\n:3\r\n",
    request: sale("-3"),
    answer: {
      results: [
        { key: "a", value: "7" },
        { key: "b", value: "3" },
      ],
    },
    after: "$1\r\n7\r\n",
  },
];

describe.each(requests)("$command", ({ command, reply, request, answer, after }) => {
  test("first over Redis, then over HTTP: executed once", async () => {
    expect(await redis.ask(`Q.ONCE k ${command}`)).toBe(reply);
    expect((await send(request)).body).toMatchObject(answer);
    expect(await redis.ask("GET a")).toEqual(after);
  });

  test("first over HTTP, then over Redis: executed once", async () => {
    expect((await send(request)).body).toMatchObject(answer);
    expect(await redis.ask(`Q.ONCE k ${command}`)).toBe(reply);
    expect((await send(request)).body).toMatchObject(answer);
    expect(await redis.ask("GET a")).toEqual(after);
  });
});

test("a different request with the same key is refused, whichever protocol came first", async () => {
  await redis.ask("Q.ONCE k INCRBY a 5");
  expect(await send(add("6"))).toMatchObject({ status: 422, body: { code: "IDEMPOTENCY_MISMATCH" } });
  expect(await send(set("5"))).toMatchObject({ status: 422, body: { code: "IDEMPOTENCY_MISMATCH" } });
  await send(add("1"), "other");
  expect(await redis.ask("Q.ONCE other INCRBY a 2")).toMatch(/^-IDEMPOTENCYMISMATCH /);
  expect(await redis.ask("GET a")).toBe("$2\r\n16\r\n");
});

test("a refusal over one protocol is repeated over the other", async () => {
  await redis.ask("Q.BOUND a MIN 0");
  expect(await redis.ask("Q.ONCE k DECRBY a 11")).toMatch(/^-OUTOFBOUNDS /);
  await redis.ask("INCRBY a 5");
  expect(await send(add("-11"))).toMatchObject({ status: 409, body: { code: "OUT_OF_BOUNDS" } });
  expect(await redis.ask("GET a")).toBe("$2\r\n15\r\n");
});

test("a repeated request returns the first value, and its version only if it still belongs to that value", async () => {
  await redis.ask("Q.ONCE k INCRBY a 5");
  const present = await http.send("GET", "/v1/counters/a");
  const unchanged = await send(add("5"));
  expect(unchanged.body).toMatchObject({ value: "15", version: present.body?.["version"] });
  expect(unchanged.headers).toMatchObject({ etag: present.headers["etag"], "idempotency-replayed": "true" });
  await redis.ask("INCR a");
  const changed = await send(add("5"));
  expect(changed.body).toMatchObject({ value: "15", version: null });
  expect(changed.headers).not.toHaveProperty("etag");
  await redis.ask("SET a words");
  expect((await send(add("5"))).body).toMatchObject({ value: "15", version: null, min: null });
});
