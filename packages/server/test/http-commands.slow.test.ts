/** POST /v1/transactions with commands of the Redis protocol. */
import { type HttpReply, testApplication } from "@quipu/testkit/fixtures/http-application";
import { openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { expect, test } from "vitest";

test("accepts any command on keys, and returns the reply that a Redis client would get", async () => {
  const { replica } = await openTestServer();
  const { application, send } = await testApplication(replica);
  const run = (operations: readonly object[]): Promise<HttpReply> => send("POST", "/v1/transactions", { operations });
  const key = "a";
  const operations = [
    ["SET", key, "text"],
    ["APPEND", key, "s"],
    ["MGET", key, `${key}-absent`],
    ["Q.CAS", `${key}-new`, "~", "9223372036854775807"],
  ].map((words) => ({ type: "command", words }));
  const { body } = await run([...operations, { type: "get", key }]);
  expect(body).toEqual({
    results: [
      { reply: "OK" },
      { reply: "5" },
      { reply: ["texts", null] },
      { reply: ["1", "9223372036854775807"] },
      { key, value: "texts" },
    ],
  });
  for (const words of [
    ["KEYS", "*"],
    ["GET", key, key],
    ["INCRBY", key, "x"],
    ["GET", "\ud800"],
  ]) {
    expect(await run([{ type: "command", words }])).toMatchObject({ status: 400, body: { code: "INVALID_ARGUMENT" } });
  }
  await application.close();
});

test("the limits of a request and of its reply are for all its commands together", async () => {
  const { replica } = await openTestServer();
  const { application, send } = await testApplication(replica);
  const run = async (count: number, words: readonly unknown[]): Promise<string> => {
    const operations = Array.from({ length: count }, () => ({ type: "command", words }));
    return JSON.stringify((await send("POST", "/v1/transactions", { operations })).body).slice(0, 500);
  };
  const names = Array.from({ length: 9_000 }, () => "n");
  expect.soft(await run(2, ["DEL", ...names])).toContain("at most 16384 keys");
  expect.soft(await run(2, ["HDEL", "h", ...names])).toContain("at most 16384 fields");
  expect
    .soft(
      await run(
        8,
        names.map(() => 1),
      ),
    )
    .toContain("at most 65536 items");
  await run(1, ["SET", "a", "\u0001".repeat(100_000)]);
  expect.soft(await run(30, ["GET", "a"])).toContain("too large for JSON");
  await run(1, ["SET", "a", "ж".repeat(100_000)]);
  expect.soft(await run(60, ["GET", "a"])).toContain("жжж");
  await run(1, ["SET", "a", '"'.repeat(100_000)]);
  expect.soft(await run(90, ["GET", "a"])).toContain("too large for JSON");
  await application.close();
});

test("the list of counters leaves out hashes", async () => {
  const { replica } = await openTestServer();
  const { application, send } = await testApplication(replica);
  const operations = [
    ["HSET", "h", "f", "1"],
    ["ZADD", "z", "1.5", "m"],
    ["SADD", "s", "1"],
    ["INCR", "a"],
  ].map((words) => ({ type: "command", words }));
  await send("POST", "/v1/transactions", { operations });
  expect((await send("GET", "/v1/counters")).body).toMatchObject({ counters: [{ key: "a" }] });
  await application.close();
});
