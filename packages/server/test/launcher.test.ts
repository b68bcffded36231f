/** The `quipu` command gives a node with little memory a smaller heap, however that limit is set. */
import { execFileSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import path from "node:path";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { expect, test } from "vitest";

const directory = temporaryDirectory();
const config = path.join(directory, "quipu.yaml");
writeFileSync(path.join(directory, "node"), '#!/bin/sh\necho "$1"\n', { mode: 0o755 });

/** Returns the size of the young generation with which Node.js is started, in MiB. */
function youngOf(flags: readonly string[], variables: Readonly<Record<string, string>> = {}): number {
  const env = { PATH: `${directory}:/usr/bin:/bin`, ...variables };
  const flag = execFileSync(path.resolve(import.meta.dirname, "../bin/quipu"), ["start", ...flags], { env });
  return Number(flag.toString().split("=")[1]);
}

test("it reads the limit from a flag or a variable", () => {
  expect(youngOf(["--memory-mebibytes", "1024"])).toBe(16);
  expect(youngOf(["--memory-mebibytes=512"], { QUIPU_MEMORY_MEBIBYTES: "4096" })).toBe(16);
  expect(youngOf([], { QUIPU_MEMORY_MEBIBYTES: "512" })).toBe(16);
  // The tests themselves may run in a small container.
  expect(youngOf(["--memory-mebibytes", "1025"])).toBe(youngOf([]));
});

test.each([
  "# memory-mebibytes: 4096\nmemory-mebibytes: 512",
  "memory-mebibytes: '512'",
  '{ "name": "a", "memory-mebibytes": 512 }',
])("it reads the limit from the file %j", (text) => {
  writeFileSync(config, text);
  expect(youngOf(["--config", config])).toBe(16);
});
