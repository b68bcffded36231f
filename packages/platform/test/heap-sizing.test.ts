/** The heap of a node grows only while the node allocates fast. */
import { execFileSync } from "node:child_process";
import { expect, test } from "vitest";
import { HeapSizing } from "../src/process/heap-sizing.ts";

const mebibyte = 1024 ** 2;
const busy = "--semi-space-growth-factor=2 --heap-growing-percent=200 --parallel-scavenge";
const calm = "--semi-space-growth-factor=1 --heap-growing-percent=30 --no-parallel-scavenge";

/** Returns a function that allocates some MiB a second for some seconds, and returns the last flags. */
function newProcess() {
  const sizing = new HeapSizing("--heap-growing-percent=200");
  let ageMs = 0;
  return (perSecond: number, seconds: number, semiSpace = 2): string => {
    let flags = "";
    for (const endMs = ageMs + 1000 * seconds; ageMs < endMs;) {
      ageMs += (1000 * semiSpace) / perSecond;
      flags = sizing.afterScavenge(ageMs, semiSpace * mebibyte).join(" ");
    }
    return flags;
  };
}

test("neither the start nor an hour of ordinary load lets it grow, but three seconds of full load do", () => {
  const allocate = newProcess();
  expect(allocate(100, 1.5, 1)).toBe(calm);
  expect(allocate(8, 3600)).toBe(calm);
  expect(allocate(15, 3)).toBe(busy);
  expect(allocate(8, 5)).toBe(calm);
});

test("between two bursts, the old generation keeps its room until V8 has shrunk the young one", () => {
  const allocate = newProcess();
  allocate(100, 5);
  expect(allocate(5, 10, 16)).toBe(busy.replace("factor=2", "factor=1"));
  expect(allocate(5, 10, 2)).toBe(calm);
});

test("V8 obeys: objects that survive while the program loads do not enlarge the young generation", () => {
  const youngBytesWith = (...flags: string[]): number => {
    const program = `
      (await import("${new URL("../dist/process/heap-sizing.js", import.meta.url).href}")).sizeHeapByLoad();
      const kept = Array.from({ length: 500_000 }, (_, n) => ({ n }));
      const spaces = (await import("node:v8")).getHeapSpaceStatistics();
      console.log(String(kept.length && spaces.find((space) => space.space_name === "new_space").space_size));`;
    return Number(execFileSync(process.execPath, [...flags, "--input-type=module", "-e", program]).toString());
  };
  expect(youngBytesWith("--heap-growing-percent=200")).toBeLessThanOrEqual(4 * mebibyte);
  // How far it grows otherwise depends on the version of V8, and on its timing.
  expect(youngBytesWith()).toBeGreaterThan(4 * mebibyte);
});

test("it also obeys after the start of a thread, which resets the flag", () => {
  const program = `
    (await import("${new URL("../dist/process/heap-sizing.js", import.meta.url).href}")).sizeHeapByLoad();
    const thread = new (await import("node:worker_threads")).Worker("", { eval: true, execArgv: [] });
    await (await import("node:events")).once(thread, "exit");
    const kept = Array.from({ length: 500_000 }, (_, n) => ({ n }));
    const spaces = (await import("node:v8")).getHeapSpaceStatistics();
    console.log(String(kept.length && spaces.find((space) => space.space_name === "new_space").space_size));`;
  const flags = ["--heap-growing-percent=200", "--input-type=module", "-e", program];
  expect(Number(execFileSync(process.execPath, flags).toString())).toBeLessThanOrEqual(8 * mebibyte);
});
