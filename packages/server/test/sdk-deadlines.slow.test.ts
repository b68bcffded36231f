/** The SDK's deadlines and signals, and the work that it finishes after them. */
import { type Client, type Lock, UnbookedError } from "quipudb-client";
import { describe, expect, test, vi } from "vitest";
import { outcomeOf, setUp } from "./sdk-wires.ts";

const forMs = 3_600_000;
const minuteMs = 60_000;

/** A client whose server is away, and which knows it. */
async function setUpOutage(options = {}) {
  const world = await setUp("a:1", options);
  const { clock, client, wires, powerOff } = world;
  const hold = await clock.until(client.hold({ "{a}use": 50, "{a}credit": -50 }, { forMs }));
  powerOff();
  for (const wire of wires) wire.reset();
  await clock.pass(1);
  return { ...world, hold };
}

describe("a call's own limit", () => {
  const calls: Record<string, (client: Client, options: object) => Promise<unknown>> = {
    add: (client, options) => client.counter("a").add(1, options),
    get: (client, options) => client.counter("a").get(options),
    info: (client, options) => client.counter("a").info(options),
    history: (client, options) => client.counter("a").history(options),
    throttle: (client, options) => client.counter("a").throttle({ count: 1, periodSeconds: 1, ...options }),
    "with a key": (client, options) => client.counter("a").add(1, { idempotencyKey: "k", ...options }),
    field: (client, options) => client.hash("h").add("a", 1, options),
    transaction: (client, options) => client.transaction((t) => [t.add("a", 1), t.add("b", 1)], options),
    hold: (client, options) => client.hold({ a: 1 }, { forMs, ...options }),
    list: (client, options) => client.list(options).next(),
    setRule: (client, options) => client.setRule("a", { max: 0 }, options),
    erase: (client, options) => client.customer("{b}").erase(options),
  };

  test.each(Object.entries(calls))("ends %s, which is then never sent", async (_, call) => {
    const { clock, client, other, powerOn } = await setUpOutage();
    const aborter = new AbortController();
    const timed = outcomeOf(call(client, { timeoutMs: 100 }));
    const aborted = outcomeOf(call(client, { signal: aborter.signal }));
    await clock.pass(99);
    expect([timed, aborted]).toEqual([{}, {}]);
    aborter.abort("bye");
    await clock.pass(1);
    expect(timed.value).toMatchObject({ code: "CONNECTION_LOST", outcome: "definite" });
    expect(aborted.value).toMatchObject({ code: "CANCELED", outcome: "definite", cause: "bye" });
    powerOn();
    await expect(clock.until(call(client, { signal: aborter.signal }))).rejects.toMatchObject({ code: "CANCELED" });
    await clock.until(client.counter("z").add());
    expect(await clock.until(other.counter("a").info())).toBeNull();
  });

  test("takes a call out of its batch, and leaves the others alone", async () => {
    const { clock, client, powerOn } = await setUpOutage();
    const counter = client.counter("a");
    const limits = [{ timeoutMs: 20 }, undefined, { timeoutMs: 10 }, { timeoutMs: minuteMs }, { timeoutMs: 30 }];
    const adds = limits.map((limit, at) => outcomeOf(counter.add(10 ** at, limit)));
    await clock.pass(100);
    powerOn();
    expect(await clock.until(counter.get())).toBe(1010n);
    const failed = { value: { outcome: "definite" } };
    expect(adds).toMatchObject([failed, { value: 10n }, failed, { value: 1010n }, failed]);
  });

  test("can be longer than that of the others in its batch", async () => {
    const { clock, client, powerOn } = await setUpOutage({ requestTimeoutMs: 100 });
    const usual = outcomeOf(client.counter("a").add(1));
    const long = client.counter("a").add(10, { timeoutMs: minuteMs });
    await clock.pass(101);
    expect(usual.value).toMatchObject({ outcome: "definite" });
    powerOn();
    expect(await clock.until(long)).toBe(10n);
  });

  test("gives an unknown outcome once the call was sent, and the batch is still applied once", async () => {
    const { clock, client, traffic } = await setUp();
    traffic.isDeaf = true;
    const short = outcomeOf(client.counter("a").add(1, { timeoutMs: 100 }));
    const read = outcomeOf(client.counter("a").get({ timeoutMs: 100 }));
    const usual = client.counter("a").add(10);
    await clock.pass(100);
    const message = "no reply within 100 ms: a:1 is connected, but has not answered";
    expect([short.value, read.value]).toMatchObject([{ outcome: "unknown", message }, { outcome: "definite" }]);
    traffic.isDeaf = false;
    expect(await clock.until(usual)).toBe(11n);
  });

  test.each([{ timeoutMs: 0 }, { timeoutMs: NaN }, { timeoutMs: "5" }, { signal: {} }])(
    "%o is refused",
    async (bad) => {
      const { client } = await setUp();
      for (const call of Object.values(calls))
        await expect(call(client, bad)).rejects.toMatchObject({ code: "INVALID_ARGUMENT" });
    },
  );
});

test("a time-out names the present trouble, and not one that is over", async () => {
  const { clock, client, traffic, powerOn } = await setUpOutage({ requestTimeoutMs: 1_000 });
  await expect(clock.until(client.counter("a").add())).rejects.toThrow(/the connection to a:1 closed/);
  powerOn();
  await clock.pass(10_000);
  await clock.until(client.counter("a").add());
  traffic.isDeaf = true;
  await expect(clock.until(client.counter("a").add())).rejects.toThrow(/ms: a:1 is connected, but has not answered$/);
});

describe.each([
  ["the client's time-out", () => ({})],
  ["its own time-out", () => ({ timeoutMs: 50 })],
  ["a signal that times out", (signal: AbortSignal) => ({ signal })],
  ["its signal", (signal: AbortSignal) => ({ signal })],
])("a call that is ended by %s", (how, limitOf) => {
  /** Makes the call, loses its reply, and lets the client reconnect after a minute. */
  async function lose(call: (client: Client, options: object) => Promise<unknown>, during: (other: Client) => unknown) {
    const { clock, client, other, traffic } = await setUp("a:1", { requestTimeoutMs: 200 });
    const aborter = new AbortController();
    traffic.isDeaf = true;
    const outcome = outcomeOf(call(client, limitOf(aborter.signal)));
    await clock.pass(100);
    aborter.abort(new DOMException("", how === "its signal" ? "AbortError" : "TimeoutError"));
    await clock.pass(50_000);
    expect(outcome.value).toBeInstanceOf(Error);
    expect(await clock.until(Promise.resolve(during(other)))).toHaveLength(1);
    traffic.isDeaf = false;
    await clock.pass(15_000);
    return await clock.until(Promise.resolve(during(other)));
  }

  test.each([{ a: 1 }, { a: 1, b: 1 }])("leaves no hold of %o", async (amounts) => {
    const left = await lose(
      (client, options) => client.hold(amounts, { forMs, ...options }),
      (other) => other.holds(),
    );
    expect(left).toEqual([]);
  });

  test("leaves a hold that has an id only after a time-out, so that it can be retried", async () => {
    const left = await lose(
      (client, options) => client.hold({ a: 1 }, { forMs, id: "job:1", ...options }),
      (other) => other.holds(),
    );
    expect(left).toMatchObject(how === "its signal" ? [] : [{ id: "job:1" }]);
  });

  test("leaves no lock", async () => {
    const left = await lose(
      (client, options) => client.lock("own", { forMs, ...options }),
      (other) => other.locks({ prefix: "own" }),
    );
    expect(left).toEqual([]);
  });
});

test("a presence whose counter gets no reply leaves neither the counter nor its lock", async () => {
  const { clock, client, other, traffic } = await setUp();
  const made = outcomeOf(client.presence("online", { forMs, timeoutMs: 100 }));
  Object.defineProperty(traffic, "isDeaf", { get: () => traffic.sent.includes("Q.FENCE"), configurable: true });
  await clock.pass(50);
  expect(await clock.until(other.counter("online").get())).toBe(1n);
  await clock.pass(51);
  expect(made.value).toMatchObject({ outcome: "unknown" });
  Object.defineProperty(traffic, "isDeaf", { value: false });
  await clock.pass(15_000);
  const left = Promise.all([other.counter("online").info(), other.locks({ prefix: "online" })]);
  expect(await clock.until(left)).toEqual([null, []]);
});

test("a release that times out goes on", async () => {
  const { clock, client, other, wires, powerOff, powerOn } = await setUp("a:1", { requestTimeoutMs: 200 });
  const hold = await clock.until(client.hold({ a: 1 }, { forMs }));
  const lock = (await clock.until(client.lock("own", { forMs }))) as Lock;
  powerOff();
  for (const wire of wires) wire.reset();
  await clock.pass(1);
  for (const each of [hold, lock]) await expect(clock.until<unknown>(each.release())).rejects.toThrow(/within 200 ms/);
  powerOn();
  await clock.pass(15_000);
  expect(await clock.until(Promise.all([other.holds(), other.locks({ prefix: "own" })]))).toEqual([[], []]);
});

describe("a settlement", () => {
  const used = { "{a}use": 7, "{a}credit": -7 };

  test("must name every held counter, and 0 is allowed", async () => {
    const { clock, client } = await setUp();
    const hold = await clock.until(client.hold({ use: 50, credit: -50 }, { forMs }));
    for (const amounts of [{}, { use: 7 }, { use: 7, credits: -7 }]) {
      const ways = [
        () => hold.settle(amounts),
        () => client.holdById(hold.id).settle(amounts),
        () => client.transaction((t) => [t.settle(hold.id, amounts)]),
        () => client.transaction((t) => [t.hold({ credit: -1 }, { id: "b", forMs }), t.settle("b", amounts)]),
      ];
      for (const way of ways) await expect(clock.until<unknown>(way())).rejects.toThrow(/name every counter/);
    }
    expect((await clock.until(client.holdById(hold.id).settle({ use: 7, credit: 0 }))).values).toEqual([7n, 0n]);
  });

  test.each([0, 199_000, 239_000, 590_000])("outlasts five minutes, %i ms into a session", async (ageMs) => {
    const { clock, client, other, held, traffic } = await setUp("a:1", { requestTimeoutMs: 100 });
    await clock.until(held.release());
    const hold = await clock.until(client.hold({ "{a}use": 50, "{a}credit": -50 }, { forMs }));
    for (let leftMs = ageMs; leftMs > 0; leftMs -= minuteMs) await clock.pass(Math.min(leftMs, minuteMs));
    traffic.isDeaf = true;
    const settled = outcomeOf(hold.settle(used));
    for (let minute = 0; minute < 5; minute++) await clock.pass(minuteMs);
    traffic.isDeaf = false;
    await clock.pass(15_000);
    expect(settled.value).toMatchObject({ values: [7n, -7n] });
    expect(await clock.until(other.counter("{a}use").get())).toBe(7n);
  });

  test("ends after six minutes", async () => {
    const { clock, hold } = await setUpOutage();
    const settled = outcomeOf(hold.settle(used));
    for (let minute = 0; minute < 6; minute++) await clock.pass(minuteMs - 1);
    expect(settled).toEqual({});
    await clock.pass(10);
    expect(settled.value).toMatchObject({ outcome: "definite", message: expect.stringContaining("within 360000 ms") });
  });

  test("and its hold need no timers of their own", async () => {
    const { clock, client, clientClock } = await setUp();
    const setTimer = vi.spyOn(clientClock, "setTimer");
    const job = async () => await (await client.hold(used, { forMs })).settle(used);
    await clock.until(Promise.all(Array.from({ length: 100 }, job)));
    expect(setTimer.mock.calls.length).toBeLessThan(10);
  });

  test("is accepted while new calls are refused as too many", async () => {
    const { clock, client, hold, powerOn } = await setUpOutage({ maxPendingOperations: 1 });
    void outcomeOf(client.counter("b").add());
    await expect(client.counter("b").add()).rejects.toMatchObject({ code: "OVERLOADED" });
    const settled = hold.settle(used);
    powerOn();
    expect((await clock.until(settled)).values).toEqual([7n, -7n]);
  });

  test.each(["settle", "settlePart"] as const)("by %s goes on after its time-out, before the release", async (call) => {
    const { clock, other, hold, powerOn } = await setUpOutage({ requestTimeoutMs: 100 });
    const settled = clock.until<unknown>(hold[call](used, { timeoutMs: 100 }));
    await expect(settled).rejects.toMatchObject({ outcome: "unknown" });
    await clock.until(hold[Symbol.asyncDispose]());
    powerOn();
    await clock.pass(15_000);
    expect(await clock.until(Promise.all([other.counter("{a}use").get(), other.holds()]))).toEqual([7n, []]);
  });

  test("is awaited by close()", async () => {
    const { clock, client, other } = await setUp();
    const hold = await clock.until(client.hold({ a: 5 }, { forMs }));
    const settled = hold.settle({ a: 3 });
    await clock.until(client.close());
    expect([(await settled).values, await clock.until(other.counter("a").get())]).toEqual([[3n], 3n]);
  });

  test("is named by close() if it is unbooked", async () => {
    const { clock, client, hold } = await setUpOutage();
    void outcomeOf(hold.settle(used, { timeoutMs: 10 }));
    const closed = outcomeOf(client.close());
    await clock.pass(5_001);
    expect(closed.value).toBeInstanceOf(UnbookedError);
    expect(closed.value).toMatchObject({
      message: expect.stringContaining(`${hold.id} with {"{a}use":"7","{a}credit":"-7"}`),
      unbooked: [{ holdId: hold.id, amounts: { "{a}use": "7", "{a}credit": "-7" }, isPart: false }],
    });
  });
});

describe("an idempotency key", () => {
  const dayMs = 24 * 60 * minuteMs;

  /** Sets the date of all machines back, so that the cluster's time is days ahead. Returns a maker of UUIDv7 keys. */
  async function correctDate(clock) {
    const wallMs = clock.wallMs.bind(clock);
    clock.wallMs = () => wallMs() - 3 * dayMs;
    await clock.pass(minuteMs);
    return (last: number) =>
      `${clock.wallMs().toString(16).padStart(12, "0").replace(/.{8}/, "$&-")}-7000-8000-00000000000${last}`;
  }

  test.each([
    ["all clocks are right", false, 0],
    ["the cluster's first clock was ahead", true, 0],
    ["the cluster's first clock was ahead, and the client was suspended", true, 13 * minuteMs],
  ])("is refused when its retry comes after the retention, if %s", async (_, wasAhead, suspendedMs) => {
    const { clock, client, other, traffic, skew, powerOff, powerOn } = await setUp("a:1", { requestTimeoutMs: 0 });
    await clock.until(other.setRule("a", { retention: "10m" }));
    if (wasAhead) await correctDate(clock);
    traffic.isDeaf = true;
    const added = outcomeOf(client.counter("a").add(1, { idempotencyKey: "k" }));
    await clock.pass(1);
    traffic.isDeaf = false;
    powerOff();
    for (let minute = 0; minute < 13; minute++) await clock.pass(minuteMs);
    skew.monotonicMs -= suspendedMs;
    powerOn();
    await clock.pass(15_000);
    expect(added.value).toMatchObject({ code: "IDEMPOTENCY_EXPIRED", outcome: "unknown" });
    expect(await clock.until(other.counter("a").get())).toBe(1n);
  });

  test.each([
    ["is ahead", { wallMs: 3 * dayMs }],
    ["is behind", { wallMs: -3 * dayMs }],
    ["has stood still", { monotonicMs: -3 * dayMs }],
  ])("has the time of the cluster if the client's clock %s", async (_, wrong) => {
    const { clock, client, traffic, skew } = await setUp();
    Object.assign(skew, wrong);
    expect(await clock.until(client.counter("a").add(1, { idempotencyKey: "k" }))).toBe(1n);
    const atMs = Number([...traffic.sent.matchAll(/AT\r\n\$\d+\r\n(\d+)/g)].at(-1)?.[1]);
    expect(Math.abs(atMs - clock.wallMs())).toBeLessThan(1_000);
  });

  test("counts once if the client's date is behind and the first reply is lost", async () => {
    const { clock, client, traffic, skew, wires } = await setUp();
    skew.wallMs = -3 * dayMs;
    traffic.isDeaf = true;
    const added = client.counter("a").add(1, { idempotencyKey: "k" });
    await clock.pass(1);
    traffic.isDeaf = false;
    for (const wire of wires) wire.reset();
    expect(await clock.until(added)).toBe(1n);
  });

  test.each([0, 7 * dayMs])(
    "leaves others' UUIDv7 keys usable in a cluster that is ahead, after a suspension of %i ms",
    async (suspendedMs) => {
      const { clock, client, other, skew } = await setUp();
      const freshKey = await correctDate(clock);
      skew.monotonicMs -= suspendedMs;
      expect(await clock.until(other.counter("a").add(1, { idempotencyKey: freshKey(1) }))).toBe(1n);
      expect(await clock.until(client.counter("a").add(1, { idempotencyKey: "k" }))).toBe(2n);
      expect(await clock.until(other.counter("a").add(1, { idempotencyKey: freshKey(2) }))).toBe(3n);
    },
  );

  test("keeps the time of a UUIDv7", async () => {
    const { clock, client } = await setUp();
    const added = client.counter("a").add(1, { idempotencyKey: "00000000-0001-7000-8000-000000000001" });
    await expect(clock.until(added)).rejects.toMatchObject({ code: "IDEMPOTENCY_EXPIRED", outcome: "definite" });
  });
});
