/** The `quipu` command gives a node with little memory a smaller heap, however that limit is set, and every node enough threads. */
import { execFileSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import path from "node:path";
import { readsAtOnceMax } from "@quipu/store";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { expect, test } from "vitest";

const directory = temporaryDirectory();
const config = path.join(directory, "quipu.yaml");
writeFileSync(path.join(directory, "node"), '#!/bin/sh\necho "$1=$UV_THREADPOOL_SIZE"\n', { mode: 0o755 });

/** Returns what Node.js is started with: the size of the young generation in MiB, and that of the thread pool. */
function sizesOf(flags: readonly string[], variables: Readonly<Record<string, string>> = {}): readonly number[] {
  const env = { PATH: `${directory}:/usr/bin:/bin`, ...variables };
  const flag = execFileSync(path.resolve(import.meta.dirname, "../bin/quipu"), ["start", ...flags], { env });
  return flag.toString().split("=").slice(1).map(Number);
}

const youngOf = (...parameters: Parameters<typeof sizesOf>): number | undefined => sizesOf(...parameters)[0];

test.each(["512", "4096"])("with %s MiB, reads of old idempotency keys leave four threads to the log", (mebibytes) => {
  expect(sizesOf(["--memory-mebibytes", mebibytes])[1]).toBe(readsAtOnceMax + 4);
});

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
