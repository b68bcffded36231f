/** `quipu import FILE` reads back exactly what `quipu export` writes, and reports bad lines. */
import { createHash } from "node:crypto";
import { writeFileSync } from "node:fs";
import path from "node:path";
import { afterTest, openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { openShardedServer } from "@quipu/testkit/fixtures/sharded-server";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { type Client, connect } from "quipudb-client";
import { describe, expect, test } from "vitest";
import { exportAll } from "../src/import-export/export.ts";
import type { FileFormat } from "../src/import-export/file-formats.ts";
import { importFile } from "../src/import-export/import-file.ts";
import { InputFile } from "../src/import-export/input-file.ts";
import { QuipuReader } from "../src/import-export/quipu-reader.ts";
import type { Report } from "../src/import-export/report.ts";

const root = temporaryDirectory();

function fileWith(text: string | Uint8Array, name: string): string {
  const file = path.join(root, `${createHash("sha1").update(text).digest("hex")}-${name}`);
  writeFileSync(file, text);
  return file;
}

interface TestQuipu {
  readonly client: Client;
  readonly reader: QuipuReader;
  readonly port: number;
}

async function openQuipu(shards = "one shard", database = 0): Promise<TestQuipu> {
  const { port } = shards === "one shard" ? await openTestServer() : await openShardedServer();
  const client = await connect(`quipu://127.0.0.1:${port}/${database}`);
  afterTest(() => client.close());
  const reader = await QuipuReader.open(`quipu://127.0.0.1:${port}/${database}`);
  afterTest(() => reader.close());
  return { client, reader, port };
}

async function textOf(reader: QuipuReader, format: FileFormat): Promise<string> {
  let text = "";
  await exportAll({ reader, format, prefix: "", write: async (part) => void (text += Buffer.from(part).toString()) });
  return text;
}

const load = ({ client: target }: TestQuipu, file: string, format: FileFormat, overwrites = false): Promise<Report> =>
  InputFile.with(file, (input) => importFile({ targetOf: () => Promise.resolve(target), input, format, overwrites }));

const sorted = (text: string): readonly string[] => text.split("\n").toSorted();

async function fill(client: Client): Promise<void> {
  await client.setRule("stock:", { min: 0n });
  await client.setRule("invoice:", { onlyUp: true, retention: "7d" });
  await client.setRule("day:", { max: 1000n, every: "day", zone: "Europe/Berlin" });
  await client.counter("stock:1").add(5n);
  await client.counter("stock:vip").setRule({ min: -10n, max: 100n });
  await client.counter("stock:vip").add(-7n);
  await client.counter("stock:free").setRule({ min: null });
  await client.counter("stock:free").add(-1n);
  await client.counter("invoice:2026").add(917n);
  await client.counter("day:anna").add(3n);
  await client.counter("day:anna").setRule({ max: 2n }); // Less than is used.
  await client.counter("largest").set(9_223_372_036_854_775_807n);
  await client.counter("ends").set(-4n, { expiresAtMs: 4_000_000_000_000 });
  await client.run(["HSET", "cart", "zeros", "007", "count", "9223372036854775807", "name, and more", "Anna"]);
  await client.run(["PEXPIREAT", "cart", "4000000000000"]);
  await client.run(["ZADD", "board", "0.1", "ann", "-inf", "bob", "1e300", "with, comma"]);
  await client.run(["PEXPIREAT", "board", "4000000000000"]);
  await client.run(["SADD", "seen", "7", "ann"]);
  for (const key of ['with "quotes"', "with, comma", "two\r\nlines", "\u2028 line separator", "Grüße", ""]) {
    await client.run(["SET", key, `value of ${key}`]);
  }
}

test("rates and windows from first use come with their counters, which go on draining", async () => {
  const [from, to] = [await openQuipu(), await openQuipu()];
  await from.client.setRule("calls:", { rate: "2/day" });
  await from.client.setRule("chat:", { every: "5h", from: "first-use" });
  await from.client.counter("calls:vip").setRule({ rate: "9/day" });
  await from.client.counter("calls:vip").add(9);
  await load(to, fileWith(await textOf(from.reader, "jsonl"), "rates.jsonl"), "jsonl");
  expect(await to.client.rules()).toEqual(await from.client.rules());
  expect(await to.client.counter("calls:vip").rule()).toEqual({ key: "calls:vip", rate: "9/day" });
  expect(Math.round(Number(await to.client.run(["TTL", "calls:vip"])) / 3_600)).toBe(24);
});

describe.each(["jsonl", "csv"] as const)("%s", (format) => {
  test.each(["one shard", "five shards"])(
    "%s: a file that was exported is read back exactly, twice",
    async (shards) => {
      const from = await openQuipu(shards);
      await fill(from.client);
      if (format === "jsonl") {
        await from.client.counter("day:idle").setRule({ max: 5n, warnAbove: "90%" });
        const credit = from.client.counter("stock:credit");
        await credit.add(7);
        for (const days of [1, 2]) {
          await credit.grant(`${days}`, 50, { expiresAtMs: Date.now() + days * 86_400_000 });
          await credit.add(-10);
        }
        // The full amounts of both grants do not fit.
        await from.client.setRule("stock:credit", { max: 90 });
        await from.client.run(["Q.BOUND", new Uint8Array([255]), "MAX", "1"]);
        await from.client.run(["SET", new Uint8Array([255, 10]), new Uint8Array([0, 254])]);
        await from.client.run(["SADD", "seen", new Uint8Array([255]), ""]);
        await from.client.run(["HSET", "bytes", new Uint8Array([255, 10]), new Uint8Array([0, 254]), "", "1"]);
      }
      const text = await textOf(from.reader, format);
      const file = fileWith(text, `all.${format}`);
      const to = await openQuipu(shards);
      // Rules are only in JSON lines.
      if (format === "csv")
        for (const { prefix, properties } of await from.client.rules()) await to.client.setRule(prefix, properties);
      const count = format === "jsonl" ? 27 : 21;
      expect(await load(to, file, format)).toMatchObject({ created: count, problems: [], badLines: [] });
      if (format === "jsonl") expect(await to.client.counter("day:idle").rule()).toMatchObject({ max: 5n });
      if (format === "jsonl")
        expect((await to.client.counter("stock:credit").info())?.grants).toMatchObject([{ left: 30n }, { left: 50n }]);
      expect(sorted(await textOf(to.reader, format))).toEqual(sorted(text));
      for (const words of [
        ["HKEYS", "cart"],
        ["ZRANGE", "board", 0, -1, "WITHSCORES"],
        ["SMEMBERS", "seen"],
      ] as const)
        expect(await to.client.run(words)).toEqual(await from.client.run(words));
      expect(await load(to, file, format)).toMatchObject({ unchanged: count, problems: [], badLines: [] });
      expect(sorted(await textOf(to.reader, format))).toEqual(sorted(text));
    },
  );

  if (format === "jsonl")
    test("it says so if a replaced counter does not get its grants", async () => {
      const quipu = await openQuipu();
      await quipu.client.counter("a").set(7);
      const grants = [{ id: "payment", amount: 9, left: 9, expiresAtMs: Date.now() + 86_400_000 }];
      const file = fileWith(JSON.stringify({ key: "a", value: "9", grants }), "grants.jsonl");
      expect(await load(quipu, file, format, true)).toMatchObject({ problems: [{ key: "a" }] });
    });

  test("other values stay and are named, or are replaced when told to", async () => {
    const quipu = await openQuipu();
    const { client } = quipu;
    await client.counter("a").set(7);
    const file = fileWith(
      format === "csv" ? "value,key\n1,a\n2,b\n" : '{"key":"a","value":"1"}\n{"key":"b","value":2}',
      "x",
    );
    const report = await load(quipu, file, format);
    expect(report).toMatchObject({ created: 1, problems: [{ key: "a", why: "1 in the source, 7 in Quipu" }] });
    expect(await load(quipu, file, format, true)).toMatchObject({ replaced: 1, unchanged: 1, problems: [] });
    expect(await client.getMany(["a", "b"])).toEqual([1n, 2n]);
  });
});

describe.each(["one shard", "five shards"])("the books on %s", (shards) => {
  const dayMs = 86_400_000;

  async function copied(from: TestQuipu): Promise<TestQuipu & { readonly file: string }> {
    const [file, to] = [fileWith(await textOf(from.reader, "jsonl"), "books.jsonl"), await openQuipu(shards)];
    expect(await load(to, file, "jsonl")).toMatchObject({ problems: [], badLines: [] });
    return { ...to, file };
  }

  test("credit is copied as if its holds were released, whatever the state of its grants", async () => {
    const from = await openQuipu(shards);
    const credit = from.client.counter("credit");
    await from.client.setRule("credit", { min: 0 });
    await credit.grant("refunded", 100);
    const holds = [await from.client.hold({ credit: -30 }, { forMs: dayMs })];
    await credit.revoke("refunded");
    await credit.add(7);
    await credit.grant("first", 200);
    await credit.grant("second", 400);
    await credit.add(-20);
    await credit.grant("trial", 50, { expiresAtMs: Date.now() + dayMs });
    await credit.grant("later", 800, { startsAtMs: Date.now() + dayMs, expiresAtMs: Date.now() + 2 * dayMs });
    holds.push(await from.client.hold({ credit: -60 }, { forMs: dayMs }));
    const copy = (await copied(from)).client.counter("credit");
    for (const hold of holds) await hold.release();
    expect(await copy.get()).toBe(637n);
    expect((await copy.info())?.grants).toEqual((await credit.info())?.grants);
    expect(await copy.grant("first", 200)).toEqual({ isNew: false, value: 637n });
  });

  test("a grant whose start has passed since the export is added once", async () => {
    const quipu = await openQuipu(shards);
    const grants = [{ id: "later", amount: 9, left: 9, startsAtMs: 1 }];
    const file = fileWith(JSON.stringify({ key: "a", value: "5", grants }), "started.jsonl");
    for (let run = 0; run < 2; run++) await load(quipu, file, "jsonl");
    expect(await quipu.client.counter("a").get()).toBe(14n);
  });

  test("CSV has the value of a counter whose grants have no times", async () => {
    const { client, reader } = await openQuipu(shards);
    await client.counter("endless").grant("p", 5);
    await client.counter("pending").grant("p", 5, { startsAtMs: Date.now() + dayMs });
    expect((await textOf(reader, "csv")).split("\n").slice(1)).toEqual(["endless,5,,,,,,", ""]);
  });

  test("a period whose rule has lost its windows is listed, and does not stop the import", async () => {
    const [from, to] = [await openQuipu(shards), await openQuipu(shards)];
    await from.client.setRule("old:", { every: "year" });
    await from.client.customer("old:{acme}").setPeriod({ every: "quarter" });
    await from.client.setRule("old:", { every: null });
    await from.client.counter("stock").add(5);
    expect(await load(to, fileWith(await textOf(from.reader, "jsonl"), "periods.jsonl"), "jsonl")).toMatchObject({
      created: 1,
      problems: [{ key: "old:{acme}", why: expect.stringContaining("no key of old:{acme} has windows") as string }],
    });
  });

  test("periods and the open windows under KEEP are copied, and usage is never overwritten", async () => {
    const from = await openQuipu(shards);
    await from.client.setRule("use:", { every: "year", keep: 2 });
    const yesterday = new Date(Date.now() - dayMs).toISOString().slice(0, 16);
    const names = ["use:{acme}", "use:{idle}", "{whole}"];
    for (const name of names)
      await from.client.customer(name).setPeriod({ every: "quarter", zone: "Asia/Tokyo", from: yesterday });
    for (const key of ["use:{acme}:red", "use:{whole}"]) await from.client.counter(key).add(30);
    const to = await copied(from);
    for (const name of names) {
      const { period, keys } = await from.client.customer(name).info();
      const windows = keys.map(({ key, windows }) => ({ key, windows }));
      expect(await to.client.customer(name).info()).toMatchObject({ period, keys: windows });
    }
    await to.client.counter("use:{whole}").add(1);
    expect(await load(to, to.file, "jsonl", true)).toMatchObject({
      unchanged: 1,
      problems: [{ key: "use:{whole}", why: "30 in the source, 31 in Quipu" }],
    });
  });
});

test("bad JSON lines are named with their number, and nothing is imported", async () => {
  const quipu = await openQuipu();
  const lines = [
    '{"key":"a","value":"1"}',
    "{",
    "",
    '{"key":"b","value":9007199254740993}',
    '{"value":"1"}',
    '{"key":"c","value":"1","min":"x"}',
    '{"key":"d","value":"1","expiresAtMs":"tomorrow"}',
    "5",
    '{"key":"e","value":"1"}',
    '{"key":"f","field":"a","value":"1","min":"0"}',
  ];
  const report = await load(quipu, fileWith(lines.join("\r\n"), "bad"), "jsonl");
  expect(report).toMatchObject({ created: 0, badLineCount: 7 });
  expect(await quipu.reader.keyCount()).toBe(0);
  expect(report.badLines.map(({ line, why }) => `${line}: ${why}`)).toEqual([
    expect.stringMatching(/^2: not JSON: /),
    expect.stringMatching(/^4: value: .*write larger integers as strings/),
    "5: the key is missing",
    "6: min is neither a 64-bit integer nor NONE: x",
    "7: expiresAtMs is not a Unix time in milliseconds: tomorrow",
    expect.stringMatching(/^8: /),
    "10: a hash field cannot have its own bounds",
  ]);
});

test("an entry that has expired is not counted as created", async () => {
  const report = await load(
    await openQuipu(),
    fileWith("key,value,expiresAtMs\na,1,1698761600000\nb,2,\n", "expired"),
    "csv",
  );
  expect(report).toMatchObject({ created: 1, skipped: { "entry whose expiresAtMs is in the past": 1 } });
});

test("counters and rules go into the database of the address, and one that does not exist is refused", async () => {
  const to = await openQuipu("one shard", 3);
  const from = await openQuipu();
  await fill(from.client);
  const [file, text] = [path.join(root, "database.jsonl"), await textOf(from.reader, "jsonl")];
  writeFileSync(file, text);
  expect(await load(to, file, "jsonl")).toMatchObject({ rules: 6, problemCount: 0 });
  expect(sorted(await textOf(to.reader, "jsonl"))).toEqual(sorted(text));
  const zero = await QuipuReader.open(`quipu://127.0.0.1:${to.port}`);
  afterTest(() => zero.close());
  expect(await textOf(zero, "jsonl")).toBe("");
  await expect(connect(`quipu://127.0.0.1:${to.port}/16`)).rejects.toMatchObject({
    code: "INVALID_CONFIGURATION",
    message: expect.stringContaining("has no database 16"),
  });
});
