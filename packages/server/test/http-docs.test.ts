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

  test("has no example that needs users if the server has none, and asks for no token", async () => {
    const { application } = await testApplication(await memoryReplica());
    const { body } = await application.inject("/docs");
    expect(body.match(/<pre>[^<]*/g)?.join("")).not.toMatch(/\/v1\/users|Authorization/);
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
