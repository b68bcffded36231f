/**
 * The rules of the test runner: the core names real files, the budget scales with the machine, and leftovers are found.
 */
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import path from "node:path";
import { describe, expect, onTestFinished, test } from "vitest";
import { endLeftovers, killUsersOf, openHandles } from "./leftovers.ts";
import { imageNode } from "./node-versions.ts";
import { core, deepFiles, isCore, onInstalledNode } from "./plan.ts";
import { budget, type FileTime, overBudget, processorSeconds } from "./times.ts";

describe("the deep tests", () => {
  const files = deepFiles(path.resolve(import.meta.dirname, "../.."));

  test("each pattern of the core matches a file", () => {
    for (const pattern of core) expect(files).toContainEqual(expect.stringMatching(pattern));
  });

  test("some of the core runs on the installed Node.js, and the image names another one", () => {
    expect(files.filter(isCore)).toContainEqual(expect.stringMatching(onInstalledNode));
    expect(imageNode(path.resolve(import.meta.dirname, "../.."))).toBeGreaterThan(20);
  });

  test("a quick or slow file takes part if it or one of its helpers scales its effort", () => {
    expect(files).toContain("packages/log/test/write-ahead-log-crash.slow.test.ts");
    expect(files).toContain("packages/state/test/machine.property.test.ts");
    expect(files).not.toContain("packages/platform/test/free-port.test.ts");
  });
});

describe("the budget", () => {
  const timesOf = (slowness: number, ...seconds: readonly number[]): FileTime[] =>
    seconds.map((each, at) => ({
      file: `f${at}`,
      seconds: each,
      wallSeconds: 999,
      probeMs: budget.probeMs * slowness,
    }));

  test("names a file that is too slow, unless the machine is that much slower", () => {
    const seconds = [1, budget.fileSeconds + 1, 1];
    expect(overBudget(timesOf(1, ...seconds))).toEqual([expect.stringMatching(/^f1 took .* effort\(\)/)]);
    expect(overBudget(timesOf(2, ...seconds))).toEqual([]);
    expect(overBudget(timesOf(0.1, budget.fileSeconds))).toEqual([]);
  });

  test("also limits the sum of many small files", () => {
    const seconds = Array.from({ length: budget.totalSeconds + 1 }, () => 1);
    expect(overBudget(timesOf(1, ...seconds))).toEqual([expect.stringMatching(/^All quick tests/)]);
  });
});

describe.runIf(existsSync(`/proc/self/task/${process.pid}/children`))("on Linux", () => {
  test("the time of a child process counts", () => {
    const before = processorSeconds();
    spawnSync(process.execPath, ["-e", "while (process.cpuUsage().user < 250_000);"]);
    expect(processorSeconds() - before).toBeGreaterThan(0.2);
  });

  test.each([
    ["is a child", () => endLeftovers(undefined, 0)],
    ["uses the temporary directory", () => Promise.resolve(killUsersOf(path.join(tmpdir(), "left")))],
  ])("a process that %s is named and killed", async (_, end) => {
    const script = "console.log(); setInterval(() => {}, 1000)";
    const child = spawn(process.execPath, ["-e", script, path.join(tmpdir(), "left/data")]);
    await once(child.stdout, "data");
    expect(await end()).toEqual([expect.stringContaining(`process ${child.pid} (`)]);
    expect(await once(child, "close")).toEqual([null, "SIGKILL"]);
  });
});

test("a server that still listens is a leftover", async () => {
  const before = openHandles();
  const server = createServer().listen(0, "127.0.0.1");
  onTestFinished(() => void server.close());
  await once(server, "listening");
  expect(await endLeftovers(before, 0)).toEqual(["1 open sockets or setImmediate loops"]);
});
