/** /v1/rules, and the files of `quipu rules apply`. */
import { submit } from "@quipu/shard";
import { type TestApplication, testApplication } from "@quipu/testkit/fixtures/http-application";
import { type ShardedReplica, shardedReplica } from "@quipu/testkit/fixtures/sharded-replica";
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from "vitest";
import { rulesCommand } from "../src/commands/rules.ts";
import { readRules } from "../src/commands/rules-file.ts";

let shards: ShardedReplica;
let http: TestApplication;

beforeAll(async () => {
  shards = await shardedReplica();
  http = await testApplication(shards.router);
});

afterAll(async () => {
  await http.application.close();
  shards.close();
});

const file = `
rules:
  - prefix: "stock:"
    min: 0
    max: 9223372036854775807
  - prefix: "api:"
    max: 1000
    every: month
    zone: Europe/Berlin
    from: 2027-01-31
    retention: 7d
  - prefix: "invoice:"
    onlyUp: true
    min: none
`;

const put = (body: object): ReturnType<TestApplication["send"]> =>
  http.send("PUT", "/v1/rules", { force: false, dryRun: false, ...body });

test("a file can have rates and windows from first use", async () => {
  const text =
    "rules:\n  - { prefix: 'calls:', rate: 600/minute }\n  - { prefix: 'chat:', every: 5h, from: first-use }";
  const rules = readRules(text, "rules.yaml");
  await http.send("PUT", "/v1/rules?database=3", { force: false, dryRun: false, rules });
  expect((await http.send("GET", "/v1/rules?database=3")).body).toMatchObject({ rules });
  await http.send("PATCH", "/v1/key-rules/calls:1?database=3", { rate: "5/10s" });
  expect((await http.send("GET", "/v1/key-rules/calls:1?database=3")).body).toEqual({ key: "calls:1", rate: "5/10s" });
  const { body } = await http.send("POST", "/v1/counters/calls:1:add?database=3", { delta: "6" });
  expect(body).toMatchObject({ refusal: { key: "calls:1", neverFits: true } });
  await http.send("PUT", "/v1/rules?database=3", { force: false, dryRun: false, rules: [], prune: "" });
});

test("a file becomes the rules, which come back as they were written", async () => {
  const rules = readRules(file, "rules.yaml");
  const { status, body } = await put({ rules });
  expect([status, body]).toEqual([
    200,
    {
      changes: [
        { prefix: "api:", before: null, after: "MAX 1000 RETENTION 7d EVERY month ZONE Europe/Berlin FROM 2027-01-31" },
        { prefix: "invoice:", before: null, after: "MIN NONE ONLYUP" },
        { prefix: "stock:", before: null, after: "MIN 0 MAX 9223372036854775807" },
      ],
    },
  ]);
  expect((await http.send("GET", "/v1/rules")).body).toEqual({ rules });
  expect((await http.send("GET", "/v1/rules?prefix=inv")).body).toEqual({ rules: [rules[2]] });
  expect((await http.send("GET", "/v1/rules?database=3")).body).toEqual({ rules: [] });
  expect((await put({ rules })).body).toEqual({ changes: [] });
  const refused = await http.send("POST", "/v1/counters/stock:1:add", { delta: "-1" });
  expect([refused.status, refused.body?.["code"]]).toEqual([409, "OUT_OF_BOUNDS"]);
  const bound = (min: string): ReturnType<TestApplication["send"]> =>
    http.send("PATCH", "/v1/key-rules/stock:1", { min });
  expect((await bound("-5")).body).toMatchObject({ min: "-5" });
  expect((await bound("rule")).body).toMatchObject({ min: "0" });
  const reset = await http.send("PUT", "/v1/counters/invoice:1", { value: "1" });
  expect([reset.status, reset.body?.["code"]]).toEqual([409, "ONLY_UP"]);
});

test("a file says where rules warn", async () => {
  const text =
    'rules: [{ prefix: "w:", warnBelow: 10, warnAbove: 90% }, { prefix: "w:vip:", warnBelow: none, warnAbove: none }]';
  const rules = readRules(text, "rules.yaml");
  expect((await put({ rules })).body).toEqual({
    changes: [
      { prefix: "w:", before: null, after: "WARN BELOW 10 WARN ABOVE 90%" },
      { prefix: "w:vip:", before: null, after: "WARN NONE" },
    ],
  });
  expect((await http.send("GET", "/v1/rules?prefix=w")).body).toEqual({ rules });
  expect((await put({ rules, prune: "w:" })).body).toEqual({ changes: [] });
  expect((await put({ rules: [], prune: "w:" })).status).toBe(200);
});

test("a file keeps the windows of quarters", async () => {
  const rules = readRules('rules: [{ prefix: "use:", every: quarter, keep: 8 }]', "rules.yaml");
  expect((await put({ rules })).body).toEqual({
    changes: [{ prefix: "use:", before: null, after: "KEEP 8 EVERY quarter" }],
  });
  expect((await http.send("GET", "/v1/rules?prefix=use:")).body).toEqual({ rules });
});

test("a dry run tells what would change, and pruning deletes what is not named", async () => {
  await put({ rules: [{ prefix: "a", min: "0" }], prune: "" });
  const request = { rules: [{ prefix: "b", min: "1" }], prune: "" };
  const changes = [
    { prefix: "a", before: "MIN 0", after: null },
    { prefix: "b", before: null, after: "MIN 1" },
  ];
  expect((await put({ ...request, dryRun: true })).body).toEqual({ changes });
  expect((await http.send("GET", "/v1/rules")).body).toEqual({ rules: [{ prefix: "a", min: "0" }] });
  expect((await put(request)).body).toEqual({ changes });
  expect((await http.send("GET", "/v1/rules")).body).toEqual({ rules: [{ prefix: "b", min: "1" }] });
});

test.each([
  [{ prefix: "a", min: "x" }, 'rule "a": value is not an integer'],
  [{ prefix: "a" }, 'rule "a": the rule is empty'],
  [{ prefix: "a", every: "day", zone: "Europe/Berln" }, 'rule "a": Europe/Berln is not a time zone'],
  [{ prefix: "a", zone: "Europe/Berlin" }, 'rule "a": ZONE must come after EVERY'],
  [{ prefix: "a", retention: "30" }, 'rule "a": RETENTION takes a duration from 10m to 366d with a unit'],
  [{ prefix: "a", refusals: "30s" }, 'rule "a": REFUSALS takes a duration from 1m to 366d with a unit'],
  [{ prefix: "a", minimum: "0" }, "minimum"],
])("%j is refused, and nothing changes", async (rule, reason) => {
  const before = (await http.send("GET", "/v1/rules")).body;
  const { status, body } = await put({ rules: [{ prefix: "other", min: "0" }, rule] });
  expect([status, body?.["detail"]]).toEqual([400, expect.stringContaining(reason)]);
  expect((await http.send("GET", "/v1/rules")).body).toEqual(before);
});

test("a dry run also finds counters that break the rules", async () => {
  await http.send("PUT", "/v1/counters/low:1", { value: "-3" });
  const request = { rules: [{ prefix: "low:", min: "0" }] };
  const refused = await put({ ...request, dryRun: true });
  expect([refused.status, refused.body?.["detail"]]).toEqual([409, expect.stringContaining("low:1 (-3)")]);
  expect((await put({ ...request, force: true })).status).toBe(200);
});

test("a file that is no list of rules is refused with its name", () => {
  for (const text of ["", "rules: 5", "rules:\n  - {prefix: [a]}", "{", "rule: []"]) {
    expect(() => readRules(text, "rules.yaml")).toThrow(/^rules\.yaml(?: is not a list of rules|, line 1: )/);
  }
});

test("the command line sets, shows, lists and deletes the rules of single keys", async () => {
  const endpoint = await http.application.listen({ host: "127.0.0.1", port: 0 });
  const write = vi.spyOn(process.stdout, "write").mockReturnValue(true);
  onTestFinished(() => write.mockRestore());
  const run = async (line: string): Promise<string> => {
    write.mockClear();
    await rulesCommand().parseAsync([...line.split(" "), "--endpoint", endpoint], { from: "user" });
    return write.mock.calls.map(([text]) => String(text)).join("");
  };
  expect(await run("set plan/1 --min none --max 5 --warn-above 90%")).toBe("min: none, max: 5, value: 0\n");
  expect(await run("get plan/1")).toBe('"plan/1" min: none, max: 5, warnAbove: 90%\n');
  expect([await run("delete plan/1"), await run("keys plan/")]).toEqual(["deleted\n", ""]);
  const change = { maximum: 1 };
  const keys = Array.from({ length: 1_500 }, (_, number) => new TextEncoder().encode(`plan/${number}`));
  await Promise.all(keys.map((key) => submit(shards.router, { type: "setKeyRule", database: 0, key, change })));
  expect(new Set((await run("keys plan/")).trim().split("\n")).size).toBe(keys.length);
});
