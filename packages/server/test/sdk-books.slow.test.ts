/** Windows, customers, grants and streams through the SDK: in memory, and on several shards with lost replies. */
import { SeededRandom } from "@quipu/core";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { afterTest } from "@quipu/testkit/fixtures/resp-server";
import { openSecuredShards, openShardedServer } from "@quipu/testkit/fixtures/sharded-server";
import { type Client, connect, type KeyWindows } from "quipudb-client";
import { FaultyProxy } from "quipudb-client/testing";
import { describe, expect, test } from "vitest";
import { open, type TestClient } from "../src/embedded/open.ts";

const at = (time: string): number => Date.parse(time);
const hourMs = 3_600_000;

async function inMemory(): Promise<TestClient> {
  const client = await open({ memory: true, now: "2027-01-20T12:00Z" });
  afterTest(() => client.close());
  await client.setRule("use:", { max: 1_000, every: "month", keep: 3 });
  await client.setRule("credit:", { min: 0 });
  return client;
}

async function all<Item>(items: AsyncIterable<Item>): Promise<Item[]> {
  const list: Item[] = [];
  for await (const item of items) list.push(item);
  return list;
}

test("a window is open, then closed while a hold keeps it, and then final", async () => {
  const client = await inMemory();
  const use = client.counter("use:{acme}");
  const january = { startMs: at("2027-01-01"), endMs: at("2027-02-01"), limit: 1_000n };
  await use.add(30);
  // The end belongs to the rule.
  await use.expire({ expiresAtMs: 1 });
  await client.clock.advanceTo("2027-01-31T23:59Z");
  const hold = await client.hold({ [use.key]: 100 }, { id: "job:{acme}", forMs: hourMs });
  expect((await use.windows()).windows).toEqual([{ ...january, used: 30n, state: "open", holds: 1, holdIds: [] }]);
  await client.clock.advanceTo("2027-02-01T00:01Z");
  await use.add(5);
  const range = { afterMs: january.startMs, untilMs: january.endMs };
  expect((await use.windows(range)).windows).toEqual([
    { ...january, used: 30n, state: "closed", holds: 1, holdIds: [hold.id] },
  ]);
  await hold.settle({ [use.key]: 70 });
  expect(JSON.parse(JSON.stringify(await all(client.windows({ prefix: "use:", ...range }))))).toEqual([
    {
      key: use.key,
      sinceMs: at("2027-01-20T12:00Z"),
      windows: [{ ...january, limit: "1000", used: "100", state: "final", holds: 0, holdIds: [] }],
    },
  ]);
  expect((await use.windows({ afterMs: january.endMs })).windows).toMatchObject([{ used: 5n, state: "open" }]);
  expect(await client.counter("other").windows()).toEqual({ key: "other", sinceMs: null, windows: [] });
});

test("a mistaken time is refused, instead of selecting nothing or granting at once", async () => {
  const client = await inMemory();
  const [credit, ms] = [client.counter("credit:{acme}"), at("2027-03-01")];
  const date = new Date(ms) as unknown as number;
  await expect(credit.grant("p", 5, { startsAtMs: ms / 1_000 })).rejects.toThrow("looks like seconds");
  await expect(credit.grant("p", 5, { expiresAtMs: date })).rejects.toThrow(
    "expiresAtMs must be an integer Unix time in milliseconds",
  );
  await expect(all(client.windows({ untilMs: ms / 1_000 }))).rejects.toThrow("looks like seconds");
  await expect(all(client.windows({ afterMs: ms + 1, untilMs: ms }))).rejects.toThrow("AFTER is later than UNTIL");
  expect(await all(client.windows({ afterMs: ms, untilMs: ms }))).toEqual([]);
  expect(await credit.info()).toBeNull();
});

test("a customer has one period, and is read and erased as a whole", async () => {
  const client = await inMemory();
  const period = { every: "quarter", zone: "Europe/Berlin", from: "2027-01-17T09:30" };
  const span = { startMs: at("2027-01-17T08:30Z"), endMs: at("2027-04-17T07:30Z") };
  const [use, acme] = [client.customer("use:{acme}"), client.customer("{acme}")];
  expect(await acme.info()).toEqual({ period: null, keys: [] });
  await expect(use.setPeriod({ ...period, zone: "Mars" })).rejects.toMatchObject({ code: "INVALID_ARGUMENT" });
  for (const isNew of [true, false]) expect(await use.setPeriod(period)).toEqual({ isNew, ...span });
  await client.counter("use:{acme}:red").add(7);
  await client.counter("credit:{acme}").grant("p", 50);
  await client.hash("tags:{acme}").add("a");
  const counterOf = (key: string): Promise<unknown> => client.counter(key).info();
  expect(await acme.info()).toMatchObject({
    period: { of: "use:{acme}", ...period, ...span },
    keys: [
      { key: "credit:{acme}", type: "string", sinceMs: null, windows: [], counter: await counterOf("credit:{acme}") },
      { key: "tags:{acme}", type: "hash", counter: null },
      { key: "use:{acme}:red", windows: [{ ...span, used: 7n }], counter: await counterOf("use:{acme}:red") },
    ],
  });
  await client.clock.advance(hourMs);
  const startMs = client.clock.now();
  for (const isNew of [true, false]) expect(await use.newPeriod("upgrade")).toMatchObject({ isNew, startMs });
  expect((await use.info()).keys).toMatchObject([{ type: "none", windows: [{ endMs: startMs, state: "final" }] }]);
  expect(await acme.erase()).toBe(3);
  expect(await acme.info()).toEqual({ period: null, keys: [] });
  await expect(client.customer("acme").info()).rejects.toThrow("acme is not a customer");
});

test("grants start later, are listed with all their parts, and are revoked and charged back", async () => {
  const client = await inMemory();
  const credit = client.counter("credit:{acme}");
  const [startsAtMs, expiresAtMs] = [at("2027-02-01"), at("2027-03-01")];
  await credit.grant("february", 500, { startsAtMs, expiresAtMs });
  await credit.grant("payment", 100);
  await credit.add(-10);
  const hold = await client.hold({ [credit.key]: -20 }, { forMs: hourMs });
  const none = { held: 0n, spent: 0n, expired: 0n, revoked: 0n, startsAtMs: null, expiresAtMs: null };
  expect((await credit.info())?.grants).toEqual([
    { ...none, id: "february", state: "pending", amount: 500n, left: 500n, startsAtMs, expiresAtMs: expiresAtMs },
    { ...none, id: "payment", state: "active", amount: 100n, left: 70n, held: 20n, spent: 10n },
  ]);
  const revoked = { value: 20n, amount: 100n, revoked: 70n, held: 20n, spent: 10n, expired: 0n, charged: 0n };
  for (const isNew of [true, false]) expect(await credit.revoke("payment")).toEqual({ isNew, ...revoked });
  await hold.settle();
  expect(await client.transaction((t) => [t.revoke(credit.key, "payment", { chargeback: true })])).toMatchObject([
    { isNew: true, value: -30n, charged: 30n },
  ]);
  await client.clock.advanceTo(startsAtMs);
  expect(await credit.available()).toBe(470n);
});

/** Stays within one month, and moves only as the real clock does. */
class JanuaryClock extends NodeClock {
  readonly #startMs = super.monotonicMs();

  override wallMs(): number {
    return at("2027-01-20") + Math.floor(this.monotonicMs() - this.#startMs);
  }
}

describe("on five shards", () => {
  async function connected(url: string): Promise<Client> {
    const client = await connect(url, { initialBackoffMs: 1, maxBackoffMs: 2 });
    afterTest(() => client.close());
    return client;
  }

  /** Returns a client that loses a third of its replies. */
  async function withLostReplies(): Promise<{
    readonly client: Client;
    readonly proxy: FaultyProxy;
    readonly port: number;
  }> {
    const { port } = await openShardedServer(new JanuaryClock());
    const proxy = new FaultyProxy(port, new SeededRandom(1), "replies");
    await proxy.start();
    afterTest(() => proxy.stop());
    const client = await connected(proxy.url);
    await client.setRule("use:", { max: 1_000, every: "month", keep: 3 });
    await client.setRule("credit:", { min: 0 });
    proxy.faults = { chance: 1, of: 3 };
    return { client, proxy, port };
  }

  test.each(["{acme}", "acme"])("a stream on the keys of %s grows and is booked once", async (name) => {
    const { client, proxy } = await withLostReplies();
    const [credit, use] = [`credit:${name}`, `use:${name}`];
    const totals = (tokens: number): Record<string, number> => ({ [credit]: -tokens, [use]: tokens });
    await client.counter(credit).grant("p", 500);
    {
      await using hold = await client.hold(totals(100), { forMs: hourMs });
      for (const tokens of [60, 60, 10])
        expect(await hold.settlePart(totals(tokens))).toEqual({ values: [440n, 60n], pastWindows: [], unbooked: {} });
      expect(await hold.grow(totals(300))).toEqual([-300n, 300n]);
      expect(await client.holdById(hold.id).grow({ [use]: 200 })).toEqual([300n]);
      await expect(hold.grow(totals(501))).rejects.toMatchObject({ code: "OUT_OF_BOUNDS", refusal: { key: credit } });
      expect([...hold.amounts.values()]).toEqual([-300n, 300n]);
      expect(await client.available([credit, use])).toEqual([200n, 700n]);
      await client.holdById(hold.id).settlePart(totals(250));
      expect(await hold.info()).toMatchObject({ amounts: { [use]: 50n }, booked: { [credit]: -250n, [use]: 250n } });
      // After a lost reply its outcome would be unknown, and the hold would be kept for a retry.
      const { faults } = proxy;
      proxy.faults = { chance: 0, of: 1 };
      await expect(hold.settle(totals(249))).rejects.toMatchObject({ code: "INVALID_ARGUMENT", outcome: "definite" });
      proxy.faults = faults;
    }
    expect(await client.available([credit, use])).toEqual([250n, 750n]);
    const hold = await client.hold({ [credit]: -100 }, { forMs: hourMs });
    expect(await hold.settlePart({ [credit]: -251 })).toMatchObject({ values: [150n], unbooked: { [credit]: -151n } });
    expect(await hold.settle({ [credit]: -120 })).toMatchObject({ values: [130n] });
    expect(proxy.repliesLost).toBeGreaterThan(0);
  });

  test("a part over shards whose reply is lost does not fail because the hold has ended since", async () => {
    const { client, proxy, port } = await withLostReplies();
    const other = await connected(`quipu://127.0.0.1:${port}`);
    const hold = await client.hold({ "use:a": 100, "use:b": 100 }, { forMs: hourMs });
    // From this reply, the client learns that its date is behind the server's.
    await client.counter("first").add(1, { idempotencyKey: "first" });
    proxy.faults = { chance: 1, of: 1 };
    const part = hold.settlePart({ "use:a": 60 });
    await expect.poll(() => other.counter("use:a").get(), { timeout: 10_000 }).toBe(60n);
    await other.holdById(hold.id).release();
    proxy.faults = { chance: 0, of: 1 };
    expect(await part).toMatchObject({ values: [60n] });
  });

  test("each change of a customer is made once, and reports its first result", async () => {
    const { client, proxy } = await withLostReplies();
    const names = Array.from({ length: 12 }, (_, number) => `{${number}}`);
    for (const name of names) {
      const [customer, credit] = [client.customer(`use:${name}`), client.counter(`credit:${name}`)];
      expect(await customer.setPeriod({ every: "year" })).toMatchObject({ isNew: true, endMs: at("2028-01-01") });
      await client.counter(customer.name).add(5);
      expect(await customer.newPeriod("n")).toMatchObject({ isNew: true });
      await credit.grant("p", 9);
      expect(await credit.revoke("p")).toMatchObject({ isNew: true, revoked: 9n });
    }
    const found = await all(client.windows({ prefix: "use:" }));
    const summary = ({ key, windows }: KeyWindows): string =>
      `${key} ${windows.flatMap((each) => [each.used, each.state]).join()}`;
    expect(found.map(summary).toSorted()).toEqual(names.map((name) => `use:${name} 5,final`).toSorted());
    for (const name of names) expect(await client.customer(name).erase()).toBe(2);
    expect(await all(client.windows())).toEqual([]);
    expect(proxy.repliesLost).toBeGreaterThan(10);
  });

  test("a user needs its rights for the whole prefix", async () => {
    const { port, token, adminToken } = await openSecuredShards(["use:", "credit:"], new JanuaryClock(), ["use:"]);
    const admin = await connected(`quipu://:${adminToken}@127.0.0.1:${port}`);
    await admin.setRule("use:", { every: "month", keep: 3 });
    const client = await connected(`quipu://shop:${token}@127.0.0.1:${port}`);
    await client.customer("use:{acme}").setPeriod({ every: "quarter" });
    await client.counter("use:{acme}").add();
    expect(await all(client.windows({ prefix: "use:" }))).toHaveLength(1);
    for (const call of [
      () => all(client.windows()),
      () => client.customer("{acme}").info(),
      () => client.customer("credit:{acme}").erase(),
    ])
      await expect(call()).rejects.toMatchObject({ code: "NOT_PERMITTED" });
    expect(await client.customer("use:{acme}").erase()).toBe(1);
  });
});

test("a new period of a customer that had none follows the clocks of its zone for decades", async () => {
  const client = await inMemory();
  await client.setRule("use:", { every: "month", zone: "Europe/Berlin" });
  const customer = client.customer("use:{acme}");
  await customer.newPeriod("upgrade");
  // Both are at 13:00 in Berlin.
  for (const start of ["2045-01-20T12:00Z", "2045-07-20T11:00Z"]) {
    await client.clock.advanceTo(at(start) + 2 * hourMs);
    expect((await customer.info()).period?.startMs).toBe(at(start));
  }
});

test("a scan of a prefix that has never had KEEP is refused, and one whose rule is gone is not", async () => {
  const client = await inMemory();
  await client.setRule("api:free:", { keep: null });
  await client.setRule("api:", { every: "month", keep: 1 });
  await client.counter("use:{acme}").add(5);
  await client.clock.advanceTo("2027-02-02");
  const keysUnder = async (prefix: string): Promise<string[]> =>
    (await all(client.windows({ prefix }))).map(({ key }) => key);
  for (const isDeleted of [false, true]) {
    if (isDeleted) for (const prefix of ["use:", "api:"]) await client.deleteRule(prefix);
    for (const prefix of ["usage:", "credit:", "api:free:"])
      await expect(keysUnder(prefix)).rejects.toThrow(`no rule with KEEP has covered keys that start with ${prefix},`);
    for (const prefix of ["", "us", "use:", "use:{acme}"]) expect(await keysUnder(prefix)).toEqual(["use:{acme}"]);
    expect(await keysUnder("use:{idle}")).toEqual([]);
  }
});
