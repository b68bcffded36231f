/** Bounds, expiry, limits, names and lists of counters over HTTP, with one shard and with several. */
import { type HttpReply, testApplication, type TestApplication } from "@quipu/testkit/fixtures/http-application";
import { memoryReplica } from "../src/embedded/memory-replica.ts";
import { shardedReplica } from "@quipu/testkit/fixtures/sharded-replica";
import { afterAll, beforeAll, beforeEach, describe, expect, test } from "vitest";
import type { CounterReply } from "../src/http/counters.ts";

let http: TestApplication;
let close: () => void;
let key = "";
let created = 0;

interface ListReply {
  readonly counters: readonly CounterReply[];
  readonly cursor: string | null;
}

beforeEach(() => {
  key = `key-${(created += 1)}`;
});

const at = (name: string, verb = ""): string => `/v1/counters/${encodeURIComponent(name)}${verb}`;
const post = (verb: string, body?: unknown, headers?: Record<string, string>): Promise<HttpReply> =>
  verb === "rule"
    ? http.send("PATCH", `/v1/key-rules/${key}`, body, headers)
    : http.send("POST", at(key, verb), body, headers);
const read = async (name = key): Promise<unknown> => (await http.send("GET", at(name))).body;

describe.each(["one shard", "five shards"])("%s", (shards) => {
  beforeAll(async () => {
    if (shards === "one shard") {
      const replica = await memoryReplica();
      http = await testApplication(replica);
      close = () => replica.close();
    } else {
      const cluster = await shardedReplica();
      http = await testApplication(cluster.router);
      close = () => cluster.close();
    }
  });
  afterAll(async () => {
    await http.application.close();
    close();
  });

  test("bounds are set, kept, removed and enforced", async () => {
    expect(await post("rule", { min: "0", max: "10" })).toMatchObject({ status: 200, body: { min: "0", max: "10" } });
    expect((await http.send("GET", `/v1/key-rules/${key}`)).body).toEqual({ key, min: "0", max: "10" });
    expect(await post(":add", { delta: "11" })).toMatchObject({ status: 409, body: { code: "OUT_OF_BOUNDS" } });
    expect((await post("rule", { max: null })).body).toMatchObject({ min: "0", max: null });
    expect((await post(":add", { delta: "11" })).body).toMatchObject({ value: "11" });
    expect((await post("rule", { max: "5" })).body).toMatchObject({ min: "0", max: "5", value: "11" });
    expect((await post("rule", { min: "5", max: "4" })).status).toBe(400);
  });

  test("an expiry is set, kept, replaced and removed", async () => {
    const later = String(Date.now() + 3_600_000);
    expect((await post(":expire", { expiresInMs: "60000" })).body).toMatchObject({ changed: false });
    await http.send("PUT", at(key), { value: "1", expiresAtMs: later });
    expect(await read()).toMatchObject({ expiresAtMs: later });
    expect((await http.send("PUT", at(key), { value: "2" })).body).toMatchObject({ expiresAtMs: later });
    expect((await post(":expire", { expiresInMs: "60000", onlyIf: "none" })).body).toMatchObject({ changed: false });
    expect((await post(":expire", { expiresInMs: "60000", onlyIf: "earlier" })).body).toMatchObject({ changed: true });
    expect((await post(":persist")).body).toMatchObject({ key, changed: true });
    expect((await post(":persist")).body).toMatchObject({ key, changed: false });
    expect(await read()).toMatchObject({ value: "2", expiresAtMs: null });
    for (const body of [{}, { expiresInMs: "1", expiresAtMs: "1" }, { expiresInMs: 1 }, { onlyIf: "never" }]) {
      expect(await post(":expire", body), JSON.stringify(body)).toMatchObject({ status: 400 });
    }
    await post(":expire", { expiresAtMs: "1" });
    expect(await read()).toMatchObject({ code: "NOT_FOUND" });
  });

  test("a malformed request is told which value is wrong", async () => {
    const detailOf = async (method: string, url: string, body?: unknown): Promise<unknown> =>
      ((await http.send(method, url, body)).body as { detail: string }).detail;
    expect([
      await detailOf("POST", "/v1/counters:read", { key: "a" }),
      await detailOf("POST", "/v1/counters:read", { keys: ["a", 1] }),
      await detailOf("GET", "/v1/counters?limit=0"),
    ]).toEqual([
      'the field "keys" is missing; the body is invalid (unrecognized key: "key")',
      'the field "keys[1]" is invalid (expected string, received number)',
      'the query parameter "limit" is invalid (too small: expected number to be >=1)',
    ]);
  });

  test("addWithin counts up to a limit, and the first request decides when the counter expires", async () => {
    const hit = { delta: "2", max: "5", expiresInMs: "60000", onlyIfNoExpiry: true };
    const first = (await post(":addWithin", hit)).body;
    expect(first).toMatchObject({ value: "2", applied: "2", expiresAtMs: expect.stringMatching(/^\d+$/) });
    const second = (await post(":addWithin", hit)).body;
    expect(second).toMatchObject({ value: "4", applied: "2", expiresAtMs: first?.["expiresAtMs"] });
    expect((await post(":addWithin", hit)).body).toMatchObject({ value: "4", applied: "0" });
    expect((await post(":addWithin", { ...hit, saturate: true })).body).toMatchObject({ value: "5", applied: "1" });
  });

  test("throttle takes tokens, and says so in the headers for clients of a service", async () => {
    const rate = { count: "30", periodSeconds: "60", maxBurst: "15" };
    const first = await post(":throttle", { ...rate, quantity: "16" });
    const common = { key, limit: "16", remaining: "0", resetAfterSeconds: "32" };
    expect(first.body).toMatchObject({ ...common, isLimited: false, retryAfterSeconds: null });
    expect(first.headers).toMatchObject({
      "ratelimit-policy": '"default";q=16;w=32',
      ratelimit: '"default";r=0;t=32',
    });
    expect(first.headers["retry-after"]).toBeUndefined();
    const second = await post(":throttle", rate);
    expect(second).toMatchObject({ status: 200, body: { ...common, isLimited: true, retryAfterSeconds: "2" } });
    expect(second.headers).toMatchObject({ "retry-after": "2" });
    const tooMany = await post(":throttle", { ...rate, quantity: "17" });
    expect(tooMany.body).toMatchObject({ isLimited: true, retryAfterSeconds: null });
    expect(tooMany.headers["retry-after"]).toBeUndefined();
    expect((await post(":throttle", { count: "5", periodSeconds: "1", quantity: "0" })).body).toMatchObject({
      limit: "5",
    });
    expect(await post(":throttle", { count: "0", periodSeconds: "1" })).toMatchObject({ status: 400 });
  });

  test("a rename leaves the rule with its key", async () => {
    const target = `${key}-renamed`;
    expect((await post(":rename", { to: target })).body).toMatchObject({ code: "NOT_FOUND" });
    await post("rule", { max: "7" });
    await post(":add", { delta: "0" });
    const once = { "idempotency-key": `${key}-rename` };
    expect((await post(":rename", { to: target }, once)).body).toMatchObject({ key: target, changed: true });
    expect((await post(":rename", { to: target }, once)).body).toMatchObject({ key: target, changed: true });
    expect(await read(target)).toMatchObject({ value: "0", max: null });
    await post(":add", { delta: "1" });
    expect((await post(":rename", { to: target, onlyIfAbsent: true })).body).toMatchObject({ changed: false });
  });

  test("If-Match and an idempotency key work with each of them", async () => {
    const { body } = await post(":add", { delta: "1" });
    const stale = { "if-match": '"1-1"' };
    const requests = [
      ["rule", { max: "9" }],
      [":expire", { expiresInMs: "60000" }],
      [":addWithin", { delta: "1" }],
      [":persist", undefined],
    ] as const;
    let tag = `"${String(body?.["version"])}"`;
    for (const [verb, change] of requests) {
      expect(await post(verb, change, stale), verb).toMatchObject({ status: 412 });
      // As a compressing proxy changes it.
      const headers = { "if-match": `W/${tag.replace(/"$/, '-gzip"')}`, "idempotency-key": `${key}${verb}` };
      const first = await post(verb, change, headers);
      expect(first.headers["idempotency-replayed"], verb).toBeUndefined();
      tag = String(first.headers["etag"]);
      expect(tag, verb).toBe(`"${((await read()) as { readonly version: string }).version}"`);
      const again = await post(verb, change, headers);
      expect([verb, again.status, again.headers["idempotency-replayed"]]).toEqual([verb, 200, "true"]);
    }
    expect(await read()).toMatchObject({ value: "2", max: "9", expiresAtMs: null });
  });

  test("reads several counters at one moment", async () => {
    await post(":add", { delta: "9223372036854775807" });
    const reply = await http.send("POST", "/v1/counters:read", { keys: [key, `${key}-absent`, key] });
    expect(reply.body).toEqual({
      values: [
        { key, value: "9223372036854775807" },
        { key: `${key}-absent`, value: null },
        { key, value: "9223372036854775807" },
      ],
    });
    expect((await http.send("POST", "/v1/counters:read", { keys: [] })).status).toBe(400);
    const many = Array.from({ length: 1_000 }, (_, index) => `${key}:a-long-name-${index}`);
    expect((await http.send("POST", "/v1/counters:read", { keys: many })).body?.["values"]).toHaveLength(1_000);
  });

  test("lists all counters with a prefix, page by page, however few of the keys have it", async () => {
    const prefix = `${key}[*]:`;
    const names = Array.from({ length: 230 }, (_, index) => `${prefix}${index}`);
    const others = Array.from({ length: 2_000 }, (_, index) => ["SET", `${key}*:${index}`, "x"]);
    const sets = [...names.map((name) => ["SET", name, "1"]), ...others, ["SET", `${prefix}text`, "words"]];
    const operations = sets.map((words) => ({ type: "command", words }));
    expect((await http.send("POST", "/v1/transactions", { operations })).status).toBe(200);
    const found: string[] = [];
    let pages = 0;
    for (let cursor: string | null = "0"; cursor !== null; pages++) {
      const query = new URLSearchParams({ prefix, cursor, limit: "50" });
      const page = (await http.send("GET", `/v1/counters?${query.toString()}`)).body as unknown as ListReply;
      for (const counter of page.counters) {
        expect(counter).toMatchObject({ value: "1", min: null, expiresAtMs: null });
        found.push(counter.key);
      }
      cursor = page.cursor;
    }
    expect(found.toSorted()).toEqual(names.toSorted());
    expect(pages).toBeGreaterThan(1);
    expect(pages).toBeLessThan(40);
    expect((await http.send("GET", "/v1/counters?limit=0")).status).toBe(400);
  });
});
