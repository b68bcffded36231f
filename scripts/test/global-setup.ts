/** Sets up the environment of a run of vitest. Its temporary directory is removed at the end, with whatever tests left there. */
import { chmodSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import type { TestProject } from "vitest/node";
import { killUsersOf, waitForUsersOf } from "./leftovers.ts";

export function setup(project: TestProject): (() => Promise<void>) | undefined {
  // The other projects inherit this file.
  if (!project.isRootProject()) return undefined;
  // The name is short, because the path of a Unix socket has at most 107 bytes.
  const directory = mkdtempSync(path.join(tmpdir(), "quipu-"));
  // PostgreSQL runs as another user if the tests run as root.
  chmodSync(directory, 0o1777);
  process.env["TMPDIR"] = directory;
  // The tests start hundreds of processes. From Node.js 22 on, they then share the work of compiling the same modules.
  process.env["NODE_COMPILE_CACHE"] = path.join(directory, "compiled");
  // With this variable, each Node.js process spends over 100 ms on loading certificates. Only `npm install` needs them.
  const { NODE_EXTRA_CA_CERTS: certificates } = process.env;
  if (certificates !== undefined) process.env["TEST_REGISTRY_CA_CERTS"] = certificates;
  delete process.env["NODE_EXTRA_CA_CERTS"];
  // After Ctrl-C, vitest exits normally but skips the teardown.
  process.once("exit", () => {
    killUsersOf(directory);
    rmSync(directory, { recursive: true, force: true, maxRetries: 10 });
  });
  return async () => {
    await waitForUsersOf(directory);
    const killed = killUsersOf(directory);
    if (killed.length === 0) return;
    console.error(`The tests left ${killed.join(", ")}. Stop what a test starts, with onTestFinished or afterAll.`);
    process.exitCode = 1;
  };
}
