/** The SDK's calls while connections fall silent and servers are away: a real RESP server, in virtual time. */
import type { Lock } from "quipudb-client";
import { expect, test } from "vitest";
import { outcomeOf, setUp } from "./sdk-wires.ts";

test("a lock of 10 s outlives one silent connection after another", async () => {
  const { clock, client, silence } = await setUp();
  const lock = await clock.until(client.lock("own", { forMs: 10_000 }));
  for (let round = 0; round < 3; round++) {
    silence();
    await clock.pass(8_000);
    expect(lock?.isHeld).toBe(true);
  }
});

test("a waiter and a watch leave a silent node within seconds", async () => {
  const { clock, client, other, held, powerOff } = await setUp("a:1,b:1");
  const outcomes = [client.lock("job", { waitMs: 60_000 }), client.watch({ prefix: "n" }).next()].map(outcomeOf);
  await clock.pass(1_000);
  powerOff();
  await clock.until(Promise.all([held.release(), other.counter("n").add()]));
  await clock.pass(5_000);
  expect(outcomes).toMatchObject([{ value: { isHeld: true } }, { value: { value: { key: "n", value: 1n } } }]);
});

test("a watch that begins at a silent node moves on within seconds", async () => {
  const { clock, client, powerOff } = await setUp("a:1,b:1");
  powerOff();
  const first = outcomeOf(client.watch({ key: "n" }).next());
  await clock.pass(5_000);
  expect(first.value).toMatchObject({ value: { key: "n" } });
});

test("a server that takes long to reply keeps its connections", async () => {
  const { clock, client, wires } = await setUp();
  outcomeOf(client.watch({ prefix: "n" }).next());
  expect(await clock.until(client.lock("job", { waitMs: 25_000 }))).toBeNull();
  expect(wires).toHaveLength(3);
});

test("lock() keeps waitMs, whether the server falls silent before or after the call", async () => {
  const { clock, client, powerOff } = await setUp();
  const before = outcomeOf(client.lock("job", { waitMs: 3_000 }));
  await clock.pass(1_000);
  powerOff();
  const after = outcomeOf(client.lock("job", { waitMs: 2_000 }));
  const atOnce = outcomeOf(client.lock("job", { waitMs: 0 }));
  await clock.pass(3_001);
  const lost = { code: "CONNECTION_LOST" };
  expect([before.value, after.value, atOnce.value]).toMatchObject([null, lost, lost]);
});

test("a lock that is granted after its caller has given up is released", async () => {
  const { clock, client, other, silence } = await setUp();
  silence();
  await expect(clock.until(client.lock("own", { waitMs: 100 }))).rejects.toMatchObject({ code: "CONNECTION_LOST" });
  await clock.pass(5_000);
  expect(await clock.until(other.lock("own"))).toMatchObject({ isHeld: true });
});

test("a waiter that has lost its place in an outage queues again", async () => {
  const { clock, client, held, powerOff, powerOn } = await setUp();
  const waiter = outcomeOf(client.lock("job", { waitMs: 60_000 }));
  await clock.pass(1_000);
  powerOff();
  await clock.pass(7_000);
  powerOn();
  await clock.pass(10_000);
  await clock.until(held.release());
  await clock.pass(100);
  expect(waiter.value).toMatchObject({ isHeld: true });
});

test.each([3_000, 60_000])("lead() leads again after an outage, with requestTimeoutMs %i", async (requestTimeoutMs) => {
  const { clock, client, powerOff, powerOn } = await setUp("a:1", { requestTimeoutMs });
  const terms: boolean[] = [];
  const work = (lock: Lock): Promise<unknown> => {
    terms.push(lock.isHeld);
    return new Promise((resolve) => lock.signal.addEventListener("abort", resolve));
  };
  const leading = outcomeOf(client.lead("mailer", work, { forMs: 10_000 }));
  await clock.pass(1_000);
  powerOff();
  await clock.pass(25_000);
  powerOn();
  await clock.pass(15_000);
  expect([terms, leading]).toEqual([[true, true], {}]);
  await clock.until(client.close());
  expect(leading.value).toMatchObject({ code: "CONNECTION_LOST" });
});

test("a watch continues if its connection ends while the application handles an event", async () => {
  const { clock, client, other, wires } = await setUp();
  const watch = client.watch({ key: "n" });
  await clock.until(watch.next());
  for (const wire of wires) wire.reset();
  await clock.until(other.counter("n").add());
  await clock.pass(100);
  expect(await clock.until(watch.next())).toMatchObject({ value: { value: 1n } });
});
