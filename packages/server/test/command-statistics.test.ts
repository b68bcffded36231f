/** Statistics of commands: calls, times, slow commands and rates, with a simulated clock. */
import type { Clock } from "@quipu/core";
import { expect, test } from "vitest";
import { CommandStatistics, LatencyEvents, ServerStatistics } from "../src/resp/base/statistics.ts";

class HandClock implements Clock {
  ms = 1_000;
  monotonicMs(): number {
    return this.ms;
  }
  wallMs(): number {
    return this.ms;
  }
  setTimer(): () => void {
    throw new Error("nothing waits here");
  }
  endOfTurn(): void {
    throw new Error("nothing waits here");
  }
}

test("fast commands are timed as a group until another command follows or the turn ends", () => {
  const clock = new HandClock();
  const statistics = new CommandStatistics(clock);
  const [incr, get] = [statistics.row("incr"), statistics.row("get")];
  for (let i = 0; i < 10; i++) {
    statistics.count(incr);
    clock.ms += 0.003;
  }
  statistics.count(get);
  clock.ms += 0.1;
  statistics.endTurn();
  clock.ms += 500; // Time between turns does not count.
  statistics.count(get);
  clock.ms += 0.02;
  statistics.endTurn();
  expect([incr.calls, Math.round(incr.microseconds)]).toEqual([10, 30]);
  expect([get.calls, Math.round(get.microseconds)]).toEqual([2, 120]);
  expect(incr.cumulative()).toEqual([[4, 10]]);
  expect(get.cumulative()).toEqual([
    [32, 1],
    [128, 2],
  ]);
  expect([get.percentile(50), get.percentile(99)]).toEqual([32, 128]);
});

test("rates cover the last one or two seconds", () => {
  const clock = new HandClock();
  const statistics = new ServerStatistics(clock);
  for (let tenths = 0; tenths < 50; tenths++) {
    clock.ms += 100;
    statistics.commands += tenths < 25 ? 1_000 : 10;
    statistics.passTime(clock.ms);
  }
  expect(statistics.rates().commands).toBeCloseTo(100);
});

test("latency events store the longest of each second, the newest 160, and the overall maximum", () => {
  const events = new LatencyEvents();
  events.add("command", { atSeconds: 1, ms: 900 });
  for (let second = 2; second < 200; second++) {
    for (const ms of [5, 7, 6]) events.add("command", { atSeconds: second, ms });
  }
  expect(events.latest()).toEqual([["command", { atSeconds: 199, ms: 7 }, 900]]);
  expect(events.history("command")).toHaveLength(160);
  expect(events.history("command").every(({ ms }) => ms === 7)).toBe(true);
  expect([events.reset(["nosuch"]), events.reset([]), events.latest()]).toEqual([0, 1, []]);
});
