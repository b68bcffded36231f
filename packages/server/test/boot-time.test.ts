/** The uptime confirms a wall clock only if both have advanced alike since an earlier process trusted that clock. */
import { mkdtempSync } from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import { ManualClock } from "@quipu/shard/testing";
import { expect, test } from "vitest";
import { BootTime, hasRunEvenly } from "../src/runtime/boot-time.ts";

const hourMs = 3_600_000;

test.each([
  ["the same boot", { offsetMs: 0, uptimeMs: 9 * hourMs, wrongMs: 0 }, true],
  ["a clock that was set ahead", { offsetMs: 0, uptimeMs: 9 * hourMs, wrongMs: hourMs }, false],
  ["another boot", { offsetMs: 0, uptimeMs: hourMs, wrongMs: 0 }, false],
  ["a clock that the earlier process did not trust", { offsetMs: hourMs, uptimeMs: 9 * hourMs, wrongMs: 0 }, false],
])("eight hours later: %s", async (_, { offsetMs, uptimeMs, wrongMs }, isConfirmed) => {
  const [directory, clock] = [mkdtempSync(path.join(tmpdir(), "boot-")), new ManualClock()];
  await new BootTime(directory, clock, hourMs).keep(() => offsetMs, undefined).close();
  clock.advance(8 * hourMs);
  const later = new BootTime(directory, clock, uptimeMs);
  expect(later.confirms(clock.wallMs() + wrongMs - clock.monotonicMs())).toBe(isConfirmed);
});

test("a process that has run for a minute confirms a clock that was not set meanwhile", () => {
  const clock = new ManualClock();
  const startedAtMs = clock.wallMs() - clock.monotonicMs();
  expect(hasRunEvenly(clock, startedAtMs)).toBe(false);
  clock.advance(hourMs);
  expect(hasRunEvenly(clock, startedAtMs)).toBe(true);
  clock.wallOffsetMs += hourMs;
  expect(hasRunEvenly(clock, startedAtMs)).toBe(false);
});
