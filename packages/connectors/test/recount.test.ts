/** `quipu recount`: finds the counters that are wrong, and repairs them without losing what is counted meanwhile. */
import path from "node:path";
import { writeFileSync } from "node:fs";
import type { CounterMachine } from "@quipu/state";
import { afterTest, openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { type Client, connect } from "quipudb-client";
import { describe, expect, test } from "vitest";
import { create } from "../src/import-export/create-entry.ts";
import { InputFile } from "../src/import-export/input-file.ts";
import { QuipuReader } from "../src/import-export/quipu-reader.ts";
import { recount, type RecountOptions, type RecountResult } from "../src/recount/recount.ts";
import { type Truth, truthOfFile } from "../src/recount/truth.ts";

const root = temporaryDirectory();

interface Shop {
  readonly client: Client;
  readonly machine: CounterMachine;
  /** The values that the counters should have. */
  readonly rows: Map<string, bigint>;
  compare(options?: Partial<RecountOptions>): Promise<RecountResult>;
}

async function openShop(): Promise<Shop> {
  const { port, replica } = await openTestServer();
  const client = await connect(`quipu://127.0.0.1:${port}`);
  afterTest(() => client.close());
  const reader = await QuipuReader.open(`quipu://127.0.0.1:${port}`);
  afterTest(() => reader.close());
  const rows = new Map<string, bigint>();
  const truth: Truth = {
    async *rows() {
      for (const [key, value] of rows) yield { key, value };
    },
  };
  const defaults = {
    truth,
    reader,
    prefix: undefined,
    target: undefined,
    zeroesMissing: false,
    settle: async () => undefined,
    id: "recount",
  };
  return { client, rows, machine: replica.machine, compare: (options) => recount({ ...defaults, ...options }) };
}

/** Repairs by a CSV file. */
function repairBy({ client, compare }, text, prefix = "", isCurrent = true) {
  const file = path.join(root, "truth.csv");
  writeFileSync(file, text);
  return InputFile.with(file, async (input) =>
    compare({ truth: await truthOfFile({ input, format: "csv" }, prefix, isCurrent), target: client, prefix }),
  );
}

describe("recount", () => {
  test.each([
    ["shirt,10\ncap,4\nhat,2", "line 2: shirt does not begin with --prefix sold:"],
    ["sold:shirt,10", "it lacks 2 of 3 counters"],
    ["sold:shirt,10\nsold:cap,4\nsold:Hat,2", "it has sold:Hat, but Quipu has sold:hat"],
  ])("the doubtful rows %j set no counter to 0", async (rows, why) => {
    const shop = await openShop();
    for (const [name, value] of Object.entries({ shirt: 10, cap: 4, hat: 2 }))
      await shop.client.counter(`sold:${name}`).set(value);
    await expect(repairBy(shop, `key,value\n${rows}\n`, "sold:")).rejects.toThrow(why);
    expect(await shop.client.getMany(["sold:shirt", "sold:cap", "sold:hat"])).toEqual([10n, 4n, 2n]);
  });

  test("a file undoes no counts unless the user says that it is current", async () => {
    const shop = await openShop();
    await shop.client.counter("a").set(7n);
    const drifts = [{ problem: expect.stringContaining("--file-is-current") }];
    expect(await repairBy(shop, "key,value\na,5\n", "", false)).toMatchObject({ repaired: 0, drifts });
    expect(await repairBy(shop, "key,value\na,5\n")).toMatchObject({ repaired: 1 });
  });

  test("work whose hold is not settled yet is not counted twice", async () => {
    const { client, rows, compare } = await openShop();
    const hold = await client.hold({ a: 5 }, { forMs: 60_000 });
    rows.set("a", 5n);
    expect(await compare({ target: client })).toMatchObject({ repaired: 0 });
    await hold.settle({ a: 5 });
    expect(await client.counter("a").get()).toBe(5n);
  });

  test("names what is wrong, and changes nothing unless told to", async () => {
    const { client, rows, compare } = await openShop();
    for (const [key, value] of [
      ["right", 5n],
      ["less", 3n],
      ["largest", 2n ** 63n - 1n],
      ["zero", 0n],
      ["missing", 4n],
    ] as const) {
      rows.set(key, value);
    }
    await client.counter("right").set(5n);
    await client.counter("less").set(1n);
    await client.counter("largest").set(2n ** 63n - 2n);
    await client.counter("of others").set(9n);
    const drifts = [
      { key: "less", truth: 3n, quipu: 1n },
      { key: "largest", truth: 2n ** 63n - 1n, quipu: 2n ** 63n - 2n },
      { key: "missing", truth: 4n, quipu: null },
    ];
    expect(await compare()).toEqual({ compared: 5, changing: 0, repaired: 0, drifts });
    expect(await compare({ target: client })).toEqual({ compared: 5, changing: 0, repaired: 3, drifts });
    expect(await compare()).toEqual({ compared: 5, changing: 0, repaired: 0, drifts: [] });
    expect(await client.getMany(["less", "largest", "missing", "of others"])).toEqual([3n, 2n ** 63n - 1n, 4n, 9n]);
  });

  test("does not set everything to 0 because a query has found nothing", async () => {
    const { client, compare } = await openShop();
    await client.counter("stock:1").set(5n);
    await expect(compare({ prefix: "stock:", target: client })).rejects.toThrow("it lacks 1 of 1 counters");
    expect((await compare({ prefix: "stock:" })).drifts).toEqual([{ key: "stock:1", truth: 0n, quipu: 5n }]);
    expect(await compare({ prefix: "stock:", target: client, zeroesMissing: true })).toMatchObject({ repaired: 1 });
  });

  test.each([
    ["hash", "HSET"],
    ["set", "SADD"],
    ["zset", "ZADD"],
  ])("says that a key is a %s, and leaves it alone", async (type, command) => {
    const { client, rows, compare } = await openShop();
    rows.set("key", 4n);
    await client.run([command, "key", "1", "1"]);
    const drift = { key: "key", truth: 4n, quipu: null, type, problem: `it is a ${type} in Quipu, not a counter` };
    expect(await compare({ target: client })).toMatchObject({ repaired: 0, drifts: [drift] });
    expect(await client.run(["TYPE", "key"])).toBe(type);
  });

  test("with a prefix, counters that the truth does not have should be 0", async () => {
    const { client, rows, compare } = await openShop();
    rows.set("sold:1", 2n);
    await client.counter("sold:1").set(2n);
    await client.counter("sold:2").set(7n);
    await client.counter("other").set(7n);
    await client.run(["SET", "sold:name", "Anna"]);
    const result = await compare({ prefix: "sold:", target: client });
    expect(result).toMatchObject({ compared: 2, repaired: 1, drifts: [{ key: "sold:2", truth: 0n, quipu: 7n }] });
    expect(await client.getMany(["sold:1", "sold:2", "other"])).toEqual([2n, 0n, 7n]);
  });

  test("what changes on either side between the comparisons is not wrong", async () => {
    const { client, rows, compare } = await openShop();
    for (const key of ["late", "early", "wrong"]) rows.set(key, 5n);
    await client.counter("late").set(4n);
    await client.counter("early").set(6n);
    await client.counter("wrong").set(6n);
    const settle = async (): Promise<void> => {
      // One order is in the database and now counted; the other was counted first.
      await client.counter("late").add(1n);
      rows.set("early", 6n);
    };
    const result = await compare({ settle, target: client });
    expect(result).toMatchObject({ changing: 2, repaired: 1, drifts: [{ key: "wrong" }] });
    expect(await client.getMany(["late", "early", "wrong"])).toEqual([5n, 6n, 5n]);
  });

  test("a count that arrives just before the correction is not lost", async () => {
    const { client, rows, compare } = await openShop();
    rows.set("a", 5n);
    await client.counter("a").set(3n);
    const target: Pick<Client, "transaction"> = {
      transaction: async (build, options) => {
        await client.counter("a").add(1n);
        return client.transaction(build, options);
      },
    };
    expect(await compare({ target })).toMatchObject({
      repaired: 0,
      drifts: [{ problem: "it changed during the recount" }],
    });
    expect(await client.counter("a").get()).toBe(4n);
  });

  test("a repair or an import says so if a restore has made a new counter start higher", async () => {
    const { client, rows, compare, machine } = await openShop();
    await client.setRule("invoice:", { onlyUp: true });
    machine.rules.setFloors([{ database: 0, prefix: Buffer.from("invoice:"), value: 1000, atMs: Date.now() }]);
    rows.set("invoice:1", 5n);
    const drifts = [{ problem: expect.stringContaining("it is 1005") }];
    expect(await compare({ target: client })).toMatchObject({ repaired: 0, drifts });
    const entry = { key: Buffer.from("invoice:2"), value: Buffer.from("5"), expiresAtMs: null };
    expect(await create(client, entry, false)).toMatchObject({ why: "5 in the source, 1005 in Quipu" });
  });

  test("rules hold, also for corrections", async () => {
    const { client, rows, compare } = await openShop();
    await client.setRule("invoice:", { onlyUp: true });
    await client.counter("invoice:1").add(7n);
    rows.set("invoice:1", 5n);
    const { repaired, drifts } = await compare({ target: client });
    expect(repaired).toBe(0);
    expect(drifts).toMatchObject([{ problem: expect.stringContaining("ONLYUP") }]);
  });

  test("a truth that is not one is refused, and nothing is repaired", async () => {
    const shop = await openShop();
    const { client, rows, compare } = shop;
    const refusal = (text: string): Promise<unknown> => repairBy(shop, text);
    await expect(refusal("key,value\na,1\nb\n")).rejects.toThrow(/line 3/);
    await expect(refusal("key,value\na,many\n")).rejects.toThrow("the value of a is not a 64-bit integer");
    await expect(refusal("key,value\na,1\na,2\n")).rejects.toThrow("line 3: a is already on line 2");
    await client.counter("b").set(1n);
    await expect(refusal("key,value\nb,1\nb,2\n")).rejects.toThrow("line 3: b is already on line 2");
    await client.run(["SET", "name", "Anna"]);
    rows.set("name", 1n);
    await expect(compare({ target: client })).rejects.toThrow("name is a string in Quipu");
    expect(await client.counter("a").info()).toBeNull();
  });
});
