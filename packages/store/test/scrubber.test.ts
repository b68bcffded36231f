/** The pace of the scrub. */
import { expect, test } from "vitest";
import { Scrubber } from "../src/files/scrubber.ts";

test.each([64 * 1024, 2 * 1024 * 1024])("it takes a second for 16 MiB in reads of %i bytes", async (bytes) => {
  let pausedMs = 0;
  const setTimer = (ms: number, callback: () => void): (() => void) => {
    pausedMs += ms;
    queueMicrotask(callback);
    return () => undefined;
  };
  await new Scrubber(60_000).run({ setTimer }, async (pace) => {
    for (let read = 0; read < 16 * 1024 * 1024; read += bytes) await pace(bytes);
  });
  expect(pausedMs).toBe(1_024);
});
