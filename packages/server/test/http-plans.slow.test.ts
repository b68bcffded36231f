/** Plans over HTTP, and their metrics, on a real node with users. The rules of plans are tested in the state machine. */
import { adminSecret, openSecured } from "@quipu/testkit/fixtures/secured-server";
import { expect, test } from "vitest";

// oxlint-disable-next-line unicorn/no-thenable -- The plans file has this field.
const monthly = { meter: "tokens", included: 1_000, then: "credit", every: "period" };
const file = {
  default: "free",
  plans: {
    free: {
      requests: { meter: "requests", per: "key", rate: "2/day" },
      monthly,
      trial: { meter: "tokens", max: 10, every: "year", enforce: false },
    },
    pro: { monthly: { ...monthly, included: "2000" } },
  },
};

async function open(plans: object = file, flags: Readonly<Record<string, unknown>> = {}) {
  const server = await openSecured(flags);
  const send = async (method: string, path: string, body?: unknown, headers: Record<string, string> = {}) => {
    const response = await fetch(`http://127.0.0.1:${server.httpPort}/v1/plans/api:${path}`, {
      method,
      headers: { authorization: `Bearer ${adminSecret}`, "content-type": "application/json", ...headers },
      ...(body === undefined ? {} : { body: JSON.stringify(body) }),
    });
    const text = await response.text();
    const document = (text.startsWith("{") ? JSON.parse(text) : {}) as {
      id?: string;
      detail?: string;
      rows?: object[];
    };
    return { status: response.status, headers: Object.fromEntries(response.headers), body: document, text };
  };
  expect(await send("PUT", "", plans)).toMatchObject({ status: 200, body: { isChanged: true } });
  const admit = (body?: object, headers?: Record<string, string>) =>
    send("POST", "/customers/acme:admit", body, headers);
  const metrics = async () =>
    String((await server.ask(adminSecret, "GET", "/metrics"))[1])
      .split("\n")
      .filter((line) => /^quipu_(decisions|limit_refusals)/.test(line));
  return { server, send, admit, metrics };
}

const per = { key: "k1" };

test("a request is admitted, reports, is denied growth and finishes; the invoice has its usage", async () => {
  const { send, admit } = await open();
  const admitted = await admit({ use: { requests: 1 }, estimate: { tokens: "400" }, per });
  expect(admitted).toMatchObject({ status: 200, body: { allowed: true, plan: "free", isOpen: true } });
  expect(admitted.headers["ratelimit"]).toMatch(/^"requests";r=1;t=\d+, "monthly";r=600;t=\d+$/);
  const pass = `/customers/acme/passes/${admitted.body.id}`;
  expect(await send("POST", `${pass}:report`, { total: { tokens: 300 }, estimate: { tokens: 5_000 } })).toMatchObject({
    status: 200,
    body: { allowed: false, verdict: "PAY", isOpen: true },
  });
  for (const headers of [{}, { "idempotency-key": "again" }]) {
    const finished = await send("POST", `${pass}:finish`, { total: { tokens: 1_100 } }, headers);
    expect(finished).toMatchObject({ status: 200, body: { allowed: true, isOpen: false } });
  }
  const row = { customer: "acme", limit: "monthly", included: "1000", paid: "0", debt: "100", isFinal: false };
  expect((await send("GET", "/usage?customer=acme")).body).toMatchObject({ rows: [row], cursor: null });
  await send("POST", "/customers/%3D1%2B%22a%2F:admit", { use: { tokens: 7 }, per });
  expect((await send("GET", "/usage?top=1")).body).toMatchObject({ rows: [row] });
  const csv = await send("GET", "/usage.csv");
  expect(csv.headers["content-type"]).toBe("text/csv; charset=utf-8");
  expect(
    csv.text
      .replaceAll(/[\d-]+T[\d:.]+Z,/g, "")
      .split("\n")
      .sort(),
  ).toEqual([
    "",
    `"'=1+""a/",monthly,7,0,0,0,open`,
    '"acme",monthly,1000,0,100,0,open',
    ",,,,,,,,end",
    "customer,limit,start,end,included,paid,debt,unconfirmed,state",
  ]);
  expect((await send("GET", "/usage.csv?period=soon")).status).toBe(400);
  expect((await send("GET", "/would-refuse")).body.rows).toEqual([{ customer: "acme", limit: "trial", count: "1" }]);
});

test.each([1, 3])(
  "with %i shards, refusals have their status and headers, and count once on any protocol",
  async (shards) => {
    const { server, send, admit, metrics } = await open(
      { ...file, shared: { all: { meter: "tokens", max: 5_000 } } },
      { shards },
    );
    const redis = await server.client(adminSecret);
    const request = { use: { requests: 1, tokens: 6 }, per: { ...per, secret: "hidden" } };
    expect((await admit(request)).body).toMatchObject({ allowed: true, id: null, isOpen: false });
    await redis(..."Q.ADMIT api:{acme} USE requests 1 USE tokens 6 PER key k1".split(" "));
    const waiting = await admit(request);
    expect(waiting).toMatchObject({ status: 429, body: { allowed: false, verdict: "WAIT", id: null } });
    expect(waiting.body).toHaveProperty(
      "limits.0",
      expect.objectContaining({ name: "requests", left: "0", refusal: "WAIT" }),
    );
    expect(Number(waiting.headers["retry-after"])).toBeGreaterThan(43_000);
    expect(waiting.headers["ratelimit-policy"]).toContain('"requests";q=2;w=86400');
    expect(waiting.body).toHaveProperty(
      "limits",
      expect.arrayContaining([expect.objectContaining({ isShared: true })]),
    );
    expect(waiting.headers["ratelimit"]).not.toContain('"all"');
    await admit(request);
    const paying = await admit({ estimate: { tokens: 2_000 }, per: { key: "k2" } });
    expect([paying.status, paying.headers["retry-after"]]).toEqual([402, undefined]);
    expect((await admit({ use: { unknown: 1 }, per })).status).toBe(400);
    expect(await metrics()).toEqual([
      'quipu_decisions_total{prefix="api:",plan="free",command="admit",verdict="ALLOWED"} 2',
      'quipu_decisions_total{prefix="api:",plan="free",command="admit",verdict="WAIT"} 2',
      'quipu_decisions_total{prefix="api:",plan="free",command="admit",verdict="PAY"} 1',
      'quipu_limit_refusals_total{prefix="api:",plan="free",limit="trial",verdict="WAIT",enforced="false"} 1',
      'quipu_limit_refusals_total{prefix="api:",plan="free",limit="requests",verdict="WAIT",enforced="true"} 2',
      'quipu_limit_refusals_total{prefix="api:",plan="free",limit="monthly",verdict="PAY",enforced="true"} 1',
    ]);
    const refusals = await send("GET", "/customers/acme/refusals");
    expect(refusals.body).toMatchObject({
      refusals: [
        { verdict: "PAY", limits: ["monthly"], count: "1" },
        { verdict: "WAIT", limits: ["requests"], per, count: "2" },
      ],
    });
    expect(refusals.text).not.toMatch(/hidden|k2/);
    expect((await send("GET", "/customers/:shared")).body).toMatchObject({ limits: [{ name: "all", left: "4988" }] });
  },
);

test("a pass is named by the body, by an idempotency key of any length, or by the server if it takes a slot", async () => {
  const { send, admit } = await open({
    default: "a",
    plans: { a: { total: { meter: "n", max: 100 }, running: { concurrent: 4 } } },
  });
  const use = { n: 1 };
  const ids: unknown[] = [];
  for (const key of ["short/1", "k".repeat(255), `${"k".repeat(254)}2`]) {
    const [first, second] = [
      await admit({ use }, { "idempotency-key": key }),
      await admit({ use }, { "idempotency-key": `"${key}"` }),
    ];
    expect(second.body).toEqual(first.body);
    ids.push(first.body.id);
  }
  expect(ids[0]).toBe("short/1");
  expect((await admit({ id: "short/1", use }, { "idempotency-key": "other" })).body.id).toBe("short/1");
  expect((await admit({ id: "short/1", use: { n: 2 } })).status).toBe(422);
  const old = await admit({ use }, { "idempotency-key": "01800000-0000-7000-8000-000000000000" });
  expect(old.body).toMatchObject({ code: "IDEMPOTENCY_EXPIRED" });
  ids.push((await admit()).body.id);
  expect((await admit()).status).toBe(429);
  const limits = async () => (await send("GET", "/customers/acme")).body;
  expect(await limits()).toMatchObject({ limits: [{ left: "97" }, { left: "0" }] });
  for (const id of ids)
    expect((await send("POST", `/customers/acme/passes/${encodeURIComponent(String(id))}:cancel`)).status).toBe(200);
  expect(await limits()).toMatchObject({ limits: [{ left: "100" }, { left: "4" }] });
  // Usage of a request that was served while Quipu was away.
  const late = { total: { n: 5 }, use };
  expect((await send("POST", "/customers/acme/passes/late:finish", late)).body).toMatchObject({ code: "NO_HOLD" });
  await send("POST", "/customers/acme/passes/late:finish", { ...late, atMs: Date.now() });
  expect(await limits()).toMatchObject({ limits: [{ left: "94" }, { left: "4" }] });
});

test("plans are previewed, read back and deleted, and a customer changes its plan", async () => {
  const { send, admit, server } = await open();
  await admit({ use: { requests: 1, tokens: 900 }, per });
  const lower = { ...file, plans: { ...file.plans, free: { monthly: { ...monthly, included: 500 } } } };
  expect((await send("PUT", "?preview=true", lower)).body).toHaveProperty(
    "changes",
    expect.arrayContaining([expect.objectContaining({ limit: "monthly", customers: 1, customersAbove: 1 })]),
  );
  expect((await send("GET", "")).body).toMatchObject({ prefix: "api:", plans: { free: file.plans.free } });
  expect((await send("GET", "/customers/acme?per=key:k1&per=other:x")).body).toMatchObject({
    ...{ plan: "free", isOwnPlan: false },
    limits: [{ name: "requests", left: "1" }, { left: "100" }, { name: "trial", wouldHaveRefused: "1" }],
  });
  expect((await send("PUT", "/customers/acme", { plan: "pro" })).body).toEqual({
    customer: "acme",
    previousPlan: "free",
  });
  expect((await send("GET", "/customers/acme")).body).toMatchObject({ isOwnPlan: true, limits: [{ left: "1100" }] });
  await send("PUT", "/customers/acme", { plan: null });
  await server.ask(adminSecret, "DELETE", "/v1/customers/api:%7Bacme%7D");
  expect((await send("DELETE", "")).body).toEqual({ prefix: "api:", deleted: true });
  expect((await send("GET", "")).status).toBe(404);
});

test("bad input gets an error that names the place, and changes nothing", async () => {
  const { send, server, metrics } = await open();
  const many = (from: number) => Object.fromEntries(Array.from({ length: 20 }, (_, index) => [`m${from + index}`, 1]));
  const admitting = (body: object, place: string) =>
    ["POST", "/customers/acme:admit", { per, ...body }, place] as const;
  for (const [method, path, body, place] of [
    ...[-1, 1.5, "1e3", "", null, 1e15 + 1, "9".repeat(400)].map((tokens) =>
      admitting({ use: { tokens } }, "use.tokens"),
    ),
    admitting({ use: { constructor: 1 } }, "meter constructor"),
    admitting({ use: many(0), estimate: many(20) }, "32 meters"),
    admitting({ estimates: {} }, "estimates"),
    admitting({ forMs: 0 }, "forMs"),
    admitting({ id: "é".repeat(40) }, "id of a pass"),
    admitting({ per: {} }, "per key"),
    ...["a:b", "}", "", "x".repeat(10_000)].map((key) => admitting({ per: { key } }, "attribute key")),
    ...["a%7D:%7Bb", ":shared", "x".repeat(10_000), "%C3%A9".repeat(100)].map(
      (name) => ["POST", `/customers/${name}:admit`, { per }, "customer"] as const,
    ),
    ["POST", "%7Bacme%7D/customers/b:admit", { per }, "prefix"],
    ["POST", "x/customers/acme:admit", { per }, "no plans"],
    ["GET", "/customers/acme?per=k1", undefined, "per"],
    ["PUT", "/customers/acme", { plan: "gold" }, "no plan gold"],
    ["PUT", "", { ...file, prefix: "other:" }, "prefix"],
    ["PUT", "", { plans: { a: { b: { meter: "n", maxx: 1 } } } }, "plans.a.b.maxx"],
    ["PUT", "", { plans: { a: { b: { meter: "n", rate: "0/minute" } } } }, "plans.a.b.rate"],
  ] as const) {
    const { body: problem } = await send(method, path, body);
    expect(problem, place).toMatchObject({ outcome: "definite", detail: expect.stringContaining(place) as unknown });
  }
  expect(await (await server.client(adminSecret))("DBSIZE")).toBe(0);
  expect(await metrics()).toEqual([]);
});

test("each route needs its right", async () => {
  const { server } = await open();
  const routes = {
    read: ["", "/usage", "/usage.csv", "/would-refuse", "/customers/a", "/customers/a/refusals"].map(
      (path) => ["GET", path] as const,
    ),
    write: [
      ["POST", "/customers/a:admit", { per }],
      ["POST", "/customers/a/passes/p:cancel", {}],
    ],
    rules: [["PUT", "/customers/a", { plan: "free" }]],
    admin: [["PUT", "", file]],
  } as const;
  for (const right of ["none", "read", "write", "rules"]) {
    const token = await server.add(
      right,
      right === "none" ? { write: ["other:"], rules: ["other:"] } : { [right]: ["api:"] },
    );
    for (const [needed, requests] of Object.entries(routes)) {
      const isAllowed = needed === right || (needed === "read" && right !== "none");
      for (const [method, path, body] of requests) {
        const [status] = await server.ask(token, method, `/v1/plans/api:${path}`, body);
        expect([right, method, path, status]).toEqual([right, method, path, isAllowed ? 200 : 403]);
      }
    }
    expect((await server.ask(token, "GET", "/v1/plans"))[1]).toHaveProperty(
      "prefixes.length",
      right === "none" ? 0 : 1,
    );
  }
});
