import { execFile } from "node:child_process";
import { createServer } from "node:net";
import path from "node:path";
import { promisify } from "node:util";
import { expect, test } from "vitest";
import { freePort, freePorts } from "../src/process/free-port.ts";

test("processes that ask at the same time are never given the same port", { timeout: 60_000 }, async () => {
  const module = path.resolve(import.meta.dirname, "../dist/process/free-port.js");
  const script = `const { freePorts } = await import(${JSON.stringify(module)});
    console.log(JSON.stringify(await freePorts(250)));
    // Until all have theirs: a block is free again when its process ends.
    process.stdin.resume();`;
  const children = Array.from({ length: 4 }, () => {
    const run = promisify(execFile)(process.execPath, ["--input-type=module", "--eval", script]);
    const ports = new Promise<number[]>((resolve) => {
      run.child.stdout?.once("data", (line: string) => resolve(JSON.parse(line) as number[]));
    });
    return { run, ports };
  });
  const given = await Promise.all([freePorts(250), ...children.map(({ ports }) => ports)]);
  for (const { run } of children) run.child.stdin?.end();
  await Promise.all(children.map(({ run }) => run));
  expect(new Set(given.flat()).size).toBe(5 * 250);
});

test("a port in use is never returned", async () => {
  const next = (await freePort()) + 1;
  const server = createServer();
  await new Promise<void>((resolve) => server.listen(next, "127.0.0.1", resolve));
  expect(await freePorts(3)).not.toContain(next);
  await new Promise((resolve) => server.close(resolve));
});
