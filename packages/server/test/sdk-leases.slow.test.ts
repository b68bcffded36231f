/** `local: true` in the SDK: a real RESP server, in virtual time. */
import type { AdmitOptions, PlanDefinition } from "quipudb-client";
import { expect, test } from "vitest";
import { setUp } from "./sdk-wires.ts";

const monthly = { meter: "requests", included: 100_000, every: "month" };
const tokens = { meter: "tokens", max: 1e9 };
const blocked = { monthly: { ...monthly, included: 0 } };
const keyed = { tokens, byKey: { meter: "requests", per: "key", rate: "10/second" } };
const local = { local: true };

async function withPlan(pro: PlanDefinition = { monthly, tokens }, shared: PlanDefinition = {}) {
  const wires = await setUp();
  const { clock, client, other, traffic } = wires;
  await clock.until(other.plans().apply({ default: "pro", plans: { pro, blocked, keyed }, shared }));
  const api = client.plans();
  const counts = { admitted: 0, refused: 0 };
  const admit = (options: AdmitOptions = local, customer = "acme") => api.admit(customer, { requests: 1 }, options);
  return {
    ...wires,
    api,
    admit,
    counts,
    sent: (word: string) => traffic.sent.split(`${word}\r\n`).length - 1,
    usage: async () =>
      (await clock.until(other.plans().usage())).map(({ included, unconfirmed }) => [
        Number(included),
        Number(unconfirmed),
      ]),
    /** Asks 200 times a second. */
    serve: async (ms: number, options?: AdmitOptions) => {
      for (let passed = 0; passed < ms; passed += 50) {
        for (let count = 0; count < 10; count++)
          void admit(options).then(({ allowed }) => counts[allowed ? "admitted" : "refused"]++);
        await clock.pass(50);
      }
    },
  };
}

test("a busy customer costs a few commands a second, and its usage is exact once it is quiet", async () => {
  const { clock, serve, sent, usage, counts, admit } = await withPlan();
  await serve(10_000);
  expect(sent("Q.ADMIT")).toBeLessThan(60);
  expect((await admit()).headers["RateLimit-Policy"]).toMatch(/^"monthly";q=100000/);
  await clock.pass(3_000);
  expect([counts, await usage()]).toEqual([{ admitted: 2_000, refused: 0 }, [[2_001, 0]]]);
  expect(sent("LEASE")).toBe(sent("FINISH") + sent("CANCEL"));
});

test("a quiet customer, an id, an estimate and a limit on concurrency go to the server", async () => {
  const { clock, serve, sent, admit } = await withPlan();
  for (let count = 0; count < 20; count++) await clock.until(admit()).then(() => clock.pass(200));
  expect([sent("Q.ADMIT"), sent("LEASE")]).toEqual([20, 0]);
  await serve(1_000);
  const before = sent("Q.ADMIT");
  await clock.until(
    Promise.all([admit(), admit({ ...local, id: "own" }), admit({ ...local, estimate: { tokens: 5 } })]),
  );
  expect(sent("Q.ADMIT") - before).toBe(2);
  const slots = await withPlan({ monthly, running: { concurrent: 100 } });
  await slots.serve(1_000);
  expect(slots.counts).toEqual({ admitted: 100, refused: 100 });
});

test("the whole limit is used and none beyond it, and the flood after that costs a command a second", async () => {
  const { serve, sent, counts, usage } = await withPlan({ monthly: { ...monthly, included: 1_500 } });
  await serve(12_000);
  const before = sent("Q.ADMIT");
  await serve(5_000);
  // The requests of one turn are sent before the first refusal is back.
  expect(sent("Q.ADMIT") - before).toBeLessThanOrEqual(5 * 10);
  expect([counts.admitted, await usage()]).toEqual([1_500, [[1_500, 0]]]);
});

test("no request waits during an outage of a second", async () => {
  const { serve, counts, traffic } = await withPlan();
  await serve(4_000);
  traffic.isDeaf = true;
  await serve(1_000);
  expect(counts).toEqual({ admitted: 1_000, refused: 0 });
});

test("a new plan takes effect within five seconds, also for a client that is cut off", async () => {
  const { clock, serve, counts, other, powerOff } = await withPlan();
  await serve(2_000);
  powerOff();
  await clock.until(other.plans().customer("acme").set({ plan: "blocked" }));
  await serve(5_000);
  const { admitted } = counts;
  await serve(2_000);
  expect([admitted > 400, counts.admitted]).toEqual([true, admitted]);
});

test.each(["wallMs", "monotonicMs"] as const)("a pause that only %s shows ends the leases", async (kind) => {
  const { clock, serve, sent, admit, skew } = await withPlan();
  await serve(2_000);
  const before = sent("USE");
  skew[kind] += 4_600;
  await clock.until(admit());
  expect(sent("USE")).toBe(before + 1);
});

test("usage after a local admission is booked once, whether the work is short or long", async () => {
  const { clock, serve, admit, other, client } = await withPlan();
  await serve(1_000);
  const [short, long] = [await admit(), await admit()];
  short.use({ tokens: 7 });
  await clock.until(short.finish());
  long.use({ tokens: 20 });
  await clock.pass(3_000);
  expect(await clock.until(other.counter("api:tokens:{acme}").get())).toBe(27n);
  long.use({ tokens: 100 });
  await clock.until(client.close());
  expect(await clock.until(other.getMany(["api:tokens:{acme}", "api:monthly:{acme}"]))).toEqual([127n, 202n]);
});

const minutely = { meter: "requests", max: 100_000, every: "1m" };

test.each([
  ["a customer's", { minutely }, {}],
  ["a shared", { monthly: { ...monthly, included: 1e9 } }, { minutely }],
])("a lease of %s quota is not spent in the next window after a lost reply", async (_, pro, shared) => {
  const { clock, serve, counts, other, traffic, wires, admit } = await withPlan(pro, shared);
  await clock.pass((119_900 - (clock.wallMs() % 60_000)) % 60_000);
  await clock.until(admit());
  traffic.isDeaf = true;
  await serve(50);
  await serve(50);
  await clock.pass(50);
  expect((await clock.until(other.plans().admit("acme", { requests: 100_000 }))).allowed).toBe(true);
  traffic.isDeaf = false;
  for (const wire of wires) wire.reset();
  await clock.pass(300);
  const { admitted } = counts;
  await serve(2_000);
  expect(counts.admitted).toBe(admitted);
});

test("usage that no lease can take is reported by itself, and fails alone", async () => {
  const { clock, serve, admit, usage, other } = await withPlan({ monthly, tokens: { ...tokens, max: "unlimited" } });
  const finish = async (amounts: Record<string, number>) => {
    const pass = await clock.until(admit());
    pass.use(amounts);
    await clock.until(pass.finish());
  };
  await serve(1_000);
  await finish({ tokens: 1 });
  await serve(4_000);
  await expect(finish({ tokns: 5 })).rejects.toMatchObject({ code: "INVALID_ARGUMENT" });
  await finish({ tokens: 6e14 });
  await finish({ tokens: 6e14 });
  await clock.pass(3_000);
  expect(await usage()).toEqual([[1_004, 0]]);
  expect(await clock.until(other.counter("api:tokens:{acme}").get())).toBe(1_200_000_000_000_001n);
});

test("requests with an unknown meter do not keep the others from leases", async () => {
  const { serve, sent, api } = await withPlan();
  for (let second = 0; second < 5; second++) {
    api.admit("acme", { typo: 1 }, local).catch(() => undefined);
    await serve(1_000);
  }
  expect(sent("USE")).toBeLessThan(50);
});

test("a crash after a burst costs at most three times the burst", async () => {
  const { clock, admit, usage, powerOff } = await withPlan();
  for (let round = 0; round < 10; round++) {
    await clock.until(Promise.all(Array.from({ length: 30 }, () => admit())));
    await clock.pass(5);
  }
  await clock.pass(1_100);
  powerOff();
  await clock.pass(12_000);
  const [[included = 0, unconfirmed = 0] = []] = await usage();
  expect(included + unconfirmed).toBeGreaterThanOrEqual(300);
  expect(unconfirmed).toBeLessThanOrEqual(900);
});

test("usage is booked although the customer's new plan needs an attribute", async () => {
  const { clock, serve, admit, other } = await withPlan();
  await serve(1_000);
  const pass = await admit();
  await clock.pass(4_000);
  await clock.until(other.plans().customer("acme").set({ plan: "keyed" }));
  pass.use({ tokens: 700 });
  await clock.until(pass.finish());
  expect(await clock.until(other.counter("api:tokens:{acme}").get())).toBe(700n);
});

test("leases that are not used start no window", async () => {
  const { clock, serve, admit, other } = await withPlan({ session: { ...minutely, from: "first-use" } });
  await clock.until(admit());
  await clock.pass(57_000);
  await serve(2_800);
  await clock.pass(30_000);
  const { limits } = await clock.until(other.plans().customer("acme").limits());
  expect(limits).toMatchObject([{ left: 100_000n, resetAfterMs: 60_000 }]);
});

test("a request from a lease cannot be canceled, and says so", async () => {
  const { clock, serve, admit, api } = await withPlan();
  await serve(1_000);
  await expect(clock.until(api.cancel("acme", (await admit()).id))).rejects.toThrow("admitted from a lease");
});

test("the times of an answer from memory count from now", async () => {
  const { clock, serve, admit } = await withPlan({ minutely });
  await clock.pass((60_000 - (clock.wallMs() % 60_000)) % 60_000);
  await serve(5_000);
  expect((await admit()).headers["RateLimit"]).toMatch(/;t=5[56]$/);
  const slow = await withPlan({ pace: { meter: "requests", rate: "1/second" } });
  await slow.clock.until(Promise.all([slow.admit(), slow.admit()]));
  await slow.clock.pass(900);
  const refusal = await slow.admit();
  expect([refusal.verdict, slow.sent("Q.ADMIT")]).toEqual(["WAIT", 2]);
  expect(refusal.retryAfterMs).toBeLessThanOrEqual(100);
});

test("the guide's loop gives an unconfirmed amount back", async () => {
  const { clock, serve, usage, other, powerOff } = await withPlan();
  await serve(3_000);
  powerOff();
  await clock.pass(12_000);
  const [[included, unconfirmed] = []] = await usage();
  expect(unconfirmed).toBeGreaterThan(0);
  for (const { id } of await clock.until(other.holds({ owner: "lapsed lease", key: "api:monthly:{acme}" })))
    await clock.until(other.plans().cancel("acme", id.slice("api:{acme}:".length)));
  expect(await usage()).toEqual([[included, 0]]);
});
