/** A node in memory, with a clock that the test moves. packages.deep.test.ts runs the guide, also with nextTick faked. */
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { afterEach, beforeEach, describe, expect, onTestFinished, test, vi } from "vitest";
import { open, type TestClient } from "../src/mod.ts";

const dayMs = 86_400_000;
const startMs = Date.UTC(2001, 0, 15);
let quipu: TestClient;

afterEach(() => void vi.useRealTimers());

describe.each(["never", "before open", "after open"])("timers are faked %s", (when) => {
  const fake = (): unknown =>
    vi.useFakeTimers({
      toFake: ["setTimeout", "clearTimeout", "setImmediate", "Date", "performance", "queueMicrotask"],
    });
  beforeEach(async () => {
    if (when === "before open") fake();
    quipu = await open({ memory: true, now: startMs });
    if (when === "after open") fake();
  });
  afterEach(() => quipu.close());

  test("more holds than one record ends are all free after the move, and none a millisecond early", async () => {
    await quipu.setRule("stock", { min: 0 });
    await quipu.counter("stock").set(1_200);
    const holds = Array.from({ length: 1_200 }, () => quipu.hold({ stock: -1 }, { forMs: 600_000 }));
    await quipu.clock.advance(599_999);
    await Promise.all(holds);
    await expect(quipu.counter("stock").add(-1)).rejects.toMatchObject({ code: "OUT_OF_BOUNDS" });
    await quipu.clock.advance(1);
    expect(await quipu.counter("stock").add(-1_200)).toBe(0n);
  });

  test("a jump of decades ends sessions, idempotency keys and holds, and windows keep their zone", async () => {
    await quipu.setRule("quota", { every: "day", zone: "Europe/Berlin" });
    const pay = (): Promise<bigint> => quipu.counter("paid").add(1, { idempotencyKey: "order" });
    const hold = await quipu.hold({ stock: -1 }, { forMs: 1_000 });
    await pay();
    await quipu.clock.advance(dayMs - 1);
    expect(await pay()).toBe(1n);
    await expect(hold.settle()).rejects.toMatchObject({ code: "NO_HOLD" });
    await quipu.clock.advanceTo("2061-07-01T12:00Z");
    expect(await pay()).toBe(2n);
    await quipu.counter("quota").add(1);
    await quipu.clock.advanceTo("2061-07-01T21:59:59.999Z");
    expect(await quipu.counter("quota").get()).toBe(1n);
    await quipu.clock.advance(1);
    expect(await quipu.counter("quota").get()).toBe(0n);
  });

  test("a lock outlives short moves, and goes to the waiter in a long one", async () => {
    const lock = await quipu.lock("job");
    const impatient = quipu.lock("job", { waitMs: 20_000 });
    const patient = quipu.lock("job", { waitMs: 600_000 });
    for (let move = 0; move < 4; move++) await quipu.clock.advance(15_000);
    expect([lock?.isHeld, await impatient]).toEqual([true, null]);
    await quipu.clock.advance(40_000);
    expect([lock?.signal.aborted, (await patient)?.isHeld]).toEqual([true, true]);
  });

  test("a watcher has seen an expiry when the move resolves, and keeps its connection", async () => {
    await quipu.counter("trial").set(5, { expiresInMs: 30 * dayMs });
    const seen: unknown[] = [];
    const events = quipu.watch({ key: "trial", onStatus: (error) => void (error && seen.push(error)) });
    expect((await events.next()).value).toMatchObject({ value: 5n });
    void events.next().then(({ value }) => seen.push(value));
    await quipu.clock.advance(20 * dayMs);
    await quipu.clock.advance(20 * dayMs);
    expect(seen).toMatchObject([{ value: null }]);
  });

  test("moves add up, and a wrong one changes nothing", async () => {
    const { clock } = quipu;
    for (const move of [() => clock.advance(-1), () => clock.advance(Infinity), () => clock.advanceTo("soon")])
      await expect(move()).rejects.toMatchObject({ code: "INVALID_ARGUMENT" });
    await Promise.all([clock.advance(1), clock.advance(2)]);
    expect(clock.now()).toBe(startMs + 3);
    await quipu.close();
    await expect(clock.advance(1)).rejects.toMatchObject({ code: "CONNECTION_LOST" });
  });
});

test("a node on disk counts and reports changes under fake timers too", async () => {
  vi.useFakeTimers();
  const durable = await open({ data: temporaryDirectory() });
  onTestFinished(() => durable.close());
  await durable.counter("visits").add(1);
  expect((await durable.watch({ key: "visits" }).next()).value).toMatchObject({ value: 1n });
});

test.each([{}, { data: "x", memory: true }, { data: "x", now: 5 }])("open(%j) is refused", async (options) => {
  await expect(open(options as { data: string })).rejects.toMatchObject({ code: "INVALID_CONFIGURATION" });
});
