/** A deadline follows its last setting, in both directions, with few timers. */
import { ManualClock } from "@quipu/simulator/testing";
import { expect, test, vi } from "vitest";
import { Deadline } from "../src/deadline.ts";

test("only the last action runs, at its time", () => {
  const clock = new ManualClock();
  const startMs = clock.monotonicMs();
  const timers = vi.spyOn(clock, "setTimer");
  const deadline = new Deadline(clock);
  const ran: string[] = [];
  const set = (name: string, inMs: number) =>
    deadline.set(clock.monotonicMs() + inMs, () => ran.push(`${name} at ${clock.monotonicMs() - startMs}`));
  const pass = (ms: number) => {
    for (let i = 0; i < ms; i++) clock.advance(1);
  };
  for (let statement = 0; statement < 100; statement++) {
    set("timeout", 50);
    pass(1);
    set("idle", 300);
  }
  expect(timers.mock.calls.length).toBeLessThanOrEqual(5);
  pass(400);
  set("idle", 300);
  set("timeout", 50);
  pass(400);
  set("cancelled", 50);
  deadline.cancel();
  pass(400);
  expect(ran).toEqual(["idle at 400", "timeout at 550"]);
});
