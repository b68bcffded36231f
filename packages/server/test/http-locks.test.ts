/**
 * Locks and fenced requests over HTTP, with one shard and with several. All their rules are tested over the Redis
 * protocol.
 */
import { testApplication, type TestApplication } from "@quipu/testkit/fixtures/http-application";
import { memoryReplica } from "../src/embedded/memory-replica.ts";
import { shardedReplica } from "@quipu/testkit/fixtures/sharded-replica";
import { until } from "@quipu/testkit/fixtures/until";
import { afterAll, beforeAll, describe, expect, test } from "vitest";

let http: TestApplication;
let close: () => void;

describe.each(["one shard", "five shards"])("%s", (shards) => {
  beforeAll(async () => {
    const cluster = shards === "one shard" ? undefined : await shardedReplica();
    const replica = cluster === undefined ? await memoryReplica() : undefined;
    http = await testApplication(cluster?.router ?? (replica as NonNullable<typeof replica>));
    close = () => {
      cluster?.close();
      replica?.close();
    };
  });
  afterAll(async () => {
    await http.application.close();
    close();
  });

  test("a lock is taken, waited for, held longer, listed and given back", async () => {
    const wanted = { name: "job/7", forMs: "60000", owner: "web" };
    expect((await http.send("POST", "/v1/locks", wanted)).body).toEqual({ name: "job/7", token: "1" });
    expect((await http.send("POST", "/v1/locks", wanted)).body).toEqual({ name: "job/7", token: null });
    const next = http.send("POST", "/v1/locks", { ...wanted, waitMs: "20000" }, { "idempotency-key": "next" });
    const listed = async (): Promise<readonly unknown[]> =>
      (await http.send("GET", "/v1/locks?match=job*&owner=web")).body?.["locks"] as readonly unknown[];
    await until(async () => (await listed()).length === 2);
    const times = { sinceMs: expect.any(String), expiresAtMs: expect.any(String) };
    const place = { name: "job/7", permits: 1, owner: "web", ...times };
    expect(await listed()).toEqual([
      { ...place, token: "1", state: "held" },
      { ...place, token: "2", state: "waiting", sinceMs: null },
    ]);
    const renewed = await http.send("POST", "/v1/locks/job%2F7:renew", { token: "1", forMs: "90000" });
    expect(Number(renewed.body?.["expiresAtMs"])).toBeGreaterThan(Date.now() + 80_000);
    expect((await http.send("POST", "/v1/locks/job%2F7:unlock", { token: "1" })).body).toEqual({
      name: "job/7",
      wasHeld: true,
    });
    expect((await next).body).toEqual({ name: "job/7", token: "2" });
    expect(await http.send("POST", "/v1/locks/job%2F7:renew", { token: "1", forMs: "90000" })).toMatchObject({
      status: 409,
      body: { code: "FENCED", outcome: "definite" },
    });
  });

  test("a change whose route cannot honour Quipu-Fence or Idempotency-Key is refused", async () => {
    const requests = [
      ["PUT", "/v1/rules", { rules: [{ prefix: "stock:", min: "0" }] }, { "quipu-fence": "1 job" }],
      ["PUT", "/v1/rules", { rules: [{ prefix: "stock:", min: "0" }] }, { "idempotency-key": "a" }],
      ["POST", "/v1/locks", { name: "job", forMs: "60000" }, { "quipu-fence": "1 job" }],
    ] as const;
    for (const [method, path, body, headers] of requests) {
      expect(await http.send(method, path, body, headers)).toMatchObject({
        status: 400,
        body: {
          code: "INVALID_ARGUMENT",
          detail: expect.stringContaining(`${method} ${path} does not support the header`),
        },
      });
    }
    expect((await http.send("GET", "/v1/rules?prefix=stock:")).body).toEqual({ rules: [] });
    expect((await http.send("GET", "/v1/locks?match=job")).body).toEqual({ locks: [] });
    const keys = { keys: ["n"] };
    expect(await http.send("POST", "/v1/counters:read", keys, { "idempotency-key": "a" })).toMatchObject({
      status: 200,
    });
  });

  test("a request with Quipu-Fence changes something only while the token holds the lock", async () => {
    const { token } = (await http.send("POST", "/v1/locks", { name: "Tür 7", forMs: "60000" })).body ?? {};
    const fence = { "quipu-fence": `${token as string} T%C3%BCr%207` };
    const hold = { id: "cart", forMs: "60000", amounts: [{ key: "n", delta: "-1" }] };
    const operations = [{ type: "add", key: "n", delta: "1" }];
    const requests = [
      ["POST", "/v1/counters/n:add", { delta: "5" }],
      ["PUT", "/v1/counters/n", { value: "6" }],
      ["POST", "/v1/counters/n:rename", { to: "n" }],
      ["POST", "/v1/transactions", { operations }],
      ["POST", "/v1/holds", hold],
      ["POST", "/v1/holds/cart:release", undefined],
      ["DELETE", "/v1/counters/n", undefined],
    ] as const;
    const locked = { type: "locked", key: "Tür 7", value: token };
    for (const [method, url, body] of requests) {
      if (shards !== "one shard" && /rename|release/.test(url)) continue;
      if (method === "DELETE") await http.send("POST", "/v1/holds/cart:release");
      expect(await http.send(method, url, body, fence), url).toMatchObject({ status: 200 });
    }
    expect(await http.send("POST", "/v1/transactions", { conditions: [locked], operations })).toMatchObject({
      status: 200,
    });
    await http.send("POST", "/v1/locks/T%C3%BCr%207:unlock", { token });
    for (const [method, url, body] of requests) {
      if (shards !== "one shard" && /rename|release/.test(url)) continue;
      const refused = await http.send(method, url, body, {
        ...fence,
        "idempotency-key": `late-${method}-${url}`,
      });
      expect(refused, url).toMatchObject({ status: 409, body: { code: "FENCED" } });
    }
    expect((await http.send("GET", "/v1/counters/n")).body).toMatchObject({ value: "1" });
    const wrong = await http.send("POST", "/v1/counters/n:add", { delta: "5" }, { "quipu-fence": "Tür 7" });
    expect(wrong).toMatchObject({ status: 400, body: { code: "INVALID_ARGUMENT" } });
  });
});

test("a waiter gets an answer with its token when the server closes", async () => {
  const replica = await memoryReplica();
  const { application, send } = await testApplication(replica);
  const wanted = { name: "job", forMs: "60000" };
  await send("POST", "/v1/locks", wanted);
  const waiter = send("POST", "/v1/locks", { ...wanted, waitMs: "3000" });
  await until(async () => JSON.stringify((await send("GET", "/v1/locks")).body).includes("waiting"));
  await application.close();
  expect(JSON.stringify((await waiter).body)).toMatch(/INDOUBT.*token 2 .*is stopping/);
  replica.close();
});
