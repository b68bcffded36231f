/** Fields of hashes over HTTP: the requests of counters, with the name of the field. */
import { testApplication } from "@quipu/testkit/fixtures/http-application";
import { openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { expect, test } from "vitest";

test("reads, changes and deletes a field, which Redis clients see", async () => {
  const { replica, client } = await openTestServer();
  const { application, send } = await testApplication(replica);
  const url = "/v1/counters/page:1";
  expect(await send("POST", `${url}:add?field=views`, { delta: "5" })).toMatchObject({
    status: 200,
    body: { value: "5" },
  });
  expect(await send("PUT", `${url}?field=likes`, { value: "7" })).toMatchObject({ status: 200, body: { value: "7" } });
  expect(await send("GET", `${url}?field=views`)).toMatchObject({ status: 200, body: { key: "page:1", value: "5" } });
  const redis = await client();
  expect(await redis.ask("HGETALL page:1")).toBe("*4\r\n$5\r\nviews\r\n$1\r\n5\r\n$5\r\nlikes\r\n$1\r\n7\r\n");
  expect(await send("GET", url)).toMatchObject({ status: 409, body: { code: "WRONG_TYPE" } });
  const history = await send("GET", `${url}/history`);
  expect(history).toMatchObject({ status: 409, body: { detail: expect.stringContaining("?field=name") } });
  // This server has no archive.
  expect(await send("GET", `${url}/history?field=views`)).toMatchObject({ status: 404 });
  expect(await send("PUT", `${url}?field=likes`, { value: "7", expiresInMs: "5" })).toMatchObject({ status: 400 });
  expect(await send("DELETE", `${url}?field=likes`)).toMatchObject({ status: 200, body: { deleted: true } });
  expect(await send("GET", `${url}?field=likes`)).toMatchObject({ status: 404 });
  expect(await redis.ask("HLEN page:1")).toBe(":1\r\n");
  await application.close();
});
