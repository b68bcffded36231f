/** The real ports: disk, clock, randomness, LevelDB. */
import path from "node:path";
import { readdirSync, rmSync } from "node:fs";
import { QuipuError } from "@quipu/core";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { expect, test, vi } from "vitest";
import { CryptoRandom } from "../src/ports/crypto-random.ts";
import { LevelStore } from "../src/ports/level-store.ts";
import { NodeClock, timerDelayMsMax } from "../src/ports/node-clock.ts";
import { NodeDisk } from "../src/ports/node-disk.ts";

const root = temporaryDirectory();
const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);
const text = (value: Uint8Array | undefined): string | undefined => value && new TextDecoder().decode(value);

test("files are written and read by position; a read past the end returns fewer bytes", async () => {
  const disk = new NodeDisk(root);
  await disk.makeDirectory("a/b");
  const file = await disk.open("a/b/file", { create: "new" });
  expect(await file.write(bytes("world"), 6)).toBe(5);
  expect(await file.write(bytes("hello "), 0)).toBe(6);
  await file.sync();
  await disk.syncDirectory("a/b");
  expect(await file.size()).toBe(11);
  const into = new Uint8Array(20);
  expect(await file.read(into, 6)).toBe(5);
  expect(text(into.subarray(0, 5))).toBe("world");
  await file.close();
  expect(await disk.list("a/b")).toEqual(["file"]);
  await disk.rename("a/b/file", "a/b/other");
  expect(await disk.exists("a/b/file")).toBe(false);
  expect(await disk.exists("a/b/other")).toBe(true);
  await disk.remove("a/b/other");
  expect(await disk.list("a/b")).toEqual([]);
});

test("writeAndSync writes, syncs and reports how long the sync took; a failed one rejects", async () => {
  const syncsMs: number[] = [];
  const disk = new NodeDisk(root, { onSync: (durationMs) => syncsMs.push(durationMs) });
  await disk.makeDirectory("commit");
  const file = await disk.open("commit/log", { create: "new" });
  expect(await file.writeAndSync(bytes("abc"), 512)).toBe(3);
  expect(await file.size()).toBe(515);
  expect(syncsMs).toHaveLength(1);
  await file.close();
  // The next file gets the same descriptor number, but writes to the closed file must not reach it.
  const next = await disk.open("commit/next", { create: "new" });
  await expect(file.writeAndSync(bytes("x"), 0)).rejects.toMatchObject({ name: "DiskError", code: "EBADF" });
  await expect(file.close()).rejects.toMatchObject({ code: "EBADF" });
  expect(await next.size()).toBe(0);
  await next.close();
});

test("failures carry the POSIX code", async () => {
  const disk = new NodeDisk(root);
  await disk.makeDirectory("codes");
  await expect(disk.open("codes/none", { create: "no" })).rejects.toMatchObject({ name: "DiskError", code: "ENOENT" });
  const file = await disk.open("codes/one", { create: "new" });
  await file.close();
  await expect(disk.open("codes/one", { create: "new" })).rejects.toMatchObject({ code: "EEXIST", path: "codes/one" });
  await expect(file.sync()).rejects.toMatchObject({ code: "EBADF" });
  await expect(disk.list("codes/none")).rejects.toMatchObject({ code: "ENOENT" });
});

test("all callbacks at the end of a turn run before the work that they start, and an exception skips none", async () => {
  const clock = new NodeClock();
  const order: string[] = [];
  await new Promise<void>((resolve) => {
    for (const name of ["first", "second"]) {
      clock.endOfTurn(() => {
        order.push(name);
        void Promise.resolve().then(() => order.push(`behind ${name}`));
        clock.endOfTurn(() => {
          order.push(`after ${name}`);
          if (name === "second") resolve();
        });
      });
    }
  });
  expect(order).toEqual(["first", "second", "behind first", "behind second", "after first", "after second"]);
});

test("a timer longer than setTimeout supports does not fire at once", () => {
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] });
  try {
    const fired = vi.fn();
    const clock = new NodeClock();
    clock.setTimer(timerDelayMsMax + 1000, fired);
    vi.advanceTimersByTime(timerDelayMsMax);
    expect(fired).not.toHaveBeenCalled();
    vi.advanceTimersByTime(1000);
    expect(fired).toHaveBeenCalledTimes(1);
    const cancelled = clock.setTimer(timerDelayMsMax + 1000, fired);
    vi.advanceTimersByTime(timerDelayMsMax + 1);
    cancelled();
    vi.advanceTimersByTime(5000);
    expect(fired).toHaveBeenCalledTimes(1);
    clock.setTimer(Number.POSITIVE_INFINITY, fired)();
  } finally {
    vi.useRealTimers();
  }
});

test("random numbers stay below their limit", () => {
  const random = new CryptoRandom();
  const draws = Array.from({ length: 3000 }, () => random.below(7));
  expect(Math.max(...draws)).toBe(6); // Probability that 3,000 draws contain no 6: (6/7)^3000, about 10^-200.
  expect(Math.min(...draws)).toBe(0);
  expect(random.chance(0, 1)).toBe(false);
  expect(random.chance(1, 1)).toBe(true);
});

test("the store stores batches, and lists ranges in order and in pages", async () => {
  const directory = path.join(root, "store");
  const store = await LevelStore.open(directory);
  const batch = store.batch();
  for (let index = 0; index < 2500; index++) batch.put(Uint8Array.of(1, index >> 8, index & 255), bytes(`v${index}`));
  batch.put(Uint8Array.of(2), bytes("outside"));
  await batch.write({ sync: false });
  const removal = store.batch();
  removal.delete(Uint8Array.of(1, 0, 0));
  await removal.write({ sync: true });
  const given = store.batch();
  given.put(Uint8Array.of(1, 0, 0), bytes("never"));
  await given.abandon();
  await store.close();

  const again = await LevelStore.open(directory);
  const pages: number[] = [];
  let last = -1;
  for await (const page of again.entries(Uint8Array.of(1), Uint8Array.of(2))) {
    pages.push(page.length);
    for (const [key] of page) {
      const index = ((key[1] as number) << 8) | (key[2] as number);
      expect(index).toBeGreaterThan(last);
      last = index;
    }
  }
  expect(pages.length).toBeGreaterThan(2);
  expect(pages.reduce((sum, length) => sum + length, 0)).toBe(2499);
  expect(text(await again.get(Uint8Array.of(2)))).toBe("outside");
  expect(await again.get(Uint8Array.of(1, 0, 0))).toBeUndefined();
  await again.close();
});

test("a reopened store keeps its content, accepts batches and holds its lock", async () => {
  const directory = path.join(root, "reopened");
  const store = await LevelStore.open(directory);
  for (const key of [1, 2]) {
    const batch = store.batch();
    batch.put(Uint8Array.of(key), bytes(`v${key}`));
    await batch.write({ sync: true });
    await store.reopen();
  }
  expect(text(await store.get(Uint8Array.of(1)))).toBe("v1");
  expect(text(await store.get(Uint8Array.of(2)))).toBe("v2");
  await expect(LevelStore.open(directory)).rejects.toMatchObject({ code: "DATA_DIRECTORY_IN_USE" });
  await store.close();
});

test("a view of the store does not change, and ends when the store is reopened", async () => {
  const store = await LevelStore.open(path.join(root, "viewed"));
  const put = async (value: string): Promise<void> => {
    const batch = store.batch();
    for (let key = 1; key <= 3; key++) batch.put(Uint8Array.of(key), new TextEncoder().encode(value));
    await batch.write({ sync: true });
  };
  await put("old");
  const [view, closed] = [store.view(), store.view()];
  await put("new");
  const read = async (from: number, of = view): Promise<(string | undefined)[]> => {
    const values: (string | undefined)[] = [];
    for await (const page of of.entries(Uint8Array.of(from), Uint8Array.of(9))) {
      for (const [, value] of page) values.push(text(value));
    }
    return values;
  };
  for (let time = 0; time < 2; time++) expect(await read(2)).toEqual(["old", "old"]);
  await closed.close();
  await expect(read(1, closed)).rejects.toThrow();
  await store.reopen();
  await expect(read(1)).rejects.toThrow();
  await view.close();
  expect(await read(1, store.view())).toEqual(["new", "new", "new"]);
  await store.close();
});

test("a view comes in short pages, because clients wait for each", async () => {
  const store = await LevelStore.open(path.join(root, "paged"));
  const batch = store.batch();
  for (let key = 0; key < 1_000; key++) batch.put(Uint8Array.of(1, key >> 8, key & 0xff), Uint8Array.of(1));
  await batch.write({ sync: false });
  const view = store.view();
  const lengths: number[] = [];
  for await (const page of view.entries(Uint8Array.of(1), Uint8Array.of(2))) lengths.push(page.length);
  expect(lengths.reduce((sum, length) => sum + length)).toBe(1_000);
  expect(Math.max(...lengths)).toBeLessThanOrEqual(128);
  for await (const page of view.entries(Uint8Array.of(1), Uint8Array.of(2), () => 20)) expect(page).toHaveLength(20);
  await view.close();
  await store.close();
});

test("a store that is open cannot be opened again", async () => {
  const directory = path.join(root, "locked");
  const store = await LevelStore.open(directory);
  await expect(LevelStore.open(directory)).rejects.toMatchObject({ code: "DATA_DIRECTORY_IN_USE" });
  await store.close();
  await (await LevelStore.open(directory)).close();
});

test("a store without its manifest is corrupt", async () => {
  const directory = path.join(root, "manifest-gone");
  await (await LevelStore.open(directory)).close();
  for (const name of readdirSync(directory)) if (name.startsWith("MANIFEST")) rmSync(path.join(directory, name));
  await expect(LevelStore.open(directory)).rejects.toMatchObject({ code: "STORE_CORRUPT" });
});

test("the error for a store that cannot be created has a reason", async () => {
  const failure = await LevelStore.open(path.join(root, "store", "CURRENT", "below-a-file")).catch((error) => error);
  expect(failure).toBeInstanceOf(QuipuError);
  expect(failure.code).toBe("DATA_DIRECTORY_UNUSABLE");
});
