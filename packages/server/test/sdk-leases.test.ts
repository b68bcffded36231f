/** `local: true` in the SDK: a real RESP server, in virtual time. */
import type { AdmitOptions, PlanDefinition } from "quipudb-client";
import { expect, test } from "vitest";
import { setUp } from "./sdk-wires.ts";

const monthly = { meter: "requests", included: 100_000, every: "month" };
const tokens = { meter: "tokens", max: 1e9 };
const local = { local: true };

async function withPlan(pro: PlanDefinition = { monthly, tokens }) {
  const wires = await setUp();
  const { clock, client, other, traffic } = wires;
  await clock.until(
    other.plans().apply({ default: "pro", plans: { pro, blocked: { monthly: { ...monthly, included: 0 } } } }),
  );
  const api = client.plans();
  const counts = { admitted: 0, refused: 0 };
  const admit = (options: AdmitOptions = local, customer = "acme") => api.admit(customer, { requests: 1 }, options);
  return {
    ...wires,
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
  expect(sent("LEASE")).toBe(sent("FINISH"));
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
