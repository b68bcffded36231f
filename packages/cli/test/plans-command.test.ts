/** `quipu plans`, and its files. */
import { readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import { type TestApplication, testApplication } from "@quipu/testkit/fixtures/http-application";
import { type ShardedReplica, shardedReplica } from "@quipu/testkit/fixtures/sharded-replica";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { printedBy } from "@quipu/testkit/fixtures/written-cluster";
import { afterAll, beforeAll, expect, test } from "vitest";
import { plansCommand } from "../src/commands/plans.ts";
import { readPlansFile } from "../src/commands/plans-file.ts";

const root = temporaryDirectory();
let shards: ShardedReplica;
let http: TestApplication;
let endpoint: string;

beforeAll(async () => {
  shards = await shardedReplica();
  http = await testApplication(shards.router);
  endpoint = await http.application.listen({ host: "127.0.0.1", port: 0 });
});

afterAll(async () => {
  await http.application.close();
  shards.close();
});

const run = (...words: readonly string[]): Promise<string> =>
  printedBy(async () => void (await plansCommand().parseAsync([...words, "--endpoint", endpoint], { from: "user" })));

function apply(text: string, ...flags: readonly string[]): Promise<string> {
  const file = path.join(root, "plans.yaml");
  writeFileSync(file, text);
  return run("apply", file, ...flags);
}

const file = `prefix: "api:"
default: free
plans:
  free:
    yearly: { meter: tokens, included: 100, every: year }
  pro:
    yearly: { meter: tokens, included: 5000, every: year }
    trial: { meter: tokens, per: key, max: 10, enforce: false }
`;

test("a file is previewed and applied, a customer is moved, and its usage is billed", async () => {
  expect(await apply(file, "--dry-run")).toMatch(/^default plan:\n {2}\+ free\nplan free: added\n[^]*\(--dry-run\)\n$/);
  expect(await apply(file)).toMatch(/\n\napplied\n$/);
  expect([await apply(file), await run("show")]).toEqual(["nothing to change\n", file]);
  expect(await run("set", "=acme", "pro")).toBe("=acme: pro (was free)\n");
  const admitted = await http.send("POST", "/v1/plans/api:/customers/=acme:admit", {
    use: { tokens: "2000" },
    per: { key: "k" },
  });
  expect(admitted.status).toBe(200);
  expect(await apply(file.replace("5000", "1_500"))).toBe(`pro.yearly, 1 customer, 1 already above it:
  - meter: tokens, included: 5000, every: year
  + meter: tokens, included: 1500, every: year

applied
`);
  await expect(apply(file.slice(0, file.indexOf("  pro:")))).rejects.toThrow(
    "line 3: plans.pro: 1 customer has this plan",
  );
  expect(await run("customer", "=acme", "--per", "key:k")).toMatch(
    /^plan: pro\n[^]*yearly +1,500 +0 +\d{4}-01-01[^]*would have refused 1\n$/,
  );
  expect(await run("usage", "--top", "3")).toMatch(
    /\n=acme +yearly +\d{4}-01-01 +\d{4}-01-01 +2,000 +0 +0 +0 +open\n$/,
  );
  expect(await run("refused")).toMatch(/\ntrial +=acme +1\n$/);
  const csv = path.join(root, "usage.csv");
  await run("usage", "--csv", csv);
  expect(readFileSync(csv, "utf8")).toMatch(/^customer,.*\n"'=acme",yearly,.*,2000,0,0,0,open\n,,,,,,,,end\n$/);
  await apply(`${file}\nshared:\n  gpus: { concurrent: 4 }`);
  expect(await run("customer", ":shared")).toMatch(/^shared by all customers\n[^]*gpus +4 +4/);
  await expect(run("set", "..", "pro")).rejects.toThrow("cannot be sent over HTTP");
  await expect(run("delete", "api:")).rejects.toThrow("1 customer has a plan");
});

test("numbers are read as people write them, and plans can share definitions", () => {
  const limits = ["1_000_000", "1e6", '"1000000"', "1.0E+6"].map((max, at) => `    q${at}: { meter: m, max: ${max} }`);
  const { plans } = readPlansFile(`plans:\n  a: &a\n${limits.join("\n")}\n  b: { <<: *a }`, "plans.yaml").plans;
  expect(Object.values(plans["b"] ?? {}).map(({ max }) => max)).toEqual([1e6, 1e6, 1e6, 1e6]);
});

test.each([
  [
    "max: 10,",
    "max: 50.000,",
    'line 8: plans.pro.trial.max: expected a whole number from 0 to 10^15, such as 50000 or 50_000, not "50.000"',
  ],
  ["max: 10,", "max: 1,200,", "line 8: 200 has no value"],
  ["max: 10,", "max: 0x10,", "line 8: plans.pro.trial.max:"],
  ["enforce: false", "enforce: no", "line 8: plans.pro.trial.enforce: expected true or false"],
  ["5000, every", "5000, evry", "line 7: plans.pro.yearly.evry: unknown field; did you mean every?"],
  ["tokens, included: 5000", "calls, included: 5000", "line 7: plans.pro.yearly: its meter differs"],
  ["    trial:", "    yearly:", "line 8: not valid YAML"],
  ["default: free", "default:", "line 2: default: an empty value is not a name"],
  ["default: free", "de fault: free", 'line 2: "de fault": unknown field'],
  ['"api:"', "“api”", "line 1: prefix is “api”; write straight quotes"],
  [file, "", "line 1: the plans file: expected a mapping"],
  [file, "plans: &a { pro: *a }", "plans.pro.pro.pro: unknown field"],
])("%s as %s is refused with its line", (from, to, text) => {
  expect(() => readPlansFile(file.replace(from, to), "plans.yaml")).toThrow(text);
});
