/** What passes send, and what they do while the server is away: a real RESP server, in virtual time. */
import { type ClientOptions, type UnbookedError, type UnbookedPass } from "quipudb-client";
import { describe, expect, test } from "vitest";
import { outcomeOf, setUp } from "./sdk-wires.ts";

async function withPlans(hosts?: string, options?: ClientOptions) {
  const wires = await setUp(hosts, options);
  const { clock, client, other, traffic } = wires;
  const monthly = { meter: "tokens", included: 1_000, every: "month" };
  const plans = { slots: { monthly, running: { concurrent: 2 } }, plain: { monthly } };
  await clock.until(other.plans().apply({ default: "plain", plans }));
  await clock.until(other.plans().customer("acme").set({ plan: "slots" }));
  const dropped: UnbookedPass[] = [];
  return {
    ...wires,
    dropped,
    api: client.plans("api:", { onUnbooked: (pass) => dropped.push(pass) }),
    /** What is left of the allowance, and of the slots. */
    left: async (customer: string = "acme") =>
      (await clock.until(other.plans().customer(customer).limits())).limits.map(({ left }) => Number(left)),
    sent: (word: string) => traffic.sent.split(`${word}\r\n`).length - 1,
    heal: async () => {
      traffic.isDeaf = false;
      wires.powerOn();
      await clock.pass(8_000);
    },
  };
}

const estimate = { tokens: 100 };

test("a short pass costs one report, and none if it holds and uses nothing", async () => {
  const { clock, api, sent, left } = await withPlans();
  await clock.until((await clock.until(api.admit("anna", { tokens: 1 }))).finish());
  await clock.pass(5_000);
  expect(sent("Q.REPORT")).toBe(0);
  const pass = await clock.until(api.admit("acme", {}, { estimate }));
  await clock.pass(900);
  pass.use({ tokens: 500 });
  await clock.until(pass.finish());
  await clock.pass(5_000);
  expect([sent("Q.REPORT"), await left()]).toEqual([1, [500, 2]]);
});

test("a pass reports about every second and renews itself, and what it reported outlives its process", async () => {
  const { clock, api, sent, left, powerOff } = await withPlans();
  const pass = await clock.until(api.admit("acme", {}, { estimate: { tokens: 500 } }));
  for (let chunk = 0; chunk < 100; chunk++) {
    pass.use({ tokens: 1 });
    await clock.pass(100);
  }
  expect(sent("Q.REPORT")).toBeOneOf([9, 10]);
  await clock.pass(30_000);
  expect([sent("Q.REPORT") < 22, await left()]).toEqual([true, [500, 1]]);
  powerOff();
  await clock.pass(10_001);
  expect(await left()).toEqual([900, 2]);
  expect(pass.signal.aborted).toBe(false);
});

test("a forgotten pass falls silent", async () => {
  const { clock, api, sent, left } = await withPlans();
  await clock.until(api.admit("acme", {}, { estimate, idleMs: 20_000 }));
  await clock.pass(31_000);
  const reports = sent("Q.REPORT");
  await clock.pass(20_000);
  expect([sent("Q.REPORT"), await left()]).toEqual([reports, [1_000, 2]]);
});

describe.each(["committed", "refused", "never arrived", "never sent"] as const)("an admission that was %s", (fate) => {
  async function beginOutage() {
    const all = await withPlans();
    const { clock, other, traffic, powerOff } = all;
    const blockers = fate === "refused" ? [1, 2].map(() => other.plans().admit("acme")) : [];
    await clock.until(Promise.all(blockers));
    if (fate.startsWith("never")) powerOff();
    else traffic.isDeaf = true;
    if (fate === "never sent") for (const wire of all.wires) wire.reset();
    await clock.pass(5);
    const unblock = async () => {
      for (const blocker of blockers) await clock.until((await blocker).finish());
    };
    return { ...all, unblock };
  }

  async function admitInOutage(options: { ifUnavailable?: "allow" }) {
    const all = await beginOutage();
    const { clock, api, left, unblock } = all;
    const startMs = clock.monotonicMs();
    const pass = await clock.until(api.admit("acme", { tokens: 7 }, { estimate, ...options }));
    expect(clock.monotonicMs() - startMs).toBe(1_000);
    expect(pass.outage?.outcome).toBe(fate === "never sent" ? "definite" : "unknown");
    expect((await left())[0]).toBe(fate === "committed" ? 893 : 1_000);
    await unblock();
    return { ...all, pass };
  }

  /** The application's own id is never refused while it may have been charged. */
  async function admitOwnId() {
    const all = await beginOutage();
    const admitting = all.api.admit("acme", { tokens: 7 }, { estimate, id: "job" });
    expect(await all.clock.until(admitting.catch((error: unknown) => error))).toMatchObject(
      fate === "never sent" ? { status: 503 } : { code: "INDOUBT", outcome: "unknown" },
    );
    await all.unblock();
    return all;
  }

  test("is refused at its deadline, and leaves nothing behind", async () => {
    const { pass, heal, left, sent, dropped } = await admitInOutage({});
    expect([pass.allowed, pass.response().status, pass.headers]).toEqual([false, 503, { "Retry-After": "1" }]);
    await heal();
    expect([await left(), dropped]).toEqual([[1_000, 2], []]);
    expect([sent("Q.ADMIT"), sent("CANCEL") > 0]).toEqual(fate === "never sent" ? [0, false] : [1, true]);
  });

  test("can be retried under the application's id", async () => {
    const { clock, api, heal, left } = await admitOwnId();
    await heal();
    const pass = await clock.until(api.admit("acme", { tokens: 7 }, { estimate, id: "job" }));
    await clock.until(pass.finish());
    expect([pass.allowed, await left()]).toEqual([true, [993, 2]]);
  });

  test("can be canceled under the application's id, also after it has lapsed", async () => {
    const { clock, api, heal, left } = await admitOwnId();
    await heal();
    await clock.pass(10_000);
    for (let round = 0; round < 2; round++) await clock.until(api.cancel("acme", "job"));
    expect(await left()).toEqual([1_000, 2]);
  });

  test("is allowed if the application says so, and booked once afterwards", async () => {
    const { clock, pass, heal, left, dropped } = await admitInOutage({ ifUnavailable: "allow" });
    pass.use({ tokens: 300 });
    await pass.finish();
    await clock.pass(20_000);
    expect([pass.allowed, pass.signal.aborted]).toEqual([true, false]);
    await heal();
    expect([await left(), dropped]).toEqual([[693, 2], []]);
  });

  test("is booked even if the application never finishes it", async () => {
    const { heal, left } = await admitInOutage({ ifUnavailable: "allow" });
    await heal();
    expect((await left())[0]).toBe(fate === "committed" ? 893 : 993);
  });
});

test("a refusal after an attempt without an answer cancels the id, because that attempt may still arrive", async () => {
  const { clock, api, wires, silence, sent } = await withPlans();
  await clock.until(api.admit("anna", { tokens: 1_001 }));
  await clock.pass(100);
  expect(sent("CANCEL")).toBe(0);
  silence();
  const admitting = api.admit("anna", { tokens: 1_001 });
  await clock.pass(100);
  for (const wire of wires) wire.reset();
  expect(await clock.until(admitting)).toMatchObject({ allowed: false, outage: undefined });
  await clock.pass(100);
  expect(sent("CANCEL")).toBe(1);
});

test("such a refusal of the application's own id is an error, because the client must not cancel that", async () => {
  const { clock, api, wires, silence, sent } = await withPlans();
  silence();
  const admitting = outcomeOf(api.admit("anna", { tokens: 1_001 }, { id: "job" }));
  await clock.pass(100);
  for (const wire of wires) wire.reset();
  await clock.pass(900);
  expect([admitting.value, sent("Q.ADMIT"), sent("CANCEL")]).toMatchObject([{ code: "INDOUBT" }, 2, 0]);
});

test("of the admissions of one turn, only those whose callers still wait are repeated", async () => {
  const { clock, api, silence, left, sent } = await withPlans();
  silence();
  const calls = [1_000, 1_000, 20_000, 50].map((timeoutMs) => api.admit("anna", { tokens: 1 }, { timeoutMs }));
  const passes = await clock.until(Promise.all(calls));
  await clock.pass(1_000);
  expect(passes.map(({ status }) => status)).toEqual([503, 503, 200, 503]);
  expect([sent("Q.ADMIT"), await left("anna")]).toEqual([5, [999]]);
});

test("finish() outlasts a failover, and with 'allow' its caller does not wait for that", async () => {
  const { clock, api, powerOff, heal, left } = await withPlans();
  const modes = ["refuse", "allow"] as const;
  const passes = await clock.until(Promise.all(modes.map((ifUnavailable) => api.admit("acme", {}, { ifUnavailable }))));
  powerOff();
  for (const pass of passes) pass.use({ tokens: 20 });
  const outcomes = passes.map((pass) => outcomeOf(pass.finish().then(() => "done")));
  for (let round = 0; round < 3; round++) await clock.pass(40_000);
  expect(outcomes).toEqual([{}, { value: "done" }]);
  await heal();
  expect([outcomes[0], await left()]).toEqual([{ value: "done" }, [960, 2]]);
});

test("close() finishes all passes, after their listeners have counted the last usage", async () => {
  const { clock, client, api, left } = await withPlans();
  const pass = await clock.until(api.admit("acme", {}, { estimate }));
  pass.signal.addEventListener("abort", () => pass.use({ tokens: 5 }));
  const racing = outcomeOf(api.admit("acme", { tokens: 1 }));
  await clock.until(client.close());
  expect([await left(), racing.value]).toMatchObject([[995, 2], { code: "CONNECTION_LOST" }]);
  await pass.finish();
  await expect(api.admit("acme", {}, { ifUnavailable: "allow" })).rejects.toThrow(/client is closed/);
});

test("close() names what is unbooked, and another client can resend it, also twice", async () => {
  const { clock, client, other, api, traffic, left } = await withPlans();
  const pass = await clock.until(api.admit("acme", { tokens: 1 }, { estimate }));
  traffic.isDeaf = true;
  await clock.until(api.admit("acme", { tokens: 400 }));
  const late = await clock.until(api.admit("acme", { tokens: 20 }, { ifUnavailable: "allow" }));
  pass.use({ tokens: 2 });
  late.use({ tokens: 30 });
  const finishing = outcomeOf(pass.finish());
  const error = (await clock.until(client.close().catch((thrown: unknown) => thrown))) as UnbookedError;
  expect(finishing.value).toMatchObject({ code: "CONNECTION_LOST", outcome: "unknown" });
  expect(error.message).toContain(pass.id);
  const passes = JSON.parse(JSON.stringify(error.passes)) as UnbookedPass[];
  expect(passes.map(({ action }) => action)).toEqual(["finish", "cancel", "finish"]);
  for (const each of [...passes, ...passes]) await clock.until(other.plans().resend(each));
  expect(await left()).toEqual([947, 2]);
});

test("a machine that has slept for hours is admitted at once", async () => {
  const { clock, api, skew, sent } = await withPlans();
  skew.monotonicMs = -5 * 3_600_000;
  for (let round = 0; round < 2; round++) expect((await clock.until(api.admit("anna"))).allowed).toBe(true);
  expect(sent("Q.ADMIT")).toBe(3);
});
