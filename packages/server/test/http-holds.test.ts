/** Holds over HTTP, with one shard and with several. All their rules are tested over the Redis protocol. */
import { testApplication, type TestApplication } from "@quipu/testkit/fixtures/http-application";
import { memoryReplica } from "../src/embedded/memory-replica.ts";
import { shardedReplica } from "@quipu/testkit/fixtures/sharded-replica";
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
    await http.send("PUT", "/v1/counters/stock:7", { value: "5" });
    await http.send("PATCH", "/v1/key-rules/stock:7", { min: "0" });
  });
  afterAll(async () => {
    await http.application.close();
    close();
  });

  test("an unlimited quota has null available", async () => {
    await http.send("PUT", "/v1/counters/q", { value: "5" });
    await http.send("PATCH", "/v1/key-rules/q", { max: null });
    expect((await http.send("GET", "/v1/counters/q/available")).body).toMatchObject({ available: null });
  });

  test("credit is granted once, and listed", async () => {
    const grant = { id: "p", amount: "500", expiresAtMs: String(Date.now() + 600_000) };
    for (const isNew of [true, false]) {
      expect((await http.send("POST", "/v1/counters/c:grant", grant)).body).toEqual({ key: "c", isNew, value: "500" });
    }
    const grants = [{ id: "p", amount: "500", left: "500", expiresAtMs: grant.expiresAtMs }];
    expect((await http.send("GET", "/v1/counters/c/available")).body).toMatchObject({ available: "500", grants });
  });

  test("a basket is held, listed, held longer and settled", async () => {
    const amounts = [{ key: "stock:7", delta: "-2" }];
    const basket = { id: "cart/17", forMs: "600000", amounts, owner: "web" };
    for (let attempt = 0; attempt < 2; attempt++) {
      expect(await http.send("POST", "/v1/holds", basket)).toMatchObject({
        status: 200,
        body: { id: "cart/17", amounts },
      });
    }
    expect((await http.send("GET", "/v1/holds?key=stock:7&owner=web")).body).toEqual({
      holds: [
        { id: "cart/17", owner: "web", openedAtMs: expect.any(String), expiresAtMs: expect.any(String), amounts },
      ],
    });
    expect((await http.send("GET", "/v1/holds?owner=other")).body).toEqual({ holds: [] });
    expect((await http.send("GET", "/v1/holds/cart%2F17")).body).toMatchObject({
      state: "open",
      owner: "web",
      amounts,
    });
    expect(await http.send("GET", "/v1/holds/none")).toMatchObject({ status: 404, body: { code: "NO_HOLD" } });
    const refused = await http.send("POST", "/v1/holds", {
      ...basket,
      id: "b",
      amounts: [{ key: "stock:7", delta: "-4" }],
    });
    expect(refused).toMatchObject({ status: 409, body: { code: "OUT_OF_BOUNDS", outcome: "definite" } });
    const holdEndMs: unknown = expect.stringMatching(/^\d{13}$/);
    expect(refused.body?.["refusal"]).toEqual({ key: "stock:7", bound: "min", available: "3", holdEndMs });
    expect(refused.body?.["detail"]).toMatch(/^stock:7 has 5, 2 of them held until /);

    const longer = await http.send("POST", "/v1/holds/cart%2F17:extend", { forMs: "900000" });
    expect(Number(longer.body?.["expiresAtMs"])).toBeGreaterThan(Date.now() + 800_000);
    const settle = { id: "cart/17", isLate: false, pastWindows: [], unbooked: [], values: ["3"] };
    for (let attempt = 0; attempt < 2; attempt++) {
      const key = { "idempotency-key": "payment-1" };
      expect((await http.send("POST", "/v1/holds/cart%2F17:settle", undefined, key)).body).toEqual(settle);
    }
    expect(await http.send("POST", "/v1/holds/cart%2F17:release")).toMatchObject({
      status: 409,
      body: { code: "HOLD_ENDED", detail: "cart/17 was settled" },
    });
  });

  test("what is wrong with a request is a definite error", async () => {
    const amounts = [{ key: "stock:7", delta: "-1" }];
    for (const body of [
      { id: "x", forMs: "0", amounts },
      { id: "x", forMs: "10", amounts: [] },
      { id: "x", forMs: "10", amounts: [...amounts, ...amounts] },
      { id: "x".repeat(256), forMs: "10", amounts },
    ]) {
      expect(await http.send("POST", "/v1/holds", body)).toMatchObject({
        status: 400,
        body: { code: "INVALID_ARGUMENT", outcome: "definite" },
      });
    }
    expect(await http.send("POST", "/v1/holds/none:settle", { amounts })).toMatchObject({ status: 404 });
    expect((await http.send("GET", "/v1/holds")).body).toEqual({ holds: [] });
  });
});
