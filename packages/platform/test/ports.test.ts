/** The real ports: disk, clock and randomness. */
import fs from "node:fs";
import path from "node:path";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { expect, test, vi } from "vitest";
import { CryptoRandom } from "../src/ports/crypto-random.ts";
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

test("writeAndSync writes, syncs and reports how long the sync took; a failed one throws", async () => {
  const syncsMs: number[] = [];
  const disk = new NodeDisk(root, { onSync: (durationMs) => syncsMs.push(durationMs) });
  await disk.makeDirectory("commit");
  const file = await disk.open("commit/log", { create: "new" });
  expect(file.writeAndSync(bytes("abc"), 512)).toBe(3);
  expect(await file.size()).toBe(515);
  expect(syncsMs).toHaveLength(1);
  await file.close();
  // The next file gets the same descriptor number, but writes to the closed file must not reach it.
  const next = await disk.open("commit/next", { create: "new" });
  expect(() => file.writeAndSync(bytes("x"), 0)).toThrow(expect.objectContaining({ name: "DiskError", code: "EBADF" }));
  await expect(file.close()).rejects.toMatchObject({ code: "EBADF" });
  expect(await next.size()).toBe(0);
  await next.close();
});

test("a large write is not synced on the event loop", async () => {
  const inline = vi.spyOn(fs, "fdatasyncSync");
  const file = await new NodeDisk(root, { nowMs: () => 0 }).open("zeros", { create: "new" });
  for (const size of [2 ** 20, 512]) expect(await file.writeAndSync(new Uint8Array(size), 0)).toBe(size);
  await file.close();
  expect(inline).toHaveBeenCalledOnce();
  inline.mockRestore();
});

test.each([
  ["nobody needs it", 1],
  ["it has another link", 5],
  ["it is still open", 5],
])(
  "if a file of 5 MiB is removed and %s, it is shortened to %i MiB before the rest is freed",
  async (what, mebibytes) => {
    const [disk, file] = [new NodeDisk(root), path.join(root, "large")];
    fs.writeFileSync(file, new Uint8Array(5 * 2 ** 20));
    const watched = fs.openSync(file, "r");
    if (what === "it has another link") fs.linkSync(file, `${file}.copy`);
    const opened = what === "it is still open" ? await disk.open("large", { create: "no" }) : undefined;
    await disk.remove("large");
    expect([fs.existsSync(file), fs.fstatSync(watched).size]).toEqual([false, mebibytes * 2 ** 20]);
    fs.closeSync(watched);
    await opened?.close();
  },
);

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
    const clock = new NodeClock(globalThis);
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

test.each([
  ["the slow beats of resting processes fall on the same moments, whenever they were started", 250, true, true],
  ["their fast beats do not, or elections would begin together", 200, true, false],
  ["nor do the slow beats of busy ones, or checkpoints would begin together", 250, false, false],
])("%s", (_name, delayMs, isResting, areCommon) => {
  vi.useFakeTimers({ now: 1_000_000 });
  try {
    const firedMs = new Set<number>();
    for (let count = 0; count < 20; count++) {
      const startMs = Date.now();
      class Started extends NodeClock {
        override monotonicMs(): number {
          return Date.now() - startMs;
        }
      }
      new Started(globalThis, () => isResting).setTimer(delayMs, () => firedMs.add(Date.now()), "periodic");
      vi.advanceTimersByTime(2);
    }
    vi.runAllTimers();
    // Twenty random phases are all the same once in 10^38 runs.
    expect(firedMs.size === 1).toBe(areCommon);
  } finally {
    vi.useRealTimers();
  }
});

test("periodic timers share their wake-ups, and each can be cancelled alone", () => {
  vi.useFakeTimers({ now: 0 });
  try {
    const clock = new NodeClock(globalThis);
    vi.spyOn(clock, "monotonicMs").mockImplementation(() => Date.now());
    const waitsMs: number[] = [];
    for (let startMs = 0; startMs < 40; startMs++) {
      const fire = (): void => void waitsMs.push(Date.now() - startMs);
      clock.setTimer(100, fire, "periodic");
      clock.setTimer(100, fire, "periodic")();
      clock.setTimer(1_000 * (startMs + 1), fire, "periodic")();
      vi.advanceTimersByTime(1);
    }
    expect(vi.getTimerCount()).toBeLessThanOrEqual(2);
    vi.runAllTimers();
    expect(waitsMs).toHaveLength(40);
    for (const waitMs of waitsMs) expect(Math.abs(waitMs - 100)).toBeLessThanOrEqual(50);
  } finally {
    vi.useRealTimers();
  }
});
