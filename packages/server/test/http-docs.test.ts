/** `/docs`, and the names in `/metrics`, which people and tools read without knowing Quipu. */
import { testApplication } from "@quipu/testkit/fixtures/http-application";
import { memoryReplica } from "../src/embedded/memory-replica.ts";
import { describe, expect, test, vi } from "vitest";
import { Metrics } from "../src/metrics/metrics.ts";

describe("/docs", () => {
  test("shows every route of the OpenAPI document, and loads no other files", async () => {
    const { application } = await testApplication(await memoryReplica());
    const page = await application.inject({ url: "/docs", headers: { host: "10.0.0.1:7380" } });
    const { paths } = (await application.inject("/openapi.json")).json<{ paths: Record<string, object> }>();
    expect(page.headers["content-type"]).toBe("text/html; charset=utf-8");
    expect(page.headers["content-security-policy"]).toContain("default-src 'none'");
    for (const [path, methods] of Object.entries(paths)) {
      for (const method of Object.keys(methods)) expect(page.body).toContain(`${method.toUpperCase()} ${path}</code>`);
    }
    expect(page.body).toMatch(/<h2>holds<\/h2><ul><li>.* \/v1\/holds/);
    // Each link has a target on the page.
    const links = [...page.body.matchAll(/href="#([^"]*)"/g)].map(([, id]) => id);
    expect(links.length).toBeGreaterThan(20);
    for (const id of links) expect(page.body).toContain(`id="${id}"`);
    expect(page.body).not.toMatch(/undefined|\[object|<script|src=/);
    await application.close();
  });

  test("its examples work unchanged", async () => {
    const { application } = await testApplication(await memoryReplica());
    const { body } = await application.inject({ url: "/docs", headers: { host: "10.0.0.1:7380" } });
    const examples = [
      ...body.matchAll(
        /<pre>curl (?:-X (\w+) )?'http:\/\/10\.0\.0\.1:7380([^']*)'(?: -H '[^']*' -d '([^']*)')?<\/pre>/g,
      ),
    ];
    expect(examples.length).toBeGreaterThan(5);
    // A customer's period needs keys with windows, and a list of windows needs KEEP.
    await application.inject({
      method: "PUT",
      url: "/v1/rules",
      payload: { rules: [{ prefix: "use:", every: "month", keep: "2" }] },
    });
    // The counter must exist while it is read.
    const turn = (method = "GET"): number => (method === "POST" ? 0 : method === "DELETE" ? 2 : 1);
    for (const [, method = "GET", shownUrl = "", shownPayload = ""] of examples.toSorted(
      ([, left], [, right]) => turn(left) - turn(right),
    )) {
      let [url, payload] = [shownUrl, shownPayload];
      if (!/^\/v1\/(?:counters|customers|windows)/.test(url) && method === "GET") continue;
      // They need an admin's token: users.slow.test.ts.
      if (url.startsWith("/v1/users")) continue;
      // It needs an archive: history.deep.test.ts.
      if (url.includes("/history")) continue;
      // Each of them ends the hold, so it gets one of its own.
      const step = /^\/v1\/holds\/basket-17(:.*)$/.exec(url)?.[1];
      if (step !== undefined) {
        const hold = { id: `basket${step}`, forMs: "600000", amounts: [{ key: "held", delta: "1" }] };
        expect((await application.inject({ method: "POST", url: "/v1/holds", payload: hold })).statusCode).toBe(200);
        url = `/v1/holds/basket${step}${step}`;
      }
      // Each of them needs the token of a lock that is held.
      const lock = /^\/v1\/locks\/([^:]+):/.exec(url)?.[1];
      if (lock !== undefined) {
        const wanted = { name: lock, forMs: "600000", shared: true };
        const taken = await application.inject({ method: "POST", url: "/v1/locks", payload: wanted });
        payload = payload.replace(/(token&quot;:&quot;|"token":")\d+/, `$1${taken.json<{ token: string }>().token}`);
      }
      // A counter with open holds cannot be deleted, as another example does.
      if (url === "/v1/holds" || step === ":grow") payload = payload.replace("visits", "held");
      const headers = payload === "" ? {} : { "content-type": "application/json" };
      const reply = await application.inject({
        ...{ method: method as "POST", url, headers },
        ...(payload === "" ? {} : { payload: payload.replaceAll("&quot;", '"') }),
      });
      expect([method, url, reply.statusCode, reply.body]).toEqual([method, url, 200, reply.body]);
    }
    await application.close();
  });
});

test("/openapi.json is encoded only once", async () => {
  const { application } = await testApplication(await memoryReplica());
  const { body } = await application.inject("/openapi.json");
  const swagger = vi.spyOn(application, "swagger");
  expect((await application.inject("/openapi.json")).body).toBe(body);
  expect(swagger).not.toHaveBeenCalled();
  await application.close();
});

test("/metrics follows the naming rules: suffixes match types, and each metric has a help text", async () => {
  const lines = (await new Metrics().text()).split("\n");
  const explained = new Set(lines.filter((line) => line.startsWith("# HELP ")).map((line) => line.split(" ")[2]));
  const types = lines.filter((line) => line.startsWith("# TYPE ")).map((line) => line.split(" ").slice(2));
  expect(types.length).toBeGreaterThan(40);
  for (const [name = "", type = ""] of types) {
    expect([name, explained.has(name)]).toEqual([name, true]);
    expect([name, name.endsWith("_total")]).toEqual([name, type === "counter"]);
    // These suffixes belong to histograms; times are in seconds.
    expect(name).not.toMatch(/_(count|sum|bucket|ms|milliseconds|microseconds|kilobytes|gauge|counter)$/);
  }
});
