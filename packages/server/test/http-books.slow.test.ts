/** Windows, customers, revocations and streams over HTTP, on five shards. The state machine's tests have their rules. */
import { once } from "node:events";
import { get, type IncomingMessage } from "node:http";
import { QuipuError } from "@quipu/core";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { submit } from "@quipu/shard";
import { testApplication, type TestApplication } from "@quipu/testkit/fixtures/http-application";
import { adminSecret, openSecured } from "@quipu/testkit/fixtures/secured-server";
import { type ShardedReplica, shardedReplica } from "@quipu/testkit/fixtures/sharded-replica";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { csvRows } from "../src/http/windows-csv.ts";
import type { KeyWindows } from "../src/http/windows.ts";

class StillClock extends NodeClock {
  nowMs = Date.UTC(2027, 1, 10);

  override wallMs(): number {
    return this.nowMs;
  }

  override monotonicMs(): number {
    return this.nowMs;
  }
}

let clock: StillClock;
let cluster: ShardedReplica;
let http: TestApplication;

beforeEach(async () => {
  clock = new StillClock();
  cluster = await shardedReplica(clock);
  http = await testApplication(cluster.router);
  const rules = [
    { prefix: "use:", max: "100", every: "quarter", keep: "4" },
    { prefix: "credit:", min: "0" },
  ];
  await ok("PUT", "/v1/rules", { rules });
});

afterEach(async () => {
  await http.application.close();
  cluster.close();
});

async function ok(...request: Parameters<TestApplication["send"]>): Promise<Readonly<Record<string, unknown>>> {
  const { status, body = {} } = await http.send(...request);
  expect([status, body]).toEqual([200, body]);
  return body;
}

const ms = (time: string): string => String(Date.parse(time));
const amounts = (key: string, delta: number): object => ({ amounts: [{ key, delta: String(delta) }] });
const csv = async (query: string): Promise<string> => (await http.application.inject(`/v1/windows.csv?${query}`)).body;

test("a window that a new period has closed is final once its hold is settled, as JSON and as CSV", async () => {
  const period = { every: "month", zone: "Europe/Berlin", from: "2027-01-17T09:30" };
  const first = { startMs: ms("2027-01-17T08:30Z"), endMs: ms("2027-02-17T08:30Z") };
  expect(await ok("PUT", "/v1/customers/use:{acme}/period", period)).toEqual({
    customer: "use:{acme}",
    isNew: true,
    ...first,
  });
  expect((await ok("GET", "/v1/customers/{acme}"))["period"]).toEqual({ of: "use:{acme}", ...period, ...first });
  await ok("POST", "/v1/counters/use:{acme}:add", { delta: "30" });
  await ok("POST", "/v1/holds", { id: "job", forMs: "600000", ...amounts("use:{acme}", 20) });
  clock.nowMs += 1_000;
  for (const isNew of [true, false])
    expect(await ok("POST", "/v1/customers/use:{acme}:newPeriod", { id: "upgrade" })).toMatchObject({ isNew });
  const window = {
    startMs: first.startMs,
    endMs: String(clock.nowMs),
    used: "30",
    limit: "100",
    state: "closed",
    holds: 1,
  };
  for (const query of ["key=use:{acme}", "customer={acme}"]) {
    const keys = [{ key: "use:{acme}", windows: [{ ...window, holdIds: ["job"] }] }];
    expect(await ok("GET", `/v1/windows?${query}`)).toMatchObject({ keys, cursor: null });
  }
  await ok("POST", "/v1/holds/job:settle", amounts("use:{acme}", 15));
  await ok("POST", "/v1/counters/use:{acme}:add", { delta: "2" });
  for (const query of ["key=use:{acme}", "customer={acme}", "prefix=use:"]) {
    expect((await csv(query)).split("\n")).toEqual([
      "key,start,end,used,limit,state,holds,since",
      '"use:{acme}",2027-01-17T08:30:00.000Z,2027-02-10T00:00:01.000Z,45,100,final,0,2027-02-10T00:00:00.000Z',
      '"use:{acme}",2027-02-10T00:00:01.000Z,2027-03-10T00:00:01.000Z,2,100,open,0,2027-02-10T00:00:00.000Z',
      ",,,,,end,,",
      "",
    ]);
    expect((await csv(`${query}&until=2027-03-01`)).match(/final|open/g)).toEqual(["final"]);
    expect((await csv(`${query}&after=${clock.nowMs}`)).match(/final|open/g)).toEqual(["open"]);
  }
});

async function addToMany(count: number, suffix = ""): Promise<readonly string[]> {
  const keys = Array.from({ length: count }, (_, index) => `use:{${index}}${suffix}`);
  await Promise.all(
    keys.map((key) => submit(cluster.router, { type: "add", database: 0, key: Buffer.from(key), delta: 1 })),
  );
  return keys.toSorted();
}

test("the pages of a prefix and its download have each key once, over all shards", async () => {
  const keys = await addToMany(1_500);
  await ok("POST", "/v1/counters/other:add", { delta: "1" });
  const pages: (readonly KeyWindows[])[] = [];
  for (let cursor: unknown = "0"; typeof cursor === "string";) {
    const page = await ok("GET", `/v1/windows?prefix=use:&count=100&cursor=${cursor}`);
    pages.push(page["keys"] as readonly KeyWindows[]);
    cursor = page["cursor"];
  }
  expect(pages.length).toBeGreaterThan(5);
  expect(pages.flatMap((page) => page.map(({ key }) => key)).toSorted()).toEqual(keys);
  expect((await csv("prefix=use:")).match(/use:[^"]*/g)?.toSorted()).toEqual(keys);
});

test("a download waits for its reader, and one that fails has neither its last row nor a regular end", async () => {
  // 32 MB, which is more than the buffers of a connection take.
  await addToMany(8_000, "x".repeat(4_000));
  const origin = await http.application.listen({ host: "127.0.0.1", port: 0 });
  const scans = vi.spyOn(cluster.router, "submit");
  const [response] = (await once(get(`${origin}/v1/windows.csv?prefix=use:`), "response")) as [IncomingMessage];
  // Without backpressure, every few turns would bring another scan until the last one.
  for (let turn = 0; turn < 2_000; turn++) await new Promise(setImmediate);
  scans.mockImplementation((caller, tag) => {
    caller.fail(tag, new QuipuError("NOQUORUM", "the shard has no leader"));
    caller.flush();
  });
  let text = "";
  await expect(async () => {
    for await (const piece of response) text += String(piece);
  }).rejects.toThrow("aborted");
  expect(text).toMatch(/^key,.*\n"use:/);
  expect(text.includes(",end,,")).toBe(false);
  expect(await http.send("GET", "/v1/windows.csv")).toMatchObject({ status: 503, body: { code: "NOQUORUM" } });
});

test.each([
  ['a,"b"\r\nc', '"a,""b""\r\nc"'],
  ["a;=1+1", '"a;=1+1"'],
  ...["=1+1", "+1", "-1", "@a", "\t=1", " =1", "'a"].map((key) => [key, `"'${key}"`]),
])("the key %j is one field of CSV, and no formula", (key, field) => {
  const window = { startMs: "0", endMs: "1", used: "-5", limit: null, state: "final", holds: 0 } as const;
  expect(csvRows({ key, sinceMs: null, windows: [window] })).toBe(
    `${field},1970-01-01T00:00:00.000Z,1970-01-01T00:00:00.001Z,-5,,final,0,\n`,
  );
});

test("a customer's key says whether it has a rate, with which it counts up despite a minimum", async () => {
  await ok("PUT", "/v1/rules", {
    rules: [
      { prefix: "calls:", min: "0", rate: "10/day" },
      { prefix: "left:", min: "0" },
    ],
  });
  for (const key of ["calls:{paced}", "left:{paced}"]) await ok("POST", `/v1/counters/${key}:add`, { delta: "3" });
  expect((await ok("GET", "/v1/customers/{paced}"))["keys"]).toMatchObject([{ hasRate: true }, { hasRate: false }]);
});

test("grants are listed with their starts, revoked and charged back, and erased with their customer", async () => {
  const [path, startsAtMs] = ["/v1/counters/credit:{acme}", ms("2027-03-01")];
  await ok("POST", `${path}:grant`, { id: "paid", amount: "500" });
  await ok("POST", `${path}:grant`, { id: "march", amount: "70", startsAtMs });
  await ok("POST", `${path}:add`, { delta: "-120" });
  const none = { expiresAtMs: null, held: "0", expired: "0", revoked: "0" };
  const grants = [
    { ...none, id: "paid", state: "active", startsAtMs: null, amount: "500", left: "380", spent: "120" },
    { ...none, id: "march", state: "pending", startsAtMs, amount: "70", left: "70", spent: "0" },
  ];
  expect((await ok("GET", `${path}/available`))["grants"]).toEqual(grants);
  const keys = [{ key: "credit:{acme}", windows: [], counter: { value: "380", min: "0", grants } }];
  expect(await ok("GET", "/v1/customers/{acme}")).toMatchObject({ period: null, keys });
  const totals = { key: "credit:{acme}", amount: "500", revoked: "380", held: "0", spent: "120", expired: "0" };
  for (const isNew of [true, false])
    expect(await ok("POST", `${path}:revoke`, { id: "paid" })).toEqual({ ...totals, isNew, value: "0", charged: "0" });
  const charged = await ok("POST", `${path}:revoke`, { id: "paid", chargeback: true });
  expect(charged).toEqual({ ...totals, isNew: true, value: "-120", charged: "120" });

  const erase = () => ok("DELETE", "/v1/customers/{acme}", undefined, { "idempotency-key": "erase-1" });
  expect(await erase()).toEqual({ customer: "{acme}", keys: 1 });
  expect((await ok("GET", "/v1/customers/{acme}"))["keys"]).toEqual([]);
  // A late repetition leaves the customer's new keys alone.
  await ok("POST", `${path}:grant`, { id: "again", amount: "5" });
  expect(await erase()).toEqual({ customer: "{acme}", keys: 1 });
  expect(await ok("GET", path)).toMatchObject({ value: "5" });
});

test("a hold over shards grows and is settled in parts, and a part names what found no room", async () => {
  await ok("POST", "/v1/counters/credit:b:grant", { id: "paid", amount: "500" });
  const both = (total: number) => ({
    amounts: [
      { key: "use:a", delta: String(total) },
      { key: "credit:b", delta: String(-total) },
    ],
  });
  await ok("POST", "/v1/holds", { id: "job", forMs: "600000", ...both(10) });
  for (const total of [60, 40])
    expect(await ok("POST", "/v1/holds/job:grow", both(total))).toEqual({ id: "job", ...both(60) });
  expect((await http.send("POST", "/v1/holds/job:grow", both(101))).body).toMatchObject({ code: "OUT_OF_BOUNDS" });
  const part = (total: number) => ok("POST", "/v1/holds/job:settle", { ...both(total), isPart: true });
  expect(await part(50)).toMatchObject({ values: ["50", "450"], unbooked: [] });
  expect(await part(130)).toMatchObject({
    values: ["60", "370"],
    pastWindows: [],
    unbooked: [{ key: "use:a", delta: "70" }],
  });
  expect(await ok("GET", "/v1/holds/job")).toMatchObject({ state: "open" });
});

test("bad input is a definite error that changes nothing", async () => {
  await ok("POST", "/v1/holds", { id: "job", forMs: "600000", ...amounts("use:{acme}", 20) });
  await ok("POST", "/v1/holds/job:settle", { ...amounts("use:{acme}", 10), isPart: true });
  const before = await ok("GET", "/v1/customers/{acme}");
  const late = { id: "g", amount: "5", startsAtMs: ms("2027-04-01"), expiresAtMs: ms("2027-03-01") };
  for (const [request, body, status, code, detail] of [
    [
      "PUT customers/{acme}/period",
      { every: "month", zone: "Europe/Berln" },
      400,
      "INVALID_ARGUMENT",
      "not a time zone",
    ],
    ["PUT customers/acme/period", { every: "month" }, 400, "INVALID_ARGUMENT", "acme is not a customer"],
    ["POST counters/credit:{acme}:grant", late, 400, "INVALID_ARGUMENT", "must start before it expires"],
    ["POST holds/job:settle", amounts("use:{acme}", 9), 400, "INVALID_ARGUMENT", "has already settled 10"],
    ["POST holds/job:settle", { isPart: true }, 400, "INVALID_ARGUMENT", "PART needs"],
    ["DELETE customers/{acme}", undefined, 409, "HELD", "use:{acme} has 1 open hold"],
    ["PUT counters/use:{acme}", { value: "0" }, 409, "KEPT", "keeps its usage"],
    ["GET windows?key=a&prefix=b", undefined, 400, "INVALID_ARGUMENT", "only one of"],
    ["GET windows.csv?until=2027-02-30", undefined, 400, "INVALID_ARGUMENT", "UNTIL takes"],
    ["GET windows.csv?until=1803859200", undefined, 400, "INVALID_ARGUMENT", "looks like seconds"],
    ["GET windows.csv?after=2027-03-01&until=2027-02-01", undefined, 400, "INVALID_ARGUMENT", "swap the two"],
    ["POST counters/credit:{acme}:grant", { ...late, startsAtMs: "1803859200" }, 400, "INVALID_ARGUMENT", "seconds"],
  ] as const) {
    const [method = "", path] = request.split(" ");
    const problem = { status, code, outcome: "definite", detail: expect.stringContaining(detail) as unknown };
    expect((await http.send(method, `/v1/${path}`, body)).body, request).toMatchObject(problem);
  }
  expect(await ok("GET", "/v1/customers/{acme}")).toEqual(before);
});

test("a user needs the right to the whole prefix of a customer", async () => {
  const server = await openSecured();
  await server.ask(adminSecret, "PUT", "/v1/rules", { rules: [{ prefix: "use:", every: "month", keep: "2" }] });
  const tokens = {
    reader: await server.add("reader", { read: ["use:"] }),
    writer: await server.add("writer", { write: ["use:"] }),
    billing: await server.add("billing", { write: ["use:"], rules: ["use:"] }),
  };
  const all = Object.keys(tokens);
  for (const [request, body, allowed] of [
    ["GET customers/use:{acme}", undefined, all],
    ["GET customers/{acme}", undefined, []],
    ...["windows", "windows.csv"].flatMap((path) => [
      ...["prefix=use:", "key=use:a", "customer=use:{a}"].map(
        (query) => [`GET ${path}?${query}`, undefined, all] as const,
      ),
      ...["prefix=us", "key=other", "customer={a}", ""].map(
        (query) => [`GET ${path}?${query}`, undefined, []] as const,
      ),
    ]),
    ["POST counters/use:a:revoke", { id: "g" }, ["writer", "billing"]],
    ["PUT customers/use:{acme}/period", { every: "year" }, ["billing"]],
    ["POST customers/use:{acme}:newPeriod", { id: "n" }, ["billing"]],
    ["DELETE customers/use:{acme}", undefined, ["billing"]],
    ["DELETE customers/{acme}", undefined, []],
  ] as const) {
    const [method = "", path] = request.split(" ");
    for (const [name, token] of Object.entries(tokens)) {
      const [status] = await server.ask(token, method, `/v1/${path}`, body);
      expect([request, name, status]).toEqual([request, name, allowed.some((each) => each === name) ? 200 : 403]);
    }
  }
});

test.each(["prefix=usage:", "key=usage:a"])(
  "without KEEP, %s gets an error instead of an empty file",
  async (query) => {
    const { statusCode, body } = await http.application.inject(`/v1/windows.csv?${query}`);
    expect([statusCode, body]).toEqual([400, expect.stringContaining("no rule with KEEP")]);
  },
);
