/** A start whose data directory cannot be created ends with an error. */
import { spawnSync } from "node:child_process";
import { existsSync } from "node:fs";
import { quipuCommand } from "quipudb/quipu-command";
import { expect, test } from "vitest";

test.runIf(existsSync("/proc/self"))("a parent that takes no directory is refused, where Node's mkdir loops", () => {
  // Runs in its own process: the bug would block this one, and no test timeout could end it.
  const start = spawnSync(quipuCommand, ["start", "--data", "/proc/self/x/y", "--http-port", "0"], {
    encoding: "utf8",
    timeout: 20_000,
  });
  expect(start.stderr).toContain("DATA_DIRECTORY_UNUSABLE");
  expect(start.status).toBe(1);
});
