/**
 * A real server whose log output is not read, and which gets the signals of log rotation. It must continue, and stop
 * when requested.
 */
import path from "node:path";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { closeSync, constants, openSync, readSync, writeSync } from "node:fs";
import { freePort } from "@quipu/processes";
import { RawClient } from "@quipu/testkit/fixtures/resp-client";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { until } from "@quipu/testkit/fixtures/until";
import { expect, test } from "vitest";

const root = temporaryDirectory();
const command = path.resolve(import.meta.dirname, "../../server/bin/quipu");

/** Empties or fills the pipe, without waiting. */
function drain(pipe: number): string {
  const bytes = Buffer.alloc(1024 * 1024);
  try {
    return bytes.toString("utf8", 0, readSync(pipe, bytes, 0, bytes.length, null));
  } catch {
    return "";
  }
}

function fill(pipe: number): void {
  for (const size of [4096, 1]) {
    try {
      for (;;) writeSync(pipe, Buffer.alloc(size, "\n"));
    } catch {
      // The pipe is full for writes of this size.
    }
  }
}

test("an unread log and signals of log rotation prevent neither counting nor a graceful stop", async () => {
  const fifo = path.join(root, "log");
  execFileSync("mkfifo", [fifo]);
  const pipe = openSync(fifo, constants.O_RDWR | constants.O_NONBLOCK);
  const port = await freePort();
  const words = ["start", "--data", path.join(root, "data"), "--resp-port", String(port), "--http-port", "0"];
  const server = spawn(command, words, { stdio: ["ignore", "pipe", pipe] });
  const exited = once(server, "exit");
  try {
    await once(server.stdout as NonNullable<typeof server.stdout>, "data");
    let log = drain(pipe);
    fill(pipe);
    for (const signal of ["SIGUSR1", "SIGUSR2", "SIGHUP"] as const) server.kill(signal);
    const client = await RawClient.open(port);
    client.lines("INCR a", "INCR a");
    expect(await client.take(":1\r\n:2\r\n")).toBe(":1\r\n:2\r\n");
    client.destroy();
    drain(pipe);
    await until(() => {
      log += drain(pipe);
      return log.includes("SIGHUP");
    });
    expect(log).toContain('"signal":"SIGUSR1"');
    expect(log).toContain('"signal":"SIGUSR2"');
    expect(log).not.toMatch(/debugger|inspector/i);
    fill(pipe);
    server.kill("SIGTERM");
    expect(await exited).toEqual([0, null]);
  } finally {
    server.kill("SIGKILL");
    closeSync(pipe);
  }
});
