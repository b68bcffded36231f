/** Q.PLANS on five shards: what applying a file changes for whom, and what it refuses. */
import { expect, test } from "vitest";
import { openPlansServer, plansFile } from "./plans-server.ts";

test("a file is applied once, and comes back with one spelling of each amount", async () => {
  const { run, apply } = await openPlansServer();
  const file = { plans: { free: { calls: { max: "1_000", meter: "requests", every: "Day" } } }, default: "free" };
  expect(await apply(file, "PREVIEW")).toMatchObject({ prefix: "api:", isChanged: true });
  expect(await run("Q.PLANS GET api:")).toBeNull();
  expect((await apply(file)).isChanged).toBe(true);
  const stored = { free: { calls: { meter: "requests", max: 1000, every: "day" } } };
  expect(JSON.parse((await run("Q.PLANS GET api:")) as string)).toEqual({
    prefix: "api:",
    default: "free",
    plans: stored,
  });
  expect(await apply({ default: "free", plans: stored })).toEqual({ prefix: "api:", isChanged: false, changes: [] });
  expect(await run("Q.PLANS LIST")).toEqual(["api:"]);
  await apply(plansFile);
  expect(await run("Q.ADMIT api:{acme} USE tokens 5")).toContain("ALLOWED");
});
