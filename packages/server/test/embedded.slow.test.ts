/** Quipu as a library: durable and exact, without an open port. */
import path from "node:path";
import { mkdirSync, renameSync, writeFileSync } from "node:fs";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { expect, onTestFinished, test, vi } from "vitest";
import { isFailureOf } from "quipudb-client";
import { open } from "../src/mod.ts";

test("counters survive the process, and transactions are atomic", async () => {
  const data = temporaryDirectory();
  const first = await open({ data });
  await first.counter("stock").set(10n);
  const adding = Array.from({ length: 2_000 }, () => first.counter("visits").add(1n));
  expect((await Promise.all(adding)).at(-1)).toBe(2_000n);
  const sell = (): Promise<readonly [bigint, bigint]> =>
    first.transaction((t) => [t.add("stock", -3n), t.add("sold", 3n)]);
  expect(await sell()).toEqual([7n, 3n]);
  await expect(open({ data })).rejects.toMatchObject({ code: "DATA_DIRECTORY_IN_USE" });
  await first.close();
  await expect(first.counter("visits").add(1n)).rejects.toMatchObject({ code: "CONNECTION_LOST" });
  const second = await open({ data });
  expect(await second.counter("visits").get()).toBe(2_000n);
  expect(await second.counter("stock").get()).toBe(7n);
  await second.close();
});

test("a clock that is more than 35 days ahead expires nothing until it is confirmed", async () => {
  const data = temporaryDirectory();
  const now = Date.now.bind(Date);
  let aheadDays = 0;
  const wall = vi.spyOn(Date, "now").mockImplementation(() => now() + aheadDays * 86_400_000);
  onTestFinished(() => wall.mockRestore());
  const keysAfter = async (days, options = {}) => {
    aheadDays = days;
    const quipu = await open({ data, ...options });
    try {
      return await quipu.getMany(["week", "year"]);
    } finally {
      await quipu.close();
    }
  };
  const first = await open({ data });
  await first.counter("week").set(1n, { expiresAtMs: Date.now() + 7 * 86_400_000 });
  await first.counter("year").set(2n, { expiresAtMs: Date.now() + 365 * 86_400_000 });
  await first.close();
  await expect(keysAfter(400)).rejects.toThrow(/(?:399|400) days ahead.*trustClock: true/);
  expect(await keysAfter(0)).toEqual([1n, 2n]);
  expect(await keysAfter(34)).toEqual([0n, 2n]);
  expect(await keysAfter(400, { trustClock: true })).toEqual([0n, 0n]);
});

test("has everything that the SDK has: limits, lists, idempotency keys", async () => {
  const quipu = await open({ data: temporaryDirectory() });
  const stock = quipu.counter("stock:a");
  await stock.setRule({ min: 0n });
  expect(await stock.add(5n, { idempotencyKey: "delivery" })).toBe(5n);
  expect(await stock.add(5n, { idempotencyKey: "delivery" })).toBe(5n);
  expect(await stock.addWithin(-9n, { min: 0n, saturate: true })).toEqual({ value: 0n, applied: -5n });
  const error: unknown = await stock.add(-1n).catch((reason: unknown) => reason);
  expect(isFailureOf("add", error) && error.code).toBe("OUT_OF_BOUNDS");
  await stock.renameTo("stock:b");
  const found: unknown[] = [];
  for await (const each of quipu.list({ prefix: "stock:" })) found.push(each);
  expect(found).toMatchObject([{ key: "stock:b", value: 0n, min: null }]);
  await quipu.close();
});

test("an unusable directory is refused and not locked", async () => {
  const data = path.join(temporaryDirectory(), "file");
  writeFileSync(data, "");
  await expect(open({ data })).rejects.toMatchObject({ code: "DATA_DIRECTORY_UNUSABLE" });
  mkdirSync(`${data}.d`);
  await (await open({ data: `${data}.d` })).close();
});

test("close reports an error if the directory was moved away", async () => {
  const data = path.join(temporaryDirectory(), "data");
  const quipu = await open({ data });
  await quipu.counter("visits").add(1n);
  renameSync(data, `${data}.moved`);
  await expect(quipu.close()).rejects.toMatchObject({ code: "DATA_DIRECTORY_LOST" });
});
