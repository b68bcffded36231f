/** Tests child processes: the error says why one did not start, and none outlives its parent. */
import { readFileSync } from "node:fs";
import path from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { expect, test } from "vitest";
import { findProgram, ServerProcess } from "../src/process/server-process.ts";

const node = process.execPath;

function script(source: string): ServerProcess {
  return new ServerProcess({ name: "script", program: node, arguments: ["--input-type=module", "--eval", source] });
}

test("a program that is not installed is named, with what to do", () => {
  expect(() => new ServerProcess({ name: "etcd 1", program: "no-such-program", arguments: [] })).toThrow(
    "etcd 1 cannot start: no-such-program is not installed (see scripts/install-peers.sh)",
  );
});

test("a process that ends instead of serving tells what it printed", async () => {
  const server = script(`console.error("port 1 is taken"); process.exitCode = 3;`);
  await expect(server.untilReady(() => false, 60_000)).rejects.toThrow(/^script exited with code 3\nport 1 is taken/);
});

test("a process that is not ready in time is killed", async () => {
  const server = script(`console.log("starting"); setInterval(() => {}, 1000);`);
  await expect(server.untilReady(() => Promise.reject(new Error("not yet")), 300)).rejects.toThrow(
    "script was not ready after 300 ms",
  );
  expect(server.isRunning).toBe(false);
});

/** Without setpriv, a parent that is killed with SIGKILL leaves its children behind. */
test.skipIf(findProgram("/usr/bin/setpriv") === undefined)("ends with its parent, also after kill -9", async () => {
  const module = path.resolve(import.meta.dirname, "../dist/process/server-process.js");
  const parent = script(`const { ServerProcess } = await import(${JSON.stringify(module)});
    const child = new ServerProcess({ name: "child", program: "sleep", arguments: ["600"] });
    console.log(child.pid);
    setInterval(() => {}, 1000);`);
  await parent.untilReady(() => parent.stdout.endsWith("\n"), 60_000);
  const pid = Number(parent.stdout);
  expect(isAlive(pid)).toBe(true);
  await parent.stop("SIGKILL");
  while (isAlive(pid)) await pause(5);
});

test("SIGTERM ends it, and its output stays", async () => {
  const server = script(`console.log("ready"); setInterval(() => {}, 1000);`);
  await server.untilReady(() => server.stdout === "ready\n", 60_000);
  expect(await server.stop("SIGTERM")).toEqual({ code: null, signal: "SIGTERM", stdout: "ready\n", stderr: "" });
});

/** A zombie counts as ended: it only waits for its parent to collect its status. */
function isAlive(pid: number): boolean {
  try {
    return !readFileSync(`/proc/${pid}/stat`, "latin1").includes(") Z ");
  } catch {
    return false;
  }
}
