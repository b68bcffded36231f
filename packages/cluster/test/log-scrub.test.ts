/** The scrub of the write-ahead log takes turns with that of the other files. */
import { sleep } from "@quipu/core";
import { ManualClock } from "@quipu/shard/testing";
import { Scrubber } from "@quipu/store";
import { expect, onTestFinished, test } from "vitest";
import { LogScrub } from "../src/controllers/log-scrub.ts";

test("the log gets its turn although other files are being read whenever it asks", async () => {
  const clock = new ManualClock();
  const scrubber = new Scrubber(1_000);
  let rounds = 0;
  const wal = { sizeBytes: 0, retireDamaged: () => [], scrub: () => (rounds++, Promise.resolve([])) };
  const scrub = new LogScrub({ wal, metadata: {}, scrubber, clock, onDamage: undefined, onFatal: expect.unreachable });
  onTestFinished(() => scrub.close());
  let others = 0;
  const readOthers = async (): Promise<void> => {
    for (; others < 20; others++) await scrubber.run(clock, () => sleep(clock, 1_000));
  };
  void readOthers();
  for (let passedMs = 0; passedMs < 20_000; passedMs += 50) {
    clock.advance(50);
    await clock.settle();
  }
  expect(Math.min(rounds, others)).toBeGreaterThan(4);
});
