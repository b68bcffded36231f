/** Plans through the SDK, as an application tests them: with `open()` and its clock. */
import type { Pass, PlansFile, UnbookedPass } from "quipudb-client";
import { expect, onTestFinished, test } from "vitest";
import { open } from "../src/embedded/open.ts";

const dayMs = 86_400_000;

const file: PlansFile = {
  default: "free",
  plans: {
    free: {
      requests: { meter: "requests", per: "key", rate: "2/minute" },
      monthly: { meter: "tokens", included: 1_000, every: "period" },
    },
    pro: {
      speed: { meter: "tokens", rate: "3000/minute" },
      running: { concurrent: 2 },
      // oxlint-disable-next-line unicorn/no-thenable
      monthly: { meter: "tokens", included: 10_000n, then: "credit", every: "period" },
      images: { meter: "images", max: 10, every: "day" },
      trial: { meter: "requests", max: 1, every: "day", enforce: false },
    },
  },
};

async function setUp() {
  const client = await open({ memory: true, now: "2027-01-15T12:00:00Z" });
  onTestFinished(() => client.close());
  const dropped: UnbookedPass[] = [];
  const api = client.plans("api:", { onUnbooked: (pass) => dropped.push(pass) });
  await api.apply(file);
  const acme = api.customer("acme");
  await acme.set({ plan: "pro" });
  const left = async (name: string) => (await acme.limits()).limits.find((limit) => limit.name === name)?.left;
  const booked = (name: string = "monthly") => client.counter(`api:${name}:{acme}`).get();
  return { client, clock: client.clock, api, acme, left, booked, dropped };
}

const per = { key: "k1" };

test("a refusal is a result with a complete response, and ends when the rate has drained", async () => {
  const { api, clock } = await setUp();
  const admit = () => api.admit("anna", { requests: 1 }, { per });
  const [first, , third] = await Promise.all([admit(), admit(), admit()]);
  expect(first).toMatchObject({ allowed: true, plan: "free", status: 200 });
  expect(first.headers["RateLimit"]).toMatch(/^"requests";r=1;t=30, "monthly";r=1000;t=\d+$/);
  expect(third).toMatchObject({ allowed: false, verdict: "WAIT", retryAfterMs: 30_000 });
  expect(JSON.parse(JSON.stringify(third)).limits[0]).toMatchObject({ name: "requests", left: "0", refusal: "WAIT" });
  const response = third.response();
  expect([response.status, response.headers.get("retry-after")]).toEqual([429, "30"]);
  expect(await response.json()).toMatchObject({ status: 429, "violated-policies": ["requests"] });
  expect(third.signal.aborted).toBe(true);
  expect(() => third.use({ tokens: 1 })).toThrow(/was refused/);
  await third.finish();
  await clock.advance(30_000);
  expect((await admit()).allowed).toBe(true);
});

test("usage goes to the allowance and then to credit, and the invoice is final after the period", async () => {
  const { api, acme, clock } = await setUp();
  await acme.grant("payment-7", 5_000);
  {
    await using pass = await api.admit("acme", { requests: 2 }, { estimate: { tokens: 2_000 } });
    pass.use({ tokens: 12_000 });
  }
  expect(await api.wouldHaveRefused()).toEqual([{ customer: "acme", limit: "trial", count: 1n }]);
  expect(await acme.revoke("payment-7")).toMatchObject({ revoked: 3_000n });
  await clock.advanceTo("2027-02-01T00:00:01Z");
  const row = { customer: "acme", limit: "monthly", included: 10_000n, paid: 2_000n, debt: 0n, isFinal: true };
  expect(await api.usage({ period: "2027-01" })).toMatchObject([row]);
  expect(await api.usage({ period: "2027-01", top: 1 })).toMatchObject([row]);
  expect(await api.usageCsv({ period: "2027-01" })).toMatch(/\n"acme",monthly,.*,10000,2000,0,0,final\n,+end\n$/);
});

/** Streams until the pass aborts, and gives the server time to answer between chunks. */
async function stream(pass: Pass, chunk: number, pause: () => Promise<unknown>): Promise<number> {
  let total = 0;
  for (; !pass.signal.aborted && total < 100_000; total += chunk) {
    pass.use({ tokens: chunk });
    await pause();
  }
  await pass.finish();
  return total;
}

test("a stream grows past its estimate and its rate, and stops exactly where its credit ends", async () => {
  const { api, acme, booked } = await setUp();
  await acme.grant("payment", 1_300);
  const pass = await api.admit("acme", {}, { estimate: { tokens: 1_000 } });
  expect(await stream(pass, 100, async () => [await booked(), await booked()])).toBe(11_300);
  expect(pass.signal.reason).toMatchObject({ code: "OUT_OF_BOUNDS", message: expect.stringContaining("monthly") });
  expect(await api.usage()).toMatchObject([{ included: 10_000n, paid: 1_300n, debt: 0n }]);
});

test("a stream that has got all that was left stops with its last chunk, and owes nothing", async () => {
  const { api, acme, booked } = await setUp();
  await acme.grant("payment", 200);
  const pass = await api.admit("acme", {}, { estimate: { tokens: 1_000 } });
  for (const tokens of [10_000, 100, 100, 100]) {
    pass.use({ tokens });
    if (pass.signal.aborted) break;
    for (let round = 0; round < 6; round++) await booked();
  }
  await pass.finish();
  expect(await api.usage()).toMatchObject([{ included: 10_000n, paid: 200n, debt: 0n }]);
});

test("a shared quota stops a stream, but a shared rate or slot does not", async () => {
  const { api, booked } = await setUp();
  const pace = { meter: "tokens", rate: "100/day" };
  await api.apply({ ...file, shared: { pace, gpus: { concurrent: 1 }, budget: { meter: "tokens", max: 2_000 } } });
  const pass = await api.admit("acme");
  expect(await stream(pass, 100, async () => [await booked(), await booked(), await booked()])).toBe(2_000);
  expect(pass.signal.reason).toMatchObject({ message: expect.stringMatching(/left of budget$/) });
});

test("a spend cap stops a stream that has no estimate, and can be lifted", async () => {
  const { api, acme, clock, booked } = await setUp();
  await acme.grant("payment", 9_000);
  await acme.set({ paidMax: { monthly: 500 } });
  expect(await stream(await api.admit("acme"), 100, async () => [await booked(), await booked()])).toBe(10_500);
  await clock.advance(600_000);
  expect((await api.admit("acme", { tokens: 1 })).allowed).toBe(false);
  await acme.set({ paidMax: { monthly: null } });
  expect((await api.admit("acme", { tokens: 1 })).allowed).toBe(true);
});

test("credit that arrives after a refused growth keeps the stream going", async () => {
  const { api, acme, clock } = await setUp();
  const pass = await api.admit("acme", {}, { estimate: { tokens: 3_000 } });
  for (const tokens of [9_000, 900]) {
    pass.use({ tokens });
    await clock.advance(1);
  }
  await acme.grant("payment", 9_000);
  pass.use({ tokens: 50 });
  await clock.advance(1_000);
  pass.use({ tokens: 1_000 });
  expect(pass.signal.aborted).toBe(false);
});

test("a live pass keeps its slot when the clock moves, and a forgotten one gives it back", async () => {
  const { api, clock, left, booked } = await setUp();
  const [busy, forgotten] = await Promise.all([api.admit("acme"), api.admit("acme")]);
  await clock.advance(400_000);
  expect(await api.admit("acme")).toMatchObject({ verdict: "WAIT" });
  busy.use({});
  await clock.advance(400_000);
  expect(await left("running")).toBe(1n);
  forgotten.use({ tokens: 7 });
  await Promise.all([busy.finish(), forgotten.finish(), forgotten.finish()]);
  expect([await left("running"), await booked()]).toEqual([2n, 7n]);
  expect(() => busy.use({ tokens: 1 })).toThrow(/is finished/);
});

test.each([0.5, 1.02, 3])(
  "a pass across %d days and the month's end loses nothing, and books nothing twice",
  async (days) => {
    const { api, clock, dropped } = await setUp();
    await clock.advanceTo("2027-01-31T23:00:00Z");
    const pass = await api.admit("acme", { tokens: 1 }, { estimate: { tokens: 1_000 } });
    pass.use({ tokens: 20 });
    await clock.advance(days * dayMs);
    pass.use({ tokens: 300 });
    await pass.finish();
    const included = async (period: string) => (await api.usage({ period }))[0]?.included ?? 0n;
    // After a day, January is final.
    expect([await included("2027-01"), await included("2027-02")]).toEqual(days < 1 ? [321n, 0n] : [21n, 300n]);
    expect(dropped).toEqual([]);
  },
);

test("a bad amount or an unknown meter is an error, and the other usage is booked", async () => {
  const { api, booked, left } = await setUp();
  const pass = await api.admit("acme");
  for (const images of [-1, 1.5, Number.NaN, 10n ** 16n, "1" as never])
    expect(() => pass.use({ images, tokens: 2 })).toThrow(/use\.images must be an integer/);
  expect(() => pass.use({ "a b": 1, images: 1 })).toThrow(/is not a name/);
  pass.use({ tokns: 5, images: 2, imgs: 1 });
  await expect(pass.finish()).rejects.toMatchObject({
    code: "INVALID_ARGUMENT",
    message: expect.stringContaining("tokns"),
  });
  expect([await booked(), await booked("images"), await left("running")]).toEqual([10n, 3n, 2n]);
});

test("an unknown meter is named even if nobody finishes the pass", async () => {
  const { api, clock, dropped } = await setUp();
  (await api.admit("anna", {}, { per, idleMs: 1_000 })).use({ tokns: 5 });
  await clock.advance(2_000);
  expect(dropped).toMatchObject([{ customer: "anna", totals: { tokns: 5 }, reason: expect.stringContaining("tokns") }]);
});

test("what a failing handler could not store is kept for close()", async () => {
  const client = await open({ memory: true });
  const api = client.plans("api:", { onUnbooked: () => Promise.reject(new Error("the database is away too")) });
  await api.apply(file);
  (await api.admit("anna", {}, { per, idleMs: 1_000 })).use({ tokns: 5 });
  await client.clock.advance(2_000);
  await expect(client.close()).rejects.toMatchObject({ passes: [{ totals: { tokns: 5 } }] });
});

test("another process finishes a detached pass, and an id admits once", async () => {
  const { api, clock, left, booked } = await setUp();
  const admit = () => api.admit("acme", { tokens: 5 }, { id: "job-7", forMs: 60_000, estimate: { tokens: 100 } });
  const pass = await admit();
  await (await admit()).detach();
  pass.use({ tokens: 10 });
  await pass.detach();
  await clock.advance(30_000);
  expect([await booked(), await left("running")]).toEqual([15n, 1n]);
  for (let round = 0; round < 2; round++) await api.finish("acme", "job-7", { tokens: 40 });
  expect([await booked(), await left("running")]).toEqual([45n, 2n]);
  await expect(admit()).rejects.toMatchObject({ code: "HOLD_ENDED" });
  await expect(api.finish("acme", "job-8")).rejects.toMatchObject({ code: "NO_HOLD" });
});

test("a pass that another process has finished stops, and says what it could not book", async () => {
  const { api, clock, dropped } = await setUp();
  const pass = await api.admit("acme", {}, { estimate: { tokens: 100 } });
  await api.finish("acme", pass.id, { tokens: 1 });
  pass.use({ tokens: 9 });
  await clock.advance(1_000);
  expect(pass.signal.reason).toMatchObject({ code: "HOLD_ENDED" });
  expect(dropped).toMatchObject([{ id: pass.id, totals: { tokens: 9 } }]);
  await expect(pass.finish()).rejects.toMatchObject({ code: "HOLD_ENDED" });
});

test("plans are previewed, applied and read, and a customer keeps its usage when it moves", async () => {
  const { api, acme, left } = await setUp();
  await (await api.admit("acme", { tokens: 400 })).finish();
  const raised = { ...file, plans: { ...file.plans, extra: {} } };
  expect(await api.apply(raised, { preview: true })).toMatchObject({ changes: [{ subject: "plan", plan: "extra" }] });
  expect(Object.keys((await api.get())?.plans ?? {})).toEqual(["free", "pro"]);
  await acme.set({ plan: null, period: { every: "month", from: "2027-01-20" } });
  expect(await acme.limits({ per })).toMatchObject({
    plan: "free",
    isOwnPlan: false,
    limits: [{ left: 2n }, { left: 600n }],
  });
  await acme.newPeriod("payment");
  expect(await left("monthly")).toBe(1_000n);
});

test("bad input names its place, is never a free request, and changes nothing", async () => {
  const { client, api, acme, booked } = await setUp();
  const allow = { ifUnavailable: "allow" } as const;
  const bad = { idempotency_key: "k" } as never;
  const calls: [() => unknown, RegExp][] = [
    ...["a}b", "a:b", "", "é".repeat(65), "\uD800", 7 as never].map((name): [() => unknown, RegExp] => [
      () => api.admit(name, {}, allow),
      /the customer must be/,
    ]),
    [() => api.admit("acme", { tokns: 1 }, allow), /tokns/],
    [() => api.admit("anna", { tokens: 1 }, allow), /key/],
    [() => api.admit("acme", { tokens: -1 }, allow), /use\.tokens/],
    [() => api.admit("acme", new Map() as never, allow), /use must be an object/],
    [() => api.admit("acme", {}, { estimate: { tokens: undefined as never } }), /estimate\.tokens/],
    [() => api.admit("acme", {}, { per: { key: "x".repeat(10_000) } }), /per\.key/],
    [() => api.admit("acme", {}, { id: "" }), /the id/],
    [() => api.admit("acme", {}, { ifUnavailable: "open" as never }), /ifUnavailable/],
    [() => api.admit("acme", {}, { timeoutMs: 0 }), /timeoutMs/],
    [() => api.admit("acme", {}, { forMs: 1 }), /forMs/],
    [() => client.plans("{a}"), /prefix/],
    [() => api.apply({ ...file, prefix: "other:" }), /prefix/],
    [() => api.apply({ plans: { a: { b: { meter: "m", max: Infinity } } } }), /plans\.a\.b\.max/],
    [() => acme.set({ plan: "gold" }), /gold/],
    [() => acme.set({ plan: "free", paidMax: { montly: 1 } }), /paidMax\.montly/],
    [() => acme.grant("payment", 1, { credit: "credits" }), /then: credits/],
    ...[
      () => api.admit("acme", {}, bad),
      () => api.apply(file, bad),
      () => api.usage(bad),
      () => api.finish("acme", "id", {}, bad),
      () => acme.set(bad),
      () => acme.limits(bad),
      () => acme.grant("payment", 1, bad),
    ].map((call): [() => unknown, RegExp] => [call, /unknown option/]),
  ];
  for (const [call, message] of calls) {
    const failing = Promise.resolve().then(call);
    await expect(failing).rejects.toMatchObject({ code: "INVALID_ARGUMENT", outcome: "definite" });
    await expect(failing).rejects.toThrow(message);
  }
  expect([await booked(), (await acme.limits()).plan]).toEqual([0n, "pro"]);
});

test("a listener that finishes the pass books all amounts of the call that has aborted it", async () => {
  const { api, clock, booked } = await setUp();
  const pass = await api.admit("acme");
  pass.signal.addEventListener("abort", () => void pass.finish());
  for (const tokens of [9_000, 900]) {
    pass.use({ tokens });
    await clock.advance(1);
  }
  pass.use({ tokens: 100, images: 1 });
  expect(pass.signal.aborted).toBe(true);
  await pass.finish();
  expect([await booked(), await booked("images")]).toEqual([10_000n, 1n]);
});

test("end users learn nothing about shared limits, except when to retry", async () => {
  const { client, api } = await setUp();
  await api.apply({ ...file, shared: { provider: { meter: "tokens", rate: "600/minute" } } });
  const admit = (tokens: number) => api.admit("anna", { tokens }, { per });
  const [allowed, waiting, tooLarge] = [await admit(600), await admit(300), await admit(601)];
  expect(allowed.limits.filter(({ isShared }) => isShared)).toMatchObject([{ name: "provider", left: 0n }]);
  expect(allowed.headers["RateLimit-Policy"]).toBe('"requests";q=2;w=60, "monthly";q=1000');
  expect([waiting.status, waiting.headers["Retry-After"]]).toEqual([429, "30"]);
  expect(await waiting.response().json()).toMatchObject({ detail: "The service is at capacity. Retry in 30 s." });
  for (const pass of [allowed, waiting, tooLarge])
    expect(JSON.stringify(pass.headers) + (await pass.response().text())).not.toMatch(/provider|\b600\b/);
  expect(await client.counter("api:provider:{:shared}").get()).toBe(600n);
});
