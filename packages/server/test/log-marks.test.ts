/** The files in which a node records how far it has seen each log. */
import { mkdtempSync, readdirSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { LogMarks } from "../src/engines/log-marks.ts";

const descriptors = (): number => readdirSync("/dev/fd").length;

test("the logs of merged shards hold no file descriptors, even if this node does not remove them", () => {
  const directory = mkdtempSync(path.join(tmpdir(), "quipu-marks-"));
  const marks = new LogMarks(directory, { warn: (_fields, message) => expect.fail(message) });
  marks.startKeeping();
  onTestFinished(() => {
    marks.close();
    rmSync(directory, { recursive: true });
  });
  const [before, chain] = [descriptors(), "a".repeat(32)];
  for (let number = 1; number <= 200; number++) {
    expect(marks.load(`split-${number}`)).toBeUndefined();
    marks.keep(`split-${number}`, { number: 1, chain });
    marks.keep("first", { number, chain });
  }
  expect(descriptors() - before).toBeLessThan(20);
  expect([marks.load("first"), marks.load("split-7")]).toEqual([200, 1].map((number) => ({ number, chain })));
});
