/** If-Match and If-None-Match, also as modified by proxies; and content types of requests without a body. */
import type { Replica } from "@quipu/shard";
import { type HttpReply, testApplication, type TestApplication } from "@quipu/testkit/fixtures/http-application";
import { memoryReplica } from "../src/embedded/memory-replica.ts";
import { afterAll, beforeAll, beforeEach, describe, expect, test } from "vitest";

let replica: Replica;
let http: TestApplication;
let nextKey = 0;
let url = "";

beforeAll(async () => {
  replica = await memoryReplica();
  http = await testApplication(replica);
});

afterAll(async () => {
  await http.application.close();
  replica.close();
});

beforeEach(() => {
  url = `/v1/counters/counter-${nextKey++}`;
});

type Headers = Readonly<Record<string, string>>;
const put = (value: string, headers?: Headers): Promise<HttpReply> => http.send("PUT", url, { value }, headers);
const add = (delta: string, headers?: Headers): Promise<HttpReply> =>
  http.send("POST", `${url}:add`, { delta }, headers);
const remove = (headers?: Headers): Promise<HttpReply> => http.send("DELETE", url, undefined, headers);
const read = (headers?: Headers): Promise<HttpReply> => http.send("GET", url, undefined, headers);
const versionOf = ({ body }: HttpReply): string => String(body?.["version"]);

describe("If-Match", () => {
  test("a version from after many splits and merges is understood", async () => {
    await put("1");
    expect((await put("2", { "if-match": `"${2 ** 52}-1"` })).status).toBe(412);
  });

  test.each([
    ["nginx", (version: string) => `W/"${version}"`],
    ["Apache", (version: string) => `"${version}-gzip"`],
    ["Caddy", (version: string) => `"${version}-zstd"`],
    ["a list", (version: string) => `"1-1", W/"${version}" , "etag of another server"`],
  ])("a tag as %s leaves it names the same version", async (_, tagOf) => {
    const tag = tagOf(versionOf(await put("1")));
    expect((await put("2", { "if-match": tag })).status).toBe(200);
    expect((await put("3", { "if-match": tag })).status).toBe(412);
    expect((await read()).body).toMatchObject({ value: "2" });
  });

  test("of several versions the newest counts, because an older one cannot return", async () => {
    const first = versionOf(await put("1"));
    const second = versionOf(await put("2"));
    await put("1");
    expect((await put("5", { "if-match": `"${second}", "${first}"` })).status).toBe(412);
  });

  test("works for every change, not only PUT", async () => {
    const stale = `"${versionOf(await put("1"))}"`;
    const present = `"${versionOf(await put("2"))}"`;
    expect((await add("1", { "if-match": stale })).status).toBe(412);
    expect((await remove({ "if-match": stale })).status).toBe(412);
    expect((await add("1", { "if-match": present })).body).toMatchObject({ value: "3" });
  });

  test("* requires an existing counter; If-None-Match: * requires that there is none", async () => {
    expect((await add("1", { "if-match": "*" })).status).toBe(412);
    expect((await remove({ "if-match": "*" })).status).toBe(412);
    expect((await add("1", { "if-none-match": "*" })).body).toMatchObject({ value: "1" });
    expect((await add("1", { "if-none-match": "*" })).status).toBe(412);
    expect((await add("1", { "if-match": "*" })).body).toMatchObject({ value: "2" });
    expect((await put("1", { "if-match": "*", "if-none-match": "*" })).status).toBe(412);
    expect((await remove({ "if-match": "*" })).body).toMatchObject({ deleted: true });
  });

  test("a version in If-None-Match of a change is refused, not ignored", async () => {
    const version = versionOf(await put("1"));
    expect((await put("2", { "if-none-match": `"${version}"` })).status).toBe(400);
    expect((await read()).body).toMatchObject({ value: "1" });
  });

  test("a retry of a conditional change gets the first reply", async () => {
    const version = versionOf(await put("1"));
    const headers = { "if-match": `W/"${version}"`, "idempotency-key": url };
    const first = await put("2", headers);
    const again = await put("2", headers);
    expect(again.body).toEqual({ ...first.body, position: again.body?.["position"] });
    expect(again.headers["idempotency-replayed"]).toBe("true");
  });
});

test("GET with If-None-Match: 304 while the counter has one of the versions", async () => {
  const version = versionOf(await put("1"));
  const known = { "if-none-match": `"1-1", W/"${version}"` };
  const unchanged = await read(known);
  expect(unchanged).toMatchObject({ status: 304, body: undefined, headers: { etag: `"${version}"` } });
  await add("1");
  expect((await read(known)).body).toMatchObject({ value: "2" });
  expect((await read({ "if-none-match": "*" })).status).toBe(304);
  expect((await read({ "if-none-match": '"x"' })).status).toBe(200);
});

describe("a content type", () => {
  test.each(["application/json", "application/json; charset=utf-8", "application/x-www-form-urlencoded", "text/plain"])(
    "%s without a body is ignored",
    async (type) => {
      await put("1");
      expect((await read({ "content-type": type })).status).toBe(200);
      expect((await remove({ "content-type": type })).body).toMatchObject({ deleted: true });
      expect((await remove({ "content-type": type, "content-length": "0" })).body).toMatchObject({ deleted: false });
      const resolved = await http.send("POST", "/v1/transactions/1-2-3-4:resolve", undefined, { "content-type": type });
      expect(resolved.body).toMatchObject({ code: "NOT_FOUND" });
      expect((await http.send("POST", `${url}:add`, undefined, { "content-type": type })).status).toBe(400);
    },
  );

  test.each(["application/json; charset=utf-8", 'Application/JSON;charset="UTF-8"'])(
    "%s is accepted as JSON",
    async (type) => {
      expect((await http.send("PUT", url, '{"value":"4"}', { "content-type": type })).body).toMatchObject({
        value: "4",
      });
    },
  );
});
