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
